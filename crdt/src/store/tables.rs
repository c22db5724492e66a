//! The store's schema: the keys and records of each table, and the write transaction of one replica step.
//!
//! Each space has a small store-local number, its [`SpaceIndex`], so that keys stay short. Keys sort big-endian, so a
//! document's rows are adjacent and a listing by prefix is one range.

mod keys;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use minicbor::{Decode, Encode};

pub use keys::{SpaceIndex, changed_key, delta_key, frontier_key, named_key};

use super::{KeyRange, Row, StoreError, StoreRead, Table, WriteBatch, after_prefix};
use crate::base::codec::{self, encode};
use crate::base::id::{Actor, AuthorKey, ChangeHash, DocumentName, SpaceId};
use crate::base::time::WallTime;

/// A space this node holds.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct SpaceRecord {
    /// Its number in this store.
    #[n(0)]
    pub index: SpaceIndex,
    /// The encoded genesis.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub genesis: Vec<u8>,
    /// The gossip encryption key.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub epoch_key: [u8; 32],
    /// The encoded ticket that this node joined with, kept until the join is witnessed.
    #[cbor(n(3), with = "minicbor::bytes")]
    pub ticket: Option<Vec<u8>>,
}

/// A stored delta, without the fields that are in its key. The `delta` module defines its encoding.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeltaRecord {
    /// Arrival number of its first change, which increases with each stored delta. Sorting by it gives a nearly causal
    /// order: the first change was admitted on arrival, but later ones may depend on deltas that arrived afterwards.
    pub arrival: u64,
    /// The change chunks.
    pub changes: Vec<minicbor::bytes::ByteVec>,
    /// The author's signature over the last change.
    pub signature: [u8; 64],
    /// Number of its leading changes that are in history. The rest are pending or will never be admitted: an author may
    /// sign a delta and then contradict its last changes.
    pub admitted: u64,
}

impl DeltaRecord {
    /// Sequence number of its last admitted change, given that of its first.
    pub fn last_admitted(&self, first_seq: u64) -> u64 {
        first_seq.saturating_add(self.admitted).saturating_sub(1)
    }

    /// Bytes of its changes that are not in history.
    pub fn pending_bytes(&self) -> u64 {
        let admitted = usize::try_from(self.admitted).unwrap_or(usize::MAX);
        self.changes.iter().skip(admitted).map(|change| change.len() as u64).sum()
    }
}

/// The highest admitted change of one actor in one document.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map)]
pub struct FrontierRecord {
    /// Its sequence number.
    #[n(0)]
    pub seq: u64,
    /// Its hash.
    #[n(1)]
    pub hash: ChangeHash,
}

/// A document's metadata, available without building it.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map)]
pub struct DocumentRecord {
    /// Heads of its view, sorted.
    #[n(0)]
    pub heads: Vec<ChangeHash>,
    /// Every head is a delete change.
    #[n(1)]
    pub deleted: bool,
    /// Number of admitted changes, including quarantined ones.
    #[n(2)]
    pub changes: u64,
    /// Commit that changed it last.
    #[n(3)]
    pub commit: u64,
    /// Author of the change admitted last.
    #[n(4)]
    pub author: AuthorKey,
    /// The time that change claims.
    #[n(5)]
    pub time: WallTime,
    /// Bytes of its changes. Absent in rows written by a release that did not count them.
    #[n(6)]
    pub bytes: Option<u64>,
    /// Bytes of unadmitted changes in its stored deltas. Absent if there are none, and in rows written by a release
    /// that did not count them.
    #[n(7)]
    pub pending: Option<u64>,
}

impl DocumentRecord {
    /// Total stored bytes of the document's changes. Absent counts are taken as 0.
    pub fn stored_bytes(&self) -> u64 {
        self.bytes.unwrap_or(0).saturating_add(self.pending.unwrap_or(0))
    }
}

