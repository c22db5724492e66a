//! Decides which operations a snapshot keeps.
//!
//! A value *expires* once a change within the horizon has removed or replaced it. A deletion or increment expires once
//! it is within the horizon. No later change can refer to an expired operation, so it can be dropped. Three rules keep
//! more:
//!
//! - A value with a lost edit does not expire while `conflicts` may still report the edit.
//! - A value does not expire while a laggard's version shows it. A *laggard* is a change whose version must stay
//!   readable although it may not have seen the whole horizon.
//! - The merge rules examine expired operations that a remaining value had not seen, so some of those are kept. If A
//!   set 2 and then 3 while B set 2, A's expired 2 is the reason why B's 2 is hidden.

mod counters;
mod sequence;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::document::conflicts::DeletionConflict;
use crate::document::index::{ChangeRef, Clock, Effect, Index, Kind, NONE, ObjectRef, OpRef, ROOT};
use crate::document::merge::Scope;
use crate::document::tag::{Mark, Settlement};

/// Maximum number of values at one place to compare with each expired operation there.
const COMPARED_MAX: usize = 256;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Keep {
    Nothing,
    /// Only the ID and digest, because a kept operation refers to them. A stub of a value is never shown.
    Stub,
    Whole,
}

#[derive(Default)]
pub(super) struct Pruned {
    /// The decision for each operation.
    pub(super) keep: Vec<Keep>,
    /// (operation, value) pairs of kept operations: the operation increments the value, or replaces it directly or
    /// through dropped operations.
    pub(super) predecessors: BTreeSet<(OpRef, OpRef)>,
    /// Increments that have absorbed dropped ones, with their sums.
    pub(super) sums: BTreeMap<OpRef, u64>,
    /// New anchors for the insertions in each list or text in which an anchor was dropped.
    pub(super) anchors: BTreeMap<OpRef, OpRef>,
    /// Removed values that may have a lost edit.
    pub(super) raced: BTreeSet<OpRef>,
    /// Objects and counters, each with an actor's last edit of it that a later edit supersedes.
    pub(super) old_edits: BTreeSet<(OpRef, ChangeRef)>,
}

/// The horizon that applies in one part of the document. Inside a list or text it may be earlier than the snapshot's.
struct Bound {
    horizon: Clock,
    /// True inside a list or text, where the merge rules also read earlier versions.
    in_sequence: bool,
}

struct Pruner<'a> {
    index: &'a Index,
    scope: Scope<'a>,
    /// Sorted (operation, predecessor) pairs.
    predecessor_pairs: &'a [(OpRef, OpRef)],
    /// Sorted pairs of a value and an operation that removed or replaced it.
    removals: Vec<(OpRef, OpRef)>,
    /// The clocks of the first and last change in each chain of laggards. A chain is either one actor's changes outside
    /// the horizon that have not seen all of it, one edit that a deletion conflict lists, or one actor's lost edits of
    /// the value being pruned.
    laggards: Vec<[Rc<Clock>; 2]>,
    /// For each expired value, a removal seen by every laggard that saw the value.
    expiry: Vec<OpRef>,
    pruned: Pruned,
}

/// Decides which operations to keep. `predecessor_pairs` holds the sorted (operation, predecessor) pairs.
pub(super) fn prune(index: &Index, horizon: &Clock, predecessor_pairs: &[(OpRef, OpRef)]) -> Pruned {
    let scope = Scope::with_dead(index, None);
    let is_counter_increment =
        |op, value| index.op(op).effect == Effect::Increment && index.op(value).effect == Effect::Counter;
    let mut removals: Vec<_> = predecessor_pairs
        .iter()
        .filter(|(op, value)| !is_counter_increment(*op, *value))
        .map(|(op, value)| (*value, *op))
        .collect();
    removals.sort_unstable();
    let behind = index.changes_by_actor().filter_map(|changes| {
        let outside = &changes[changes.partition_point(|change| index.covers(horizon, *change))..];
        let behind = &outside[..outside.partition_point(|change| !scope.clock(*change).includes(horizon))];
        Some([*behind.first()?, *behind.last()?])
    });
    let listed = DeletionConflict::find(&scope)
        .into_iter()
        .flat_map(DeletionConflict::into_edits)
        .map(|edit| [edit; 2]);
    let laggards = behind.chain(listed).map(|run| run.map(|change| scope.clock(change))).collect();
    let ops = index.next_op() as usize;
    let pruned = Pruned { keep: vec![Keep::Nothing; ops], ..Pruned::default() };
    let mut pruner =
        Pruner { index, scope, predecessor_pairs, removals, laggards, expiry: vec![NONE; ops], pruned };
    pruner.maps(&[ROOT], &Bound { horizon: horizon.clone(), in_sequence: false });
    pruner.finish()
}

