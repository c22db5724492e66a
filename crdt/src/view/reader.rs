//! Reads that never wait for the replica thread.
//!
//! A [`Reader`] sees the store's last commit. It builds documents on demand, caches them within a budget and updates
//! them incrementally.

mod long;
mod selection;
pub(crate) mod unconfirmed;
mod versions;
mod views;

pub use long::{ExportedHistory, LongDocument};
pub use selection::ChangeFilter;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, Mutex};

use super::{Built, BuiltView, DocumentKey, LargeDocuments, SnapshotOffer, ViewCache, Witness};
use crate::base::id::{AuthorKey, DocumentName, SpaceId};
use crate::base::limits::DOCUMENTS_SPARED_BYTES;
use crate::base::locks::lock;
use crate::history::{Source, frontier};
use crate::store::catalog::Catalog;
use crate::store::tables::{
    DocumentRecord, SpaceIndex, SpaceRecord, changed_key, document_record, record, space_record, walk_prefix,
};
use crate::store::{KeyRange, StoreError, StoreRead, Table, Totals, after_prefix};

/// Rows scanned for one page of a listing, including those that are filtered out.
const LISTED_ROWS_MAX: usize = 4_096;
/// Rows of a listing's first read, and of the one after a run of deleted documents. Each further read is twice as long.
const FIRST_BATCH_ROWS: usize = 8;

/// A failed read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadFault {
    /// This node does not hold the space.
    #[error("unknown space {0}")]
    UnknownSpace(SpaceId),
    /// There is no such document.
    #[error("no document {0:?}")]
    UnknownDocument(DocumentName),
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A page of a listing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DocumentPage {
    /// Names and records, ordered by name.
    pub documents: Vec<(DocumentName, DocumentRecord)>,
    /// The name after which the next page starts; `None` at the end.
    pub next: Option<String>,
}

/// A page of the change feed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangedPage {
    /// Names and records, in the order of their last change.
    pub documents: Vec<(DocumentName, DocumentRecord)>,
    /// The page is complete up to this commit, except for documents that changed again later.
    pub reached: u64,
    /// True if more may follow.
    pub more: bool,
}

type Shared = Arc<Mutex<BuiltView>>;

/// Reads documents and listings concurrently with the replica thread. Clones share their cache.
#[derive(Clone)]
pub struct Reader {
    store: Arc<dyn StoreRead>,
    views: Arc<Mutex<ViewCache<Shared>>>,
    /// A second cache, for views of long histories that start from an older snapshot or from none. Queries about the
    /// past use it, so they do not displace the views of the present.
    past: Arc<Mutex<ViewCache<Shared>>>,
    offers: Arc<Mutex<Vec<SnapshotOffer>>>,
    large: Arc<Mutex<LargeDocuments>>,
}

impl Reader {
    /// Creates a reader that caches up to `bytes_max` bytes of built documents, plus a quarter of that for older parts
    /// of long histories.
    pub fn new(store: Arc<dyn StoreRead>, bytes_max: usize) -> Self {
        Self {
            store,
            views: Arc::new(Mutex::new(ViewCache::new(bytes_max))),
            past: Arc::new(Mutex::new(ViewCache::new(bytes_max / 4))),
            offers: Arc::default(),
            large: Arc::default(),
        }
    }

    /// The underlying store.
    pub fn store(&self) -> &dyn StoreRead {
        self.store.as_ref()
    }

    /// The space's record.
    ///
    /// # Errors
    /// [`ReadFault`] when this node does not hold it, or the store fails.
    pub fn space(&self, space: SpaceId) -> Result<SpaceRecord, ReadFault> {
        space_record(self.store(), space)?.ok_or(ReadFault::UnknownSpace(space))
    }

