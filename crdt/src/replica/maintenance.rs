//! Store maintenance: compaction, and deleting the spaces that this node has left. The work is done in bounded
//! slices between other inputs.

pub(super) mod background;
pub(super) mod compaction;
pub(super) mod purge;
