//! Finds the nodes that cannot converge with the rest at the end of a run, until an operator acts.
//!
//! The final checks leave them out, as they do revoked members, and the run is undecided.

use std::collections::BTreeSet;

use starling_crdt::charter::Charter;

use super::run::Run;
use crate::checks::properties::exceptions::Exception;

impl Run<'_> {
    pub(super) fn exclude_stranded(&mut self) {
        // Nodes that show the same values can still differ in the history of a deleted document.
        if self.is_converged() && self.sound().into_iter().all(|node| self.unexcused(node) == 0) {
            return;
        }
        let causes = [
            (self.cut_off_by_clones(), "peers are connected to only one of two processes with the same key"),
            (self.awaiting_keeper(), "it keeps the prune of a revoked keeper, and no keeper is left"),
            (
                Vec::from_iter(self.sound().into_iter().filter(|node| self.is_revoked_with_witness(*node))),
                "it was revoked together with the member that admitted it",
            ),
            (self.forgotten(), "its membership was lost with every disk"),
        ];
        for (nodes, cause) in causes {
            for node in nodes {
                self.oracle.hostile.insert(node);
                self.findings
                    .undecided
                    .push(format!("{} was not checked: {cause}", self.world.node(node).name));
            }
        }
    }

    /// The nodes outside the largest connected part of a fleet that has a clone.
    fn cut_off_by_clones(&self) -> Vec<usize> {
        if self.world.nodes().len() == self.plans.len() || !self.exceptions.has(Exception::UnreachedClone) {
            return Vec::new();
        }
        let sound = self.sound();
        let mut parts = Vec::from_iter(sound.iter().map(|node| BTreeSet::from([*node])));
        for (one, other) in self.world.healthy_connections() {
            let joined = parts.extract_if(.., |part| part.contains(&one) || part.contains(&other));
            let joined = joined.flatten().collect();
            parts.push(joined);
        }
        let largest = parts.into_iter().max_by_key(BTreeSet::len).unwrap_or_default();
        sound.into_iter().filter(|node| !largest.contains(node)).collect()
    }

    /// Returns true if a late joiner knows that the revocation of another node has removed it too.
    pub(super) fn is_revoked_with_witness(&self, node: usize) -> bool {
        !self.scenario.revoke.is_empty()
            && self.exceptions.has(Exception::RevokedWitness)
            && self.is_locked_out(node)
    }

    /// The nodes that are no members any more, in a fleet whose every host has lost its disk.
    fn forgotten(&self) -> Vec<usize> {
        let is_member = |node: usize| {
            let reader = self.world.node(node).reader()?;
            let charter = Charter::load(reader.store(), &reader.space(self.founding.space).ok()?).ok()?;
            Some(charter.is_member(self.world.node(node).key))
        };
        self.sound()
            .into_iter()
            .filter(|node| self.may_forget_members() && is_member(*node) == Some(false))
            .collect()
    }

    pub(super) fn may_forget_members(&self) -> bool {
        let (wiped, others): (Vec<_>, Vec<_>) =
            (0..self.plans.len()).partition(|node| self.loses_disk(*node));
        let last_loss = wiped.into_iter().filter_map(|node| self.first_loses_disk_at(node)).max();
        // A host that joins afterwards has no copy of its own.
        last_loss.is_some()
            && others.into_iter().all(|node| self.joins_at(node) >= last_loss)
            && self.exceptions.has(Exception::EveryCopyLost)
    }

    /// The nodes that warn of a baseline which their peers ignore, in a space without keepers.
    fn awaiting_keeper(&self) -> Vec<usize> {
        let is_waiting = |node: &usize| {
            self.retention.statuses.get(&(*node, self.founding.space)).is_some_and(|status| {
                status.invalid_prune.is_some()
                    && !status.differing_members.is_empty()
                    && status.keepers.is_empty()
            })
        };
        self.sound()
            .into_iter()
            .filter(|node| self.exceptions.has(Exception::NoKeeper) && is_waiting(node))
            .collect()
    }
}
