//! Store maintenance: compaction, deleting the spaces that this node has left, and repair. The work is done in bounded
//! slices between other inputs.

pub(super) mod background;
pub(super) mod compaction;
pub(super) mod purge;
pub(super) mod store_repair;
