//! Finds the undos that restored removed elements of a list or text.
//!
//! A restored element is a new insertion with a new ID. An edit that is reapplied needs this link to recognise it.

use std::collections::{BTreeMap, BTreeSet};

use crate::document::index::{Effect, Index, OpRef, Place};
use crate::document::merge::Scope;
use crate::document::origin::EditId;

/// The edits that have removed something since a version, by place.
pub(super) struct Removals<'a> {
    index: &'a Index,
    edits: BTreeMap<Place, Vec<EditId>>,
}

impl<'a> Removals<'a> {
    pub(super) fn after(version: &Scope<'a>) -> Self {
        let index = version.index;
        let mut edits = BTreeMap::<_, Vec<_>>::new();
        let later = index
            .changes_by_actor()
            .flat_map(|changes| changes.iter().rev().take_while(|change| !version.includes(**change)));
        for op in
            later.flat_map(|change| index.ops_of(*change)).filter(|op| index.op(*op).effect == Effect::Delete)
        {
            edits.entry(index.place(op)).or_default().push(version.edit_id(op));
        }
        Self { index, edits }
    }

    /// The edits that removed one of these insertions.
    pub(super) fn of(&self, insertions: &[OpRef]) -> Vec<EditId> {
        insertions.iter().filter_map(|op| self.edits.get(&self.index.place(*op))).flatten().copied().collect()
    }

    /// The undos of `removers`, and those of the edits that removed the restored elements again.
    pub(super) fn restorers(&self, mut removers: Vec<EditId>) -> BTreeSet<EditId> {
        let index = self.index;
        let mut found = BTreeSet::new();
        while let Some(remover) = removers.pop() {
            let undos = (0..)
                .map(|earlier| remover.undo(earlier))
                .take_while(|id| index.writes_of(*id).next().is_some());
            for change in undos.filter(|id| found.insert(*id)).flat_map(|id| index.writes_of(id)) {
                removers
                    .extend(self.of(&Vec::from_iter(index.ops_of(change).filter(|op| index.op(*op).insert))));
            }
        }
        found
    }
}
