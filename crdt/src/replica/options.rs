//! Settings of a replica.

use crate::address::Address;
use crate::charter::Label;

/// What a replica says about itself, and where it starts to look for others.
#[derive(Clone, Debug)]
pub struct Options {
    /// What this node calls itself.
    pub name: Label,
    /// Version of the software. Pass [`crate::feature::VERSION`]: other members enable features by it.
    pub version: Label,
    /// Addresses the operator gave, dialled for ever.
    pub seeds: Vec<Address>,
    /// Bytes of changes kept of each space; absent for no bound. A step that reaches it is still taken whole.
    pub space_bytes_max: Option<u64>,
}
