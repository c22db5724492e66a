//! Stateless validation of deltas: decoding, signature, hash chain and canonical encoding.
//!
//! These checks need no history, so they can run on any thread, and every node reaches the same verdict.

use crate::base::codec::{self, CodecError};
use crate::base::limits::TINY_BYTES;
use crate::document::{self, CanonicalError};
use crate::history::delta::{Delta, DeltaFault, VerifiedDelta};
use crate::history::incarnation::VerifiedIncarnation;

/// A delta that fails stateless validation. Every node rejects it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DeltaRefused {
    /// The bytes do not decode as a delta.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// Invalid signature, chain or structure.
    #[error(transparent)]
    Fault(#[from] DeltaFault),
    /// A change is not in Automerge's canonical encoding.
    #[error(transparent)]
    Canonical(#[from] CanonicalError),
}

impl DeltaRefused {
    /// Stable short code, for metrics and logs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Codec(_) => "malformed",
            Self::Fault(fault) => fault.code(),
            Self::Canonical(error) => error.code(),
        }
    }
}

/// Stateless validation: verifies a delta against its incarnation, then checks that each change is in canonical form.
///
/// # Errors
/// [`DeltaRefused`].
pub fn validate_delta(
    delta: Delta,
    incarnation: &VerifiedIncarnation,
) -> Result<VerifiedDelta, DeltaRefused> {
    check_changes(VerifiedDelta::verify(delta, incarnation)?)
}

/// Like [`validate_delta`] for each, but faster.
pub(crate) fn validate_deltas(
    deltas: Vec<(Delta, &VerifiedIncarnation)>,
) -> impl Iterator<Item = Result<VerifiedDelta, DeltaRefused>> + use<> {
    VerifiedDelta::verify_all(deltas).into_iter().map(|verified| check_changes(verified?))
}

/// Also validates a tiny document's first change, which needs no history. An invalid one is stored and quarantined like
/// any other.
fn check_changes(mut verified: VerifiedDelta) -> Result<VerifiedDelta, DeltaRefused> {
    for (chunk, bytes) in verified.changes() {
        document::check_form(chunk, bytes)?;
    }
    if verified.chunks().len() == 1
        && (verified.bytes() as u64) < TINY_BYTES
        && verified.changes().all(|(chunk, bytes)| document::is_valid_creation(chunk, bytes))
    {
        verified.mark_valid_creation();
    }
    Ok(verified)
}

/// Validates a stored delta, which may predate some limits: see [`VerifiedDelta::verify_stored`]. A change that exceeds
/// the current limits is never passed to Automerge.
///
/// # Errors
/// [`DeltaRefused`]: the store is damaged.
pub(crate) fn validate_stored_delta(
    delta: Delta,
    incarnation: &VerifiedIncarnation,
) -> Result<VerifiedDelta, DeltaRefused> {
    let verified = VerifiedDelta::verify_stored(delta, incarnation)?;
    for (chunk, bytes) in verified.changes().filter(|(chunk, _)| chunk.check_bounds().is_ok()) {
        document::check_form(chunk, bytes)?;
    }
    Ok(verified)
}

/// Decodes a delta without verifying it.
///
/// # Errors
/// [`DeltaRefused::Codec`].
pub fn decode_delta(bytes: &[u8]) -> Result<Delta, DeltaRefused> {
    Ok(codec::decode(bytes, "delta")?)
}
