//! The checks of a run.

pub(crate) mod expectations;
pub(crate) mod journal;
pub mod oracle;
pub mod properties;
