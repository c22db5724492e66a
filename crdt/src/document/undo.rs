//! Plans an undo: computes the value that a document has without some of its changes, and the edits that produce it.
//!
//! The *effect* of a change is the difference that it makes to the document made of everything that had not seen it, with
//! the concurrent changes that are not undone. So undoing a write that won a conflict shows the value that it hid. The
//! effects are reversed newest first, except where a later change has touched the same place. Each inverse is a saved edit.
//!
//! A *run* is a chain of one actor's changes that is reversed in one step. An undo's annotation records the reversed
//! changes, in a limited number of sequence ranges, so that they are not undone twice.

mod kept;
mod planner;
mod rivals;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::annotation::{Annotation, SeqRange};
use super::index::{ChangeRef, Effect};
use super::merge::Scope;
use super::saved::{SavedEdit, value_digest};
use super::tag::Intent;
use super::{Conflict, Document, Edit, EditError, Json, PastChange, Pointer, ReadError};
use crate::base::id::ChangeHash;
pub use kept::KeptValue;
use planner::{Planner, Reversed};
use rivals::Rivals;

/// Edits after which an undo leaves the older changes for another write, so that a step stays short.
const EDITS_MAX: usize = 256;

/// The edits of an undo, in the order in which to write them.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Inverse {
    edits: Vec<SavedEdit>,
    /// A digest of [`Undo::value`].
    value: Option<u64>,
}

impl Inverse {
    /// The edits to make in place of a write of the undo's value; `None` for any other write.
    pub(crate) fn edits_for(&self, write: &Edit) -> Option<&[SavedEdit]> {
        let value = match write {
            Edit::Put { value, .. } => Some(value_digest(value)),
            Edit::Remove => None,
            _ => return None,
        };
        (value == self.value).then_some(&self.edits)
    }
}

/// Gives each edit the record of its own run, and of the neighbouring runs that needed no edit.
fn annotate(runs: Vec<(SeqRange, Reversed)>, annotation: &Annotation) -> Vec<SavedEdit> {
    let mut groups = vec![(annotation.clone(), Reversed::default())];
    for (seqs, mut run) in runs {
        if !run.edits.is_empty() && groups.iter().any(|(_, group)| !group.edits.is_empty()) {
            groups.push((annotation.clone(), Reversed::default()));
        }
        let Some((record, group)) = groups.last_mut() else { break };
        if !record.record_undone(seqs) && !run.edits.is_empty() {
            record.undone = vec![seqs];
        }
        group.edits.append(&mut run.edits);
        group.skipped.append(&mut run.skipped);
    }
    let annotated = groups.into_iter().flat_map(|(mut record, mut group)| {
        record.record_skipped(&group.skipped);
        group.edits.iter_mut().for_each(|edit| edit.annotation = record.commit_message());
        group.edits
    });
    annotated.collect()
}

/// An edit without an effect, which records the runs that have rivals.
fn record_alone(runs: Vec<(SeqRange, Reversed)>, annotation: &Annotation) -> Option<SavedEdit> {
    let mut annotation = annotation.clone();
    let recorded =
        runs.into_iter().filter_map(|(seqs, run)| run.record.filter(|_| annotation.record_undone(seqs)));
    let mut edit = Vec::from_iter(recorded).pop()?;
    edit.annotation = annotation.commit_message();
    Some(edit)
}

/// Selects a change again if its undo had no effect because of a rival, which another node was undoing at that time.
fn with_unfinished(rivals: &Rivals<'_>, selection: &Undoable) -> Undoable {
    let scope = &rivals.scope;
    let index = scope.index;
    let undo_of = |change| index.node_of(selection.undone.get(&index.node(change).hash)?);
    let is_unfinished = |change: &ChangeRef| {
        undo_of(*change).filter(|undo| index.node(*undo).is_empty()).is_some_and(|undo| {
            let is_concurrent = |other| {
                !scope.has_seen(undo, other) && !scope.has_seen(other, undo) && scope.has_seen(other, *change)
            };
            rivals.of(*change, |rival| undo_of(rival).is_some_and(is_concurrent)).next().is_some()
        })
    };
    let unfinished = selection.repeated.iter().filter_map(|hash| index.node_of(hash)).filter(is_unfinished);
    let mut all = selection.clone();
    all.changes.extend(unfinished.map(|change| index.node(change).hash));
    if all.changes.len() > selection.changes.len() {
        all.changes.sort_by_key(|hash| index.node_of(hash));
    }
    all
}

