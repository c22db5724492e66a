//! Shrinks a snapshot by dropping the removed elements (tombstones) of lists and texts.
//!
//! An insertion names the element that it follows, its *anchor*. If one is dropped, the kept elements get new anchors
//! that give the same order.

use std::collections::{BTreeMap, BTreeSet};

use super::{Bound, Keep, Pruner};
use crate::document::index::{ChangeRef, Clock, Effect, NONE, ObjectRef, OpRef};

impl Pruner<'_> {
    /// Prunes a list or text, and returns the bound used inside it. If the whole object may have a copy, the merge
    /// rules compare all its operations, so its horizon is empty.
    pub(super) fn sequence(&mut self, object: ObjectRef, outer: &Bound, may_have_copies: bool) -> Bound {
        let index = self.index;
        let horizon =
            if may_have_copies { Clock::default() } else { self.sequence_horizon(object, &outer.horizon) };
        let bound = Bound { horizon, in_sequence: true };
        let insertions = || index.ops_in(object).filter(|op| index.op(*op).insert);
        let live = index.ops_in(object).filter(|op| self.is_live(*op));
        let inserters: BTreeSet<ChangeRef> = live.map(|op| self.scope.change(index.op(op).key)).collect();
        // An element that two changes removed is a conflict if one of them inserted it again.
        let may_have_moved = |pruner: &Self, ops: &[OpRef]| {
            let removals = || ops.iter().filter(|op| pruner.effect(**op) == Effect::Delete);
            removals().count() > 1 && removals().any(|op| inserters.contains(&index.op(*op).change))
        };
        self.prune_places(index.ops_in(object), &bound, may_have_moved);
        // An insertion outside the horizon keeps its original anchor.
        for op in insertions().filter(|op| index.op(*op).link != NONE) {
            if !self.covers(&bound.horizon, op) {
                self.keep(index.op(op).link, Keep::Stub);
            }
        }
        bound
    }

    /// Returns the common causal past of all versions of a list or text that the merge rules compare, or may compare
    /// after further changes.
    fn sequence_horizon(&self, object: ObjectRef, horizon: &Clock) -> Clock {
        let index = self.index;
        let scope = &self.scope;
        let ops = scope.sequence_ops(&[object]);
        let maker = index.object(object).maker;
        let recent = ops.iter().position(|op| !self.covers(horizon, *op)).unwrap_or(ops.len());
        let compared = scope.first_by_actor(&ops[recent.min(scope.first_compared(&ops))..]);
        let edits = index
            .edits(maker)
            .filter_map(|edits| edits.get(edits.partition_point(|edit| index.covers(horizon, *edit))));
        // The oldest such versions are each actor's first compared operation, each actor's first edit outside the
        // horizon, concurrent resolves, unsettled guesses and the latest edits.
        let versions = compared
            .into_iter()
            .map(|op| scope.change(op))
            .chain(edits.copied())
            .chain(scope.rival_resolves(&[maker]))
            .chain(scope.guesses(&[object]).into_iter().flat_map(|guess| guess.changes))
            .chain(scope.latest(scope.last_edits(maker).collect()));
        versions.map(|change| Clock::clone(&scope.clock(change))).fold(horizon.clone(), Clock::meet)
    }

    /// Repairs the lists and texts in which a kept element's anchor was dropped. Each kept element is anchored at the
    /// nearest kept element before it with a smaller ID, from which automerge derives the same order.
    pub(super) fn reanchor(&mut self) {
        let index = self.index;
        let has_dropped_anchor = |op: &OpRef| {
            let found = index.op(*op);
            found.insert
                && self.kept(*op) != Keep::Nothing
                && found.link != NONE
                && self.kept(found.link) == Keep::Nothing
        };
        let objects: BTreeSet<_> =
            (0..index.next_op()).filter(has_dropped_anchor).map(|op| index.op(op).object).collect();
        for object in objects {
            // Rebuild the full order as a linked list. In ID order, each element goes directly after its anchor.
            let mut next = BTreeMap::new();
            for op in self.scope.sequence_ops(&[object]).into_iter().filter(|op| index.op(*op).insert) {
                let follower = next.insert(index.op(op).link, op);
                next.extend(follower.map(|follower| (op, follower)));
            }
            let mut smaller = Vec::new();
            for &op in std::iter::successors(next.get(&NONE), |op| next.get(op)) {
                if self.kept(op) != Keep::Nothing {
                    while smaller.pop_if(|before| index.id(*before) > index.id(op)).is_some() {}
                    self.pruned.anchors.insert(op, smaller.last().copied().unwrap_or(NONE));
                    smaller.push(op);
                }
            }
        }
    }
}
