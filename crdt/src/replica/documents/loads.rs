//! Background loads: the shell runs slow document loads, so that they do not block other documents.
//!
//! Writes to a loading document wait in order. Deltas that arrive while its history loads are left to anti-entropy.

pub(crate) mod job;
pub(crate) mod queue;

use crate::replica::interface::refusal::Refusal;

/// Failure of a write, or of the load that it needs.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum WriteError {
    /// The document is loading on another thread, and the write can be retried afterwards.
    Loading,
    Refused(Refusal),
}

impl WriteError {
    /// Converts the error to the refusal for a write that cannot be queued.
    pub(crate) fn into_refusal(self) -> Refusal {
        match self {
            Self::Loading => Refusal::TooMany { what: "writes waiting for a document to load" },
            Self::Refused(refusal) => refusal,
        }
    }
}

impl<E: Into<Refusal>> From<E> for WriteError {
    fn from(error: E) -> Self {
        Self::Refused(error.into())
    }
}