/// A quarantined change.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map)]
pub struct QuarantineRecord {
    /// Human-readable reason.
    #[n(0)]
    pub reason: String,
    /// Stable reason code. Absent if the change only depends on a quarantined one.
    #[n(1)]
    pub code: Option<String>,
    /// Detection time, by this node's clock. Absent in a row written by store repair.
    #[n(2)]
    pub since: Option<WallTime>,
    /// Version of the validation rules that rejected it. Absent if it only depends on a quarantined change, and in rows
    /// written by a release that did not record it.
    #[n(3)]
    pub rules: Option<u32>,
}

impl QuarantineRecord {
    /// The record of a change that is quarantined only because it depends on a quarantined one.
    pub fn of_descendant(since: Option<WallTime>) -> Self {
        Self { reason: RESTS_ON_QUARANTINED.into(), code: None, since, rules: None }
    }

    /// Returns true if a fork excludes the change.
    pub(crate) fn is_forked(&self) -> bool {
        matches!(self.code.as_deref(), Some(FORKED | REISSUED | NOT_REISSUED))
    }

    /// Returns true if the change is valid and its edit is not shown, so that `readmit` can restore it.
    pub(crate) fn is_readmissible(&self) -> bool {
        matches!(self.code.as_deref(), Some(REVOKED | FORKED | NOT_REISSUED))
    }

    /// Returns true if a fork or a removal excludes the change, rather than validation.
    pub(crate) fn is_overruled(&self) -> bool {
        self.is_forked() || self.code.as_deref() == Some(REVOKED)
    }
}

/// Quarantine reason of a change that only depends on a quarantined one. It names no ancestor, because that would vary
/// with arrival order, and equal records must give equal reasons.
pub const RESTS_ON_QUARANTINED: &str = "rests on a quarantined change";

/// Quarantine code of a change that a removal did not accept.
pub const REVOKED: &str = "revoked";
/// Quarantine code of a change that lies on a forked branch or depends on one.
pub const FORKED: &str = "forked";
/// Replaces [`FORKED`] once the edit has been written again.
pub const REISSUED: &str = "reissued";
/// Replaces [`FORKED`] on the author's node if it cannot write the edit again.
pub const NOT_REISSUED: &str = "not-reissued";

/// Quarantine code of a change that needs history which was pruned or erased.
pub const OVERDUE: &str = "overdue";

/// A [`NOT_REISSUED`] edit whose change was dropped from history, because a revocation chose the fork's other branch.
///
/// It is stored in [`Table::Meta`], because every row of [`Table::Quarantine`] must name a change in history.
#[derive(Debug, Encode, Decode)]
#[cbor(map)]
pub(crate) struct EvictedRecord {
    #[n(0)]
    pub(crate) change: ChangeHash,
    #[n(1)]
    pub(crate) row: QuarantineRecord,
    #[n(2)]
    pub(crate) author: AuthorKey,
    #[n(3)]
    pub(crate) actor: Actor,
    #[n(4)]
    pub(crate) seq: u64,
    #[n(5)]
    pub(crate) time_seconds: i64,
}

/// Turns a key or prefix of [`Table::Quarantine`] into that of an [`EvictedRecord`].
pub(crate) fn evicted_key(quarantine_key: &[u8]) -> Vec<u8> {
    [b"evicted/".as_slice(), quarantine_key].concat()
}

/// Turns a key or prefix of [`Table::Statements`] into that of a [`FirstSeen`](crate::admin::FirstSeen) in
/// [`Table::Meta`].
pub(crate) fn first_seen_key(statement_key: &[u8]) -> Vec<u8> {
    [b"first-seen/".as_slice(), statement_key].concat()
}

/// Two signed deltas of one actor that disagree: proof of equivocation.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map)]
pub struct ForkRecord {
    /// The encoded delta admitted first.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub first: Vec<u8>,
    /// The encoded delta that contradicts it.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub second: Vec<u8>,
    /// Detection time, by this node's clock.
    #[n(2)]
    pub since: Option<WallTime>,
}

/// The stored reply to a write with a request ID.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map)]
pub struct RequestRecord {
    /// Distinguishes this write from another with the same ID.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub digest: [u8; 32],
    /// Time after which the record may be deleted.
    #[n(1)]
    pub expires: WallTime,
    /// The encoded reply.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub reply: Vec<u8>,
}

