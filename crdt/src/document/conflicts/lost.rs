//! Edits that are not shown because their target was concurrently removed or replaced.

use std::collections::BTreeMap;

use automerge::ReadDoc;

use crate::document::index::{Effect, NodeRef, OpRef, Place};
use crate::document::json::Json;
use crate::document::read::{Entry, Node, Values, View};
use crate::document::tag::Settlement;

/// A value that was removed or replaced concurrently with changes to it.
pub(in crate::document) struct Lost {
    pub(in crate::document) value: OpRef,
    pub(super) removal: OpRef,
    /// Each actor's last such change.
    pub(super) changes: Vec<NodeRef>,
    /// The value with those changes.
    pub(super) node: Node,
}

impl<R: ReadDoc> View<'_, R> {
    /// Given the live values at a place, returns the visible entry and the lost values that are not settled.
    pub(in crate::document) fn examine(&self, places: &[Place], live: Values) -> (Option<Entry>, Vec<Lost>) {
        let (scope, index) = (self.scope, self.scope.index);
        let merged = scope.merge(places, live);
        let mut removed = BTreeMap::new();
        for value in places.iter().flat_map(|place| index.raced_at(*place)) {
            let removal = index.removals(value).max_by_key(|op| index.id(*op));
            removed.extend(removal.map(|removal| (index.id(value), (value, removal, None))));
        }
        for copy in merged.superseded {
            removed.insert(index.id(copy.value), (copy.value, copy.by, Some(copy.node)));
        }
        let is_summed = |entry: &Entry| scope.op(&entry.id).is_some_and(|op| scope.is_summed(op));
        let mut lost = Vec::new();
        for (value, removal, live) in removed.into_values() {
            if index.op(value).effect == Effect::Counter && merged.entry.as_ref().is_some_and(is_summed) {
                continue;
            }
            let mut changes: Vec<NodeRef> = scope.last_edits(value).collect();
            // Both sides added the value and one then removed it. The removal and the other addition are unordered.
            if changes.is_empty() && merged.entry.is_none() && !scope.is_initial(value) {
                changes.push(scope.change(value));
            }
            changes.retain(|change| !self.is_accepted(places, value, *change));
            changes.sort_by_key(|change| index.rank(*change));
            if !changes.is_empty()
                && let Some(node) = self.removed_value(places, value, removal).or(live)
            {
                lost.push(Lost { value, removal, changes, node });
            }
        }
        (merged.entry, lost)
    }

    /// Returns true if a writer that had seen `change` discarded the value, wrote to the place or deleted the document.
    fn is_accepted(&self, places: &[Place], value: OpRef, change: NodeRef) -> bool {
        let (scope, index) = (self.scope, self.scope.index);
        let clock = scope.clock(change);
        let later = places.iter().flat_map(|place| index.unseen_at(*place, &clock));
        let writes =
            index.removals(value).chain(later.filter(|op| index.op(*op).effect != Effect::Increment));
        scope.is_settled(Settlement::Discard(scope.short_id(value)), &[change])
            || index
                .deletions()
                .chain(writes.map(|op| scope.change(op)))
                .any(|later| scope.knows(later, change))
    }

    /// A removed object together with its copies, or a removed counter with its increments.
    fn removed_value(&self, places: &[Place], value: OpRef, removal: OpRef) -> Option<Node> {
        let (scope, index) = (self.scope, self.scope.index);
        let others = scope.unseen(places, &scope.clock(scope.change(value))).into_iter();
        if index.op(value).effect == Effect::Counter {
            let amounts = others.filter(|op| index.op(*op).effect == Effect::Increment).chain([value]);
            let sum = amounts.map(|op| index.op(op).content.cast_signed()).fold(0, i64::wrapping_add);
            return Some(Node::Scalar(Json::Counter(sum)));
        }
        let copies = others.filter(|op| {
            scope.read_as_one(value, *op)
                && !scope.saw(*op, value)
                && *op != removal
                && scope.saw(removal, *op)
                && index.removals(*op).all(|earlier| {
                    !scope.saw(removal, earlier) || scope.change(earlier) == scope.change(removal)
                })
        });
        Node::made_by(scope, &std::iter::once(value).chain(copies).collect::<Vec<_>>())
    }
}
