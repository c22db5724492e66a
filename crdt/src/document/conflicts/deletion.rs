//! The conflict between a deletion of the document and concurrent edits.
//!
//! If A deletes the document while B edits it, the document survives. The conflict is reported at the root, and stays
//! open until a user resolves it or deletes the document again.
//!
//! A deletion either removes the root's fields, or is an empty change that leaves them for the next creation to remove.
//! A change without a merge tag has `Intent::Explicit`.

use std::cmp::Reverse;

use super::{Conflict, ConflictValue, REPORT_BYTES_MAX, attributed_to_change};
use crate::document::index::{ChangeRef, Index};
use crate::document::merge::Scope;
use crate::document::pointer::Pointer;
use crate::document::read::{Crashed, View};
use crate::document::tag::{Intent, Mark, Settlement};

/// Maximum number of document versions, and of deletions, that the conflict lists.
pub(super) const VERSIONS_MAX: usize = 16;

/// A deletion conflict: the latest deletions, and each actor's last edit that had not seen them.
pub(in crate::document) struct DeletionConflict {
    deletions: Vec<ChangeRef>,
    edits: Vec<ChangeRef>,
    /// True if the fields were removed, either by a deletion or by recreating the document.
    is_cleared: bool,
}

/// Returns two changes per actor: its first that no deletion had seen, which may have recreated the document, and its
/// last that is concurrent with all the deletions.
fn after_deletions(scope: &Scope<'_>, deletions: &[ChangeRef]) -> Vec<[Option<ChangeRef>; 2]> {
    let index = scope.index;
    let deleted = scope.index.clock(deletions.iter().copied());
    let is_unaware =
        |change: &ChangeRef| !deletions.iter().any(|deletion| scope.has_seen(*change, *deletion));
    let ends = |changes: &[ChangeRef]| {
        let later = &changes[changes.partition_point(|change| index.covers(&deleted, *change))..];
        [later.first().copied(), later[..later.partition_point(is_unaware)].last().copied()]
    };
    index.changes_by_actor().filter(|_| !deletions.is_empty()).map(ends).collect()
}

/// The changes that directly follow a deletion which removed fields.
fn successors(scope: &Scope<'_>, deletion: ChangeRef) -> Vec<ChangeRef> {
    let index = scope.index;
    let follows = |change: &ChangeRef| *change != deletion && scope.has_seen(*change, deletion);
    let first =
        |changes: &[ChangeRef]| changes.get(changes.partition_point(|change| !follows(change))).copied();
    let firsts = index.changes_by_actor().filter(|_| !index.node(deletion).is_empty()).filter_map(first);
    firsts.filter(|change| !index.dependencies(*change).iter().any(follows)).collect()
}

/// Returns true if a write by release 0.1.0, which has no tag, may follow the deletion directly.
fn has_untagged_successor(scope: &Scope<'_>, deletion: ChangeRef) -> bool {
    let index = scope.index;
    successors(scope, deletion).into_iter().any(|change| {
        // A snapshot from before 0.5.0 may have dropped the real successor.
        // A rank starts with the change's depth in the graph, which a snapshot preserves.
        let is_direct =
            index.dependencies(change).iter().any(|below| index.rank(*below).0 + 1 == index.rank(change).0);
        !is_direct || index.node(change).intent == Intent::Explicit
    })
}

/// The change that wrote the fields again after an undo had brought the document back.
fn restoration(index: &Index, revival: ChangeRef) -> Option<ChangeRef> {
    let node = index.node(revival);
    index.writes_of(node.edit_id()).find(|change| {
        index.node(*change).actor == node.actor && index.node(*change).mark == Some(Mark::Restore)
    })
}

impl DeletionConflict {
    /// Returns true if the next write would end the conflict unless it has a tag.
    pub(in crate::document) fn needs_tagged_write(index: &Index) -> bool {
        let mut clearing = index.deletions().map(|change| index.node(change)).filter(|node| !node.is_empty());
        index.heads_count() > 1
            && !index.is_deleted()
            && clearing.any(|node| index.heads().contains(&node.hash))
    }

