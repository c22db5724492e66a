//! Store maintenance, done in bounded slices between other inputs.

pub(super) mod background;
pub(super) mod compaction;
pub(super) mod purge;
pub(super) mod store_repair;
