//! The components that hold documents in memory. [`entries`] holds the expiring entries, which are never stored.
//!
//! A document has two parts in memory. Its *history* is an index of its changes, which is enough to admit a remote
//! change. Its *view* is the content, which an edit needs. To *build* a document is to apply its changes in Automerge,
//! which also validates them. The invalid changes that a build finds are called `poison` in the code.

pub(super) mod arrival;
pub(super) mod cache;
pub(super) mod entries;
pub(super) mod loads;
pub(super) mod request_ids;
pub(super) mod spare_actors;
pub(super) mod values;
pub(super) mod writer;
