//! The merge rules for `set --wins` and `set --always`, whose changes have a *priority*: the author's time, and 0.
//!
//! Priorities only order concurrent values. A write replaces every value that it has seen, so no clock can lock one.

use automerge::ReadDoc;

use super::Scope;
use crate::document::Document;
use crate::document::index::{OpRef, ROOT};
use crate::document::read::{Crashed, Entry, Node, View};
use crate::id::ChangeHash;

impl Scope<'_> {
    /// The priority of an operation's change; 0 if it has none.
    pub(in crate::document) fn priority(&self, op: OpRef) -> u64 {
        self.index.node(self.change(op)).priority.unwrap_or_default()
    }

    /// Returns true if a value stays although the other side wrote an equal one and then replaced that. The contents of
    /// a new list do not, because its copies read as one list with the edits of all.
    pub(super) fn outlasts_copies(&self, value: OpRef) -> bool {
        let index = self.index;
        let parent = |op: &OpRef| {
            Some(index.op(*op).object)
                .filter(|object| *object != ROOT)
                .map(|object| index.object(object).maker)
        };
        let path = std::iter::successors(Some(value), parent);
        index.node(self.change(value)).priority.is_some()
            && path.take_while(|op| self.change(*op) == self.change(value)).all(|op| !index.op(op).insert)
    }
}

impl<R: ReadDoc> View<'_, R> {
    /// Returns true if `set --wins` wrote this value or one inside it. Writing it again would drop its priority.
    pub(in crate::document) fn has_winning_value(&self, entry: &Entry) -> Result<bool, Crashed> {
        let children = match &entry.node {
            _ if self.scope.op(&entry.id).is_some_and(|op| self.scope.priority(op) > 0) => return Ok(true),
            Node::Map(maps) => self.members(maps)?.into_values().collect(),
            Node::List(lists) => self.elements(lists)?,
            Node::Scalar(_) | Node::Text(_) => Vec::new(),
        };
        children.iter().try_fold(false, |found, child| Ok(found || self.has_winning_value(child)?))
    }
}

impl Document {
    /// Returns true if a release with other merge rules may show another value.
    pub(crate) fn depends_on_merge_rules(&self) -> bool {
        let index = &self.index;
        let has_deletion =
            index.heads_count() > 1 && index.head_changes().any(|head| index.is_deletion(head));
        has_deletion || index.has_races() || index.has_marks()
    }

    /// Returns true if this change was written to beat concurrent ordinary writes.
    pub fn is_winning_write(&self, change: &ChangeHash) -> bool {
        self.index.node_of(change).is_some_and(|change| self.index.node(change).priority > Some(0))
    }
}
