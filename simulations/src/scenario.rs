//! Simulation scenarios: a fleet, a workload, faults and expectations.
//!
//! A [`Scenario`] is a plain value, read from TOML and validated before anything runs. It is declarative: the simulator
//! makes the random choices, such as a selector's nodes, from the seed. Keys that were added after release 0.1.0, such
//! as revocations and further spaces, are kept beside it in [`Loaded`].

pub(crate) mod application;
pub(crate) mod clipping;
pub(crate) mod drill;
pub(crate) mod extensions;
mod format;
pub(crate) mod layout;
mod lint;
mod shape;
mod shorthand;
mod tree;

pub mod expect;
pub mod fault;
pub mod fleet;
pub mod load;
pub mod network;
pub mod quantity;
pub mod schema;
pub mod selector;
#[doc(alias = "built-in")]
pub mod shipped;
pub mod workload;

use serde::{Deserialize, Serialize};

pub use expect::Expect;
pub use fault::{Fault, FaultKind, Until};

pub use fleet::{Behaviour, Clock, Disk, Group, Hostility, NodePlan, Role};
#[cfg(test)]
pub(crate) use format::FAULT_KINDS;
pub use load::{Loaded, load, load_text};
pub use network::{LinkShape, NetworkPlan, Preset, Region, Topology};
pub use quantity::{Bandwidth, Offset, Size, Span};
pub use selector::Selector;
pub use tree::{Complaint, Place};
pub use workload::Workload;

/// The version of the file format this build reads and writes.
pub const SCENARIO_VERSION: u32 = 1;

/// Maximum fleet size, limited by the memory that full replicas need.
pub const NODES_MAX: u32 = 2_000;

/// A checked scenario, limited to the keys of release 0.1.0. [`Loaded`] also carries later keys, such as `nat`.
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
    /// The scheduled faults.
    #[serde(default, rename = "fault", skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<Fault>,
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
        for (group_index, group) in self.groups.iter().enumerate() {
            for ordinal in 0..group.count {
                nodes.push(NodePlan {
                    name: format!("{}-{ordinal}", group.name),
                    group_index,
                    ordinal,
                    group,
                });
            }
        }
        nodes
    }

    /// The end of the run: `duration` plus `drain`.
    pub fn end(&self) -> Span {
        Span(self.duration.0.saturating_add(self.drain.0))
    }
}
