//! Canonical encoding check: a change's bytes must be exactly those that automerge would produce.
//!
//! Two encodings of the same change would have different hashes, and automerge re-encodes changes, so it would report a
//! different hash from the one received. Only one encoding is therefore accepted. The check also pins the actor list,
//! because the encoder lists exactly the actors that are used.

use std::panic::{AssertUnwindSafe, catch_unwind};

use automerge::Change;

use crate::history::chunk::{ChangeChunk, ChunkError};

/// Reason why a change failed the canonical encoding check.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CanonicalError {
    /// The chunk parser rejected the bytes.
    #[error(transparent)]
    Chunk(#[from] ChunkError),
    /// Automerge cannot parse the bytes.
    #[error("automerge cannot parse the change: {0}")]
    Unreadable(String),
    /// Re-encoding the change gives different bytes.
    #[error("the change is not encoded as automerge encodes it")]
    Different,
    /// Automerge panicked. The panic is caught and the change is rejected.
    #[error("automerge failed on the change")]
    Crash,
}

impl CanonicalError {
    /// A short, stable name for metrics, logs and the response to the sender.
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

/// Checks the encoding of an already parsed change. Calls automerge only if the chunk parser cannot prove it canonical.
pub(crate) fn check_form(chunk: &ChangeChunk, bytes: &[u8]) -> Result<(), CanonicalError> {
    // Debug builds always call automerge and assert that it agrees.
    let is_certain = chunk.is_certainly_canonical(bytes);
    if is_certain && !cfg!(debug_assertions) {
        return Ok(());
    }
    let checked = catch_unwind(AssertUnwindSafe(|| reencodes(bytes))).unwrap_or(Err(CanonicalError::Crash));
    debug_assert!(!is_certain || checked.is_ok(), "{checked:?} of {bytes:02x?}");
    checked
}

fn reencodes(bytes: &[u8]) -> Result<(), CanonicalError> {
    let change = Change::try_from(bytes).map_err(|error| CanonicalError::Unreadable(error.to_string()))?;
    let written = Change::from(change.decode());
    if written.raw_bytes() == bytes { Ok(()) } else { Err(CanonicalError::Different) }
}
