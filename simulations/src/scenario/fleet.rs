//! The fleet that a scenario declares: groups of identical nodes, each with a role, clock, disk and behaviour.

use serde::{Deserialize, Serialize};

use super::network::Region;
use super::quantity::{Offset, Size, Span};

/// A group of identical nodes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Group {
    /// The name used in selectors. Nodes are called `name-0`, `name-1`, and so on.
    pub name: String,
    /// The number of nodes.
    pub count: u32,
    /// Their role in the space.
    #[serde(default)]
    pub role: Role,
    /// Their write prefix in the shared space, as written.
    #[serde(default, skip_serializing)]
    pub(crate) prefix: Option<String>,
    /// Their region in the preset's latency matrix. By default, nodes are assigned to regions round-robin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<Region>,
    /// True if each is behind its own NAT.
    #[serde(default, skip_serializing)]
    pub(crate) nat: bool,
    /// True if they have the profile `leaf`, which implies `nat`.
    #[serde(default, skip_serializing)]
    pub(crate) leaf: bool,
    /// The time at which they join, unless they are members from the start.
    #[serde(default, skip_serializing)]
    pub(crate) joins: Option<Span>,
    /// Their clock offset and drift.
    #[serde(default)]
    pub clock: Clock,
    /// Their storage.
    #[serde(default)]
    pub disk: Disk,
    /// Their behaviour: honest or hostile.
    #[serde(default)]
    pub behaviour: Behaviour,
}

/// A node's role in the space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// Sees everything, writes nothing.
    Reader,
    /// Writes documents.
    #[default]
    Writer,
    /// Writes documents and grants rights.
    Admin,
}

/// The error of a node's wall clock and timers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Clock {
    /// The wall clock's initial offset; positive is ahead.
    #[serde(default)]
    pub offset: Offset,
    /// The drift of both clocks in parts per million; positive is fast.
    #[serde(default)]
    pub drift_ppm: f64,
}

/// A node's storage.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Disk {
    /// The store implementation.
    #[serde(default)]
    pub kind: DiskKind,
    /// The duration of one fsync.
    #[serde(default = "default_sync")]
    pub sync: Span,
    /// The size of the disk. Unlimited by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capacity: Option<Size>,
}

/// The store implementation that a node uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DiskKind {
    /// The core's in-memory store, which never loses a commit. It suits large fleets.
    Memory,
    /// The production store, on a simulated disk that can crash, tear writes and corrupt data.
    #[default]
    Redb,
}

/// A node's behaviour: honest or hostile.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Behaviour {
    /// The node runs the production code unmodified.
    #[default]
    Honest,
    /// The node violates the protocol in this way.
    #[serde(untagged)]
    Hostile(Hostility),
}

/// A hostile behaviour, which applies from the start or while a fault lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Hostility {
    /// It sends random bytes.
    Garbage,
    /// It forges changes by authors whose keys it lacks.
    Forge,
    /// It modifies the messages that it relays.
    Alter,
    /// It repeatedly resends messages that it has seen.
    Replay,
    /// It announces and never delivers.
    Withhold,
    /// It sends changes whose dependencies no node has.
    OrphanFlood,
    /// It signs changes that the validator must refuse.
    Poison,
}

/// One node of the fleet, as the scenario plans it.
#[derive(Clone, Debug)]
pub struct NodePlan<'a> {
    /// `group-ordinal`.
    pub name: String,
    /// The node's index in its group.
    pub ordinal: u32,
    /// The group.
    pub group: &'a Group,
}

impl Hostility {
    /// Every hostile behaviour.
    pub const ALL: [Self; 7] = [
        Self::Garbage,
        Self::Forge,
        Self::Alter,
        Self::Replay,
        Self::Withhold,
        Self::OrphanFlood,
        Self::Poison,
    ];
}

impl Behaviour {
    /// The hostile behaviour, or `None` for an honest node.
    pub fn hostility(self) -> Option<Hostility> {
        match self {
            Self::Honest => None,
            Self::Hostile(does) => Some(does),
        }
    }
}

impl Default for Disk {
    fn default() -> Self {
        Self { kind: DiskKind::default(), sync: default_sync(), capacity: None }
    }
}

/// The measured time of the store's durable append on a disk under load.
fn default_sync() -> Span {
    Span::millis(1)
}
