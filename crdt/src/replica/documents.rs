//! The write and receive pipeline: local writes and remote deltas become stored history and built documents.
//!
//! A local write passes through [`write`] and [`sign`], a remote delta through [`receive`]. The other modules load,
//! cache and validate documents. [`entries`] holds the expiring entries, which are never stored.

pub(super) mod cache;
pub(super) mod entries;
pub(super) mod histories;
pub(super) mod increments;
pub(super) mod loads;
pub(super) mod quarantine;
pub(super) mod receive;
pub(super) mod request_ids;
pub(super) mod sign;
pub(super) mod validation;
pub(super) mod views;
pub(super) mod write;
