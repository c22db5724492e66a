//! Simulation scenarios: a fleet, a workload, faults and expectations.
//!
//! A [`Scenario`] is a plain value, read from TOML and validated before anything runs. It is declarative: the simulator
//! makes the random choices, such as a selector's nodes, from the seed.
//!
//! The *drain* is the time after the workload and the faults in which the fleet must converge.

pub(crate) mod application;
pub(crate) mod clipping;
pub(crate) mod drill;
pub(crate) mod events;
mod format;
pub mod formatting;
pub(crate) mod layout;
mod lint;
pub mod rng;
mod shape;
mod shorthand;
mod tree;
pub(crate) mod verbatim;

pub mod expect;
pub mod fault;
pub mod fleet;
pub mod load;
pub mod network;
pub mod quantity;
pub mod schema;
pub mod selector;
pub mod shipped;
pub mod workload;

use serde::{Deserialize, Serialize};

use application::Application;
use drill::Action;
use events::{Command, Equivocate, Erase, Readmit, Retention, Revoke};
use layout::Space;

pub use expect::Expect;
pub use fault::{Fault, FaultKind, Until};

pub use fleet::{Behaviour, Clock, Disk, Group, Hostility, NodePlan, Role};
#[cfg(test)]
pub(crate) use format::FAULT_KINDS;
pub use load::{Loaded, load, load_text};
pub use network::{LinkShape, NetworkPlan, Preset, Region, Topology};
pub(crate) use network::{Profile, Transport};
pub use quantity::{Bandwidth, Offset, Size, Span};
pub use selector::Selector;
pub use tree::{Diagnostic, Position};
pub use workload::Workload;

/// The version of the file format this build reads and writes.
pub const SCENARIO_VERSION: u32 = 1;

/// Maximum fleet size, limited by the memory that full replicas need.
pub const NODES_MAX: u32 = 2_000;

/// A checked scenario.
///
/// Serialising it leaves out the keys that are saved as they were written. [`Loaded::toml`] is the complete text.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// The version of the format, [`SCENARIO_VERSION`].
    pub version: u32,
    /// A short name, used in reports and seed lists.
    pub name: String,
    /// A one-sentence description.
    pub summary: String,
    /// The lesson of the scenario, in one sentence.
    pub learn: String,
    /// The period in which the workload runs and faults begin. At its end every fault is healed.
    pub duration: Span,
    /// Time for the healed fleet to converge before the final checks.
    #[serde(default = "default_drain")]
    pub drain: Span,
    /// The default seed of `sim run`.
    #[serde(default = "default_seed")]
    pub seed: u64,
    /// The nodes' profile, if the scenario chooses one.
    #[serde(default, skip_serializing)]
    profile: Option<Profile>,
    /// The transport whose retransmissions are simulated.
    #[serde(default, skip_serializing)]
    pub(crate) transport: Option<Transport>,
    /// True for a drill, which only real processes can run.
    #[serde(default, skip_serializing)]
    pub(crate) bootstrap: bool,
    /// True if simulated hosts hold a bootstrap secret, and their commands are guarded.
    #[serde(default, skip_serializing)]
    pub(crate) secret: bool,
    /// The absence after which a host with that secret is gone.
    #[serde(default, skip_serializing)]
    pub(crate) ephemeral: Option<Span>,
    /// True if each host behind NAT also has a space of its own.
    #[serde(default, skip_serializing)]
    pub(crate) sites: bool,
    /// True if every round of a drill separates two keepers for longer than the grace period.
    #[serde(default, skip_serializing)]
    pub(crate) two_keepers: bool,
    /// True if a drill runs beside writes that never pause.
    #[serde(default, skip_serializing)]
    pub(crate) busy: bool,
    /// The number of random rounds of a drill.
    #[serde(default, skip_serializing)]
    pub(crate) rounds: usize,
    /// Chooses the keys of the nodes.
    #[serde(default, skip_serializing)]
    pub(crate) keys: u32,
    /// The fleet, in the order in which nodes are numbered.
    #[serde(rename = "group")]
    pub groups: Vec<Group>,
    /// Link properties.
    #[serde(default)]
    pub network: NetworkPlan,
    /// The addresses that each node knows at the start.
    #[serde(default)]
    pub topology: Topology,
    /// The writes to perform.
    #[serde(default)]
    pub workload: Workload,
    /// The user's own documents, writes and assertions.
    #[serde(flatten, skip_serializing)]
    pub(crate) application: Application,
    /// The spaces beside the shared one.
    #[serde(default, rename = "space", skip_serializing)]
    pub(crate) spaces: Vec<Space>,
    /// The scheduled faults.
    #[serde(default, rename = "fault", skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<Fault>,
    /// Revocations of members.
    #[serde(default, skip_serializing)]
    pub(crate) revoke: Vec<Revoke>,
    /// Forks, in which an author signs rival changes.
    #[serde(default, skip_serializing)]
    pub(crate) equivocate: Vec<Equivocate>,
    /// The retention policy.
    #[serde(default, skip_serializing)]
    pub(crate) retention: Option<Retention>,
    /// Erasures of a document's history.
    #[serde(default, skip_serializing)]
    pub(crate) erase: Vec<Erase>,
    /// Readmissions of hidden changes.
    #[serde(default, skip_serializing)]
    pub(crate) readmit: Vec<Readmit>,
    /// An admin's other commands.
    #[serde(default, rename = "command", skip_serializing)]
    pub(crate) commands: Vec<Command>,
    /// The operator's actions in a drill.
    #[serde(default, rename = "action", skip_serializing)]
    pub(crate) actions: Vec<Action>,
    /// Additional faults, chosen at random from each seed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub random: Option<RandomFaults>,
    /// Limits to check in addition to the invariants.
    pub expect: Expect,
}

