//! Ancestor and descendant queries on a document's change DAG, used to decide which changes are shown and which are
//! quarantined.

use std::collections::{BTreeMap, BTreeSet};

use super::DocumentHistory;
use crate::base::id::{Actor, ChangeHash};
use crate::store::tables::FrontierRecord;

impl DocumentHistory {
    /// Each actor with its last sequence number.
    pub(crate) fn actors(&self) -> impl Iterator<Item = (Actor, u64)> {
        let before =
            |(actor, _): &(Actor, u64)| self.by_actor.range(..(*actor, 0)).next_back().map(|(at, _)| *at);
        std::iter::successors(self.by_actor.keys().next_back().copied(), before)
    }

    /// The actors that have a stored change, rather than only changes in the base.
    pub(crate) fn signing_actors(&self) -> impl Iterator<Item = Actor> {
        self.actors().filter(|(actor, last)| self.pruned.get(actor) != Some(last)).map(|(actor, _)| actor)
    }

    /// The actor's changes after number `seq`, in order.
    pub(crate) fn chain_after(&self, actor: Actor, seq: u64) -> impl Iterator<Item = ChangeHash> {
        self.by_actor.range((actor, seq.saturating_add(1))..=(actor, u64::MAX)).map(|(_, hash)| *hash)
    }

    pub(crate) fn hashes(&self) -> impl Iterator<Item = ChangeHash> {
        self.nodes.keys().copied()
    }

    pub(crate) fn actor_of(&self, hash: &ChangeHash) -> Option<Actor> {
        self.nodes.get(hash).map(|node| node.actor)
    }

    /// The counter of a change's last operation, and whether it deletes the document.
    pub(crate) fn end_of(&self, hash: &ChangeHash) -> Option<(u64, bool)> {
        self.nodes.get(hash).map(|node| (node.max_op, node.deletes))
    }

    /// Size of a change in bytes; 0 if it is not loaded.
    pub(crate) fn bytes_of(&self, hash: &ChangeHash) -> u64 {
        self.nodes.get(hash).map_or(0, |node| node.bytes.into())
    }

    /// Returns true if a shown change has no effect other than to depend on one change.
    pub(crate) fn is_endorsement(&self, hash: &ChangeHash) -> bool {
        let Some(node) = self.nodes.get(hash).filter(|node| node.ops == 0) else { return false };
        let repeats_deletion = |endorsed| self.nodes.get(endorsed).is_some_and(|endorsed| endorsed.deletes);
        matches!(&node.dependencies[..], [endorsed] if !node.deletes || repeats_deletion(endorsed))
            && self.shows(hash)
            && !self.reissues.contains_key(hash)
    }

    /// The changes among these that no other of them depends on.
    pub(crate) fn heads_of(&self, hashes: &BTreeSet<ChangeHash>) -> Vec<ChangeHash> {
        let dependencies =
            hashes.iter().filter_map(|hash| self.nodes.get(hash)).flat_map(|node| &node.dependencies);
        hashes.difference(&self.ancestors(dependencies.copied())).copied().collect()
    }

    /// These changes and everything they depend on.
    pub(crate) fn ancestors(&self, roots: impl IntoIterator<Item = ChangeHash>) -> BTreeSet<ChangeHash> {
        let mut to_visit = Vec::from_iter(roots);
        let mut found = BTreeSet::new();
        while let Some(hash) = to_visit.pop() {
            if let Some(node) = self.nodes.get(&hash).filter(|_| found.insert(hash)) {
                to_visit.extend(&node.dependencies);
            }
        }
        found
    }

    /// These changes and everything that depends on them.
    pub(crate) fn descendants(&self, roots: impl IntoIterator<Item = ChangeHash>) -> BTreeSet<ChangeHash> {
        let mut to_visit = Vec::from_iter(roots);
        let mut found = BTreeSet::new();
        let mut dependents = if to_visit.is_empty() { BTreeMap::new() } else { self.dependents() };
        while let Some(hash) = to_visit.pop() {
            found.insert(hash);
            to_visit.extend(dependents.remove(&hash).unwrap_or_default());
        }
        found
    }

    /// Maps each change to its direct dependents. The map is rarely needed, so it is computed on demand.
    pub(super) fn dependents(&self) -> BTreeMap<ChangeHash, Vec<ChangeHash>> {
        let mut dependents: BTreeMap<ChangeHash, Vec<ChangeHash>> = BTreeMap::new();
        for (hash, node) in &self.nodes {
            for dependency in &node.dependencies {
                dependents.entry(*dependency).or_default().push(*hash);
            }
        }
        dependents
    }

    /// Each actor's last change outside `left_out`.
    pub(crate) fn tips_without(&self, left_out: &BTreeSet<ChangeHash>) -> BTreeMap<Actor, FrontierRecord> {
        let mut tips = BTreeMap::new();
        for (&(actor, seq), &hash) in self.by_actor.iter().filter(|(_, hash)| !left_out.contains(*hash)) {
            tips.insert(actor, FrontierRecord { seq, hash });
        }
        tips
    }

    pub(crate) fn reissues(&self) -> &BTreeMap<ChangeHash, Vec<ChangeHash>> {
        &self.reissues
    }

    pub(crate) fn excluded(&self) -> &BTreeSet<ChangeHash> {
        &self.excluded
    }

    /// Excludes these changes and their descendants, and nothing else.
    pub(crate) fn exclude_only(&mut self, hashes: impl IntoIterator<Item = ChangeHash>) {
        self.excluded.clear();
        if self.exclude(hashes).is_empty() {
            self.recompute_view();
        }
    }
}