/// The selected changes of one document that have not been undone, from [`crate::view::Reader::undoable`].
#[derive(Debug, Clone, Default)]
pub struct Undoable {
    /// In causal order.
    pub(crate) changes: Vec<ChangeHash>,
    /// The changes that do not count as touching a place: the selected ones, undos, and those that are fully undone.
    pub(crate) cancelled: BTreeSet<ChangeHash>,
    /// The selected changes that are fully undone already.
    pub(crate) repeated: Vec<ChangeHash>,
    /// Every fully undone change, with its latest undo.
    pub(crate) undone: BTreeMap<ChangeHash, ChangeHash>,
    /// The changes that are neither cancelled nor pruned, with their units.
    pub(crate) standing: BTreeMap<ChangeHash, Option<String>>,
    pub(crate) skipped: BTreeSet<String>,
}

impl Undoable {
    /// Returns true if every selected change has been undone already.
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Pointers that enclose the places which earlier undos of the selected changes left alone.
    pub fn skipped_earlier(&self) -> impl Iterator<Item = &str> {
        self.skipped.iter().map(String::as_str)
    }
}

/// The result of reversing changes.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Undo {
    /// The value to write; `None` if the document is to be deleted or stay deleted.
    pub value: Option<Json>,
    /// The places that were left alone, because a later change had touched them.
    pub skipped: BTreeSet<Pointer>,
    /// The annotation to write it with, which records the reversed changes.
    pub annotation: Annotation,
    /// The edits that a replica writes in place of the value.
    pub(crate) inverse: Option<Arc<Inverse>>,
    /// True if one write cannot reverse all the changes, so the older ones are left for another undo.
    pub is_partial: bool,
    /// Set if the inverse of a change cannot be written. The value is then the current one.
    pub error: Option<EditError>,
    /// The values that stay, because concurrent changes wrote them too.
    pub kept: Vec<KeptValue>,
    /// The conflicts that the undo ends, as any write to their places does. Their other values are no longer listed.
    pub ended_conflicts: Vec<Pointer>,
    /// True if the undo is to be written even if the value stays the same, because later undos depend on its record.
    pub needs_record: bool,
}

impl Document {
    /// The value at the heads `at`, or else the current one. `None` if the document is absent or deleted there.
    ///
    /// # Errors
    /// [`ReadError`] if the heads are unknown.
    pub fn existing_value(&self, at: Option<&[ChangeHash]>) -> Result<Option<Json>, ReadError> {
        let is_absent = at.map_or(self.changes() == 0, <[_]>::is_empty);
        let value = self.read(None, at)?;
        Ok((!is_absent && !self.is_deleted(at)).then_some(value))
    }

    /// Reverses changes. With an `annotation`, it stops where that cannot record more of them. A preview passes none.
    ///
    /// # Errors
    /// [`ReadError::UnknownHead`] if the document was built from a snapshot that includes one of the changes.
    pub fn undo(&self, changes: &Undoable, annotation: Option<&Annotation>) -> Result<Undo, ReadError> {
        let current = self.existing_value(None)?;
        let plain = annotation.cloned().unwrap_or_default();
        let mut undo = Undo {
            value: current,
            skipped: BTreeSet::new(),
            annotation: plain.clone(),
            inverse: None,
            is_partial: false,
            error: None,
            kept: Vec::new(),
            ended_conflicts: Vec::new(),
            needs_record: false,
        };
        let rivals = Rivals::new(&self.index);
        let changes = &self.with_clearings(&with_unfinished(&rivals, changes));
        let selected =
            changes.changes.iter().map(|hash| self.index.node_of(hash).ok_or(ReadError::UnknownHead(*hash)));
        let runs = planner::runs(&self.index, &selected.collect::<Result<Vec<_>, _>>()?);
        let mut planner = Planner::new(self, &rivals, changes);
        let mut reversed = Vec::new();
        let mut edits = 0;
        for run in runs.iter().rev() {
            let seqs = self.seqs(run)?;
            if annotation.is_some() && (edits >= EDITS_MAX || !undo.annotation.record_undone(seqs)) {
                undo.is_partial = planner.copy.existing_value(None)? != undo.value;
                if undo.is_partial {
                    break;
                }
                // The runs so far have changed nothing, so a put needs no record of them.
                undo.annotation.undone = vec![seqs];
            }
            let run = match planner.reverse(run) {
                Ok(run) => run,
                Err(EditError::UnknownBase(head)) => return Err(ReadError::UnknownHead(head)),
                Err(error) => return Ok(Undo { error: Some(error), annotation: plain, ..undo }),
            };
            edits += run.edits.len();
            undo.skipped.extend(run.skipped.iter().cloned());
            reversed.push((seqs, run));
        }
        undo.value = planner.copy.existing_value(None)?;
        undo.ended_conflicts = self.conflicts_ended_in(&planner.copy)?;
        let has_rivals = reversed.iter().any(|(_, run)| run.record.is_some());
        undo.annotation.record_skipped(&undo.skipped);
        if !undo.is_partial {
            undo.kept = kept::find(self, &rivals, changes, undo.value.as_ref())?;
        }
        let edits = if edits == 0 {
            Vec::from_iter(record_alone(reversed, &plain))
        } else {
            annotate(reversed, &plain)
        };
        undo.needs_record = !edits.is_empty() && has_rivals;
        let inverse = Inverse { edits, value: undo.value.as_ref().map(value_digest) };
        undo.inverse = Some(Arc::new(inverse));
        Ok(undo)
    }

