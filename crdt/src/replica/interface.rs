//! The replica's inputs, outputs and settings.
//!
//! `input` and `effect` are those of release 0.1, whose enums cannot grow. `event` wraps them in extensible enums,
//! `command` adds local requests, and `cause` adds reasons for a refusal. The other modules hold queries and reports.

pub(super) mod cause;
pub(crate) mod check;
pub(crate) mod command;
pub(super) mod comparison;
pub(super) mod effect;
pub(crate) mod event;
pub(crate) mod freshness;
pub(super) mod input;
pub(super) mod load;
pub(super) mod options;
pub(crate) mod part;
pub(super) mod recovery;
pub(super) mod retention;
pub(crate) mod selection;
pub(super) mod status;
