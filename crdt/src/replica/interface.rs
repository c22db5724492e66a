//! The replica's inputs, outputs and settings.
//!
//! `input` holds the inputs of a step, `request` the local requests among them, `output` the outputs and replies, and
//! `refusal` the failures of requests. The other modules hold queries and reports.

pub(crate) mod check;
pub(super) mod comparison;
pub(crate) mod freshness;
pub(super) mod input;
pub(super) mod load;
pub(super) mod options;
pub(super) mod output;
pub(crate) mod part;
pub(super) mod recovery;
pub(super) mod refusal;
pub(crate) mod request;
pub(super) mod retention;
pub(crate) mod selection;
pub(super) mod status;