    /// The changes, other than deletions and settlements, that decide whether the conflict is open.
    pub(in crate::document) fn deciding_changes(scope: &Scope<'_>) -> impl Iterator<Item = ChangeRef> {
        let deletions = scope.latest(scope.index.deletions().collect());
        let mut next = Vec::from_iter(deletions.iter().flat_map(|deletion| successors(scope, *deletion)));
        next.extend(next.clone().into_iter().flat_map(|change| scope.index.dependencies(change)));
        after_deletions(scope, &deletions)
            .into_iter()
            .flat_map(|[first, unaware]| {
                [
                    first.filter(|first| scope.index.creates(*first)),
                    first.and_then(|first| restoration(scope.index, first)),
                    unaware,
                ]
            })
            .flatten()
            .chain(next)
    }

    /// The changes whose versions the conflict may list.
    pub(in crate::document) fn into_edits(self) -> Vec<ChangeRef> {
        self.edits
    }

    /// Returns the conflict, or `None` unless it is open.
    pub(in crate::document) fn find(scope: &Scope<'_>) -> Option<Self> {
        let index = scope.index;
        let mut deletions = scope.latest(index.deletions().collect());
        if deletions.is_empty() || index.is_deleted() {
            return None;
        }
        let mut is_cleared = deletions.iter().any(|deletion| !index.node(*deletion).is_empty());
        // Release 0.1.0 deletes by removing the fields, resolves the conflict with any later write, and tags nothing.
        // So after such a deletion, an untagged edit is a conflict only until such a write follows.
        let counts_untagged_edits =
            !is_cleared || deletions.iter().any(|deletion| !has_untagged_successor(scope, *deletion));
        let is_open = |edit: &ChangeRef| {
            (counts_untagged_edits || index.node(*edit).intent != Intent::Explicit)
                && !deletions
                    .iter()
                    .any(|deletion| scope.is_settled(Settlement::Document, &[*edit, *deletion]))
        };
        let mut edits = Vec::new();
        let mut creations = Vec::new();
        for [first, unaware] in after_deletions(scope, &deletions) {
            creations.extend(first.filter(|first| index.creates(*first)));
            edits.extend(unaware.filter(is_open));
        }
        // An undo of the deletion keeps the old fields, but a concurrent creation removes them unless
        // they were written again.
        let (revivals, fresh): (Vec<_>, Vec<_>) =
            creations.into_iter().partition(|change| index.revives(*change));
        let is_lost = |revival: &ChangeRef| {
            restoration(index, *revival).is_none()
                && fresh.iter().any(|other| !scope.is_settled(Settlement::Document, &[*revival, *other]))
        };
        edits.extend(revivals.into_iter().filter(is_lost));
        is_cleared |= !fresh.is_empty();
        for changes in [&mut deletions, &mut edits] {
            changes.sort_by_key(|change| Reverse(index.rank(*change)));
        }
        (!edits.is_empty()).then_some(Self { deletions, edits, is_cleared })
    }

    /// Builds the conflict: the visible document, each editor's version if the fields were removed, and the deletions.
    pub(super) fn conflict(&self, view: &View<'_, automerge::Automerge>) -> Result<Conflict, Crashed> {
        let shown = view.json(&view.root().node)?;
        let mut bytes = shown.estimated_size();
        let mut omitted = self.deletions.len().saturating_sub(VERSIONS_MAX);
        // The highest ranked edit is first. No single operation wrote these values, so their operation counter is 0.
        let mut values: Vec<ConflictValue> =
            vec![attributed_to_change(view.scope, Some(shown), self.edits[0], 0)];
        for (rank, edit) in self.edits.iter().enumerate().filter(|_| self.is_cleared) {
            if rank >= VERSIONS_MAX || bytes >= REPORT_BYTES_MAX {
                omitted += 1;
                continue;
            }
            let version = view.within(&view.scope.after(*edit)).json(&view.root().node)?;
            if values[0].value.as_ref() != Some(&version) {
                bytes += version.estimated_size();
                values.push(attributed_to_change(view.scope, Some(version), *edit, 0));
            }
        }
        values.extend(
            self.deletions
                .iter()
                .take(VERSIONS_MAX)
                .map(|deletion| attributed_to_change(view.scope, None, *deletion, 0)),
        );
        Ok(Conflict { pointer: Pointer::root(), values, omitted })
    }
}