    /// Returns a verifier of change authorship in a space.
    ///
    /// # Errors
    /// [`ReadFault`] if this node does not hold the space, or the store fails.
    pub fn witness(&self, space: SpaceId) -> Result<Witness<'_>, ReadFault> {
        Ok(Witness::new(self.store(), space, self.space(space)?.index))
    }

    /// Returns a document's record without building it, even if it is deleted.
    ///
    /// # Errors
    /// [`ReadFault`].
    pub fn document(&self, space: SpaceId, name: &DocumentName) -> Result<DocumentRecord, ReadFault> {
        self.record(self.space(space)?.index, name)
    }

    fn record(&self, index: SpaceIndex, name: &DocumentName) -> Result<DocumentRecord, ReadFault> {
        let value = self.store.value(Table::Documents, &index.document(name.as_str()))?;
        let value = value.ok_or_else(|| ReadFault::UnknownDocument(name.clone()))?;
        Ok(document_record(name, &value)?)
    }

    /// Evicts built documents not read since the last call, sparing [`DOCUMENTS_SPARED_BYTES`] and, for a while, large
    /// documents.
    pub fn drop_idle(&self) {
        lock(&self.views).drop_idle(DOCUMENTS_SPARED_BYTES);
        lock(&self.past).drop_idle(0);
    }

    /// Returns true if a document is cached or has a snapshot, so that reading it is fast. Does not count as a use.
    pub fn is_cached(&self, key: &DocumentKey) -> bool {
        lock(&self.views).holds(key)
            || Source { store: self.store(), space: key.0, name: &key.1 }.has_snapshot() == Ok(true)
    }

    /// The caches' size and eviction statistics.
    pub fn built(&self) -> Built {
        let past = lock(&self.past).built();
        lock(&self.views).built().with(past)
    }

    /// Returns a space's undeleted documents with more objects than advised, with their object counts. Covers documents
    /// that have been read, merged with `others`.
    ///
    /// # Errors
    /// [`ReadFault`].
    pub fn large_documents(
        &self,
        space: SpaceId,
        others: &BTreeMap<DocumentName, usize>,
    ) -> Result<BTreeMap<DocumentName, usize>, ReadFault> {
        let index = self.space(space)?.index;
        let mut large = lock(&self.large).of(index);
        for (name, objects) in others {
            let record = large.entry(name.clone()).or_default();
            *record = (*record).max(*objects);
        }
        // A failed lookup drops only that document from the result.
        large.retain(|name, _| self.document(space, name).is_ok_and(|record| !record.deleted));
        Ok(large)
    }

    /// Up to `limit` documents whose names start with `prefix` and follow `after`; deleted ones only
    /// if asked for.
    ///
    /// # Errors
    /// [`ReadFault`].
    pub fn list(
        &self,
        space: SpaceId,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        deleted: bool,
    ) -> Result<DocumentPage, ReadFault> {
        let index = self.space(space)?.index;
        let first = index.document(prefix);
        let past = after_prefix(&first);
        let end = past.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let mut after = after.map(|name| index.document(name)).filter(|key| *key >= first);
        let mut page = DocumentPage::default();
        let mut scanned = 0;
        let mut batch = FIRST_BATCH_ROWS;
        while scanned < LISTED_ROWS_MAX {
            let start = after.as_deref().map_or(Bound::Included(first.as_slice()), Bound::Excluded);
            let rows = self.store.rows(Table::Documents, KeyRange { start, end }, batch)?;
            let is_last = rows.len() < batch;
            let mut ends_in_run = false;
            for (key, value) in rows {
                let (name, record) = parse_document_row(index, &key, &value)?;
                if page.documents.len() == limit {
                    return Ok(page);
                }
                page.next = Some(name.as_str().to_owned());
                ends_in_run = record.deleted && !deleted;
                if !ends_in_run {
                    page.documents.push((name, record));
                }
            }
            let Some(mut last) = page.next.take().filter(|_| !is_last) else { break };
            scanned += batch;
            batch = (2 * batch).min(LISTED_ROWS_MAX - scanned);
            if ends_in_run && let Some(end_of_run) = Catalog(index).end_of_run(self.store(), &last)? {
                last = end_of_run;
                batch = batch.min(FIRST_BATCH_ROWS);
            }
            after = Some(index.document(&last));
            page.next = Some(last);
        }
        Ok(page)
    }

    /// Sums over a space's documents. They are stored, unless an earlier release wrote last.
    ///
    /// # Errors
    /// [`ReadFault`].
    pub fn totals(&self, space: SpaceId) -> Result<Totals, ReadFault> {
        let index = self.space(space)?.index;
        let mut totals = Totals::default();
        if let Some(stored) = Catalog(index).totals(self.store())? {
            return Ok(stored);
        }
        walk_prefix(self.store(), Table::Documents, &index.all(), |_, value| {
            totals.update(None, Some(&record(value, "document record")?));
            Ok(())
        })?;
        Ok(totals)
    }

    /// Up to `limit` existing documents whose names have a `.` or `..` segment, each with its last author.
    ///
    /// # Errors
    /// [`ReadFault`].
    pub fn dot_segment_documents(
        &self,
        space: SpaceId,
        limit: usize,
    ) -> Result<Vec<(DocumentName, AuthorKey)>, ReadFault> {
        Ok(Catalog(self.space(space)?.index).dot_segments(self.store(), limit)?)
    }

    /// Documents that changed after commit `since`, in the order of their last change. A page never splits a commit, so
    /// it may exceed `limit`.
    ///
    /// # Errors
    /// [`ReadFault`].
    pub fn changed_since(&self, space: SpaceId, since: u64, limit: usize) -> Result<ChangedPage, ReadFault> {
        let index = self.space(space)?.index;
        let past = after_prefix(&index.all());
        let end = past.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let start = index.changed_from(since.saturating_add(1));
        let range = KeyRange { start: Bound::Included(&start), end };
        let mut rows = self.store.rows(Table::Changed, range, limit)?;
        let mut page = ChangedPage { documents: Vec::new(), reached: since, more: rows.len() >= limit };
        if let Some((last, _)) = rows.last().filter(|_| page.more) {
            let start = last.clone();
            let (commit, _) = parse_changed_key(last)?;
            let end = index.changed_from(commit.saturating_add(1));
            let rest = KeyRange { start: Bound::Excluded(&start), end: Bound::Excluded(&end) };
            // Bounded by the writes of one step.
            rows.extend(self.store.rows(Table::Changed, rest, usize::MAX)?);
        }
        for (key, _) in rows {
            let (commit, name) = parse_changed_key(&key)?;
            page.reached = commit;
            match self.record(index, &name) {
                Ok(record) if record.commit == commit => page.documents.push((name, record)),
                // It changed again since the rows were read, and comes later in the order.
                Ok(_) | Err(ReadFault::UnknownDocument(_)) => {}
                Err(fault) => return Err(fault),
            }
        }
        Ok(page)
    }

    /// Returns the change feed entry before the given commit and name, or the last entry if `before` is `None`. Returns
    /// `None` at the start of the feed.
    ///
    /// # Errors
    /// [`ReadFault`].
    pub fn changed_before(
        &self,
        space: SpaceId,
        before: Option<(u64, &DocumentName)>,
    ) -> Result<Option<(u64, DocumentName)>, ReadFault> {
        let index = self.space(space)?.index;
        let all = index.all();
        let end = before.map(|(commit, name)| index.changed(commit, name)).or_else(|| after_prefix(&all));
        let end = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let range = KeyRange { start: Bound::Included(&all), end };
        let Some((key, _)) = self.store.last_row(Table::Changed, range)? else { return Ok(None) };
        parse_changed_key(&key).map(Some)
    }

    /// Counts the actors that changed a document, without building it.
    ///
    /// # Errors
    /// [`ReadFault`].
    pub fn actors(&self, space: SpaceId, name: &DocumentName) -> Result<usize, ReadFault> {
        Ok(frontier(self.store(), self.space(space)?.index, name)?.len())
    }
}

