//! Arguments, errors and the forms of output.

mod habits;
mod hostile_output;
mod json_output;
pub mod man;
mod refusals;
pub mod routes;
mod screens;
mod secrets;
mod usage;
