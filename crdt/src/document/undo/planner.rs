//! Computes the edits of an undo, by reversing the changes one after another on a copy of the document.
//!
//! A *run* is a chain of one actor's changes that is reversed in one step.
//!
//! Its inverse is a *saved edit*, which can be applied without its history. Locating it in the copy gives the writes to
//! make, and the *clashes*: the fields and elements that a later change has touched, which are skipped. Undos,
//! undone changes and the selected ones are *cancelled*, and cause no clash.
//!
//! A `Scope` is the history behind some heads, or behind the current version for `None`.

use std::collections::BTreeSet;

use super::Undoable;
use crate::document::index::{ChangeRef, Effect, Index, Kind};
use crate::document::merge::Scope;
use crate::document::saved::{Later, Located, Matching, Rewrite, Rule, SavedEdit};
use crate::document::tag::Intent;
use crate::document::{Annotation, Document, EditError, Json, Pointer, ReadError};
use crate::id::ChangeHash;

/// The result of reversing one run.
#[derive(Default)]
pub(super) struct Reversed {
    pub(super) edits: Vec<SavedEdit>,
    pub(super) skipped: BTreeSet<Pointer>,
}

pub(super) struct Planner<'a> {
    scope: Scope<'a>,
    selection: &'a Undoable,
    pub(super) copy: Document,
    /// Each actor's changes that have seen none of the runs reversed so far.
    unaware: Vec<&'a [ChangeRef]>,
    /// The changes made on the copy.
    written: BTreeSet<ChangeHash>,
}

/// Splits changes into *runs*, which are reversed in one step: chains by one actor. A change whose inverse adds
/// something is a run of its own, so that it counts once whichever other changes two undos select.
pub(super) fn runs(index: &Index, changes: &[ChangeRef]) -> Vec<Vec<ChangeRef>> {
    let is_alone = |change: ChangeRef| {
        index.node(change).intent == Intent::Increment
            || index.ops_of(change).map(|op| index.op(op)).any(|op| {
                op.effect == Effect::Increment
                    || (op.effect == Effect::Delete && index.object(op.object).kind != Kind::Map)
            })
    };
    let mut runs = Vec::<Vec<ChangeRef>>::new();
    let mut open = std::collections::BTreeMap::<_, usize>::new();
    for &change in changes {
        let actor = index.node(change).actor;
        let may_chain = !is_alone(change);
        let follows = |run: &usize| {
            may_chain && runs[*run].last().is_some_and(|last| index.dependencies(change) == [*last])
        };
        let run = open.remove(&actor).filter(follows).unwrap_or(runs.len());
        runs.resize_with(runs.len().max(run + 1), Vec::new);
        runs[run].push(change);
        open.extend(may_chain.then_some((actor, run)));
    }
    runs
}

impl<'a> Planner<'a> {
    pub(super) fn new(document: &'a Document, selection: &'a Undoable) -> Self {
        Self {
            scope: Scope::new(&document.index, None),
            selection,
            copy: document.without_size_limit(),
            unaware: document.index.changes_by_actor().collect(),
            written: BTreeSet::new(),
        }
    }

    /// The heads of everything that had not seen a run, with and without it.
    fn versions(&mut self, run: &[ChangeRef]) -> Result<[Vec<ChangeHash>; 2], ReadError> {
        let scope = &self.scope;
        let index = self.scope.index;
        for changes in &mut self.unaware {
            *changes = &changes[..changes.partition_point(|change| !scope.has_seen(*change, run[0]))];
        }
        let [with, without] = [run.last(), None].map(|last| {
            let tips = self.unaware.iter().filter_map(|changes| changes.last()).chain(last);
            Vec::from_iter(
                scope.latest(tips.copied().collect()).into_iter().map(|head| index.node(head).hash),
            )
        });
        // A document that was restored from a snapshot cannot read the version before its first change.
        if without.is_empty() && index.base().is_some() {
            return Err(ReadError::UnknownHead(index.node(run[0]).hash));
        }
        self.copy.check_heads(&without)?;
        Ok([with, without])
    }

    /// Reverses a run. Later runs must have been reversed before.
    pub(super) fn reverse(&mut self, run: &[ChangeRef]) -> Result<Reversed, EditError> {
        let heads = self.versions(run)?;
        let mut reversed = Reversed::default();
        for (edit, mut located) in self.inverses(run, &heads)? {
            reversed.skipped.append(&mut located.clashes);
            if located.writes() {
                reversed.edits.push(self.write(edit, located)?);
            }
        }
        Ok(reversed)
    }

    /// Computes the difference from the version with the run to the one without it, and locates it in the copy. Its
    /// targets are identified by their history, not by their values.
    fn inverses(
        &self,
        run: &[ChangeRef],
        heads: &[Vec<ChangeHash>; 2],
    ) -> Result<Vec<(SavedEdit, Located)>, ReadError> {
        let copy = &self.copy;
        let index = &self.copy.index;
        let [with, mut without] = heads.each_ref().map(|heads| Scope::new(index, Some(heads)));
        // If the version without the run has no heads, the document did not exist.
        without.is_deleted |= heads[1].is_empty();
        // A change beyond the original index is one of this undo's own writes on the copy, and causes no clash.
        let is_cancelled = |change: ChangeRef| {
            change as usize >= self.scope.index.changes()
                || self.selection.cancelled.contains(&index.node(change).hash)
        };
        let later = Later { version: &with, is_cancelled: &is_cancelled };
        let locate =
            |edit: SavedEdit| copy.locate(&edit, Rule::History(&later)).map(|located| (edit, located));
        let difference = |versions| copy.difference(versions, run, Matching::History(&BTreeSet::new()));
        let (inverse, mut located) = locate(difference([&with, &without])?)?;
        let mut inverses = Vec::new();
        if index.node(run[0]).intent == Intent::Increment && inverse.removes() {
            // The increment created its counter. Subtract it, and remove the counter only if nobody else has used it.
            inverses.push(locate(difference([&without, &with])?.negated())?);
            located.clashes.clear();
        } else if without.is_deleted
            && copy.existing_value(Some(&heads[0]))? == Some(Json::Map(Default::default()))
        {
            // Nothing of an empty document is left behind.
            located.clashes.clear();
        }
        inverses.push((inverse, located));
        Ok(inverses)
    }

    /// Writes an inverse, and returns it in the terms of the present document.
    fn write(&mut self, mut edit: SavedEdit, located: Located) -> Result<SavedEdit, EditError> {
        // The ID derives from the reversed edit and the number of its earlier undos. Nodes that undo it concurrently
        // get the same ID, so their undos count once.
        let mut ids = (0..).map(|earlier| edit.id.undo(earlier));
        let id = ids.find(|id| self.copy.index.writes_of(*id).next().is_none()).ok_or(EditError::Crash)?;
        edit.id = id;
        let restores = located.restores();
        let changes = self.copy.write_located(located, &edit, Rewrite::TRIAL)?;
        self.written.extend(changes.iter().map(|change| change.chunk.hash));
        if let Some(last) = changes.last().filter(|_| !restores) {
            edit = self.copy.save(&last.chunk, &Annotation::default(), Matching::History(&self.written))?;
            edit.id = id;
            edit.originals.clear();
        }
        Ok(edit)
    }
}
