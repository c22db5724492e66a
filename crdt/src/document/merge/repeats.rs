//! The merge rule that deduplicates an edit which several nodes have reapplied or undone independently.
//!
//! Such concurrent changes have the same edit ID (see `origin`). They are *repeats*, and count once. Increments and
//! insertions are matched only if their values are equal. Of two counters that repeats have set, one is ignored.

use std::collections::{BTreeMap, BTreeSet};

use super::Scope;
use crate::document::index::{Clock, OpRef, Place};

impl Scope<'_> {
    /// Returns true if the changes of two operations are repeats of each other.
    pub(in crate::document) fn are_repeats(&self, one: OpRef, other: OpRef) -> bool {
        let [first, second] = [one, other].map(|op| self.index.node(self.change(op)));
        first.edit_id() == second.edit_id()
            && (first.counts_once() || second.counts_once())
            && self.concurrent(one, other)
    }

    /// The increments at `places` that do not count: each repeats an earlier one, or one that `cancelled` covers.
    pub(in crate::document) fn repeated_increments(
        &self,
        places: &[Place],
        cancelled: &Clock,
    ) -> BTreeSet<OpRef> {
        if !self.index.has_repeats() {
            return BTreeSet::new();
        }
        let mut edits = BTreeMap::<_, Vec<Vec<OpRef>>>::new();
        for op in self.unseen(places, &Clock::default()) {
            if self.adds(op) && self.index.may_be_repeat(self.change(op)) {
                let groups = edits.entry((self.edit_id(op), self.index.op(op).content)).or_default();
                match groups.last_mut().filter(|group| self.are_repeats(group[0], op)) {
                    Some(group) => group.push(op),
                    None => groups.push(vec![op]),
                }
            }
        }
        let surplus = |group: Vec<OpRef>| {
            let is_cancelled = group.iter().any(|op| self.index.covers(cancelled, self.change(*op)));
            group.into_iter().skip(usize::from(!is_cancelled))
        };
        edits.into_values().flatten().flat_map(surplus).collect()
    }

    /// The index in `ops` of the first insertion by a change whose repeat has inserted too.
    pub(super) fn first_repeated(&self, ops: &[OpRef]) -> Option<usize> {
        let mut latest = BTreeMap::new();
        let mut visited = BTreeSet::new();
        let insertions = ops.iter().copied().enumerate().filter(|(_, op)| {
            self.index.op(*op).insert
                && self.index.may_be_repeat(self.change(*op))
                && visited.insert(self.change(*op))
        });
        let repeated = insertions.filter_map(|(rank, op)| {
            latest.insert(self.edit_id(op), rank).filter(|earlier| self.are_repeats(ops[*earlier], op))
        });
        repeated.min()
    }
}
