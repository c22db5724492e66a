//! Shrinks a snapshot by replacing the old increments of a counter with their sums.

use std::collections::{BTreeMap, BTreeSet};

use super::{Bound, Keep, Pruner, paired_with};
use crate::document::index::{Effect, OpRef};
use crate::document::merge::Scope;

impl Pruner<'_> {
    /// Keeps the repeats of each kept increment, because they decide whether it counts.
    pub(super) fn keep_repeats(&mut self, ops: &[OpRef]) {
        let scope = &self.scope;
        let is_repeat = |op: &OpRef| self.index.may_be_repeat(scope.change(*op)) && scope.adds(*op);
        let mut repeats = Vec::from_iter(ops.iter().copied().filter(is_repeat));
        let kept = repeats.iter().filter(|op| self.kept(**op) == Keep::Whole);
        let edits = BTreeSet::from_iter(kept.map(|op| scope.edit_id(*op)));
        repeats.retain(|op| edits.contains(&scope.edit_id(*op)));
        repeats.into_iter().for_each(|op| self.keep(op, Keep::Whole));
    }

    /// Folds increments within the horizon into later ones that have seen them. Two increments are combined only if
    /// they apply to the same counters and each write at the place has seen both or neither, because setting a counter
    /// cancels exactly the increments that the writer had seen. Likewise, both or neither must be dead.
    pub(super) fn sum_increments(&mut self, ops: &[OpRef], bound: &Bound) {
        let kept = ops.iter().filter(|op| self.kept(**op) == Keep::Whole);
        let (mut increments, writes): (Vec<OpRef>, Vec<OpRef>) =
            kept.partition(|op| self.effect(**op) == Effect::Increment);
        if increments.is_empty() || writes.len() > super::COMPARED_MAX {
            return;
        }
        // An undo that is concurrent with a write, now or later, looks for its own increment among those that count.
        let counters = Vec::from_iter(ops.iter().filter(|op| self.effect(**op) == Effect::Counter));
        let may_discard = |write: OpRef| {
            !self.scope.adds(write)
                || counters.iter().any(|old| **old != write && self.scope.op_has_seen(write, **old))
        };
        let is_contested = |write: &&OpRef| {
            (!self.covers(&bound.horizon, **write) && may_discard(**write))
                || increments.iter().any(|op| self.scope.is_contested_undo(*op, &[**write]))
        };
        let contested = Vec::from_iter(writes.iter().filter(is_contested));
        increments.retain(|op| !contested.iter().any(|write| self.scope.concurrent(**write, *op)));
        increments.retain(|op| {
            self.covers(&bound.horizon, *op)
                && !self.index.may_be_repeat(self.scope.change(*op))
                && paired_with(self.predecessor_pairs, *op).all(|value| self.effect(value) == Effect::Counter)
        });
        let clocks: Vec<_> = writes.iter().map(|write| self.scope.clock(self.scope.change(*write))).collect();
        // The pruner's own scope ignores which operations are dead.
        let current = Scope::new(self.index, None);
        let mut groups = BTreeMap::<_, Vec<OpRef>>::new();
        for op in increments {
            let seen = Vec::from_iter(clocks.iter().map(|clock| self.covers(clock, op)));
            groups
                .entry((Vec::from_iter(paired_with(self.predecessor_pairs, op)), seen, current.is_dead(op)))
                .or_default()
                .push(op);
        }
        groups.into_values().for_each(|group| self.sum_group(&group, bound));
    }

    /// Sums from newest to oldest, so that clocks are needed only for the increments that are kept.
    fn sum_group(&mut self, group: &[OpRef], bound: &Bound) {
        let mut sums: Vec<OpRef> = Vec::new();
        for &op in group.iter().rev() {
            let takes =
                |later: &OpRef| self.scope.op_has_seen(*later, op) && self.supersedes(bound, *later, op);
            let Some(later) = sums.iter().rev().take(super::COMPARED_MAX).copied().find(takes) else {
                sums.push(op);
                continue;
            };
            let sum = self.pruned.sums.entry(later).or_insert(self.index.op(later).content);
            *sum = sum.wrapping_add(self.index.op(op).content);
            self.pruned.keep[op as usize] = Keep::Nothing;
        }
    }
}
