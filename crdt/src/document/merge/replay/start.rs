//! Finds the first operation in a list or text that may have a copy.
//!
//! The search for copies starts there, and snapshots drop removed elements only before that point.

use std::collections::{BTreeMap, BTreeSet};

use crate::document::index::{ActorRef, Effect, ObjectRef, OpRef};
use crate::document::merge::Scope;

impl Scope<'_> {
    /// The insertions, overwrites and deletions in these lists or texts, in the order of their ids.
    pub(in crate::document) fn sequence_ops(&self, objects: &[ObjectRef]) -> Vec<OpRef> {
        let mut ops: Vec<OpRef> = objects.iter().flat_map(|object| self.index.ops_in(*object)).collect();
        ops.retain(|op| self.index.op(*op).effect != Effect::Increment && self.includes(self.change(*op)));
        ops.sort_by_cached_key(|op| self.index.id(*op));
        ops
    }

    /// Returns the index of the first operation in `ops` that is concurrent with another, where at least one of the two
    /// is declarative or they are repeats. Returns `ops.len()` if there is no such pair.
    pub(in crate::document) fn first_compared(&self, ops: &[OpRef]) -> usize {
        // For each actor, the indexes so far of its declarative operations and of all its operations.
        let mut earlier = BTreeMap::<ActorRef, [Vec<usize>; 2]>::new();
        let mut first = self.first_repeated(ops).unwrap_or(ops.len());
        for (rank, op) in ops.iter().copied().enumerate() {
            let is_declarative = self.is_declarative(op);
            let is_seen = |rank: &usize| self.op_has_seen(op, ops[*rank]);
            // Check a declarative operation against all earlier operations, and any other against the declarative ones.
            for ranks in earlier.values().map(|ranks| &ranks[usize::from(is_declarative)]) {
                if !ranks.last().is_none_or(is_seen) {
                    first = first.min(ranks[ranks.partition_point(is_seen)]);
                }
            }
            if rank < first {
                let [declared, all] = earlier.entry(self.index.node(self.change(op)).actor).or_default();
                declared.extend(is_declarative.then_some(rank));
                all.push(rank);
            }
        }
        first
    }

    /// Each actor's first of these operations.
    pub(in crate::document) fn first_by_actor(&self, ops: &[OpRef]) -> Vec<OpRef> {
        let mut actors = BTreeSet::new();
        ops.iter().copied().filter(|op| actors.insert(self.index.node(self.change(*op)).actor)).collect()
    }
}
