//! Admission: the checks that untrusted bytes pass before they enter history.
//!
//! [`validate_delta`] does the stateless validation (size, decoding, signatures, structure, canonical form), so it can
//! run on any thread, in parallel. [`DocumentHistory::check`](crate::history::DocumentHistory::check) checks each
//! change against history. [`Orphans`] is a bounded buffer for deltas with missing dependencies.

mod orphans;
mod validate;

pub use orphans::{Orphan, Orphans, Waiting};
pub use validate::{DeltaRefused, decode_delta, validate_delta};
pub(crate) use validate::{validate_deltas, validate_stored_delta};
