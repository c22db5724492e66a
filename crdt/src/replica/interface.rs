//! The replica's inputs, outputs and settings.
//!
//! `input` and `effect` are those of release 0.1, whose enums cannot grow. `event` wraps them in extensible enums,
//! `command` adds local requests, and `cause` adds reasons for a refusal. `compat` is the entry point of 0.1.

pub(super) mod cause;
pub(crate) mod command;
pub(super) mod compat;
pub(super) mod effect;
pub(crate) mod event;
pub(super) mod input;
pub(super) mod load;
pub(super) mod options;
pub(crate) mod part;
