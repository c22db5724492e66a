//! Reapplies the edits that a fork hid to a version of the document without the forked branch, like a rebase.
//!
//! Fields that a later hidden change overwrote are left out, because that change's author writes them again.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::id::ChangeHash;
use crate::document::{
    Annotation, Annotations, ChangeDescription, Document, EditError, Fit, LocalChange, Matching, NotWritten,
    OnClash, OperationDescription, OperationKind, Pointer, Rewrite, SavedEdit,
};
use crate::history::chunk::ChangeChunk;
use crate::history::{DocumentHistory, StoredChange};

/// Maximum length, in characters, of the values described in a quarantine row.
const VALUES_CHARS_MAX: usize = 64 * 1024;

pub(super) struct Replay {
    /// The document with the lost changes and their overwriters.
    full: Document,
    /// The document that the edits are made on.
    base: Document,
    /// The changes that the base lacks.
    missing: BTreeSet<ChangeHash>,
    annotations: BTreeMap<ChangeHash, Annotation>,
    /// The changes that set or removed each place.
    overwriters: BTreeMap<Pointer, Vec<ChangeHash>>,
    /// The causal past of a place's overwriters, computed on first use.
    overwritten: BTreeMap<Pointer, BTreeSet<ChangeHash>>,
}

impl Replay {
    pub(super) fn new(
        full: Document,
        base: Document,
        changes: &[StoredChange],
        overwriters: &BTreeSet<ChangeHash>,
    ) -> Self {
        let mut by_place = BTreeMap::<Pointer, Vec<ChangeHash>>::new();
        for change in changes.iter().filter(|change| overwriters.contains(&change.chunk.hash)) {
            for OperationDescription { pointer, deed, gone } in read_operations(&full, change).told {
                if !gone && matches!(deed, OperationKind::Set(_) | OperationKind::Remove) {
                    by_place.entry(pointer).or_default().push(change.chunk.hash);
                }
            }
        }
        let mut reader = Annotations::default();
        let mut annotations = BTreeMap::new();
        for StoredChange { chunk, .. } in changes {
            let annotation = reader.next(chunk);
            annotations.extend((!base.contains(&chunk.hash)).then_some((chunk.hash, annotation)));
        }
        let missing = annotations.keys().copied().collect();
        Self { full, base, missing, annotations, overwriters: by_place, overwritten: BTreeMap::new() }
    }

    fn save(&self, chunk: &ChangeChunk) -> Option<SavedEdit> {
        self.full.save(chunk, self.annotations.get(&chunk.hash)?, Matching::History(&self.missing)).ok()
    }

    /// A human-readable description of a change's operations.
    pub(super) fn describe(&self, change: &StoredChange) -> String {
        let edit = self.save(&change.chunk);
        edit.map_or_else(
            || format!("{} invalid operations", change.chunk.ops),
            |edit| edit.describe(VALUES_CHARS_MAX),
        )
    }

    /// Replays a change on the base, entirely or not at all.
    pub(super) fn apply(
        &mut self,
        change: &StoredChange,
        history: &DocumentHistory,
        how: &mut Rewrite,
        fit_max: Fit,
    ) -> Result<Vec<LocalChange>, NotWritten> {
        let mut edit = self.save(&change.chunk).ok_or(NotWritten::Failed(EditError::Crash))?;
        if self.full.is_deleted(None) && self.is_overwritten(history, change, &Pointer::root()) {
            // Any other change would bring back the document that another author deletes again.
            edit = edit.into_deletion();
        }
        edit.skip_fields(&mut |place| self.is_overwritten(history, change, place));
        self.base.write_saved(&edit, OnClash::Ancestor(fit_max), how)
    }

    fn is_overwritten(&mut self, history: &DocumentHistory, change: &StoredChange, place: &Pointer) -> bool {
        let Some(overwriters) = self.overwriters.get(place) else { return false };
        let past = self.overwritten.entry(place.clone());
        past.or_insert_with(|| history.ancestors(overwriters.iter().copied())).contains(&change.chunk.hash)
    }
}

fn read_operations(full_document: &Document, change: &StoredChange) -> ChangeDescription {
    if change.chunk.deletes() {
        return ChangeDescription {
            told: vec![OperationDescription {
                pointer: Pointer::root(),
                deed: OperationKind::Remove,
                gone: false,
            }],
            omitted: 0,
        };
    }
    let read = full_document
        .contains(&change.chunk.hash)
        .then(|| full_document.describe(&[&change.bytes]).ok()?.pop());
    read.flatten().unwrap_or(ChangeDescription { told: Vec::new(), omitted: change.chunk.ops as usize })
}
