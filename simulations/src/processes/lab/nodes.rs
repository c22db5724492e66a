//! Process fault injection for `starling lab`: kills, pauses and restarts nodes, and records those that exit by
//! themselves.

use std::collections::BTreeMap;

use super::{LabError, NodeChange, NodeState};
use crate::processes::fleet::{Fleet, Outage};

/// The fleet, and the nodes in it that exited by themselves.
pub(super) struct Nodes<'a> {
    pub(super) fleet: Fleet<'a>,
    /// The description of each exit, until the node is started again.
    exits: BTreeMap<usize, String>,
}

impl<'a> Nodes<'a> {
    pub(super) fn new(fleet: Fleet<'a>) -> Self {
        Self { fleet, exits: BTreeMap::new() }
    }

    pub(super) fn state(&self, node: usize) -> NodeState {
        let outages = self.fleet.outages(node);
        if self.exits.contains_key(&node) {
            NodeState::Failed
        } else if outages.iter().any(|outage| *outage != Outage::Pause) {
            NodeState::Stopped
        } else if !outages.is_empty() {
            NodeState::Paused
        } else if self.fleet.is_running(node) {
            NodeState::Running
        } else {
            NodeState::Starting
        }
    }

    pub(super) fn exit(&self, node: usize) -> Option<String> {
        self.exits.get(&node).cloned()
    }

    /// Applies a change. Repeating it has no effect, and only running or paused nodes are paused or resumed.
    pub(super) fn change(&mut self, selected: &[usize], change: NodeChange) -> Result<(), LabError> {
        let needs_process = matches!(change, NodeChange::Pause | NodeChange::Resume);
        let nodes =
            Vec::from_iter(selected.iter().filter(|node| !needs_process || !self.state(**node).is_down()));
        if let ([], &[node, ..]) = (&nodes[..], selected) {
            return Err(LabError::NotRunning {
                node: self.fleet.name(node).to_owned(),
                state: self.state(node),
            });
        }
        for &node in nodes {
            match change {
                NodeChange::Kill => self.take_down(node, Outage::Kill),
                NodeChange::Pause => self.take_down(node, Outage::Pause),
                NodeChange::Start | NodeChange::Resume => self.bring_up(node)?,
            }
        }
        Ok(())
    }

    fn take_down(&mut self, node: usize, outage: Outage) {
        if !self.fleet.outages(node).contains(&outage) {
            self.fleet.take_down(node, outage);
        }
    }

    fn bring_up(&mut self, node: usize) -> Result<(), LabError> {
        while let Some(&outage) = self.fleet.outages(node).first() {
            self.fleet.bring_up(node, outage);
        }
        if self.exits.contains_key(&node) {
            self.fleet.spawn(node)?;
            self.exits.remove(&node);
        }
        Ok(())
    }

    /// Restarts the nodes whose outages are over, and records those that exited or cannot start.
    pub(super) fn supervise(&mut self) {
        for node in 0..self.fleet.size() {
            if !self.exits.contains_key(&node) {
                let exit = self.fleet.supervise(node).unwrap_or_else(|error| Some(error.to_string()));
                self.exits.extend(exit.map(|exit| (node, exit)));
            }
        }
    }
}
