//! The JSON document CRDT: a wrapper around automerge that edits, validates, merges and reads one document.
//!
//! Every edit uses an actor that the caller supplies. A [`Document`] is a function of its set of changes, regardless of
//! their order and batching. No change, even a malicious one, can panic, overflow the stack or leave a document half
//! updated. An edit produces either one automerge change within all protocol limits, or none.
//!
//! The submodules share these terms:
//!
//! - An *operation* sets, inserts, deletes or increments one value. Its ID is its operation counter and its actor.
//! - An *object* is a map, list or text, identified by the operation that created it.
//! - A *place* is one field of a map, or one element of a list or text. An element is identified by its object and the
//!   operation that inserted it.
//! - An operation's *predecessors* are the operations at its place whose values it replaces, deletes or increments.
//! - A value is *live* until an operation replaces or deletes it. Concurrent writes leave several at one place.
//! - A change *has seen* itself and its ancestors. Two changes are concurrent if neither has seen the other.
//!
//! Signatures, write permissions, the choice of changes to build from (`view`), and when to build or evict a document
//! are handled elsewhere. Automerge's isolated transactions are never used, because they write under a different actor.
//! `Automerge::new` and `Automerge::fork` generate random actors: the actor from `new` is replaced before use, and
//! `fork` is never called.
//!
//! ```
//! use starling_crdt::document::{Commit, Document, Edit, Json};
//! use starling_crdt::base::id::Actor;
//!
//! let mut document = Document::new();
//! let value = Json::parse(r#"{"flags": {"dark": true}, "visits": {"$counter": 3}}"#).unwrap();
//! let commit = Commit { actor: Actor([7; 16]), time_seconds: 0, message: None };
//! let edited = document.edit(commit, &Edit::Put { value: value.clone(), base: None }).unwrap();
//! assert_eq!(edited.changes.len(), 1);
//! assert_eq!(document.read(None, None).unwrap(), value);
//! ```

mod annotation;
mod apply;
mod blame;
pub mod body;
mod bridge;
mod canonical;
mod capacity;
pub(crate) mod check;
mod compare;
mod conflicts;
mod describe;
pub(crate) mod diff;
mod digest;
pub(crate) mod edit;
mod file;
mod index;
pub(crate) mod json;
mod linear;
pub(crate) mod memory;
mod merge;
mod origin;
mod patch;
mod plain;
mod pointer;
mod read;
pub(crate) mod record;
mod saved;
mod snapshot;
mod stale;
mod stamp;
mod tag;
mod timeline;
mod undo;
mod validate;
mod write;

use std::sync::Arc;

use automerge::Automerge;

use crate::base::id::ChangeHash;
pub use crate::history::chunk::{DELETION_MESSAGE, is_deletion};
use crate::history::{Frontier, HistoryTotals};
use crate::store::tables::FrontierRecord;
pub use check::{Fields, RULES_DOCUMENT, Validator};
pub use diff::changed_lines;
pub use edit::check_edit;
pub use json::count::count_values;
pub use memory::edit_bytes;
pub use snapshot::through_snapshot;

pub use annotation::{Annotation, AnnotationError};
pub(crate) use annotation::{Annotations, SeqRange};
pub use apply::{RejectedChange, RejectionReason, VALIDATION_VERSION};
pub use blame::{BlamePage, BlameRange, Blamed, TextPart};
pub(crate) use canonical::check_form;
pub use canonical::{CanonicalError, canonical};
pub(crate) use capacity::{fits, has_capacity, live_percent_used, percent_used};
pub use compare::{Difference, compare};
pub use conflicts::{Conflict, ConflictValue};
pub use describe::{ChangeDescription, DESCRIBED_OPS_MAX, OperationDescription, OperationKind};
pub use edit::{Commit, Edit, EditError, Edited, LocalChange};
pub use file::{AutomergeFileError, read_automerge_file};
pub(crate) use index::OP_BYTES;
pub use json::{Json, JsonError, JsonErrorKind};
pub(crate) use linear::{Creations, is_valid_creation, replayed_value};
pub(crate) use origin::{EditId, Origin, repeated_by};
pub use patch::{Patch, PatchError, PatchStep};
pub use plain::PlainDocument;
pub use pointer::{Pointer, PointerError};
pub use read::ReadError;
pub(crate) use saved::{
    Fit, Matching, NewerWrite, NotWritten, OnClash, Resolution, Rewrite, SavedEdit, Waiting,
};
pub(crate) use snapshot::SNAPSHOT_RULES;
pub(crate) use snapshot::{Base, Compactor, Extent, ScrubKey, Snapshot, Unscrubbed};
pub(crate) use stale::merged_put;
pub use stamp::Stamp;
pub use timeline::{HeadsFault, PastChange};
pub(crate) use undo::Inverse;
pub use undo::{KeptValue, Undo, Undoable};

