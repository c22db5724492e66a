//! Settings of a replica.

use crate::base::address::Address;
use crate::charter::Label;

/// A replica's name, version, seeds and quota.
#[derive(Clone, Debug)]
pub struct Options {
    /// This node's name.
    pub name: Label,
    /// The software version. Pass [`crate::base::feature::VERSION`], because other members use it to enable features.
    pub version: Label,
    /// Addresses given by the operator, which are redialled indefinitely.
    pub seeds: Vec<Address>,
    /// Quota per space, in bytes of changes, or `None` for no limit. The step that reaches it may overshoot.
    pub space_bytes_max: Option<u64>,
}
