//! Builds a document from its stored changes, and keeps it up to date by applying only the new ones.
//!
//! A change that cannot be applied is left out with its descendants, and returned so that it can be quarantined.
//!
//! A view can start from a cached snapshot or from the base of a pruned history. `trimmed` is the number of changes
//! that this starting point stands for, and a base counts as one.

mod recent;

pub(crate) use recent::{Effort, Refreshed, Size};

use std::collections::{BTreeMap, BTreeSet};

use crate::base::id::{Actor, ChangeHash, DocumentName};
use crate::base::limits::BUILD_BYTES_MAX;
use crate::document::{Document, RejectedChange};
use crate::history::{Source, seqs};
use crate::history::{changes_up_to, chunks_up_to, frontier};
use crate::store::retention::BlobId;
use crate::store::tables::{FrontierRecord, SpaceIndex, document_record, walk_prefix};
use crate::store::{StoreError, StoreRead, Table};

/// A document built from its stored history.
pub struct BuiltView {
    document: Document,
    /// Each actor's last sequence number that was applied, or skipped as quarantined.
    known: BTreeMap<Actor, u64>,
    quarantined: BTreeSet<ChangeHash>,
    /// This node's own actor, whose latest changes may not be in the store yet.
    own_actor: Option<Actor>,
    /// If set, the view serves queries about the past, and starts from a snapshot of fewer than this many changes.
    before: Option<u64>,
    /// The blobs of the base that the history started from when the view was built.
    base: Vec<BlobId>,
    /// True from a writer's first build until the next edit or refresh.
    pub(super) may_use_fast_path: bool,
}

impl BuiltView {
    /// The view of an empty history.
    pub fn empty() -> Self {
        Self {
            document: Document::new(),
            known: BTreeMap::new(),
            quarantined: BTreeSet::new(),
            own_actor: None,
            before: None,
            base: Vec::new(),
            may_use_fast_path: false,
        }
    }

    /// Applies new changes from the store. Rebuilds from scratch if the store lost changes or quarantined an applied
    /// one. Returns the changes that could not be applied and their descendants, which are excluded from the document.
    ///
    /// # Errors
    /// [`StoreError`] of the store. The next call continues, or starts over if changes had been excluded before the
    /// error.
    pub fn refresh(
        &mut self,
        store: &dyn StoreRead,
        space: SpaceIndex,
        name: &DocumentName,
    ) -> Result<Vec<RejectedChange>, StoreError> {
        self.refresh_by(store, space, name, BUILD_BYTES_MAX)
    }

    /// Like [`BuiltView::refresh`], reading about `bytes_max` bytes of changes at a time.
    fn refresh_by(
        &mut self,
        store: &dyn StoreRead,
        space: SpaceIndex,
        name: &DocumentName,
        bytes_max: u64,
    ) -> Result<Vec<RejectedChange>, StoreError> {
        let quarantined = quarantined(store, space, name)?;
        let frontier = frontier(store, space, name)?;
        let is_lost = |(actor, seq): (&Actor, &u64)| {
            self.own_actor != Some(*actor) && frontier.get(actor).is_none_or(|tip| tip.seq < *seq)
        };
        let is_still_valid = quarantined.is_superset(&self.quarantined)
            && !quarantined.iter().any(|hash| self.document.contains(hash));
        let source = Source { store, space, name };
        let base = if frontier.is_empty() { Vec::new() } else { source.base_parts()? };
        if !is_still_valid || !self.is_complete() || self.base != base || self.known.iter().any(is_lost) {
            let document = if base.is_empty() { Document::new() } else { source.origin()? };
            *self = Self { known: seqs(&document.tips()), document, quarantined, base, ..Self::empty() };
        } else {
            self.quarantined = quarantined;
        }
        let mut poison = Vec::new();
        for tips in self.parts(store, space, name, frontier, bytes_max)? {
            let was_new = self.document.changes() as u64 == self.trimmed();
            poison.extend(self.apply_up_to(store, space, name, &tips)?);
            if self.document.is_damaged() && !was_new {
                // Automerge failed during an incremental update. A rebuild from scratch, in one part, identifies the
                // faulty change.
                *self = Self::empty();
                return self.refresh_by(store, space, name, u64::MAX);
            }
        }
        Ok(poison)
    }

