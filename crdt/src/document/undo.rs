//! Computes the value that a document has without some of its changes.
//!
//! The *effect* of a change is the difference that it makes to the document made of everything that had not seen it,
//! concurrent changes included. So undoing a write that won a conflict shows the value that it hid. The effects are
//! reversed newest first, each by a three-way merge into the current value.

use std::collections::BTreeSet;

use super::annotation::{Annotation, SeqRange, UNDONE_RANGES_MAX};
use super::index::ChangeRef;
use super::merge::Scope;
use super::three_way::apply_difference;
use super::{Document, Json, PastChange, Pointer, ReadError};
use crate::id::ChangeHash;

/// Changes of one actor, each depending only on the one before. They are reversed in one step.
#[derive(Debug, Clone)]
pub(crate) struct Run {
    pub(crate) first: ChangeHash,
    pub(crate) last: ChangeHash,
    pub(crate) seqs: SeqRange,
}

/// The selected changes of one document that have not been undone, from [`crate::view::Reader::undoable`].
#[derive(Debug, Clone, Default)]
pub struct Undoable {
    /// In causal order.
    pub(crate) runs: Vec<Run>,
    pub(crate) skipped: BTreeSet<String>,
}

impl Undoable {
    /// Returns true if every selected change has been undone already.
    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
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
    /// True if one annotation cannot record all the changes, so the older ones are left for another undo.
    pub is_partial: bool,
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
        let (index, scope) = (&self.index, Scope::new(&self.index, None));
        let current = self.existing_value(None)?;
        let mut undo = Undo {
            value: current.clone(),
            skipped: BTreeSet::new(),
            annotation: annotation.cloned().unwrap_or_default(),
            is_partial: false,
        };
        // Each actor's changes that have seen none of the runs reversed so far.
        let mut unaware: Vec<&[ChangeRef]> = index.changes_by_actor().collect();
        for run in changes.runs.iter().rev() {
            let ranges = &mut undo.annotation.undone;
            match ranges
                .iter()
                .position(|next| next.actor == run.seqs.actor && next.first == run.seqs.last + 1)
            {
                Some(next) => ranges[next].first = run.seqs.first,
                None if ranges.len() < UNDONE_RANGES_MAX => ranges.push(run.seqs),
                // The runs so far have changed nothing, so they need no record.
                None if annotation.is_none() || undo.value == current => *ranges = vec![run.seqs],
                None => return Ok(Undo { is_partial: true, ..undo }),
            }
            let [first, last] =
                [run.first, run.last].map(|hash| index.node_of(&hash).ok_or(ReadError::UnknownHead(hash)));
            let (first, last) = (first?, last?);
            for changes in &mut unaware {
                *changes = &changes[..changes.partition_point(|change| !scope.has_seen(*change, first))];
            }
            let heads = |with: Option<ChangeRef>| -> Vec<ChangeHash> {
                let tips = unaware.iter().filter_map(|changes| changes.last().copied()).chain(with);
                scope.latest(tips.collect()).into_iter().map(|head| index.node(head).hash).collect()
            };
            let (before, after) = (heads(None), heads(Some(last)));
            if before.is_empty() && index.base().is_some() {
                return Err(ReadError::UnknownHead(run.first));
            }
            let (before, after) = (self.existing_value(Some(&before))?, self.existing_value(Some(&after))?);
            undo.value =
                apply_difference(after.as_ref(), before.as_ref(), undo.value.as_ref(), &mut undo.skipped);
            undo.annotation.record_skipped(&undo.skipped);
        }
        Ok(undo)
    }

    /// The changes that a revert to the heads `to` takes back, newest first. Each has a flag that is true if it is
    /// concurrent with that version.
    ///
    /// # Errors
    /// [`ReadError::UnknownHead`].
    pub fn changes_since(&self, to: &[ChangeHash]) -> Result<Vec<(PastChange, bool)>, ReadError> {
        self.check_heads(to)?;
        let (index, scope) = (&self.index, Scope::new(&self.index, Some(to)));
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
