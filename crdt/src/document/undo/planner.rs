//! Computes the edits of an undo, by reversing the changes one after another on a copy of the document.
//!
//! Locating a run's inverse in the copy gives the writes to make, and the clashes with later changes, which are
//! skipped. Undos, undone changes and the selected ones are *cancelled*, and cause no clash.
//!
//! A `Scope` is the history behind some heads, or behind the current version for `None`.

use std::collections::{BTreeMap, BTreeSet};

use super::Undoable;
use super::rivals::Rivals;
use crate::base::id::ChangeHash;
use crate::document::index::{ChangeRef, Effect, Index, Kind, OpRef};
use crate::document::merge::Scope;
use crate::document::saved::{Later, Located, Matching, Rewrite, Rule, SavedEdit};
use crate::document::tag::{Intent, Settlement};
use crate::document::{Annotation, Document, EditError, EditId, Json, Pointer, ReadError, record};

/// The result of reversing one run.
#[derive(Default)]
pub(super) struct Reversed {
    pub(super) edits: Vec<SavedEdit>,
    pub(super) skipped: BTreeSet<Pointer>,
    /// For a run with rivals, of which nothing was skipped: an empty edit that can record its undo.
    pub(super) record: Option<SavedEdit>,
}

pub(super) struct Planner<'a> {
    scope: &'a Scope<'a>,
    rivals: &'a Rivals<'a>,
    selection: &'a Undoable,
    pub(super) copy: Document,
    /// Each actor's changes that have seen none of the runs reversed so far.
    unaware: Vec<&'a [ChangeRef]>,
    /// The changes made on the copy.
    written: BTreeSet<ChangeHash>,
}