    /// Splits the unapplied changes up to `frontier` into parts of about `bytes_max` bytes. Returns the tips at the end
    /// of each part.
    fn parts(
        &self,
        store: &dyn StoreRead,
        space: SpaceIndex,
        name: &DocumentName,
        frontier: BTreeMap<Actor, FrontierRecord>,
        bytes_max: u64,
    ) -> Result<Vec<BTreeMap<Actor, FrontierRecord>>, StoreError> {
        let row = store.value(Table::Documents, &space.document(name.as_str()))?;
        let known = row.and_then(|row| document_record(name, &row).ok());
        if known.and_then(|known| known.bytes).is_none_or(|bytes| bytes <= bytes_max) {
            return Ok(vec![frontier]);
        }
        let has_dependency =
            |hash: &ChangeHash| self.document.can_follow(hash) || self.quarantined.contains(hash);
        let mut parts = Vec::new();
        let mut tips = BTreeMap::new();
        let mut bytes = 0;
        for chunk in chunks_up_to(store, space, name, &frontier, &self.known, &has_dependency)? {
            tips.insert(chunk.actor, FrontierRecord { seq: chunk.seq, hash: chunk.hash });
            bytes += u64::from(chunk.bytes);
            if bytes >= bytes_max {
                parts.push(std::mem::take(&mut tips));
                bytes = 0;
            }
        }
        parts.push(tips);
        Ok(parts)
    }

    /// Applies the unapplied changes up to `tips`.
    fn apply_up_to(
        &mut self,
        store: &dyn StoreRead,
        space: SpaceIndex,
        name: &DocumentName,
        tips: &BTreeMap<Actor, FrontierRecord>,
    ) -> Result<Vec<RejectedChange>, StoreError> {
        let has_dependency =
            |hash: &ChangeHash| self.document.can_follow(hash) || self.quarantined.contains(hash);
        let changes = changes_up_to(store, space, name, tips, &self.known, &has_dependency)?;
        let shown: Vec<&[u8]> = changes
            .iter()
            .filter(|change| !self.quarantined.contains(&change.chunk.hash))
            .map(|change| change.bytes.as_slice())
            .collect();
        let poison = if shown.is_empty() { Vec::new() } else { self.document.apply(&shown) };
        for change in &changes {
            self.known.insert(change.chunk.actor, change.chunk.seq);
        }
        self.quarantined.extend(poison.iter().map(|poison| poison.hash));
        Ok(poison)
    }

    /// Returns true if the view has every change that is stored, rather than a cached snapshot of some.
    pub fn is_complete(&self) -> bool {
        self.trimmed() <= u64::from(!self.base.is_empty())
    }

    /// Returns true if the history was pruned since the view was built.
    pub(crate) fn predates_prune(&self, source: Source<'_>) -> Result<bool, StoreError> {
        Ok(self.base != source.base_parts()?)
    }

    /// The document, after the last refresh.
    pub fn document(&self) -> &Document {
        &self.document
    }

    /// The document, to edit; [`BuiltView::wrote`] must follow each change made.
    pub fn document_mut(&mut self) -> &mut Document {
        &mut self.document
    }

    /// Records that the document already contains this node's own change `seq`.
    pub fn wrote(&mut self, actor: Actor, seq: u64) {
        self.known.insert(actor, seq);
        self.own_actor = Some(actor);
        self.may_use_fast_path = false;
    }

    /// Estimated memory, in bytes.
    pub fn approximate_bytes(&self) -> usize {
        self.document.approximate_bytes() + 64 * (self.known.len() + self.quarantined.len())
    }
}

fn quarantined(
    store: &dyn StoreRead,
    space: SpaceIndex,
    name: &DocumentName,
) -> Result<BTreeSet<ChangeHash>, StoreError> {
    let prefix = space.document_rows(name);
    let mut hashes = BTreeSet::new();
    walk_prefix(store, Table::Quarantine, &prefix, |key, _| {
        hashes.extend(key.get(prefix.len()..).and_then(ChangeHash::from_slice));
        Ok(())
    })?;
    Ok(hashes)
}

#[cfg(test)]
mod tests {
    use minicbor::bytes::ByteVec;

    use super::*;
    use crate::base::codec::encode;
    use crate::base::id::{AuthorKey, StoreId};
    use crate::base::time::WallTime;
    use crate::document::{Commit, Edit, Json, LocalChange};
    use crate::store::tables::{DeltaRecord, DocumentRecord};
    use crate::store::{MemoryStore, Store, WriteBatch};

