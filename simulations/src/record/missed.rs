//! The run record's entries for writes that reached a node late or never, by node and responsible fault.

use serde::{Deserialize, Serialize};

/// Maximum length of [`RunRecord::missed`](super::RunRecord::missed).
pub const MISSED_MAX: usize = 1_000;

/// A write that reached one node late or never.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Missed {
    /// The node that lacked the write.
    pub node: u32,
    /// The node that made the write.
    pub author: u32,
    /// The document written.
    pub document: String,
    /// The write's number in the run.
    pub write: u64,
    /// The time of acknowledgement.
    pub since_us: u64,
    /// The time of arrival; absent if it never arrived.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_us: Option<u64>,
    /// The fault that delayed it, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<u32>,
    /// Set if the node received the write by gossip but did not hold it afterwards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub received: Option<Received>,
}

/// Totals of late and lost writes for one node and one fault.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waited {
    /// The node that lacked the writes.
    pub node: u32,
    /// The fault that delayed them, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<u32>,
    /// Writes that arrived more than a second after they were made.
    pub late: u64,
    /// Writes that never arrived.
    pub never: u64,
    /// The longest delay of a late write.
    pub longest_us: u64,
    /// The start of that delay.
    pub since_us: u64,
}

/// The receipt of a change that the node did not hold afterwards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Received {
    /// The time of the first receipt.
    pub at_us: u64,
    /// The sending node.
    pub from: u32,
    /// True if the node reported the change as accepted; otherwise it buffered the change.
    pub accepted: bool,
    /// A write that the change depends on and that the node still lacked, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<u64>,
}
