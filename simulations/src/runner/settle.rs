//! Detects when the simulated fleet has converged after its faults.
//!
//! It runs the final heal, which ends all faults, and tracks the acknowledged writes that every honest node must
//! receive.

use super::judge;
use super::run::Run;
use crate::checks::oracle::Goal;
use crate::world::queue::Time;

impl Run<'_> {
    /// Sets the convergence target to all writes acknowledged by `since`.
    pub(super) fn set_goal(&mut self, since: Time) {
        let nodes = (0..self.world.nodes().len()).filter(|node| self.is_honest(*node));
        let missing = nodes.map(|node| self.unexcused_before(node, since)).sum();
        let before = self.oracle.goal.filter(|goal| goal.since == since).and_then(|goal| goal.reached);
        let reached = (missing == 0).then(|| before.unwrap_or(self.world.now()));
        self.oracle.goal = Some(Goal { since, missing, reached });
    }

    /// Recomputes the target if a write that was considered lost has reappeared.
    pub(super) fn recount_missing(&mut self) {
        if std::mem::take(&mut self.oracle.revived)
            && let Some(goal) = self.oracle.goal
        {
            self.set_goal(goal.since);
        }
    }

    pub(super) fn maybe_converged(&mut self) {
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
    pub(super) fn is_converged(&self) -> bool {
        let honest = (0..self.world.nodes().len()).filter(|node| self.is_honest(*node));
        honest.clone().all(|node| self.world.node(node).runs()) && self.oracle.ledger.states(honest) <= 1
    }

    pub(super) fn heal(&mut self) {
        self.heal_faults();
        // A disk error may have failed the first attempt.
        self.harm.bare.clone().into_iter().for_each(|node| self.rejoin(node));
        let now = self.world.now();
        let harm = self.faults.iter().any(|fault| fault.is_active_at(now));
        self.healed = Some(now);
        if harm || self.oracle.goal.is_none() {
            self.set_goal(now);
        }
        self.note_heal();
        self.sweep_all(judge::Occasion::Heal);
        self.maybe_converged();
    }
}
