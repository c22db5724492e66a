//! The Store contract: ordered byte tables, synchronous reads, one write transaction per step.
//!
//! Guarantees, with [`contract`] as the shared test suite: a batch is atomic, even across a crash; once
//! [`Store::commit`] returns `Ok` it survives every crash; reads see the last commit and never wait for one in
//! progress. After a commit returns `Err` the batch may or may not be durable, and the caller must handle both cases.
//!
//! `tables` defines the keys and records.

pub mod backup;
mod memory;

pub(crate) mod cache;
pub(crate) mod catalog;
pub mod contract;
pub(crate) mod incomplete;
pub(crate) mod retention;
pub mod tables;
mod timeline;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

pub use catalog::Totals;
pub use incomplete::{Incomplete, Received};
pub use memory::MemoryStore;
pub use retention::{DECISIONS_SUFFIX, missed_value_hash, replaced_base_hash};
pub use timeline::Timeline;

use crate::base::id::StoreId;

/// A table: an ordered map from byte keys to byte values.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Table {
    /// Store metadata such as the commit counter, and cache rows.
    Meta,
    /// Spaces this node holds.
    Spaces,
    /// Charter statements.
    Statements,
    /// Incarnations by actor.
    Incarnations,
    /// Signed deltas: history itself.
    Deltas,
    /// Per (document, actor): highest admitted sequence number and its hash.
    Frontiers,
    /// Per document: the heads of its view and its listing data.
    Documents,
    /// The change feed, from which watchers resume: documents by the commit that last changed them.
    Changed,
    /// Changes excluded from a view, with the reason.
    Quarantine,
    /// Fork proofs.
    Forks,
    /// Replies to requests that carried an id, for 24 hours.
    Requests,
    /// Known peers: addresses, last contact, blocks.
    Peers,
    /// The last known state of each member.
    Sightings,
}

impl Table {
    /// Every table.
    pub const ALL: [Table; 13] = [
        Table::Meta,
        Table::Spaces,
        Table::Statements,
        Table::Incarnations,
        Table::Deltas,
        Table::Frontiers,
        Table::Documents,
        Table::Changed,
        Table::Quarantine,
        Table::Forks,
        Table::Requests,
        Table::Peers,
        Table::Sightings,
    ];

    /// Tables whose keys begin with the number of a space.
    pub const OF_SPACES: [Table; 10] = [
        Table::Statements,
        Table::Incarnations,
        Table::Deltas,
        Table::Frontiers,
        Table::Documents,
        Table::Changed,
        Table::Quarantine,
        Table::Forks,
        Table::Requests,
        Table::Sightings,
    ];

    /// Stable name, used by stores on disk.
    pub fn name(self) -> &'static str {
        match self {
            Table::Meta => "meta",
            Table::Spaces => "spaces",
            Table::Statements => "statements",
            Table::Incarnations => "incarnations",
            Table::Deltas => "deltas",
            Table::Frontiers => "frontiers",
            Table::Documents => "documents",
            Table::Changed => "changed",
            Table::Quarantine => "quarantine",
            Table::Forks => "forks",
            Table::Requests => "requests",
            Table::Peers => "peers",
            Table::Sightings => "sightings",
        }
    }
}

/// A failed store operation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The disk is full. Reads still work, and a later commit may succeed.
    #[error("no space left on the store's disk")]
    Full,
    /// The disk reported an error. The write in progress may or may not be durable.
    #[error("disk I/O error in the store: {0}")]
    Io(String),
    /// The stored data is corrupt.
    #[error("the store is damaged: {0}")]
    Corrupt(String),
}

/// A key and its value.
pub type Row = (Vec<u8>, Vec<u8>);

/// The read half of a store. It can be shared freely and never waits for a commit in progress. Each call sees the
/// latest commit.
pub trait StoreRead: Send + Sync {
    /// The random ID generated when the store was created.
    fn store_id(&self) -> StoreId;

