//! Finds the operations that a scrub spares: the values that a version shows, and their rivals in open conflicts.

use std::collections::BTreeSet;

use automerge::ObjId;

use crate::base::id::Actor;
use crate::document::conflicts::{DeletionConflict, hidden};
use crate::document::index::{Clock, Effect, OpRef, Place};
use crate::document::merge::Scope;
use crate::document::read::{Crashed, Entry, Node, View};
use crate::document::{Document, Json};

/// Operations by counter and actor, which are the same in every snapshot.
#[derive(Default)]
pub(super) struct Shown {
    values: Vec<(u64, Actor)>,
    /// The operations at the places of the counters.
    beside_counters: Vec<(u64, Actor)>,
    /// True if a field has only hidden values. A later write would name them, so its name would have to stay.
    has_hidden_field: bool,
    /// True if a conflict lists a value that was deleted with its document, which a concurrent edit has brought back.
    has_deleted_rival: bool,
}

impl Shown {
    /// `None` if the version is deleted, or must be settled first.
    pub(super) fn of(version: &Document) -> Option<Self> {
        let mut shown = Self::default();
        let is_settled = version.with_view(None, |view| {
            shown.node(view, &view.root().node, true)?;
            Ok(!view.scope.is_deleted && DeletionConflict::find(view.scope).is_none())
        });
        (is_settled.ok()? && !shown.has_hidden_field && !shown.has_deleted_rival).then_some(shown)
    }

    /// The spared operations of a later snapshot, in which `past` is the version.
    pub(super) fn in_index(&self, scope: &Scope<'_>, past: &Clock) -> BTreeSet<OpRef> {
        let index = scope.index;
        let mut ops = BTreeSet::from_iter(self.values.iter().filter_map(|id| index.op_by_id(*id)));
        let beside = self.beside_counters.iter().filter_map(|id| index.op_by_id(*id));
        for place in BTreeSet::from_iter(beside.map(|op| index.place(op))) {
            let (increments, mut writes): (Vec<_>, Vec<_>) =
                scope.unseen(&[place], &Clock::default()).into_iter().partition(|op| scope.adds(*op));
            writes.retain(|op| index.covers(past, scope.change(*op)));
            // A write cancels the increments that it has seen.
            ops.extend(
                increments.into_iter().filter(|op| !writes.iter().any(|it| scope.op_has_seen(*it, *op))),
            );
        }
        ops
    }

    /// `is_visible` is false inside a rival. Recursion is bounded by the document depth limit.
    fn node(
        &mut self,
        view: &View<'_, automerge::Automerge>,
        node: &Node,
        is_visible: bool,
    ) -> Result<(), Crashed> {
        let index = view.scope.index;
        match node {
            Node::Scalar(_) => {}
            Node::Map(maps) => {
                for (name, live) in view.live_members(maps)? {
                    let places = view.places(maps, &name);
                    match view.scope.merge(&places, live).entry {
                        Some(entry) => self.entry(view, &places, &entry, is_visible)?,
                        None => self.has_hidden_field |= is_visible,
                    }
                }
            }
            Node::List(lists) => {
                for (places, entry) in view.placed_elements(lists)? {
                    self.entry(view, &places, &entry, is_visible)?;
                }
            }
            Node::Text(texts) => {
                self.values.extend(view.insertions(texts)?.into_iter().flatten().map(|op| index.id(op)));
            }
        }
        Ok(())
    }

    fn entry(
        &mut self,
        view: &View<'_, automerge::Automerge>,
        places: &[Place],
        entry: &Entry,
        is_visible: bool,
    ) -> Result<(), Crashed> {
        let scope = view.scope;
        let id = |id: &ObjId| scope.op(id).map(|op| scope.index.id(op));
        if is_visible && !entry.rivals.is_empty() {
            let is_deleted =
                |op| scope.index.deletions().any(|deletion| scope.has_seen(deletion, scope.change(op)));
            let listed = hidden(view, entry)?;
            let mut ops = listed.iter().filter_map(|value| scope.index.op_by_id((value.op, value.actor)));
            self.has_deleted_rival |= ops.any(is_deleted);
        }
        let rivals = entry.rivals.iter().map(|(node, id)| (node, id, false));
        for (node, value, is_visible) in [(&entry.node, &entry.id, is_visible)].into_iter().chain(rivals) {
            self.values.extend(node.objects().iter().chain([value]).filter_map(id));
            if matches!(node, Node::Scalar(Json::Counter(_))) {
                let ops = scope.unseen(places, &Clock::default()).into_iter();
                let values = ops.filter(|op| scope.index.op(*op).effect == Effect::Counter);
                self.beside_counters.extend(values.map(|op| scope.index.id(op)));
            }
            self.node(view, node, is_visible)?;
        }
        Ok(())
    }
}
