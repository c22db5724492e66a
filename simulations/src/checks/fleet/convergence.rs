//! Tracks the acknowledged writes that each honest node still lacks, and the time at which the fleet converges.

use super::Fleet;
use crate::checks::oracle::Goal;
use crate::world::queue::Time;

impl Fleet<'_> {
    /// Counts the acknowledged writes that a node lacks, excluding those lost with a disk.
    pub(crate) fn unexcused(&self, node: usize) -> u64 {
        self.unexcused_before(node, u64::MAX)
    }

    /// Like `unexcused`, but counts only writes acknowledged by `until`.
    pub(crate) fn unexcused_before(&self, node: usize, until: u64) -> u64 {
        if self.retention.is_on() {
            return self.unreceived(node, until);
        }
        if self.oracle.ledger.missing(node) == 0 {
            return 0;
        }
        let lacking = self.oracle.ledger.lacking(node);
        lacking.filter(|entry| entry.acknowledged.is_some_and(|at| at <= until) && !entry.excused).count()
            as u64
    }

    /// Sets the convergence target to all writes acknowledged by `since`.
    pub(crate) fn set_goal(&mut self, since: Time) {
        let nodes = (0..self.world.nodes().len()).filter(|node| self.is_honest(*node));
        let missing = nodes.map(|node| self.unexcused_before(node, since)).sum();
        let before = self.oracle.goal.filter(|goal| goal.since == since).and_then(|goal| goal.reached);
        let reached = (missing == 0).then(|| before.unwrap_or(self.world.now()));
        self.oracle.goal = Some(Goal { since, missing, reached });
    }

    /// Recomputes the target if a write that was considered lost has reappeared.
    pub(crate) fn recount_missing(&mut self) {
        if std::mem::take(&mut self.oracle.revived)
            && let Some(goal) = self.oracle.goal
        {
            self.set_goal(goal.since);
        }
    }

    pub(crate) fn maybe_converged(&mut self) {
        if self.healed.is_none() {
            return;
        }
        if self.is_converged() {
            self.converged = self.converged.or(Some(self.world.now()));
        } else {
            self.converged = None;
        }
    }

    /// Returns true if all honest nodes are running, and the members of each space show the same heads.
    pub(crate) fn is_converged(&self) -> bool {
        let honest = (0..self.world.nodes().len()).filter(|node| self.is_honest(*node));
        honest.clone().all(|node| self.world.node(node).runs()) && self.oracle.ledger.states(honest) <= 1
    }

    pub(crate) fn note_progress(&mut self, node: usize) {
        let mut initial = (0..self.retention.names.short_lived.start)
            .filter(|document| self.replicates(node, *document))
            .map(|document| &self.retention.archives[document]);
        if initial.all(|archive| archive.views.get(&node).is_some_and(|view| !view.is_empty()))
            && self.harm.bare.remove(&node)
        {
            self.harm.note(node, self.world.now());
        }
        if let Some(goal) = self.oracle.goal.filter(|goal| goal.reached.is_none()) {
            self.set_goal(goal.since);
        }
        self.maybe_converged();
    }

    /// Counts the changes made by `until` that a node has never had, although an honest node shows them.
    fn unreceived(&self, node: usize, until: Time) -> u64 {
        let held = self
            .retention
            .archives
            .iter()
            .enumerate()
            .filter(|(document, _)| self.replicates(node, *document));
        let missing = held.flat_map(|(_, archive)| {
            let is_shown = |number: &usize| {
                archive.views.iter().any(|(other, view)| view.contains(number) && self.is_honest(*other))
            };
            let lacked = archive.select(|change| change.born <= until && !change.held.contains_key(&node));
            lacked.into_iter().filter(is_shown)
        });
        missing.count() as u64
    }
}
