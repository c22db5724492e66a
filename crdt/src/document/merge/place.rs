//! Decides the visible value of one map field or list element after concurrent writes.
//!
//! A field has one place in each copy of its parent, hence `places`.
//!
//! `merge` takes the live values through six steps:
//!
//! - Hide the values of a deleted document (see `dead`).
//! - Hide *superseded* values, of which a copy was overwritten or removed. If A sets 2 and then 3 while B sets 2,
//!   automerge holds both 3 and B's 2, but only 3 is shown.
//! - Hide values that a `resolve` discarded, unless that would hide them all.
//! - Order the values of a field by their precedence (see `priorities`).
//! - Compute the values of counters.
//! - Group the objects that merge into one.
//!
//! The first remaining value is visible. The others are its *rivals*, which `conflicts` reports if they differ from it.
//!
//! In the index, an operation's `content` is a digest of its value, or the amount of a counter or increment. Unless it
//! inserts, its `link` is the value that was at its place before its change.

use std::cmp::Reverse;

use automerge::ObjId;

use super::Scope;
use super::priorities::Precedence;
use crate::document::index::{Clock, Effect, Kind, NONE, OpRef, Place};
use crate::document::json::Json;
use crate::document::read::{Entry, Node};
use crate::document::tag::{Intent, Settlement};

/// Maximum number of live values at one place for which superseded copies are searched, and of equal writes compared
/// with each. Beyond it, the values remain a conflict.
const COPIES_MAX: usize = 256;

/// Result of merging the live values at a place.
#[derive(Default)]
pub(in crate::document) struct Merged {
    pub(in crate::document) entry: Option<Entry>,
    pub(in crate::document) superseded: Vec<Superseded>,
}

/// A live value that is not shown, because a copy of it was removed or overwritten.
pub(in crate::document) struct Superseded {
    pub(in crate::document) node: Node,
    pub(in crate::document) value: OpRef,
    /// The operation that removed or overwrote the copy.
    pub(in crate::document) by: OpRef,
}

