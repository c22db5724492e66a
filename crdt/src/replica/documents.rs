//! The components that hold documents in memory. [`entries`] holds the expiring entries, which are never stored.
//!
//! A document has two parts in memory. Its history is enough to admit a remote change, whereas an edit needs its built
//! view. Building also validates the changes. The invalid ones that it finds are called `poison` in the code.

pub(super) mod arrival;
pub(super) mod cache;
pub(super) mod entries;
pub(super) mod loads;
pub(super) mod request_ids;
pub(super) mod spare_actors;
pub(super) mod values;
pub(super) mod writer;
