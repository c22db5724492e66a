//! Lists the edits in a document's visible, unpruned history, so that no overdue edit is reapplied twice.
//!
//! It reads the stored changes, because a cached history or a view of a long document has only the recent ones.

use std::collections::BTreeSet;

use crate::base::id::ChangeHash;
use crate::document::{EditId, SeqRange};
use crate::history::{Source, Stream, originals};
use crate::store::StoreError;

/// The changes of a document that are shown and not pruned.
#[derive(Default)]
pub(crate) struct ShownEdits {
    /// Sorted.
    pub(super) changes: Vec<(EditId, SeqRange)>,
    originals: BTreeSet<ChangeHash>,
}

impl ShownEdits {
    pub(crate) fn read(source: Source<'_>) -> Result<Self, StoreError> {
        let mut shown = Self::default();
        let mut stream = Stream::new(source, &source.pruned()?, &source.shown_frontier()?)?;
        while let Some(group) = stream.next_group()? {
            for chunk in group.iter().map(|change| &change.chunk) {
                shown.changes.push((EditId::of_chunk(chunk), SeqRange::of(chunk)));
                shown.originals.extend(chunk.message.as_deref().and_then(originals).into_iter().flatten());
            }
        }
        shown.changes.sort_unstable();
        Ok(shown)
    }

    /// Returns true if a re-issue names this change.
    pub(crate) fn repeats(&self, change: ChangeHash) -> bool {
        self.originals.contains(&change)
    }

    pub(super) fn contains(&self, id: EditId) -> bool {
        self.changes.binary_search_by_key(&id, |(id, _)| *id).is_ok()
    }
}
