//! Handles a put with a stale base: the document has changed since the version that the client read.
//!
//! Such a put must give what it would have given on a second node that held the base. If it touches nothing that has
//! changed since, applying its difference to the current version does that. Otherwise the replica makes the change on
//! the base, and this module decides whether an ordinary change can stand in for that concurrent one.
//!
//! If the concurrent change is kept although it opens no conflict, an empty merge change follows it, because several
//! heads after a write mean a conflict.

use std::collections::{BTreeMap, BTreeSet};

use automerge::{Automerge, ObjId};

use super::edit::MERGED_HEADS_MAX;
use super::index::Clock;
use super::read::{Crashed, Node, View};
use super::{Commit, Document, Edit, EditError, Json, LocalChange, Pointer, ReadError, RejectionReason};
use crate::base::id::ChangeHash;
use crate::history::chunk::{ChangeChunk, Serial};

/// Starts the message of a merge change. The first digits of the put's hash follow.
const MERGE_TAG: &str = "~op m";
const MERGE_TAG_DIGITS: usize = 12;

/// A put on its base that opens no conflict when it is merged.
pub(crate) struct CleanMerge {
    /// An ordinary put that gives the same value and conflicts.
    pub(crate) put: Edit,
    merged: Document,
    has_conflicts: bool,
}

impl CleanMerge {
    /// Returns true if the client that sent `body` knows all of the result, which then has no hidden values either.
    pub(crate) fn equals(&self, body: &Json) -> bool {
        !self.has_conflicts && matches!(&self.put, Edit::Put { value, .. } if value == body)
    }

    /// Makes the merge change for the change `put`. Returns `None` if the document is full, has too many heads or needs
    /// a repair.
    pub(crate) fn merge_change(&mut self, put: ChangeHash, commit: Commit<'_>) -> Option<LocalChange> {
        if self.merged.index.heads_count() > MERGED_HEADS_MAX || self.merged.has_deleted_branch() {
            return None;
        }
        let mut message = format!("{MERGE_TAG}{:.MERGE_TAG_DIGITS$}", put.to_string());
        message.extend(Serial::of(commit.message).map(|serial| format!(" {serial}")));
        self.merged.commit_empty(Commit { message: Some(&message), ..commit }).ok()
    }
}

/// If `change` is a merge change, returns the put that it merges.
pub(crate) fn merged_put(change: &ChangeChunk) -> Option<ChangeHash> {
    let message = change.message.as_deref().filter(|_| change.ops == 0)?;
    let digits = message.strip_prefix(MERGE_TAG)?.get(..MERGE_TAG_DIGITS)?;
    change.dependencies.iter().copied().find(|hash| hash.to_string().starts_with(digits))
}

impl Document {
    /// Returns true if the difference between the version at `base` and `wanted` may touch something that has changed
    /// since `base`.
    pub(crate) fn overlaps_since(&self, base: &[ChangeHash], wanted: &Json) -> Result<bool, ReadError> {
        self.with_view(Some(base), |view| {
            let clock = self.index.clock(base.iter().filter_map(|hash| self.index.node_of(hash)));
            let was_deleted = self.index.deletions().any(|deletion| !view.scope.includes(deletion));
            let root = view.root().node;
            match (view.json(&root)?, wanted) {
                (Json::Map(read), Json::Map(wanted)) if !was_deleted && !view.scope.is_deleted => {
                    overlaps(view, &clock, root.objects(), &read, wanted)
                }
                _ => Ok(true),
            }
        })
    }

    /// Merges `concurrent` into a copy. Returns `None` unless an ordinary put gives the same value and conflicts.
    pub(crate) fn clean_merge(
        &self,
        concurrent: &[LocalChange],
        commit: Commit<'_>,
    ) -> Result<Option<CleanMerge>, EditError> {
        let mut merged = self.clone();
        let changes = Vec::from_iter(concurrent.iter().map(|change| change.bytes.as_slice()));
        match merged.apply(&changes).first().map(|poison| poison.reason) {
            None => {}
            Some(RejectionReason::NoRoom) => return Err(EditError::Exhausted),
            // The change creates the document, so a snapshot cannot take it.
            Some(RejectionReason::Dependency(_)) => return Ok(None),
            Some(_) => return Err(EditError::Crash),
        }
        let put = Edit::Put { value: merged.read(None, None)?, base: None };
        let conflicts = merged.conflicting_values()?;
        if conflicts.is_empty() && self.conflicting_values()?.is_empty() {
            return Ok(Some(CleanMerge { put, merged, has_conflicts: false }));
        }
        let mut ordinary = self.clone();
        let is_equivalent =
            ordinary.edit(commit, &put).is_ok() && ordinary.conflicting_values()? == conflicts;
        Ok(is_equivalent.then_some(CleanMerge { put, merged, has_conflicts: !conflicts.is_empty() }))
    }

    /// The values of all conflicts, regardless of their authors and of which is shown.
    fn conflicting_values(&self) -> Result<BTreeSet<(Pointer, Option<String>)>, ReadError> {
        let mut values = BTreeSet::new();
        for conflict in self.conflicts()? {
            let texts = conflict.values.iter().map(|value| value.value.as_ref().map(Json::to_text));
            values.extend(texts.map(|text| (conflict.pointer.clone(), text)));
        }
        Ok(values)
    }
}

/// Checks the fields of `maps` that differ between `read` and `wanted`. `base` reads the version that `clock` covers.
fn overlaps(
    base: &View<'_, Automerge>,
    clock: &Clock,
    maps: &[ObjId],
    read: &BTreeMap<String, Json>,
    wanted: &BTreeMap<String, Json>,
) -> Result<bool, Crashed> {
    let scope = base.scope;
    let index = base.scope.index;
    let keys: BTreeSet<&String> = read.keys().chain(wanted.keys()).collect();
    for key in keys.into_iter().filter(|key| read.get(*key) != wanted.get(*key)) {
        if base.places(maps, key).into_iter().any(|place| index.unseen_at(place, clock).next().is_some()) {
            return Ok(true);
        }
        let is_touched =
            match (base.member(maps, key)?.map(|entry| entry.node), read.get(key), wanted.get(key)) {
                (Some(Node::Map(inner)), Some(Json::Map(read)), Some(Json::Map(wanted))) => {
                    overlaps(base, clock, &inner, read, wanted)?
                }
                _ => {
                    let values = base.live_member(maps, key)?;
                    let mut edits =
                        values.iter().filter_map(|(_, id)| scope.op(id)).flat_map(|value| index.edits(value));
                    edits.any(|edits| edits.last().is_some_and(|last| !scope.includes(*last)))
                }
            };
        if is_touched {
            return Ok(true);
        }
    }
    Ok(false)
}
