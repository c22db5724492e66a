//! Admission: the checks that untrusted bytes pass before they enter history.
//!
//! [`screen_delta`] does the stateless validation (size, decoding, signatures, structure, canonical form), so it can
//! run on any thread, in parallel. [`DocumentHistory::check`](crate::history::DocumentHistory::check) checks each
//! change against history. [`Orphans`] is a bounded buffer for deltas with missing dependencies.

mod orphans;
mod screen;

pub use orphans::{Orphan, Orphans, Waiting};
pub use screen::{DeltaRefused, screen_delta, screen_encoded_delta};
pub(crate) use screen::{screen_deltas, screen_stored_delta};
