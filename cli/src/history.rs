//! Relates the changes of a history to each other, for the CLI and the console.

pub(crate) mod graph;
pub(crate) mod marks;

/// Changes requested per page.
pub(crate) const PAGE_ITEMS: u64 = 1_000;
