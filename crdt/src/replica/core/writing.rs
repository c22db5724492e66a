//! The local write path: turns a request's writes into changes, which are signed at the end of the step.
//!
//! A step is one commit and has no rollback, so a request has three phases. It loads every document and checks the
//! conditions, prepares each change in its view, and only then records the changes in their histories.

mod actor;
mod checks;
mod edit;
pub(super) mod increments;
mod prepare;
mod priority;
mod record;
mod renewal;
mod request;
mod sign;
mod stale_base;
mod transaction;
mod undo;
