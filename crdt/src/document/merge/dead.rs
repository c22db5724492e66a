//! The merge rule that keeps a deleted document's values out of a new document with its name.
//!
//! A deletion leaves its fields for the next creation to remove. A creation that had not seen them cannot, so automerge
//! holds both documents' values:
//!
//! ```text
//! A              put {"paid": true}, rm
//! B              put {"card": 2}           concurrently
//! automerge has  {"paid": true, "card": 2}
//! a read shows   {"card": 2}
//! ```
//!
//! A *dead* operation takes no part in the merge of its field. Each field's dead operations follow from its *marks*: the
//! marked operations, and those at the field that they have seen. While the deletion is a head, the heads imply the marks.
//! The next write records them (see `edit::repair`), each as both settlements of the operation, which every release keeps
//! in its snapshots. A `resolve` marks the rivals of a winning map in the same way.
//!
//! The heads' rule reads only what a snapshot keeps: the latest deletions, the creations that none of them has seen, and
//! the value that a kept operation replaced. It cannot tell whether two branches share an ancestor.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use super::Scope;
use crate::document::index::{ChangeRef, Clock, Effect, NONE, OpRef, Place, ROOT};

/// What a version's dead operations follow from.
#[derive(Default)]
pub(super) struct Dead {
    branches: Option<DeletedBranches>,
    marks: RefCell<BTreeMap<Place, Rc<[OpRef]>>>,
}

/// The heads that are deletions, in a version that has others too.
struct DeletedBranches {
    /// The past of the other heads.
    live: Clock,
    /// Empty if each of the other heads has seen a creation that no deletion has. Otherwise an edit has revived one of the
    /// documents that these deletions ended.
    revived: Vec<Rc<Clock>>,
}

impl Dead {
    pub(super) fn at(scope: &Scope<'_>, heads: &[ChangeRef]) -> Self {
        Self { branches: DeletedBranches::find(scope, heads), ..Self::default() }
    }
}

impl DeletedBranches {
    fn find(scope: &Scope<'_>, heads: &[ChangeRef]) -> Option<Self> {
        let index = scope.index;
        if scope.is_deleted || !heads.iter().any(|head| index.is_deletion(*head)) {
            return None;
        }
        let live = scope.latest(heads.iter().copied().collect());
        let live = Vec::from_iter(live.into_iter().filter(|head| !index.is_deletion(*head)));
        let deletions = scope.latest(index.deletions_where(|change| scope.includes(change)).collect());
        let deleted = index.clock(deletions.iter().copied());
        let firsts = index.changes_by_actor().filter_map(|changes| {
            changes.get(changes.partition_point(|change| index.covers(&deleted, *change))).copied()
        });
        let creations = Vec::from_iter(firsts.filter(|first| index.starts_afresh(*first)));
        let is_new =
            live.iter().all(|head| creations.iter().any(|creation| scope.has_seen(*head, *creation)));
        let revived = deletions.iter().filter(|_| !is_new).map(|deletion| scope.clock(*deletion)).collect();
        (is_new || deletions.len() > 1).then(|| Self { live: index.clock(live), revived })
    }

    /// Each actor's last dead write to a field of the root, and its last dead increment.
    fn marks(&self, scope: &Scope<'_>, place: Place) -> Vec<OpRef> {
        let index = scope.index;
        let is_unshared = |op: OpRef| {
            let covers = |clock: &Clock| index.covers(clock, scope.change(op));
            !covers(&self.live) && self.revived.iter().filter(|deleted| covers(deleted)).count() < 2
        };
        let is_dead = |op: &OpRef| {
            let found = index.op(*op);
            let is_removed =
                || index.removals(found.link).any(|removal| scope.includes(scope.change(removal)));
            let replaces_nothing_shared = found.link == NONE || is_unshared(found.link);
            // A revived document keeps the edits of its own values, and a counter that stays keeps its increments.
            let is_gone = self.revived.is_empty() && (found.effect != Effect::Increment || is_removed());
            scope.includes(found.change) && is_unshared(*op) && (replaces_nothing_shared || is_gone)
        };
        let mut last = BTreeMap::new();
        for op in index.unseen_at(place, &self.live).filter(is_dead) {
            let found = index.op(op);
            last.entry((index.actor_of(found.change), found.effect == Effect::Increment)).or_insert(op);
        }
        last.into_values().collect()
    }
}

impl Scope<'_> {
    /// Returns true if the heads imply marks that the next write must record.
    pub(in crate::document) fn has_deleted_branch(&self) -> bool {
        self.dead.as_ref().is_some_and(|dead| dead.branches.is_some())
    }

    /// The marks that the heads imply at a field of the root.
    pub(in crate::document) fn implied_marks(&self, place: Place) -> Vec<OpRef> {
        let branches = self.dead.as_ref().and_then(|dead| dead.branches.as_ref());
        branches.filter(|_| place.0 == ROOT).map(|branches| branches.marks(self, place)).unwrap_or_default()
    }

    pub(in crate::document) fn may_have_dead(&self) -> bool {
        self.has_deleted_branch() || (self.dead.is_some() && self.index.has_marks())
    }

    pub(in crate::document) fn is_dead(&self, op: OpRef) -> bool {
        let Some(dead) = self.dead.as_ref().filter(|_| self.may_have_dead()) else { return false };
        let index = self.index;
        let place = index.place(op);
        let read = || {
            let recorded = index.marks_at(place).filter(|(_, change)| self.includes(*change));
            // An older release may have edited the object without knowing that it is dead.
            let recorded = recorded
                .map(|(mark, _)| mark)
                .filter(|mark| index.made(*mark).is_none() || self.is_discarded(*mark));
            recorded.chain(self.implied_marks(place)).collect()
        };
        let marks = dead.marks.borrow_mut().entry(place).or_insert_with(read).clone();
        let is_increment = |op: OpRef| index.op(op).effect == Effect::Increment;
        marks.iter().any(|mark| self.op_has_seen(*mark, op) && (is_increment(op) || !is_increment(*mark)))
    }

    /// Returns true if a change has recorded a mark at one of these places.
    pub(in crate::document) fn has_marked(&self, change: ChangeRef, places: &[Place]) -> bool {
        places.iter().flat_map(|place| self.index.marks_at(*place)).any(|(_, by)| by == change)
    }
}
