//! The order of a field's concurrent values: by priority, then by stamp, then by actor.
//!
//! Only `set --wins` and `set --always` have a *priority*: the author's time, and 0. All three keys belong to the change,
//! so one write wins every field that it contests with another. Changes without a stamp keep automerge's order.
//!
//! A write replaces every value that it has seen, so no clock can lock one.

use automerge::ReadDoc;

use super::Scope;
use crate::base::id::{Actor, ChangeHash};
use crate::base::planted::is_planted;
use crate::document::index::{Kind, OpRef, ROOT};
use crate::document::read::{Crashed, Entry, Node, View};
use crate::document::tag::Mark;
use crate::document::{Document, Stamp};

/// The greater of two concurrent values is shown.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct Precedence {
    priority: u64,
    stamp: Stamp,
    /// `None` without a stamp.
    actor: Option<Actor>,
}

impl Scope<'_> {
    /// The priority of an operation's change; 0 if it has none.
    pub(in crate::document) fn priority(&self, op: OpRef) -> u64 {
        self.index.node(self.change(op)).priority.unwrap_or_default()
    }

    /// It is equal for all values of a list element, which keep automerge's order.
    pub(super) fn precedence(&self, value: OpRef) -> Precedence {
        if !self.is_in_field(value) {
            return Precedence::default();
        }
        let change = self.change(value);
        let stamp = self.index.node(change).stamp.filter(|_| !is_planted("ignore-stamps"));
        let actor = stamp.map(|_| self.index.actor_of(change));
        Precedence { priority: self.priority(value), stamp: stamp.unwrap_or_default(), actor }
    }

    fn is_in_field(&self, op: OpRef) -> bool {
        self.index.object(self.index.op(op).object).kind == Kind::Map
    }

    /// Returns true if a value stays although the other side wrote an equal one and then replaced that. The contents of
    /// a new list do not, because its copies read as one list with the edits of all. A stamp does not suffice for a value
    /// that came with its document or map, or that an undo restored: equal defaults must yield to edits.
    pub(super) fn outlasts_copies(&self, value: OpRef) -> bool {
        let index = self.index;
        let parent = |op: &OpRef| {
            Some(index.op(*op).object)
                .filter(|object| *object != ROOT)
                .map(|object| index.object(object).maker)
        };
        let path = std::iter::successors(Some(value), parent);
        let change = index.node(self.change(value));
        let is_stamped_edit = change.stamp.is_some()
            && self.is_in_field(value)
            && !self.is_initial(value)
            && change.mark != Some(Mark::Restore);
        (change.priority.is_some() || is_stamped_edit)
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