    /// The value of `key`.
    ///
    /// # Errors
    /// [`StoreError`] when the disk fails or holds damaged bytes.
    fn value(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError>;

    /// Up to `limit` rows of `range`, in key order, all from one commit.
    ///
    /// # Errors
    /// [`StoreError`] when the disk fails or holds damaged bytes.
    fn rows(&self, table: Table, range: KeyRange<'_>, limit: usize) -> Result<Vec<Row>, StoreError>;

    /// The last row of `range`.
    ///
    /// # Errors
    /// [`StoreError`] when the disk fails or holds damaged bytes.
    fn last_row(&self, table: Table, range: KeyRange<'_>) -> Result<Option<Row>, StoreError>;

    /// A snapshot of the last commit, unaffected by later ones. While it is held, a disk store cannot reuse the space
    /// of overwritten data.
    ///
    /// # Errors
    /// [`StoreError`] when the disk fails or holds damaged bytes.
    fn snapshot(&self) -> Result<Arc<dyn StoreRead>, StoreError>;
}

/// A store with exclusive write access.
pub trait Store: StoreRead {
    /// A read half that other threads may keep.
    fn reader(&self) -> Arc<dyn StoreRead>;

    /// Applies `batch` atomically and durably, with one sync.
    ///
    /// # Errors
    /// [`StoreError`]. The batch is then either fully durable or absent. The outcome is unknown until a later commit
    /// succeeds; an empty one is enough.
    fn commit(&mut self, batch: &WriteBatch) -> Result<(), StoreError>;
}

/// Keys from `start` to `end`.
#[derive(Clone, Copy, Debug)]
pub struct KeyRange<'a> {
    /// Lower bound.
    pub start: Bound<&'a [u8]>,
    /// Upper bound.
    pub end: Bound<&'a [u8]>,
}

impl<'a> KeyRange<'a> {
    /// Every key.
    pub const ALL: KeyRange<'static> = KeyRange { start: Bound::Unbounded, end: Bound::Unbounded };

    /// Keys at or after `start` and before `end`.
    pub fn between(start: &'a [u8], end: &'a [u8]) -> Self {
        Self { start: Bound::Included(start), end: Bound::Excluded(end) }
    }

    /// Returns true if no key can lie in the range. `BTreeMap` and redb panic or misbehave on such ranges.
    pub fn is_empty(&self) -> bool {
        match (self.start, self.end) {
            (Bound::Included(start), Bound::Included(end)) => start > end,
            (Bound::Included(start), Bound::Excluded(end))
            | (Bound::Excluded(start), Bound::Included(end) | Bound::Excluded(end)) => start >= end,
            _ => false,
        }
    }
}

/// The first key after every key that starts with `prefix`; none when there is no such key.
pub fn after_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let keep = prefix.iter().rposition(|byte| *byte != 0xff)? + 1;
    let mut end = prefix[..keep].to_vec();
    end[keep - 1] += 1;
    Some(end)
}

/// The writes of one step. The last write to a key wins, and `None` removes the key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteBatch {
    writes: BTreeMap<Table, BTreeMap<Vec<u8>, Option<Vec<u8>>>>,
    makes_room: bool,
}

impl WriteBatch {
    /// Sets `key` to `value`.
    pub fn put(&mut self, table: Table, key: Vec<u8>, value: Vec<u8>) {
        self.writes.entry(table).or_default().insert(key, Some(value));
    }

    /// Removes `key`.
    pub fn remove(&mut self, table: Table, key: Vec<u8>) {
        self.writes.entry(table).or_default().insert(key, None);
    }

    /// Merges a later batch into this one.
    pub fn absorb(&mut self, later: &WriteBatch) {
        for (table, rows) in &later.writes {
            let rows = rows.iter().map(|(key, value)| (key.clone(), value.clone()));
            self.writes.entry(*table).or_default().extend(rows);
        }
    }

    /// The batch's write to `key`: `None` if untouched, `Some(None)` if removed, or the value.
    pub fn written(&self, table: Table, key: &[u8]) -> Option<Option<&[u8]>> {
        self.writes.get(&table)?.get(key).map(|value| value.as_deref())
    }

    /// The batch's writes to the keys in `range`, in key order.
    pub fn written_in(
        &self,
        table: Table,
        range: KeyRange<'_>,
    ) -> impl DoubleEndedIterator<Item = (&[u8], Option<&[u8]>)> {
        let rows = (!range.is_empty()).then(|| self.writes.get(&table)).flatten();
        rows.into_iter()
            .flat_map(move |rows| rows.range::<[u8], _>((range.start, range.end)))
            .map(|(key, value)| (key.as_slice(), value.as_deref()))
    }

    /// Every write, by table and key.
    pub fn iter(&self) -> impl Iterator<Item = (Table, &[u8], Option<&[u8]>)> {
        self.writes.iter().flat_map(|(table, rows)| {
            rows.iter().map(|(key, value)| (*table, key.as_slice(), value.as_deref()))
        })
    }

    /// Returns true if the batch has no writes.
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// Marks the batch as freeing space, so that a full store may use its reserve to commit it.
    pub fn free_space(&mut self) {
        self.makes_room = true;
    }

    /// Returns true if the batch is marked as freeing space.
    pub fn frees_space(&self) -> bool {
        self.makes_room
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_after_a_prefix_follows_all_its_keys() {
        assert_eq!(after_prefix(b"ab"), Some(b"ac".to_vec()));
        assert_eq!(after_prefix(&[1, 0xff]), Some(vec![2]));
        assert_eq!(after_prefix(&[0xff, 0xff]), None);
        assert_eq!(after_prefix(b""), None);
    }

    #[test]
    fn of_two_batches_the_later_one_wins() {
        let mut batch = WriteBatch::default();
        let mut later = WriteBatch::default();
        for key in [b"a", b"b", b"c"] {
            batch.put(Table::Meta, key.to_vec(), b"old".to_vec());
        }
        later.remove(Table::Meta, b"a".to_vec());
        later.put(Table::Meta, b"b".to_vec(), b"new".to_vec());
        later.put(Table::Peers, b"b".to_vec(), b"other table".to_vec());
        batch.absorb(&later);
        assert_eq!(batch.written(Table::Meta, b"a"), Some(None));
        assert_eq!(batch.written(Table::Meta, b"b"), Some(Some(&b"new"[..])));
        assert_eq!(batch.written(Table::Meta, b"c"), Some(Some(&b"old"[..])));
        assert_eq!(batch.iter().count(), 4);
    }

    #[test]
    fn memory_keeps_the_contract() {
        contract::check(&mut || Box::new(MemoryStore::new(StoreId([1; 16]))));
    }
}
