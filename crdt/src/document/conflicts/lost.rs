//! Lost edits: edits that are not shown because their target was concurrently removed or replaced.
//!
//! ```text
//! start   {"m": {"a": 1}}
//! A       removes /m
//! B       sets /m/a to 2
//! result  {}    with a conflict at /m that lists {"a": 2}
//! ```
//!
//! Automerge drops B's edit silently. This module finds the removed value and its editors. Each editor's own version of
//! the value is reported until a writer that has seen the edit resolves it, writes to the same place or deletes the
//! document.

use std::collections::BTreeMap;

use automerge::ReadDoc;

use super::ConflictCollector;
use crate::document::index::{ChangeRef, Effect, Kind, OpRef, Place};
use crate::document::json::Json;
use crate::document::read::{Crashed, Entry, Node, Values, View};
use crate::document::tag::Settlement;

/// A value that was removed or replaced concurrently with changes to it.
pub(in crate::document) struct Lost {
    /// The operation that wrote the value.
    pub(in crate::document) value: OpRef,
    /// The operation that removed or replaced the value, or a copy of it.
    pub(super) removal: OpRef,
    /// The unresolved edits whose versions are listed: each actor's last one, and those that wrote a hidden value
    /// inside. For an unedited value, the change that wrote it.
    pub(super) changes: Vec<ChangeRef>,
    /// The value, to be read as of each of those changes.
    pub(super) node: Node,
}

impl<R: ReadDoc> View<'_, R> {
    /// Merges the `live` values of one field or element. Returns the visible entry, and the removed values whose lost
    /// edits are unresolved.
    pub(in crate::document) fn merge_with_lost_edits(
        &self,
        places: &[Place],
        live: Values,
    ) -> Result<(Option<Entry>, Vec<Lost>), Crashed> {
        let scope = self.scope;
        let index = self.scope.index;
        let merged = scope.merge(places, live);
        // The candidates are values that were removed concurrently with an edit, and values that are still live but
        // hidden because a copy was removed. Each maps to (value, removal, contents if it is live).
        let mut removed = BTreeMap::new();
        for value in places.iter().flat_map(|place| index.raced_values_at(*place)) {
            let removal = index.removals(value).max_by_key(|op| index.id(*op));
            removed.extend(removal.map(|removal| (index.id(value), (value, removal, None))));
        }
        for copy in merged.superseded {
            removed.insert(index.id(copy.value), (copy.value, copy.by, Some(copy.node)));
        }
        // An object that is shown in place of its restored copy has lost nothing.
        let shown = merged.entry.iter().flat_map(|entry| entry.node.objects()).filter_map(|id| scope.op(id));
        shown.for_each(|op| _ = removed.remove(&index.id(op)));
        let is_tagged_counter =
            |entry: &Entry| scope.op(&entry.id).is_some_and(|op| scope.is_tagged_counter(op));
        let mut lost = Vec::new();
        for (value, removal, live) in removed.into_values() {
            // A visible tagged counter includes the increments of the counter that it replaced, so they are not lost.
            // Nor are those of a discarded counter, which were meant for the one beside it.
            if index.op(value).effect == Effect::Counter
                && (merged.entry.as_ref().is_some_and(is_tagged_counter) || scope.is_discarded_counter(value))
            {
                continue;
            }
            let mut changes: Vec<ChangeRef> = scope.last_edits(value).collect();
            // Both sides wrote the same value, and one then removed it or set its field again. The other side's write may
            // have been meant to come after that, so report the write itself, unless it was part of creating the parent.
            let is_set_again = live.is_some()
                && index.object(index.op(value).object).kind == Kind::Map
                && !index.may_be_repeat(scope.change(value));
            if changes.is_empty() && (merged.entry.is_none() || is_set_again) && !scope.is_initial(value) {
                changes.push(scope.change(value));
            }
            let is_unresolved = |change: &ChangeRef| !self.is_edit_resolved(places, value, *change);
            changes.retain(is_unresolved);
            if !changes.is_empty()
                && let Some(node) = self.removed_value(places, value, removal).or(live)
            {
                // An author's last version may show a concurrent value in place of one that it wrote earlier.
                if index.is_shared(value) || node.objects().len() > 1 {
                    let hidden = ConflictCollector::hidden_changes(self, &node, value)?;
                    changes.extend(hidden.into_iter().filter(is_unresolved));
                }
                changes.sort_by_key(|change| index.rank(*change));
                changes.dedup();
                lost.push(Lost { value, removal, changes, node });
            }
        }
        Ok((merged.entry, lost))
    }

    /// Returns true if the loss of `change` is no longer a conflict, because a writer that had seen `change` discarded
    /// or removed the value, wrote to its place or deleted the document.
    pub(super) fn is_edit_resolved(&self, places: &[Place], value: OpRef, change: ChangeRef) -> bool {
        let scope = self.scope;
        let index = self.scope.index;
        let clock = scope.clock(change);
        let later = places.iter().flat_map(|place| index.unseen_at(*place, &clock));
        let writes =
            index.removals(value).chain(later.filter(|op| index.op(*op).effect != Effect::Increment));
        scope.is_settled(Settlement::Discard(scope.short_id(value)), &[change])
            || index
                .deletions()
                .chain(writes.map(|op| scope.change(op)))
                .any(|later| scope.has_seen(later, change))
    }

    /// Rebuilds a removed value: an object together with those that were merged with it, or a counter with its
    /// increments. Returns `None` for any other value.
    fn removed_value(&self, places: &[Place], value: OpRef, removal: OpRef) -> Option<Node> {
        let scope = self.scope;
        let index = self.scope.index;
        let others = scope.unseen(places, &scope.clock(scope.change(value))).into_iter();
        if index.op(value).effect == Effect::Counter {
            let repeats = scope.repeated_increments(places, &scope.clock(scope.change(value)));
            let (increments, mut writes): (Vec<_>, Vec<_>) =
                others.partition(|op| index.op(*op).effect == Effect::Increment);
            // A write that did not touch this counter has cancelled the increments of another.
            writes.retain(|op| !scope.adds(*op) && !scope.op_has_seen(*op, value));
            let amounts = increments
                .into_iter()
                .filter(|op| {
                    !repeats.contains(op) && !writes.iter().any(|write| scope.op_has_seen(*write, *op))
                })
                .chain([value]);
            let sum = amounts.map(|op| index.op(op).content.cast_signed()).fold(0, i64::wrapping_add);
            return Some(Node::Scalar(Json::Counter(sum)));
        }
        // Select the objects that the remover saw as one with `value`. Each merges with `value`, is concurrent with it,
        // and is not the replacement itself. The remover had seen it, and had not seen an earlier change remove it.
        let copies = others.filter(|op| {
            scope.merge_into_one(value, *op)
                && !scope.op_has_seen(*op, value)
                && *op != removal
                && scope.op_has_seen(removal, *op)
                && index.removals(*op).all(|earlier| {
                    !scope.op_has_seen(removal, earlier) || scope.change(earlier) == scope.change(removal)
                })
        });
        Node::made_by(scope, &std::iter::once(value).chain(copies).collect::<Vec<_>>())
    }
}
