//! The status of the nodes and links of `starling lab`, as its API reports it.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Lab;
use super::agreement::Agreement;
use crate::processes::SPACE;
use crate::record::data::Checked;
use crate::report;

/// The nodes and links of a lab.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Status {
    /// The scenario's name.
    pub scenario: String,
    /// The name of the space that the nodes share.
    pub space: String,
    /// The nodes, in the scenario's order.
    pub nodes: Vec<NodeStatus>,
    /// Every pair of nodes that can connect.
    pub links: Vec<LinkStatus>,
    /// Sets of running nodes that have the same changes, entries and membership.
    pub agreement: Vec<Vec<String>>,
    /// True if a node runs, and all that are not stopped, paused or revoked agree.
    pub agreed: bool,
    /// The scenario's assertions.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub assertions: Vec<AssertionStatus>,
    /// The first failure of the proxies, after which faults may have no effect.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub error: Option<String>,
}

/// The result of an assertion so far.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AssertionStatus {
    /// Its name.
    pub name: String,
    /// Its condition, with the times and nodes that it is limited to.
    pub condition: String,
    /// Its state.
    pub state: AssertionState,
    /// The first value that broke it.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub failure: Option<String>,
    /// The time of that, RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub failed_at: Option<String>,
}

/// The state of an assertion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AssertionState {
    /// Every check has passed.
    Held,
    /// A check has failed.
    Failed,
    /// Its time has not come, or it has met no document.
    Unchecked,
}

/// One node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeStatus {
    /// `GROUP-NUMBER`.
    pub name: String,
    /// The group's name.
    pub group: String,
    /// The state of its process.
    pub state: NodeState,
    /// The address of its API, which stays the same across restarts.
    pub api: String,
    /// Its data directory.
    pub data_dir: PathBuf,
    /// True if it runs, but is no longer a member.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub revoked: bool,
    /// The reason that it has failed.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub error: Option<String>,
}

/// The state of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeState {
    /// It does not serve requests yet.
    Starting,
    /// It serves requests.
    Running,
    /// A fault has suspended it.
    Paused,
    /// A fault has ended it.
    Stopped,
    /// It exited by itself.
    Failed,
}

/// The link between two nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LinkStatus {
    /// The node that comes first in the scenario.
    pub a: String,
    /// The other node.
    pub b: String,
    /// Its most severe fault.
    pub state: LinkState,
    /// The requested latency in each direction.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub delay_ms: Option<u64>,
}

/// The most severe fault of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LinkState {
    /// No fault.
    Up,
    /// The scenario applies heavy loss or another fault.
    Impaired,
    /// It has a requested delay.
    Slow,
    /// At least one direction is blocked.
    Cut,
}

impl NodeState {
    pub(super) fn is_down(self) -> bool {
        matches!(self, Self::Stopped | Self::Failed)
    }

    /// The state's name in JSON.
    pub fn word(self) -> String {
        crate::scenario::word(self)
    }
}

impl LinkState {
    /// The state's name in JSON.
    pub fn word(self) -> String {
        crate::scenario::word(self)
    }
}

impl Status {
    /// Describes who agrees with whom, such as `east-0 east-1 | west-0; west-1 is stopped`.
    pub fn describe_agreement(&self) -> String {
        let sets = Vec::from_iter(self.agreement.iter().map(|set| set.join(" ")));
        let absent =
            self.nodes.iter().filter(|node| !self.agreement.iter().any(|set| set.contains(&node.name)));
        let absent = absent.map(|node| match node.state {
            _ if node.revoked => format!("{} is revoked", node.name),
            NodeState::Running => format!("{} does not answer", node.name),
            NodeState::Failed => format!("{} {}", node.name, node.error.as_deref().unwrap_or("has failed")),
            state => format!("{} is {}", node.name, state.word()),
        });
        Vec::from_iter((!sets.is_empty()).then(|| sets.join(" | ")).into_iter().chain(absent)).join("; ")
    }
}

impl Lab<'_> {
    /// Asks the running nodes what they hold, and reports the state of the lab.
    pub async fn status(&self) -> Status {
        let running = self
            .nodes()
            .into_iter()
            .enumerate()
            .filter_map(|(index, node)| Some((index, self.client(&node.name).ok()?)));
        let Agreement { sets, revoked } = Agreement::read(running).await;
        let mut nodes = self.nodes();
        revoked.into_iter().for_each(|node| nodes[node].revoked = true);
        let is_excused =
            |node: &NodeStatus| node.revoked || matches!(node.state, NodeState::Stopped | NodeState::Paused);
        let agreed = matches!(&sets[..], [set]
            if nodes.iter().enumerate().all(|(index, node)| is_excused(node) || set.contains(&index)));
        let names = |set: Vec<usize>| set.into_iter().map(|node| nodes[node].name.clone()).collect();
        Status {
            scenario: self.loaded.scenario.name.clone(),
            space: SPACE.to_owned(),
            links: self.link_statuses(&nodes),
            agreement: sets.into_iter().map(names).collect(),
            agreed,
            assertions: self.assertions(&nodes),
            error: self.nodes.borrow().fleet.network().counts().error,
            nodes,
        }
    }

    /// The nodes, in the scenario's order.
    pub fn nodes(&self) -> Vec<NodeStatus> {
        let nodes = self.nodes.borrow();
        let plans = self.loaded.scenario.nodes().into_iter().enumerate();
        plans
            .map(|(node, plan)| NodeStatus {
                name: plan.name,
                group: plan.group.name.clone(),
                state: nodes.state(node),
                api: nodes.fleet.client(node).address().to_string(),
                data_dir: self.sandbox.directory(node),
                revoked: false,
                error: nodes.exit(node),
            })
            .collect()
    }

    fn assertions(&self, nodes: &[NodeStatus]) -> Vec<AssertionStatus> {
        let Some((application, origin)) = &*self.application.borrow() else { return Vec::new() };
        let describe = |Checked { name, holds, scope, checks, failure, .. }| AssertionStatus {
            name,
            condition: format!("{holds} {scope}").trim_end().to_owned(),
            state: match (&failure, checks) {
                (Some(_), _) => AssertionState::Failed,
                (None, 0) => AssertionState::Unchecked,
                (None, _) => AssertionState::Held,
            },
            failed_at: failure
                .as_ref()
                .map(|it| format!("{:.0}", origin.time + Duration::from_micros(it.at_us))),
            failure: failure.map(|it| report::data::wrong(&nodes[it.node as usize].name, &it)),
        };
        application.assertions().into_iter().map(describe).collect()
    }

    fn link_statuses(&self, nodes: &[NodeStatus]) -> Vec<LinkStatus> {
        let links = self.links.borrow();
        let pairs = (0..nodes.len()).flat_map(|a| (a + 1..nodes.len()).map(move |b| (a, b)));
        pairs
            .filter_map(|(a, b)| {
                Some(LinkStatus {
                    a: nodes[a].name.clone(),
                    b: nodes[b].name.clone(),
                    state: links.state((a, b))?,
                    delay_ms: links.delay((a, b)).map(|delay| delay.as_millis() as u64),
                })
            })
            .collect()
    }
}
