//! Whether a change's bytes are exactly what automerge writes for what they say.
//!
//! Two different byte strings that decode alike would have two hashes, and automerge, which
//! re-encodes, would answer with the other one. So only the one encoding is admitted. The check
//! also fixes the list of actors: an encoder lists exactly those that are used.

use std::panic::{AssertUnwindSafe, catch_unwind};

use automerge::Change;

use crate::chunk::{ChangeChunk, ChunkError};

/// Why a change is not in the one form that is admitted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CanonicalError {
    /// The pre-parser refuses the bytes.
    #[error(transparent)]
    Chunk(#[from] ChunkError),
    /// Automerge does not read the bytes.
    #[error("automerge cannot parse the change: {0}")]
    Unreadable(String),
    /// Writing what was read gives other bytes.
    #[error("the change is not encoded as automerge encodes it")]
    Different,
    /// Automerge panicked, which no caller notices: the change is refused.
    #[error("automerge failed on the change")]
    Crash,
}

impl CanonicalError {
    /// A short, stable name for metrics, logs and the answer to the sender.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Chunk(error) => error.code(),
            Self::Unreadable(_) => "change-unreadable",
            Self::Different => "change-not-canonical",
            Self::Crash => "change-crash",
        }
    }
}

/// Checks that `bytes` are one change within every limit, encoded as automerge encodes it.
///
/// # Errors
/// [`CanonicalError`]; all of them are the sender's fault.
pub fn canonical(bytes: &[u8]) -> Result<ChangeChunk, CanonicalError> {
    let chunk = ChangeChunk::parse(bytes)?;
    check_form(&chunk, bytes)?;
    Ok(chunk)
}

/// Checks the same of a change that was parsed. Automerge is asked only about what our own reader is not sure of.
pub(crate) fn check_form(chunk: &ChangeChunk, bytes: &[u8]) -> Result<(), CanonicalError> {
    // Where this is built to find defects, automerge is always asked, and has to agree.
    let is_certain = chunk.is_certainly_canonical(bytes);
    if is_certain && !cfg!(debug_assertions) {
        return Ok(());
    }
    let asked = catch_unwind(AssertUnwindSafe(|| reencodes(bytes))).unwrap_or(Err(CanonicalError::Crash));
    debug_assert!(!is_certain || asked.is_ok(), "{asked:?} of {bytes:02x?}");
    asked
}

fn reencodes(bytes: &[u8]) -> Result<(), CanonicalError> {
    let change = Change::try_from(bytes).map_err(|error| CanonicalError::Unreadable(error.to_string()))?;
    let written = Change::from(change.decode());
    if written.raw_bytes() == bytes { Ok(()) } else { Err(CanonicalError::Different) }
}