use capacity::Capacity;
use index::Index;

/// One document, built from the changes of its view.
#[derive(Debug, Clone)]
pub struct Document {
    automerge: Automerge,
    /// Validation index of every change and operation in `automerge`.
    index: Index,
    /// Set when automerge failed in the middle of a change, which leaves its state undefined.
    damaged: bool,
    capacity: Capacity,
    last_put: Option<Arc<write::LastPut>>,
    /// Number of local changes read back from automerge. Reading one back takes longer the more often a counter in it
    /// has been incremented.
    #[cfg(test)]
    collected: usize,
}

impl Document {
    /// Creates an empty document.
    pub fn new() -> Self {
        Self {
            automerge: bridge::empty(),
            index: Index::new(),
            damaged: false,
            capacity: Capacity::new(),
            last_put: None,
            #[cfg(test)]
            collected: 0,
        }
    }

    /// Sorted hashes of the changes that no other change depends on. Empty if the document has no changes.
    pub fn heads(&self) -> Vec<ChangeHash> {
        self.index.heads()
    }

    /// Returns true if the change is part of the document.
    pub fn contains(&self, change: &ChangeHash) -> bool {
        self.index.contains(change)
    }

    /// Returns true if a new change can depend on `change`. This holds for each actor's last change, even a trimmed
    /// one.
    pub(crate) fn can_follow(&self, change: &ChangeHash) -> bool {
        self.index.can_follow(change)
    }

    /// Number of changes.
    pub fn changes(&self) -> usize {
        self.index.held().changes as usize
    }

    pub(crate) fn held(&self) -> &HistoryTotals {
        self.index.held()
    }

    pub(crate) fn tips(&self) -> Frontier {
        let tips = self.index.all_actors().filter_map(|actor| Some((actor, self.index.tip(actor)?)));
        tips.map(|(actor, tip)| (actor, FrontierRecord { seq: tip.seq, hash: tip.hash })).collect()
    }

    /// Each actor's last change among `heads` and their ancestors. `None` if trimming may have dropped one.
    pub(crate) fn tips_below(&self, heads: &[ChangeHash]) -> Option<Frontier> {
        let index = &self.index;
        let clock = index.clock(heads.iter().map(|hash| index.node_of(hash)).collect::<Option<Vec<_>>>()?);
        let tips = index.changes_by_actor().filter_map(|changes| {
            let last = changes.iter().rfind(|change| index.covers(&clock, **change))?;
            let PastChange { actor, seq, hash, .. } = index.past_change(&index.node(*last).hash)?;
            Some((actor, FrontierRecord { seq, hash }))
        });
        let mut all = index.base().map(|base| base.retired.clone()).unwrap_or_default();
        all.extend(tips);
        index.base().is_none_or(|base| clock.includes(&base.horizon)).then_some(all)
    }

    /// Returns true if every head is a deletion, using the heads `at` or else the current ones. A document without
    /// changes is absent, not deleted.
    pub fn is_deleted(&self, at: Option<&[ChangeHash]>) -> bool {
        match at {
            Some(heads) => self.index.all_deletions(heads),
            None => self.index.is_deleted(),
        }
    }

    /// Returns true if the document has a change and is not deleted.
    pub(crate) fn exists(&self) -> bool {
        self.index.heads_count() > 0 && !self.index.is_deleted()
    }

    /// A copy on which to try edits. The size limits are left to the real write.
    pub(crate) fn without_size_limit(&self) -> Self {
        Self { capacity: Capacity::UNLIMITED, ..self.clone() }
    }

    /// Number of maps, lists and texts ever created in the document, including the root. The cost of applying a batch
    /// of changes grows with this number.
    pub fn objects(&self) -> usize {
        self.index.objects()
    }

    /// Estimated memory use in bytes, for deciding which documents to keep cached.
    pub fn approximate_bytes(&self) -> usize {
        self.index.approximate_bytes() + self.last_put.as_ref().map_or(0, |put| put.bytes())
    }

    /// Returns true if automerge failed during an edit or an incremental update. Reads and edits are rejected until the
    /// document is rebuilt from its changes.
    pub fn is_damaged(&self) -> bool {
        self.damaged
    }

    /// Sets whether local edits may take the history past the size limits, provided that the live size (the snapshot
    /// plus later changes) has capacity left.
    pub(crate) fn limit_live_size(&mut self, is_live: bool) {
        self.capacity.is_live = is_live;
    }

    /// Serialises the document as a standard automerge file.
    pub fn to_automerge_file(&self) -> Vec<u8> {
        self.automerge.save()
    }
}

impl Default for Document {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_move_between_threads() {
        fn is_send<T: Send + Sync>(_: &T) {}
        is_send(&Document::new());
    }
}
