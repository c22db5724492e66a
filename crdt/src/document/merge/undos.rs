//! The merge rules for marked undos, which restore a value rather than make an edit of their own.
//!
//! - An undo's increment counts only if the increment that it reverses does. A concurrent write may have discarded that.
//! - An undone deletion writes the document's fields again, so that a concurrent creation cannot remove them. Until a
//!   restored field is edited, it gives way to the concurrent edits of the old one.

use std::collections::BTreeSet;

use automerge::ObjId;

use super::Scope;
use crate::document::index::{Effect, NONE, OpRef, Place, ROOT};
use crate::document::read::{Node, Values};
use crate::document::tag::Mark;

impl Scope<'_> {
    /// Returns true for an undo's increment that one of these writes is concurrent with. A write by another undo keeps
    /// the increments that it has seen, and so is ignored. So is an `inc` that created the counter without knowing of this one.
    pub(in crate::document) fn is_contested_undo(&self, increment: OpRef, writes: &[OpRef]) -> bool {
        let counter = self.index.op(increment).link;
        let discards = |write: &OpRef| {
            !matches!(self.mark(*write), Some(Mark::Undo | Mark::Restore))
                && self.concurrent(*write, increment)
                && (!self.adds(*write) || (counter != NONE && self.op_has_seen(*write, counter)))
        };
        self.mark(increment) == Some(Mark::Undo) && writes.iter().any(discards)
    }

    /// Removes the undos whose increments were discarded. `counted` is in causal order, and `writes` include the counter.
    pub(super) fn drop_needless_undos(&self, counted: &mut Vec<OpRef>, writes: &[OpRef]) {
        if !counted.iter().any(|op| self.is_contested_undo(*op, writes)) {
            return;
        }
        let creations = writes.iter().filter(|op| self.adds(**op));
        let mut needed = BTreeSet::from_iter(creations.flat_map(|op| self.edit_id(*op).undos()));
        counted.retain(|op| {
            let counts = needed.contains(&self.edit_id(*op)) || !self.is_contested_undo(*op, writes);
            needed.extend(self.edit_id(*op).undos().filter(|_| counts));
            counts
        });
    }

    /// Drops each restored value whose original was concurrently replaced or removed, and shows the original in place of
    /// one that was concurrently edited inside. Returns true if that changes `values`.
    pub(super) fn yield_restored(&self, places: &[Place], values: &mut Values) -> bool {
        if !matches!(places, [(ROOT, _)]) || !self.index.has_races() {
            return false;
        }
        let index = self.index;
        let is_restored = |op: &OpRef| self.mark(*op) == Some(Mark::Restore) && index.op(*op).link != NONE;
        let restored = Vec::from_iter(values.iter().filter_map(|(_, id)| self.op(id)).filter(is_restored));
        if restored.is_empty() || restored.iter().any(|op| self.last_edits(*op).next().is_some()) {
            return false;
        }
        let mut shown = Values::new();
        for value in std::mem::take(values) {
            let Some(op) = self.op(&value.1).filter(is_restored) else {
                shown.push(value);
                continue;
            };
            if !self.is_original_replaced(places, op) {
                let originals = self.edited_originals(places, op).unwrap_or_else(|| vec![value]);
                shown.retain(|(_, id)| originals.iter().all(|(_, original)| original != id));
                shown.extend(originals);
            }
        }
        *values = shown;
        restored.iter().any(|op| values.iter().all(|(_, id)| self.op(id) != Some(*op)))
    }

    fn is_original_replaced(&self, places: &[Place], restored: OpRef) -> bool {
        let index = self.index;
        self.unseen(places, &self.clock(self.change(restored))).into_iter().any(|op| {
            index.op(op).link == index.op(restored).link
                && index.op(op).effect != Effect::Increment
                && self.mark(op) != Some(Mark::Restore)
                && !index.creates(self.change(op))
                && !index.is_deletion(self.change(op))
        })
    }

    /// The objects that a restored one replaced, winner first, if they have an edit that it has not seen.
    fn edited_originals(&self, places: &[Place], restored: OpRef) -> Option<Vec<(Node, ObjId)>> {
        let mut originals = self.originals(places[0], restored);
        let is_unseen = |edit| !self.has_seen(self.change(restored), edit);
        originals.iter().find(|op| self.last_edits(**op).any(is_unseen))?;
        originals.sort_by_key(|op| std::cmp::Reverse(self.index.id(*op)));
        let value =
            |op| Some((Node::made_by(self, &[op])?, crate::document::bridge::object_id(self.index.id(op))));
        originals.into_iter().map(value).collect()
    }

    /// The objects that a restored one replaced, if any object at its place has raced with an edit.
    pub(in crate::document) fn originals(&self, place: Place, restored: OpRef) -> Vec<OpRef> {
        let index = self.index;
        if index.made(restored).is_none() || index.raced_values_at(place).next().is_none() {
            return Vec::new();
        }
        let mut all = self.unseen(&[place], &Default::default());
        all.retain(|op| index.made(*op).is_some() && index.removals(*op).any(|removal| removal == restored));
        all
    }
}