fn damaged(what: &str) -> ReadFault {
    ReadFault::Store(StoreError::Corrupt(format!("{what} is malformed")))
}

fn parse_changed_key(key: &[u8]) -> Result<(u64, DocumentName), ReadFault> {
    changed_key(key).ok_or_else(|| damaged("a key of the change order"))
}

fn parse_document_row(
    index: SpaceIndex,
    key: &[u8],
    value: &[u8],
) -> Result<(DocumentName, DocumentRecord), ReadFault> {
    let name = key.get(index.all().len()..).and_then(|name| std::str::from_utf8(name).ok());
    let name = name.and_then(|name| DocumentName::new(name).ok()).ok_or_else(|| damaged("a document key"))?;
    let record = document_record(&name, value)?;
    Ok((name, record))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::codec::encode;
    use crate::base::id::StoreId;
    use crate::base::time::WallTime;
    use crate::store::{MemoryStore, Store, WriteBatch};

    #[test]
    fn a_document_that_was_dropped_while_it_was_built_stays() {
        let space = SpaceId([1; 32]);
        let index = SpaceIndex(0);
        let [slow, other] = ["slow", "other"].map(|name| DocumentName::new(name).expect("a sound name"));
        let mut rows = WriteBatch::default();
        let record = SpaceRecord { index, genesis: Vec::new(), epoch_key: [0; 32], ticket: None };
        rows.put(Table::Spaces, space.0.to_vec(), encode(&record));
        let empty = DocumentRecord {
            heads: Vec::new(),
            deleted: true,
            changes: 0,
            commit: 1,
            author: AuthorKey([1; 32]),
            time: WallTime(0),
            bytes: None,
            pending: None,
        };
        for name in [&slow, &other] {
            rows.put(Table::Documents, index.document(name.as_str()), encode(&empty));
        }
        let mut store = MemoryStore::new(StoreId([1; 16]));
        store.commit(&rows).expect("memory");
        let reader = Reader::new(store.reader(), 0);
        let meanwhile = || reader.view(space, &other, |_, _| ()).expect("memory");
        reader.view(space, &slow, |_, _| meanwhile()).expect("memory");
        assert!(reader.views.lock().expect("nobody panicked").holds(&(index, slow)));
    }
}