/// The store's own row in [`Table::Meta`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
#[cbor(map)]
pub struct MetaRecord {
    /// Number of the last commit.
    #[n(0)]
    pub commit: u64,
    /// Number of the last delta stored.
    #[n(1)]
    pub arrival: u64,
    /// Last commit up to which every remotely changed document has been built. 0 in rows that predate this field.
    #[n(2)]
    #[cbor(default)]
    pub checked: u64,
}

/// Key of the [`MetaRecord`].
pub const META_KEY: &[u8] = b"replica";

/// Key of an empty row in [`Table::Meta`]. It means that rows were erased and the store's file must be rewritten,
/// because deleting a row leaves its bytes in the file.
pub const REWRITE_KEY: &[u8] = b"rewrite";

/// Key of the empty row in [`Table::Meta`] which shows that the store holds, or has held, a space whose minimum release
/// is 0.9.0. The store's file and its backups then have format versions that 0.8.0 refuses.
pub const NEEDS_0_9_KEY: &[u8] = b"needs-0.9";

/// Start of the keys in [`Table::Meta`] that mark spaces this node left while rows of them remain.
pub const LEAVING_PREFIX: &[u8] = b"leaving/";

/// Key in [`Table::Meta`] of the marker for a space that this node left.
pub fn leaving_key(space: SpaceIndex) -> Vec<u8> {
    [LEAVING_PREFIX, &space.0.to_be_bytes()].concat()
}

/// Prefixes of the rows in [`Table::Meta`] that are removed page by page after a space is left.
pub(crate) fn meta_prefixes(space: SpaceIndex) -> [Vec<u8>; 4] {
    [
        super::cache::space_prefix(space),
        super::retention::space_prefix(space),
        evicted_key(&space.all()),
        first_seen_key(&space.all()),
    ]
}

/// Key in [`Table::Meta`] of a space's rotated gossip key.
pub(crate) fn gossip_key_key(space: SpaceIndex) -> Vec<u8> {
    [b"gossip-key/".as_slice(), &space.0.to_be_bytes()].concat()
}

/// Decodes `value` as a record; `what` names it in the error.
///
/// # Errors
/// [`StoreError::Corrupt`] if the bytes do not decode.
pub fn record<'b, T: Decode<'b, ()>>(value: &'b [u8], what: &'static str) -> Result<T, StoreError> {
    codec::decode(value, what).map_err(|error| StoreError::Corrupt(error.to_string()))
}

/// Decodes a row of [`Table::Documents`]; the error names the document.
///
/// # Errors
/// [`StoreError::Corrupt`] if the bytes do not decode.
pub fn document_record(document: &DocumentName, value: &[u8]) -> Result<DocumentRecord, StoreError> {
    codec::decode(value, "record").map_err(|error| {
        StoreError::Corrupt(format!("the record of document {:?}: {error}", document.as_str()))
    })
}

/// A step's uncommitted writes, overlaid on the store. Its reads see its own writes.
pub struct Transaction<'s> {
    store: &'s dyn StoreRead,
    batch: WriteBatch,
}

impl<'s> Transaction<'s> {
    /// Starts an empty transaction.
    pub fn new(store: &'s dyn StoreRead) -> Self {
        Self { store, batch: WriteBatch::default() }
    }

    /// Writes a record.
    pub fn put<T: Encode<()>>(&mut self, table: Table, key: Vec<u8>, value: &T) {
        self.batch.put(table, key, encode(value));
    }

    /// Writes bytes that are already encoded.
    pub fn put_bytes(&mut self, table: Table, key: Vec<u8>, value: Vec<u8>) {
        self.batch.put(table, key, value);
    }

    /// Removes a row.
    pub fn remove(&mut self, table: Table, key: Vec<u8>) {
        self.batch.remove(table, key);
    }

    /// Marks the transaction as freeing space, so that a full store may use its reserve.
    pub fn free_space(&mut self) {
        self.batch.free_space();
    }

    /// Returns true if nothing was written.
    pub fn is_empty(&self) -> bool {
        self.batch.is_empty()
    }

    /// The writes, to commit.
    pub fn into_batch(self) -> WriteBatch {
        self.batch
    }
}

