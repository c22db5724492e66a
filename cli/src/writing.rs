//! Writes through a running node, and waits for other nodes to have the writes.

pub(crate) mod batches;
pub(crate) mod bulk;
pub(crate) mod catch_up;
pub(crate) mod large;
pub(crate) mod unit;
pub(crate) mod write;