/// Limits for the random faults chosen from each seed (swarm testing).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RandomFaults {
    /// Maximum number of random faults per run. The minimum is one.
    pub faults: u32,
    /// Maximum duration of a random fault.
    #[serde(default = "default_longest")]
    pub longest: Span,
    /// Names of the kinds to draw from; each run uses a random half of them. Empty: every kind.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kinds: Vec<String>,
    /// Maximum percentage of the fleet that one random fault may affect.
    #[serde(default = "default_share")]
    pub percent: f64,
    /// The number of random actions in a drill.
    #[serde(default, skip_serializing)]
    pub(crate) actions: usize,
    /// True if a drill also gets a retention and an erasure.
    #[serde(default, skip_serializing)]
    pub(crate) forgets: bool,
}

/// The name of an enum value as written in a scenario file.
pub(crate) fn word(value: impl Serialize) -> String {
    let value = serde_json::to_value(value).ok();
    value.as_ref().and_then(serde_json::Value::as_str).unwrap_or_default().to_owned()
}

fn default_drain() -> Span {
    Span::seconds(120)
}

fn default_seed() -> u64 {
    1
}

fn default_longest() -> Span {
    Span::seconds(30)
}

fn default_share() -> f64 {
    40.0
}

impl Scenario {
    /// Every node in order, with its name (`group-0`) and its group.
    pub fn nodes(&self) -> Vec<NodePlan<'_>> {
        let mut nodes = Vec::new();
        for group in &self.groups {
            for ordinal in 0..group.count {
                nodes.push(NodePlan { name: format!("{}-{ordinal}", group.name), ordinal, group });
            }
        }
        nodes
    }

    /// The end of the run: `duration` plus `drain`.
    pub fn end(&self) -> Span {
        Span(self.duration.0.saturating_add(self.drain.0))
    }

    /// The chosen profile, or the one that suits the network preset.
    pub(crate) fn profile(&self) -> Profile {
        self.profile.unwrap_or(if self.network.preset == Preset::Lan { Profile::Lan } else { Profile::Wan })
    }

    /// Returns true if the run may pass without the fault that has this index.
    pub(crate) fn is_optional(&self, fault: usize) -> bool {
        self.faults.get(fault).is_some_and(|fault| fault.optional)
    }

    /// Returns true if the scenario prunes or erases.
    pub(crate) fn forgets(&self) -> bool {
        self.retention.is_some() || !self.erase.is_empty()
    }

    /// Returns true if any group has a write prefix in the shared space.
    fn has_prefixes(&self) -> bool {
        self.groups.iter().any(|group| group.prefix.is_some())
    }

    /// For each node, whether it can dial but cannot be dialled.
    pub(crate) fn behind_nat(&self) -> Vec<bool> {
        self.nodes().iter().map(|node| node.group.nat || node.group.leaf).collect()
    }

    /// For each node, whether it has the profile `leaf`.
    pub(crate) fn leaves(&self) -> Vec<bool> {
        self.nodes().iter().map(|node| node.group.leaf).collect()
    }
}
