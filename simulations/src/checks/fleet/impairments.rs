//! Tracks which simulated nodes a disk or process fault has impaired, so that checks can exempt nodes that cannot work.

use std::collections::{BTreeMap, BTreeSet};

use super::Fleet;
use crate::scenario::FaultKind;
use crate::world::queue::Time;

/// The impaired nodes, by cause.
#[derive(Default)]
pub(crate) struct Harm {
    /// Number of active disk or process faults on each node.
    struck: BTreeMap<usize, u32>,
    /// The last time each node was impaired.
    until: BTreeMap<usize, Time>,
    /// Nodes whose disk was destroyed or rolled back since their last start. Their data loss is not a violation.
    pub(crate) destroyed: BTreeSet<usize>,
    /// Nodes whose store may fail to open because of bit rot.
    pub(crate) unsound: BTreeSet<usize>,
    /// Nodes that lost their disk and still lack some initial documents. They correctly refuse writes to those
    /// documents.
    pub(crate) bare: BTreeSet<usize>,
    /// Nodes whose disk has reached its configured capacity, with the time at which it did.
    pub(crate) filled: BTreeMap<usize, Time>,
}

impl Harm {
    /// Records the start of a disk or process fault on a node.
    pub(crate) fn begin(&mut self, node: usize) {
        *self.struck.entry(node).or_default() += 1;
    }

    /// Records the end of such a fault.
    pub(crate) fn end(&mut self, node: usize, now: Time) {
        if let Some(faults) = self.struck.get_mut(&node) {
            *faults = faults.saturating_sub(1);
        }
        self.note(node, now);
    }

    /// Ends all disk and process faults.
    pub(crate) fn end_all(&mut self, now: Time) {
        for (node, _) in std::mem::take(&mut self.struck).into_iter().filter(|(_, faults)| *faults > 0) {
            self.note(node, now);
        }
    }

    /// Records that a node was impaired until `now`.
    pub(crate) fn note(&mut self, node: usize, now: Time) {
        self.until.insert(node, now);
    }

    /// The last time a node was impaired.
    pub(crate) fn last(&self, node: usize) -> Option<Time> {
        self.until.get(&node).copied()
    }

    /// Returns true if a disk or process fault is active on the node.
    pub(crate) fn is_struck(&self, node: usize) -> bool {
        self.struck.get(&node).is_some_and(|faults| *faults > 0)
    }
}

impl Fleet<'_> {
    /// Returns true if the node is impaired and so cannot be expected to serve requests.
    pub(crate) fn is_harmed(&self, node: usize) -> bool {
        self.harm.is_struck(node)
            || self.harm.filled.contains_key(&node)
            || self.harm.bare.contains(&node)
            || !self.world.node(node).runs()
            || self.world.node(node).is_paused()
    }

    /// Returns true if the node has yet to join, or a fault keeps it down. It restarts when the last such fault ends, or
    /// at the final heal.
    pub(crate) fn is_held_down(&self, node: usize) -> bool {
        let now = self.world.now();
        self.joins_at(node).is_some_and(|at| now < at)
            || (now < self.scenario.duration.0 && self.faults.iter().any(|fault| fault.holds_down(node, now)))
    }

    /// Returns true if the node's disk suffers bit rot at any time in this run.
    pub(crate) fn has_bit_rot(&self, node: usize) -> bool {
        self.strikes(node, |kind| matches!(kind, FaultKind::BitRot { .. }))
    }

    /// Returns true if the node's disk is wiped, rolled back or corrupted at any time in this run.
    pub(crate) fn loses_disk(&self, node: usize) -> bool {
        self.first_loses_disk_at(node).is_some()
    }

    pub(crate) fn first_loses_disk_at(&self, node: usize) -> Option<Time> {
        let faults = self.faults.iter().filter(|fault| {
            matches!(fault.kind, FaultKind::Wipe | FaultKind::Restore { .. } | FaultKind::BitRot { .. })
        });
        faults
            .flat_map(|fault| &fault.occurrences)
            .filter(|it| it.nodes.contains(&node))
            .map(|it| it.when.from.0)
            .min()
    }

    fn strikes(&self, node: usize, is_meant: impl Fn(&FaultKind) -> bool) -> bool {
        let mut faults = self.faults.iter().filter(|fault| is_meant(&fault.kind));
        faults.any(|fault| fault.occurrences.iter().any(|occurrence| occurrence.nodes.contains(&node)))
    }

    /// Ends the impairment of a node that lost its disk, once it holds the initial documents again.
    pub(crate) fn note_resynced(&mut self, node: usize, at: Time) {
        if self.harm.bare.contains(&node) && self.oracle.ledger.holds_founding(node) {
            self.harm.bare.remove(&node);
            self.harm.note(node, at);
        }
    }

    /// Marks a disk as having reached its capacity if it is full without an active fault.
    pub(crate) fn note_full_disk(&mut self, node: usize, at: Time) {
        let bounded = self.plans.get(node).is_some_and(|plan| plan.group.disk.capacity.is_some());
        if bounded && !self.harm.is_struck(node) {
            self.harm.filled.entry(node).or_insert(at);
        }
    }

    /// Returns true if a node lost its disk after `time`.
    pub(crate) fn has_lost_disk_since(&self, node: usize, time: Time) -> bool {
        let faults = self.faults.iter().filter(|fault| {
            matches!(fault.kind, FaultKind::Wipe | FaultKind::Restore { .. } | FaultKind::BitRot { .. })
        });
        faults
            .flat_map(|fault| &fault.spans)
            .any(|span| span.to_us >= time && span.nodes.contains(&(node as u32)))
    }
}
