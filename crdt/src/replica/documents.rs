//! The write and receive pipeline: local writes and remote deltas become stored history and built documents.
//!
//! A local write passes through [`write`] and [`sign`], a remote delta through [`receive`]. The other modules load,
//! cache and validate documents. [`entries`] holds the expiring entries, which are never stored.
//!
//! A document has two parts in memory. Its *history* is an index of its changes, which is enough to admit a remote
//! change. Its *view* is the content, which an edit needs. To *build* a document is to apply its changes in Automerge,
//! which also validates them. The invalid changes that a build finds are called `poison` in the code.

pub(super) mod cache;
pub(super) mod entries;
pub(super) mod histories;
pub(super) mod increments;
pub(super) mod loads;
mod priority;
pub(super) mod quarantine;
pub(super) mod receive;
pub(super) mod request_ids;
pub(super) mod sign;
pub(super) mod stale_base;
mod transaction;
mod undo;
pub(super) mod validation;
pub(super) mod values;
pub(super) mod views;
pub(super) mod write;
pub(super) mod writer;