    #[test]
    fn a_document_is_rebuilt_only_when_an_applied_change_is_quarantined() {
        let space = SpaceIndex(0);
        let name = DocumentName::new("d").expect("a sound name");
        let commit = Commit { actor: Actor([7; 16]), time_seconds: 0, message: None };
        let edit = Edit::Put { value: Json::parse(r#"{"a": 1}"#).expect("JSON"), base: None };
        let mut view = BuiltView::empty();
        // The edit is not stored yet, so a rebuild would lose it.
        view.document_mut().edit(commit, &edit).expect("it fits");
        view.wrote(commit.actor, 1);
        let heads = view.document().heads();
        let mut store = MemoryStore::new(StoreId([1; 16]));
        let mut keep_out = |hash| {
            let mut rows = WriteBatch::default();
            rows.put(Table::Quarantine, space.quarantined(&name, hash), Vec::new());
            store.commit(&rows).expect("memory");
            view.refresh(&store, space, &name).expect("memory");
            view.document().heads()
        };
        assert_eq!(keep_out(ChangeHash([1; 32])), heads);
        assert_eq!(keep_out(ChangeHash([2; 32])), heads);
        assert_eq!(keep_out(heads[0]), []);
    }

    /// A store with alternating changes by two authors, each depending on the last, in one delta per author. The fifth
    /// change is quarantined.
    fn stored(space: SpaceIndex, name: &DocumentName) -> (MemoryStore, Vec<LocalChange>) {
        let mut document = Document::new();
        let write = |number: u8| {
            let commit = Commit { actor: Actor([1 + number % 2; 16]), time_seconds: 0, message: None };
            let value = Json::Integer(i64::from(number));
            let edit = Edit::Set { pointer: "/n".parse().expect("a pointer"), value };
            document.edit(commit, &edit).expect("it fits").changes.remove(0)
        };
        let changes: Vec<LocalChange> = (0..6).map(write).collect();
        let mut rows = WriteBatch::default();
        for (arrival, last) in [(1, &changes[4]), (2, &changes[5])] {
            let actor = last.chunk.actor;
            let tip = FrontierRecord { seq: 3, hash: last.chunk.hash };
            let own = changes.iter().filter(|change| change.chunk.actor == actor);
            let changes = own.map(|change| ByteVec::from(change.bytes.clone())).collect();
            let delta = DeltaRecord { arrival, changes, signature: [0; 64], admitted: 3 };
            rows.put(Table::Deltas, space.delta(name, actor, 1), encode(&delta));
            rows.put(Table::Frontiers, space.actor_rows(name, actor), encode(&tip));
        }
        let known = DocumentRecord {
            heads: vec![changes[5].chunk.hash],
            deleted: false,
            changes: 6,
            commit: 1,
            author: AuthorKey([1; 32]),
            time: WallTime(0),
            bytes: Some(changes.iter().map(|change| u64::from(change.chunk.bytes)).sum()),
            pending: None,
        };
        rows.put(Table::Documents, space.document(name.as_str()), encode(&known));
        rows.put(Table::Quarantine, space.quarantined(name, changes[4].chunk.hash), Vec::new());
        let mut store = MemoryStore::new(StoreId([1; 16]));
        store.commit(&rows).expect("memory");
        (store, changes)
    }

    #[test]
    fn a_long_history_is_read_in_parts_and_gives_the_same_document() {
        let space = SpaceIndex(0);
        let name = DocumentName::new("d").expect("a sound name");
        let (store, changes) = stored(space, &name);
        for (bytes_max, parts) in [(u64::MAX, 1), (1, 7)] {
            let mut view = BuiltView::empty();
            let frontier = frontier(&store, space, &name).expect("memory");
            let found = view.parts(&store, space, &name, frontier, bytes_max).expect("memory");
            assert_eq!(found.len(), parts);
            let poison = view.refresh_by(&store, space, &name, bytes_max).expect("memory");
            let poison: Vec<ChangeHash> = poison.iter().map(|poison| poison.hash).collect();
            assert_eq!(poison, [changes[5].chunk.hash], "it rests on what is kept out");
            assert_eq!(view.document().heads(), [changes[3].chunk.hash]);
        }
    }
}