impl StoreRead for Transaction<'_> {
    fn store_id(&self) -> crate::base::id::StoreId {
        self.store.store_id()
    }

    fn value(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        match self.batch.written(table, key) {
            Some(value) => Ok(value.map(<[u8]>::to_vec)),
            None => self.store.value(table, key),
        }
    }

    fn rows(&self, table: Table, range: KeyRange<'_>, limit: usize) -> Result<Vec<Row>, StoreError> {
        // Writes after the first `limit` values cannot affect the result.
        let mut values = 0;
        let is_needed = |(_, value): &(&[u8], Option<&[u8]>)| {
            values += usize::from(value.is_some());
            values <= limit
        };
        let written = Vec::from_iter(self.batch.written_in(table, range).take_while(is_needed));
        // Each removal may hide one stored row, so read that many extra rows.
        let hidden = written.iter().filter(|(_, value)| value.is_none()).count();
        let stored = self.store.rows(table, range, limit.saturating_add(hidden))?;
        if written.is_empty() {
            return Ok(stored);
        }
        let mut merged: BTreeMap<Vec<u8>, Vec<u8>> = stored.into_iter().collect();
        for (key, value) in written {
            match value {
                Some(value) => merged.insert(key.to_vec(), value.to_vec()),
                None => merged.remove(key),
            };
        }
        Ok(merged.into_iter().take(limit).collect())
    }

    fn last_row(&self, table: Table, range: KeyRange<'_>) -> Result<Option<Row>, StoreError> {
        let mut end: Option<Vec<u8>> = None;
        loop {
            let bound = end.as_deref().map_or(range.end, Bound::Excluded);
            let remaining = KeyRange { start: range.start, end: bound };
            let stored = self.store.last_row(table, remaining)?;
            let written = self.batch.written_in(table, remaining).next_back();
            match (stored, written) {
                (Some(stored), Some((key, _))) if stored.0.as_slice() > key => return Ok(Some(stored)),
                (_, Some((key, Some(value)))) => return Ok(Some((key.to_vec(), value.to_vec()))),
                (_, Some((key, None))) => end = Some(key.to_vec()),
                (stored, None) => return Ok(stored),
            }
        }
    }

    /// A snapshot of the last commit, without this transaction's writes.
    fn snapshot(&self) -> Result<Arc<dyn StoreRead>, StoreError> {
        self.store.snapshot()
    }
}

/// Page size, in rows, of a range scan.
const WALK_ROWS: usize = 1_024;
/// Page size for deltas and fork proofs, which can take 1 or 2 MiB each.
const WALK_LONG_ROWS: usize = 16;

/// Walks every row whose key starts with `prefix`, in key order, without holding more than a page.
///
/// # Errors
/// [`StoreError`] of the store, or of `each`.
pub fn walk_prefix(
    store: &dyn StoreRead,
    table: Table,
    prefix: &[u8],
    mut each: impl FnMut(&[u8], &[u8]) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let end = after_prefix(prefix);
    let end = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    let page_rows = if matches!(table, Table::Deltas | Table::Forks) { WALK_LONG_ROWS } else { WALK_ROWS };
    let mut start = Bound::Included(prefix.to_vec());
    loop {
        let from = match &start {
            Bound::Included(key) => Bound::Included(key.as_slice()),
            Bound::Excluded(key) => Bound::Excluded(key.as_slice()),
            Bound::Unbounded => Bound::Unbounded,
        };
        let page = store.rows(table, KeyRange { start: from, end }, page_rows)?;
        for (key, value) in &page {
            each(key, value)?;
        }
        match page.into_iter().next_back() {
            Some((key, _)) => start = Bound::Excluded(key),
            None => return Ok(()),
        }
    }
}

/// Looks up a space's record by ID.
///
/// # Errors
/// [`StoreError`] of the store.
pub fn space_record(store: &dyn StoreRead, space: SpaceId) -> Result<Option<SpaceRecord>, StoreError> {
    let value = store.value(Table::Spaces, &space.0)?;
    value.map(|value| record(&value, "space record")).transpose()
}

#[cfg(test)]
mod tests;