/// Splits changes into runs. A change whose inverse adds something is a run of its own, so that it counts once
/// whichever other changes two undos select.
pub(super) fn runs(index: &Index, changes: &[ChangeRef]) -> Vec<Vec<ChangeRef>> {
    let is_alone = |change: ChangeRef| {
        index.node(change).intent == Intent::Increment
            || index.ops_of(change).map(|op| index.op(op)).any(|op| {
                op.effect == Effect::Increment
                    || (op.effect == Effect::Delete && index.object(op.object).kind != Kind::Map)
            })
    };
    let mut runs = Vec::<Vec<ChangeRef>>::new();
    let mut open = BTreeMap::<_, usize>::new();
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
    pub(super) fn new(document: &'a Document, rivals: &'a Rivals<'a>, selection: &'a Undoable) -> Self {
        Self {
            scope: &rivals.scope,
            rivals,
            selection,
            copy: document.without_size_limit(),
            unaware: document.index.changes_by_actor().collect(),
            written: BTreeSet::new(),
        }
    }

    /// The heads of everything that had not seen a run, with and without it. Rivals that were undone since are left out,
    /// and so are edits of a deleted document that a `resolve` has given up for the one that the run created.
    fn versions(&mut self, run: &[ChangeRef]) -> Result<[Vec<ChangeHash>; 2], ReadError> {
        let scope = self.scope;
        let index = self.scope.index;
        for changes in &mut self.unaware {
            *changes = &changes[..changes.partition_point(|change| !scope.has_seen(*change, run[0]))];
        }
        let is_undone = |rival| {
            let undo =
                self.selection.undone.get(&index.node(rival).hash).and_then(|undo| index.node_of(undo));
            undo.is_some_and(|undo| scope.has_seen(undo, run[0]))
        };
        let deletions = match index.starts_afresh(run[0]) {
            true => scope
                .latest(index.deletions().filter(|deletion| !scope.has_seen(*deletion, run[0])).collect()),
            false => Vec::new(),
        };
        let is_given_up = |rival| {
            !deletions.is_empty()
                && !deletions
                    .iter()
                    .any(|deletion| scope.has_seen(rival, *deletion) || scope.has_seen(*deletion, rival))
                && scope.is_settled(Settlement::Document, &[rival, run[0]])
        };
        let mut unaware = self.unaware.clone();
        for rival in BTreeSet::from_iter(
            run.iter()
                .filter(|_| !self.selection.undone.is_empty() || !deletions.is_empty())
                .flat_map(|change| self.rivals.of(*change, |rival| is_undone(rival) || is_given_up(rival))),
        ) {
            for changes in &mut unaware {
                *changes = &changes[..changes.partition_point(|change| !scope.has_seen(*change, rival))];
            }
        }
        let [with, without] = [run.last(), None].map(|last| {
            let tips = unaware.iter().filter_map(|changes| changes.last()).chain(last);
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
        for (mut edit, mut located) in self.inverses(run, &heads)? {
            reversed.skipped.append(&mut located.clashes);
            if located.writes() {
                if self.states_value(run, &located.insertions()) {
                    located.make_declarative();
                }
                reversed.edits.push(self.write(edit, located)?);
            } else {
                edit.id = self.undo_id(edit.id)?;
                reversed.record = Some(edit.emptied());
            }
        }
        let has_rivals = || run.iter().any(|change| self.rivals.of(*change, |_| true).next().is_some());
        reversed.record = reversed.record.filter(|_| reversed.skipped.is_empty() && has_rivals());
        Ok(reversed)
    }

    /// Returns true if what an undo puts back is to count once beside an equal write, such as a revert. It is not if the
    /// undo of another change could put back an equal element.
    fn states_value(&self, run: &[ChangeRef], insertions: &[&Json]) -> bool {
        let scope = self.scope;
        let index = scope.index;
        if insertions.iter().all(|value| record::name(value).is_some()) {
            return !insertions.is_empty();
        }
        let is_removal = |op: &OpRef| index.op(*op).effect == Effect::Delete;
        let removals = Vec::from_iter(run.iter().flat_map(|change| index.ops_of(*change)).filter(is_removal));
        let kind = |op: OpRef| index.object(index.op(op).object).kind;
        let from_lists = removals.iter().filter(|op| kind(**op) == Kind::List).map(|op| index.op(*op).key);
        let elements = BTreeSet::from_iter(from_lists);
        let by_value =
            BTreeMap::from_iter(elements.iter().map(|element| (scope.content(*element).1, *element)));
        // An element that a put removed and later added again is the same one.
        let is_twin = |removal: OpRef| {
            let other = index.op(removal).key;
            !elements.contains(&other)
                && by_value
                    .get(&scope.content(other).1)
                    .is_some_and(|own| !scope.is_declarative(*own) || !scope.op_has_seen(*own, removal))
        };
        let lists = BTreeSet::from_iter(elements.iter().map(|element| index.op(*element).object));
        !removals.iter().any(|op| kind(*op) == Kind::Text && !scope.is_declarative(*op))
            && !lists.into_iter().flat_map(|list| index.ops_in(list)).filter(is_removal).any(is_twin)
    }

    /// The ID derives from the reversed edit and the number of its earlier undos. Nodes that undo it concurrently get the
    /// same ID, so their undos count once.
    fn undo_id(&self, reversed: EditId) -> Result<EditId, EditError> {
        let mut ids = (0..).map(|earlier| reversed.undo(earlier));
        ids.find(|id| self.copy.index.writes_of(*id).next().is_none()).ok_or(EditError::Crash)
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
            let (subtraction, subtracted) = locate(difference([&without, &with])?.negated())?;
            // The counter also shows the concurrent increments of a removed one, and those cause no clash.
            let has_remainder = subtracted.increment().is_some_and(|(pointer, by)| {
                copy.read(Some(pointer), None).is_ok_and(|value| value != Json::Counter(by.wrapping_neg()))
            });
            inverses.push((subtraction, subtracted));
            if has_remainder && !crate::base::planted::is_planted("undo-drops-increments") {
                return Ok(inverses);
            }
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
        let id = self.undo_id(edit.id)?;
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