/// The second halves of the sorted pairs that start with `first`.
fn paired_with(pairs: &[(OpRef, OpRef)], first: OpRef) -> impl Iterator<Item = OpRef> {
    let from = pairs.partition_point(|pair| pair.0 < first);
    pairs[from..].iter().take_while(move |pair| pair.0 == first).map(|pair| pair.1)
}

impl Pruner<'_> {
    fn keep(&mut self, op: OpRef, keep: Keep) {
        let kept = &mut self.pruned.keep[op as usize];
        *kept = keep.max(*kept);
    }

    fn kept(&self, op: OpRef) -> Keep {
        self.pruned.keep[op as usize]
    }

    fn effect(&self, op: OpRef) -> Effect {
        self.index.op(op).effect
    }

    fn covers(&self, clock: &Clock, op: OpRef) -> bool {
        self.index.covers(clock, self.scope.change(op))
    }

    fn is_live(&self, op: OpRef) -> bool {
        self.effect(op).is_value() && paired_with(&self.removals, op).next().is_none()
    }

    /// Returns true if `value` is a live object, and `ops` has another live value that does not merge with it.
    fn has_rival(&self, value: OpRef, ops: &[OpRef]) -> bool {
        let is_rival =
            |op: &OpRef| *op != value && self.is_live(*op) && !self.scope.merge_into_one(value, *op);
        self.effect(value) == Effect::Make && self.is_live(value) && ops.iter().any(is_rival)
    }

    /// Returns true if `later` is within the horizon, and no laggard includes `earlier` without `later`.
    fn supersedes(&self, bound: &Bound, later: OpRef, earlier: OpRef) -> bool {
        self.change_supersedes(bound, self.scope.change(later), self.scope.change(earlier))
    }

    fn change_supersedes(&self, bound: &Bound, later: ChangeRef, earlier: ChangeRef) -> bool {
        let covers = |clock: &Clock, change| self.index.covers(clock, change);
        covers(&bound.horizon, later)
            && self.laggards.iter().all(|[first, last]| covers(first, later) || !covers(last, earlier))
    }

    /// Marks the edits of a value that a later edit supersedes, so that their changes need not be kept. Does nothing if
    /// a conflict may list them: the value is removed or has a rival, or a removed value at its place may be its copy.
    /// `ops` are the operations at that place.
    fn mark_old_edits(&mut self, value: OpRef, ops: &[OpRef], bound: &Bound) {
        let index = self.index;
        let scope = &self.scope;
        let edits: BTreeSet<_> =
            scope.last_edits(value).filter(|edit| index.covers(&bound.horizon, *edit)).collect();
        let may_supersede =
            |op: &OpRef| self.effect(*op).is_value() && !self.is_live(*op) && !scope.op_has_seen(value, *op);
        if edits.len() < 2
            || !self.is_live(value)
            || ops.iter().any(may_supersede)
            || self.has_rival(value, ops)
        {
            return;
        }
        let latest = scope.latest(edits.clone());
        let is_old = |edit: &ChangeRef| {
            let follows = |later: &ChangeRef| later != edit && scope.has_seen(*later, *edit);
            latest.iter().any(|later| follows(later) && self.change_supersedes(bound, *later, *edit))
        };
        let old = Vec::from_iter(edits.into_iter().filter(is_old));
        self.pruned.old_edits.extend(old.into_iter().map(|edit| (value, edit)));
    }

    /// Prunes the maps at one path together, since they may merge into one. Recursion is bounded by the depth limit.
    fn maps(&mut self, maps: &[ObjectRef], bound: &Bound) {
        let index = self.index;
        let ops = || maps.iter().flat_map(|map| index.ops_in(*map));
        let outer = self.laggards.len();
        // The conflict over a map's only key reads each side's version.
        for change in self.scope.key_changes(maps, ops().filter(|op| self.is_live(*op))) {
            self.keep(change.removal, Keep::Whole);
            self.laggards.push([change.removal; 2].map(|op| self.scope.clock(self.scope.change(op))));
        }
        self.prune_places(ops(), bound, |_, _| false);
        self.laggards.truncate(outer);
    }

    /// Groups `ops` by key, and prunes each group and the objects in it. A group is kept whole if `must_keep` returns true.
    fn prune_places(
        &mut self,
        ops: impl Iterator<Item = OpRef>,
        bound: &Bound,
        must_keep: impl Fn(&Self, &[OpRef]) -> bool,
    ) {
        let mut ops: Vec<_> = ops.map(|op| (self.index.op(op).key, op)).collect();
        ops.sort_unstable();
        for place in ops.chunk_by(|one, next| one.0 == next.0) {
            let ops: Vec<OpRef> = place.iter().map(|(_, op)| *op).collect();
            if must_keep(self, &ops) {
                ops.iter().for_each(|op| self.keep(*op, Keep::Whole));
            }
            self.place(&ops, bound);
            let outer = self.laggards.len();
            self.laggards.extend(self.lost_edits(&ops));
            self.prune_contents(&ops, bound);
            self.laggards.truncate(outer);
        }
    }

    /// The chains of edits whose versions `conflicts` may list for the removed or hidden objects among `ops`.
    fn lost_edits(&self, ops: &[OpRef]) -> Vec<[Rc<Clock>; 2]> {
        let index = self.index;
        let scope = &self.scope;
        let mut chains = Vec::new();
        let objects = Vec::from_iter(ops.iter().copied().filter(|op| self.effect(*op) == Effect::Make));
        for &value in objects.iter().filter(|op| self.kept(**op) == Keep::Whole) {
            let is_dead_copy = |op: &OpRef| !self.is_live(*op) && scope.are_copies(value, *op);
            let is_superseded = self.is_live(value) && objects.iter().any(is_dead_copy);
            if !is_superseded && !self.pruned.raced.contains(&value) {
                let edits = self.has_rival(value, ops).then(|| scope.last_edits(value));
                chains.extend(edits.into_iter().flatten().map(|edit| [scope.clock(edit), scope.clock(edit)]));
                continue;
            }
            let is_resolved = |edit: &ChangeRef| {
                index.removals(value).any(|removal| scope.has_seen(scope.change(removal), *edit))
                    || scope.is_settled(Settlement::Discard(scope.short_id(value)), &[*edit])
            };
            // An edit other than the last is listed only if it lost to a concurrent one.
            let has_rivals = index.is_shared(value) || objects.iter().any(|op| scope.concurrent(value, *op));
            for edits in index.edits(value) {
                let open = &edits[edits.partition_point(is_resolved)..];
                let first = if has_rivals { open.first() } else { open.last() };
                chains.extend(
                    first.zip(open.last()).map(|(first, last)| [*first, *last].map(|edit| scope.clock(edit))),
                );
            }
        }
        chains
    }

    /// Decides which of the operations at one field or element to keep.
    fn place(&mut self, ops: &[OpRef], bound: &Bound) {
        let (mut expired, mut values): (Vec<OpRef>, Vec<OpRef>) =
            ops.iter().partition(|op| self.expire(**op, bound));
        values.iter().for_each(|op| self.keep(*op, Keep::Whole));
        values.retain(|op| self.effect(*op).is_value());
        // Drop the expired operations that every remaining value has seen.
        if !expired.is_empty() {
            let firsts = self.scope.first_by_actor(&values);
            expired.retain(|op| !firsts.iter().all(|value| self.scope.op_has_seen(*value, *op)));
        }
        if !expired.is_empty() && !bound.in_sequence {
            self.retain_needed(ops, values, &mut expired);
        }
        expired.iter().for_each(|op| self.keep(*op, Keep::Whole));
        self.keep_repeats(ops);
        self.sum_increments(ops, bound);
    }

    /// Returns true if an operation has expired, and records the removal that expired it.
    fn expire(&mut self, op: OpRef, bound: &Bound) -> bool {
        let index = self.index;
        let scope = &self.scope;
        if !self.effect(op).is_value() {
            return self.covers(&bound.horizon, op);
        }
        let removal = paired_with(&self.removals, op).find(|removal| self.supersedes(bound, *removal, op));
        // The original of a restored object may be shown in its place.
        let is_restored = |by: OpRef| {
            scope.mark(by) == Some(Mark::Restore)
                && !paired_with(&self.removals, by).any(|later| self.supersedes(bound, later, by))
                && scope.originals(index.place(op), by).iter().any(|original| index.is_raced(*original))
        };
        if !index.is_raced(op) && paired_with(&self.removals, op).any(is_restored) {
            return false;
        }
        if self.effect(op) != Effect::Scalar && index.is_raced(op) {
            // An edit is no longer reported as lost once a write to the place, within the horizon, has seen it.
            let is_edit_resolved = |edit| {
                index.unseen_at(index.place(op), &scope.clock(edit)).any(|write| {
                    self.effect(write) != Effect::Increment
                        && self.supersedes(bound, write, op)
                        && scope.has_seen(scope.change(write), edit)
                })
            };
            if removal.is_none() || !scope.last_edits(op).all(is_edit_resolved) {
                self.pruned.raced.insert(op);
                return false;
            }
        }
        self.expiry[op as usize] = removal.unwrap_or(NONE);
        removal.is_some()
    }

    /// Reduces `unseen`, the expired operations that some value had not seen, to those that can affect the merge rules:
    /// possible copies of a value, each actor's first write after a value or copy, and its last write and last removal.
    fn retain_needed(&self, ops: &[OpRef], mut values: Vec<OpRef>, unseen: &mut Vec<OpRef>) {
        let index = self.index;
        let scope = &self.scope;
        if values.len() > COMPARED_MAX {
            values.retain(|op| self.is_live(*op) || self.effect(*op) != Effect::Scalar);
        }
        if values.len() > COMPARED_MAX
            || values
                .iter()
                .any(|op| self.effect(*op) == Effect::Counter || scope.mark(*op) == Some(Mark::Restore))
        {
            return;
        }
        let may_be_copy = |op: &OpRef| {
            let is_like = |value| {
                scope.content(value) == scope.content(*op)
                    || [value, *op].map(|op| self.effect(op)) == [Effect::Make; 2]
            };
            values.iter().any(|value| is_like(*value) && scope.concurrent(*value, *op))
        };
        let mut needed: BTreeSet<OpRef> = unseen.iter().copied().filter(may_be_copy).collect();
        values.extend(&needed);
        let mut chains = BTreeMap::<_, Vec<OpRef>>::new();
        for &op in ops.iter().filter(|op| self.effect(**op) != Effect::Increment) {
            chains.entry((index.op(op).object, index.node(scope.change(op)).actor)).or_default().push(op);
        }
        for chain in chains.values() {
            let after = |value: &OpRef| {
                chain.get(chain.partition_point(|op| op == value || !scope.op_has_seen(*op, *value)))
            };
            needed.extend(values.iter().filter_map(after));
            needed.extend(chain.last());
            needed.extend(chain.iter().rfind(|op| self.effect(**op) == Effect::Delete));
        }
        unseen.retain(|op| needed.contains(op));
    }

    /// Prunes the contents of the kept objects among `ops`, and the recorded edits of those objects and of counters.
    fn prune_contents(&mut self, ops: &[OpRef], bound: &Bound) {
        let index = self.index;
        let objects = ops.iter().filter(|op| self.kept(**op) == Keep::Whole).filter_map(|op| index.made(*op));
        let (maps, mut sequences): (Vec<_>, Vec<_>) =
            objects.partition(|object| index.object(*object).kind == Kind::Map);
        self.maps(&maps, bound);
        for &op in ops {
            if self.effect(op) == Effect::Counter
                || index.made(op).is_some_and(|made| maps.binary_search(&made).is_ok())
            {
                self.mark_old_edits(op, ops, bound);
            }
        }
        // Lists or texts with equal initial contents may be copies of each other.
        let content = |object: &ObjectRef| index.op(index.object(*object).maker).content;
        sequences.sort_by_key(content);
        for equal in sequences.chunk_by(|one, next| content(one) == content(next)) {
            for &object in equal {
                // The flag says that the list or text may have such a copy.
                let inner = self.sequence(object, bound, equal.len() > 1);
                self.mark_old_edits(index.object(object).maker, ops, &inner);
            }
        }
    }

    /// Adds the stubs that kept operations refer to, and makes sure that every removed value stays removed.
    fn finish(mut self) -> Pruned {
        let index = self.index;
        let mut pending: Vec<OpRef> =
            (0..index.next_op()).filter(|op| self.kept(*op) != Keep::Nothing).collect();
        while let Some(op) = pending.pop() {
            // An operation needs the insertion of its element, the counters that it increments, and the removal that
            // keeps it hidden. If it is kept whole, it also needs the value that it replaced and all its own removals.
            let found = index.op(op);
            let mut needed = Vec::new();
            needed.extend((index.object(found.object).kind != Kind::Map).then_some(found.key));
            needed.extend(
                paired_with(self.predecessor_pairs, op).filter(|_| found.effect == Effect::Increment),
            );
            if self.kept(op) == Keep::Whole {
                needed.extend((!found.insert && found.link != NONE).then_some(found.link));
                needed.extend(paired_with(&self.removals, op));
            }
            needed.extend(self.last_removal(op));
            for op in needed {
                if self.kept(op) == Keep::Nothing {
                    self.keep(op, Keep::Stub);
                    pending.push(op);
                }
            }
        }
        let is_kept = |op: &OpRef| self.kept(*op) != Keep::Nothing;
        let direct =
            self.predecessor_pairs.iter().copied().filter(|(op, value)| is_kept(op) && is_kept(value));
        let indirect =
            (0..index.next_op()).filter(is_kept).filter_map(|op| Some((self.last_removal(op)?, op)));
        self.pruned.predecessors = direct.chain(indirect).collect();
        self.reanchor();
        self.pruned
    }

    /// Follows the chain of removals from an expired value to the first operation that is kept or is not a value.
    fn last_removal(&self, mut op: OpRef) -> Option<OpRef> {
        loop {
            op = Some(self.expiry[op as usize]).filter(|removal| *removal != NONE)?;
            if self.kept(op) != Keep::Nothing || !self.effect(op).is_value() {
                return Some(op);
            }
        }
    }
}
