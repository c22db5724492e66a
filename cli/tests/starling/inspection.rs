//! Looking at history and at the state of a fleet.

mod compare;
mod console;
mod doctor;
pub mod evidence;
mod history;
mod outages;
mod stopped_node;
pub mod top;
mod undo;