impl Scope<'_> {
    /// Merges the live values of `places`, given with automerge's winner first.
    pub(in crate::document) fn merge(&self, places: &[Place], mut values: Vec<(Node, ObjId)>) -> Merged {
        let live = values.len();
        if self.may_have_dead() {
            values.retain(|(_, id)| self.op(id).is_none_or(|op| !self.is_dead(op)));
        }
        let has_yielded = (values.len() < live) | self.yield_restored(places, &mut values);
        // Fast path: automerge's result is final for a single value at an uncontested place, unless the value is a
        // tagged counter that must be recomputed.
        let is_simple = |(node, id): &(Node, ObjId)| {
            !matches!(node, Node::Scalar(Json::Counter(_)))
                || self
                    .op(id)
                    .is_none_or(|op| !self.is_tagged_counter(op) || self.index.is_only_incremented(op))
        };
        let is_trivial = match places {
            [place] => {
                matches!(values.as_slice(), [only] if is_simple(only)) && !self.index.is_contested(*place)
            }
            _ => values.is_empty(),
        };
        let ops: Option<Vec<OpRef>> =
            if is_trivial { None } else { values.iter().map(|(_, id)| self.op(id)).collect() };
        // `ops` is also `None` if the open transaction wrote a value, which has then replaced all others.
        let Some(mut ops) = ops else {
            return Merged { entry: Entry::new(values, !has_yielded), superseded: Vec::new() };
        };
        let is_only_value = values.len() == 1 && !has_yielded;
        let mut superseded = Vec::new();
        for (rank, by) in self.superseded(places, &ops).into_iter().rev() {
            superseded.push(Superseded { node: values.remove(rank).0, value: ops.remove(rank), by });
        }
        let mut values: Vec<_> = values.into_iter().zip(ops).collect();
        let has_winner = values.iter().any(|(_, op)| self.priority(*op) > 0);
        let is_discarded = |op| match self.index.op(op).effect {
            Effect::Counter => self.is_discarded_counter(op),
            _ => self.is_discarded(op),
        };
        if values.len() > 1 && !values.iter().all(|(_, op)| is_discarded(*op)) {
            values.retain(|(_, op)| !is_discarded(*op));
        }
        // This decides the order within each group of objects that merge, which stamps leave alone.
        if has_winner && places.iter().all(|(object, _)| self.index.object(*object).kind == Kind::Map) {
            values.sort_by_key(|(_, op)| Reverse(self.priority(*op)));
        }
        self.correct_untagged_counters(places, &mut values);
        self.compute_counters(places, &mut values);
        Merged { entry: Entry::new(self.group_merged_objects(values), is_only_value), superseded }
    }

    /// The operations at these places that a clock does not cover, in the order of their ids.
    pub(in crate::document) fn unseen(&self, places: &[Place], clock: &Clock) -> Vec<OpRef> {
        let mut ops = Vec::new();
        for &(object, key) in places {
            ops.extend(self.index.unseen_at((object, key), clock));
            if self.index.object(object).kind != Kind::Map && !self.index.covers(clock, self.change(key)) {
                ops.push(key);
            }
        }
        ops.retain(|op| self.includes(self.change(*op)) && !self.is_dead(*op));
        ops.sort_by_cached_key(|op| self.index.id(*op));
        ops
    }

    /// Returns the index in `live` of each superseded value, with the operation that superseded it.
    fn superseded(&self, places: &[Place], live: &[OpRef]) -> Vec<(usize, OpRef)> {
        let may_have_copy = |op| self.is_declarative(op) || (places.len() > 1 && self.index.op(op).insert);
        let declared = || live.iter().copied().enumerate().filter(|(_, op)| may_have_copy(*op));
        let clocks = declared().map(|(_, op)| Clock::clone(&self.clock(self.change(op))));
        let Some(common) = clocks.reduce(Clock::meet).filter(|_| live.len() <= COPIES_MAX) else {
            return Vec::new();
        };
        // A copy is concurrent with its value, so operations that all declarative values have seen are irrelevant.
        let mut writes = self.unseen(places, &common);
        writes.retain(|op| self.index.op(*op).effect != Effect::Increment);
        let dead: Vec<OpRef> = writes.iter().copied().filter(|op| !live.contains(op)).collect();
        let superseder = |value: OpRef| {
            // If the other side restored the value that both started from, this write may be the newer one.
            let replaced = self.replaced(value);
            if replaced.is_some() && live.iter().any(|op| Some(self.content(*op)) == replaced) {
                return None;
            }
            // Find a copy that is no longer live, and a write that replaced the copy without having seen `value`.
            let outlasts = self.outlasts_copies(value);
            let is_copy =
                |op: &&OpRef| self.are_copies(value, **op) && (!outlasts || self.are_repeats(value, **op));
            dead.iter().rev().filter(is_copy).take(COPIES_MAX).find_map(|copy| {
                let place = self.index.place(*copy);
                let follows =
                    |op: &OpRef| op != copy && self.index.place(*op) == place && self.op_has_seen(*op, *copy);
                writes.iter().copied().find(|op| follows(op) && !self.op_has_seen(*op, value))
            })
        };
        let found: Vec<_> = declared().filter_map(|(rank, op)| Some((rank, superseder(op)?))).collect();
        // Two sides can each have overwritten a copy of the other's value. Hiding both would empty the place, which
        // only a removal may do. In that case nothing is hidden.
        let is_last_removal = |op: &OpRef| {
            self.index.op(*op).effect == Effect::Delete
                && !live.iter().any(|value| self.has_seen(self.change(*value), self.change(*op)))
        };
        if found.len() == live.len() && !dead.iter().any(is_last_removal) { Vec::new() } else { found }
    }

    /// Returns true if two operations at one place are the same declarative write, made concurrently. Two overwrites
    /// must also have replaced equal values.
    pub(in crate::document) fn are_copies(&self, one: OpRef, other: OpRef) -> bool {
        let is_equal = self.content(one) == self.content(other);
        let is_same = match (self.index.op(one).insert, self.index.op(other).insert) {
            // Inserted elements share a place only if they were already identified as copies.
            (true, true) if self.are_repeats(one, other) => return true,
            (true, true) => true,
            (false, false) => is_equal && self.replaced(one) == self.replaced(other),
            _ => is_equal,
        };
        is_same && self.is_declarative(one) && self.is_declarative(other) && self.concurrent(one, other)
    }

    /// An operation's effect and digest. They are equal for operations that write equal values.
    pub(in crate::document) fn content(&self, op: OpRef) -> (Effect, u64) {
        let op = self.index.op(op);
        (op.effect, op.content)
    }

    /// The `content` of the value that an operation overwrote, if any.
    fn replaced(&self, op: OpRef) -> Option<(Effect, u64)> {
        let op = self.index.op(op);
        (!op.insert && op.link != NONE).then(|| self.content(op.link))
    }

    /// Returns true if a `resolve` that had seen the value and all its edits discarded it.
    pub(super) fn is_discarded(&self, value: OpRef) -> bool {
        let changes: Vec<_> = self.last_edits(value).chain([self.change(value)]).collect();
        self.is_settled(Settlement::Discard(self.short_id(value)), &changes)
    }

    /// Like [`Self::is_discarded`]. An increment of the shown counter also applies to a discarded one, which must not
    /// return for that.
    pub(in crate::document) fn is_discarded_counter(&self, value: OpRef) -> bool {
        self.is_settled(Settlement::Discard(self.short_id(value)), &[self.change(value)])
    }

    /// Returns true if the value is a counter whose change has a merge tag. Such a counter also receives concurrent
    /// increments of other counters at its place. An untagged counter receives only its own, as in automerge.
    pub(in crate::document) fn is_tagged_counter(&self, value: OpRef) -> bool {
        self.index.op(value).effect == Effect::Counter && self.intent(value) != Intent::Explicit
    }

    /// Returns true if an operation is an increment, or a counter that an increment created.
    pub(in crate::document) fn adds(&self, op: OpRef) -> bool {
        let effect = self.index.op(op).effect;
        effect == Effect::Increment || (effect == Effect::Counter && self.intent(op) == Intent::Increment)
    }

    /// Subtracts repeated increments from the untagged counters, whose values come from automerge.
    fn correct_untagged_counters(&self, places: &[Place], values: &mut [((Node, ObjId), OpRef)]) {
        for ((node, _), counter) in values.iter_mut().filter(|(_, op)| !self.is_tagged_counter(*op)) {
            if let Node::Scalar(Json::Counter(count)) = node {
                let repeats = self.repeated_increments(places, &Clock::default());
                let own = repeats.into_iter().map(|op| self.index.op(op)).filter(|op| op.link == *counter);
                *count = own.map(|op| op.content.cast_signed()).fold(*count, i64::wrapping_sub);
            }
        }
    }

    /// Computes each tagged counter's value: its initial value plus every increment at the place that no write had
    /// seen. If A resets a counter to 0 while B adds 3, the result is 3.
    fn compute_counters(&self, places: &[Place], values: &mut Vec<((Node, ObjId), OpRef)>) {
        // A counter that `inc` created counts as an increment if there is another tagged counter to add it to.
        let is_created_by_inc =
            |op: OpRef| self.is_tagged_counter(op) && self.intent(op) == Intent::Increment;
        if values.iter().any(|(_, op)| self.is_tagged_counter(*op) && !is_created_by_inc(*op)) {
            values.retain(|(_, op)| !is_created_by_inc(*op));
        }
        let tagged = values.iter().map(|(_, op)| *op).filter(|op| self.is_tagged_counter(*op));
        let Some(first) = tagged.min_by_key(|op| Reverse(self.precedence(*op))) else {
            return;
        };
        let amount = |op: OpRef| self.index.op(op).content.cast_signed();
        let mut seen = Clock::clone(&self.clock(self.change(first)));
        let (increments, mut writes): (Vec<_>, Vec<_>) =
            self.unseen(places, &seen).into_iter().partition(|op| self.adds(*op));
        writes.retain(|op| !self.are_repeats(first, *op));
        for write in writes.iter().rev().map(|op| self.change(*op)) {
            if !self.index.covers(&seen, write) {
                seen.merge(&self.clock(write));
            }
        }
        let repeats = self.repeated_increments(places, &seen);
        let counted = increments
            .into_iter()
            .filter(|op| !self.index.covers(&seen, self.change(*op)) && !repeats.contains(op));
        let mut counted = Vec::from_iter(counted);
        writes.push(first);
        self.drop_needless_undos(&mut counted, &writes);
        let sum = counted.into_iter().map(amount).fold(0, i64::wrapping_add);
        // Other tagged counters remain as rivals only if they were set to a different initial value.
        values.retain(|(_, op)| {
            *op == first
                || !self.is_tagged_counter(*op)
                || (!is_created_by_inc(*op) && amount(*op) != amount(first) && !self.are_repeats(first, *op))
        });
        for ((node, _), op) in values.iter_mut().filter(|(_, op)| self.is_tagged_counter(*op)) {
            *node = Node::Scalar(Json::Counter(amount(*op).wrapping_add(sum)));
        }
    }

    /// Groups the objects that merge into one, and orders the results by the greatest precedence in each.
    fn group_merged_objects(&self, values: Vec<((Node, ObjId), OpRef)>) -> Vec<(Node, ObjId)> {
        let mut united: Vec<((Node, ObjId), OpRef, Precedence)> = Vec::new();
        for ((node, id), op) in values {
            let precedence = self.precedence(op);
            match united.iter_mut().take(COPIES_MAX).find(|(_, first, _)| self.merge_into_one(*first, op)) {
                Some(((Node::Map(ids) | Node::List(ids) | Node::Text(ids), _), _, greatest)) => {
                    ids.push(id);
                    *greatest = precedence.max(*greatest);
                }
                _ => united.push(((node, id), op, precedence)),
            }
        }
        united.sort_by_key(|(.., greatest)| Reverse(*greatest));
        united.into_iter().map(|(value, ..)| value).collect()
    }

    /// Returns true if two concurrent values at one place are objects that merge into one. Lists and texts merge only
    /// if they were declared with equal contents. Maps in a field always merge.
    pub(in crate::document) fn merge_into_one(&self, one: OpRef, other: OpRef) -> bool {
        let kind = |op| self.index.made(op).map(|object| self.index.object(object).kind);
        if kind(one).is_none() || kind(one) != kind(other) {
            return false;
        }
        let (first, second) = (self.index.op(one), self.index.op(other));
        let one_is_declarative = self.is_declarative(one);
        let other_is_declarative = self.is_declarative(other);
        let is_equal = ((one_is_declarative && other_is_declarative) || self.are_repeats(one, other))
            && first.content == second.content;
        if kind(one) != Some(Kind::Map) {
            // Otherwise a winning list would show the edits of an equal one that it beat.
            return is_equal && self.priority(one) == self.priority(other);
        }
        // In a list, different records that replaced one element must not be mixed. Maps there merge only if they are
        // equal, were inserted as copies, or are both non-declarative.
        let is_in_field = self.index.object(first.object).kind == Kind::Map;
        is_in_field
            || is_equal
            || (first.insert && second.insert)
            || !(one_is_declarative || other_is_declarative)
    }
}
