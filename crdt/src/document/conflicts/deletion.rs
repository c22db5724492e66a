//! The conflict between a deletion of the document and concurrent edits.

use std::cmp::Reverse;

use super::{Conflict, ConflictValue, TOLD_BYTES_MAX, written};
use crate::document::index::NodeRef;
use crate::document::merge::Scope;
use crate::document::pointer::Pointer;
use crate::document::read::{Crashed, View};
use crate::document::tag::{Intent, Settlement};

/// Most versions of the document, and most deletions, that the conflict lists.
pub(super) const VERSIONS_MAX: usize = 16;

/// The latest deletions, and each actor's last edit made without knowledge of them.
pub(in crate::document) struct Revival {
    deletions: Vec<NodeRef>,
    edits: Vec<NodeRef>,
    /// Whether the fields were removed, by a deletion itself or by creating the document again.
    is_cleared: bool,
}

impl Revival {
    /// None unless the conflict is open.
    pub(in crate::document) fn find(scope: &Scope<'_>) -> Option<Self> {
        let index = scope.index;
        let is_latest =
            |one: &NodeRef| !index.deletions().any(|other| other != *one && scope.knows(other, *one));
        let mut deletions: Vec<NodeRef> = index.deletions().filter(is_latest).collect();
        if deletions.is_empty() || index.is_deleted() {
            return None;
        }
        let (deleted, heads) = (index.clock(deletions.iter().copied()), index.heads());
        let mut is_cleared = deletions.iter().any(|deletion| !index.node(*deletion).is_empty());
        // Release 0.1.0 settles this conflict with any write, and does not tag the change.
        let lasts =
            !is_cleared || deletions.iter().any(|deletion| heads.contains(&index.node(*deletion).hash));
        let is_unaware = |change: &NodeRef| !deletions.iter().any(|deletion| scope.knows(*change, *deletion));
        let is_open = |edit: &NodeRef| {
            (lasts || index.node(*edit).intent != Intent::Explicit)
                && !deletions
                    .iter()
                    .any(|deletion| scope.is_settled(Settlement::Document, &[*edit, *deletion]))
        };
        let mut edits = Vec::new();
        for changes in index.changes_by_actor() {
            let later = &changes[changes.partition_point(|change| index.covers(&deleted, *change))..];
            is_cleared |= later.first().is_some_and(|first| index.creates(*first));
            edits.extend(later[..later.partition_point(is_unaware)].last().copied().filter(is_open));
        }
        for changes in [&mut deletions, &mut edits] {
            changes.sort_by_key(|change| Reverse(index.rank(*change)));
        }
        (!edits.is_empty()).then_some(Self { deletions, edits, is_cleared })
    }

    /// The document as it is shown; where fields were removed, as each editor left it; and the deletions.
    pub(super) fn conflict(&self, view: &View<'_, automerge::Automerge>) -> Result<Conflict, Crashed> {
        let shown = view.json(&view.root().node)?;
        let (mut bytes, mut omitted) = (shown.weight(), self.deletions.len().saturating_sub(VERSIONS_MAX));
        let mut values: Vec<ConflictValue> = vec![written(view.scope, Some(shown), self.edits[0], 0)];
        for (rank, edit) in self.edits.iter().enumerate().filter(|_| self.is_cleared) {
            if rank >= VERSIONS_MAX || bytes >= TOLD_BYTES_MAX {
                omitted += 1;
                continue;
            }
            let version = view.within(&view.scope.after(*edit)).json(&view.root().node)?;
            if values[0].value.as_ref() != Some(&version) {
                bytes += version.weight();
                values.push(written(view.scope, Some(version), *edit, 0));
            }
        }
        values.extend(
            self.deletions.iter().take(VERSIONS_MAX).map(|deletion| written(view.scope, None, *deletion, 0)),
        );
        Ok(Conflict { pointer: Pointer::root(), values, omitted })
    }
}