    /// The conflicts of which a later version lists no hidden value. Their pointers may have moved there.
    fn conflicts_ended_in(&self, later: &Self) -> Result<Vec<Pointer>, ReadError> {
        let mut open = if self.index.has_races() { self.conflicts()? } else { Vec::new() };
        if !open.is_empty() {
            let hidden = |conflict: &Conflict| {
                Vec::from_iter(conflict.values.iter().skip(1).map(|it| (it.change, it.op)))
            };
            let left = later.conflicts()?;
            let listed = BTreeSet::from_iter(left.iter().flat_map(hidden));
            open.retain(|conflict| {
                left.iter().all(|other| other.pointer != conflict.pointer)
                    && !hidden(conflict).iter().any(|value| listed.contains(value))
            });
        }
        Ok(open.into_iter().map(|conflict| conflict.pointer).collect())
    }

    /// Adds the change that an increment made first, to create a deleted document again. A hash selects only the second.
    fn with_clearings(&self, selection: &Undoable) -> Undoable {
        let mut all = Undoable { changes: Vec::new(), ..selection.clone() };
        for change in &selection.changes {
            let clearing = self.clearing_of(change).filter(|clearing| all.cancelled.insert(*clearing));
            all.changes.extend(clearing.into_iter().chain([*change]));
        }
        all
    }

    /// The change that removed a deleted document's old fields for this increment. The two come from one write, so they
    /// have the same actor and timestamp.
    fn clearing_of(&self, increment: &ChangeHash) -> Option<ChangeHash> {
        let index = &self.index;
        let change = self.index.node_of(increment)?;
        let &[before] = index.dependencies(change) else { return None };
        let node = index.node(before);
        let only_clears = index.node(change).intent == Intent::Increment
            && !node.is_empty()
            && index.starts_afresh(before)
            && index.ops_of(before).all(|op| index.op(op).effect == Effect::Delete);
        let write = |hash| index.past_change(hash).map(|change| (change.actor, change.time_seconds));
        (only_clears && write(&node.hash) == write(increment)).then_some(node.hash)
    }

    fn seqs(&self, run: &[ChangeRef]) -> Result<SeqRange, ReadError> {
        let first = self.index.past_change(&self.index.node(run[0]).hash).ok_or(ReadError::Crash)?;
        Ok(SeqRange {
            actor: SeqRange::short(first.actor),
            first: first.seq,
            last: first.seq + run.len() as u64 - 1,
        })
    }

    /// The changes that a revert to the heads `to` takes back, newest first. Each has a flag that is true if it is
    /// concurrent with that version.
    ///
    /// # Errors
    /// [`ReadError::UnknownHead`].
    pub fn changes_since(&self, to: &[ChangeHash]) -> Result<Vec<(PastChange, bool)>, ReadError> {
        self.check_heads(to)?;
        let index = &self.index;
        let scope = Scope::new(&self.index, Some(to));
        let heads = Vec::from_iter(to.iter().filter_map(|hash| index.node_of(hash)));
        let mut later = Vec::new();
        for changes in index.changes_by_actor() {
            let changes = &changes[changes.partition_point(|change| scope.includes(*change))..];
            let unaware =
                changes.partition_point(|change| !heads.iter().all(|head| scope.has_seen(*change, *head)));
            let listed = changes.iter().filter_map(|change| index.past_change(&index.node(*change).hash));
            later.extend(listed.enumerate().map(|(rank, change)| (change, rank < unaware)));
        }
        later.sort_unstable_by_key(|(change, _)| std::cmp::Reverse((change.step, change.hash)));
        Ok(later)
    }
}
