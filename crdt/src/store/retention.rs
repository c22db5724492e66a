//! Keys and records for the stored state of pruning and erasure. They are in [`Table::Meta`], under one prefix per
//! space.
//!
//! Bases and baselines (see `view::retention`) are stored in pieces, the *blobs*, each under its hash.

use std::collections::BTreeMap;

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use sha2::{Digest, Sha256};

use super::tables::{FrontierRecord, SpaceIndex, record, walk_prefix};
use super::{KeyRange, StoreError, StoreRead, Table, after_prefix};
use crate::base::codec::Signable;
use crate::base::id::{Actor, AuthorKey, ChangeHash, DocumentName, StatementId};
use crate::base::time::WallTime;

/// The kinds of row. Where a description has a colon, the rest of the key precedes it and the value follows.
#[derive(Clone, Copy)]
pub(crate) enum Kind {
    /// The signed header of the installed baseline.
    Header = 0,
    /// The progress of erasures and installations. Present in every space that has opted in.
    State = 1,
    /// Present while documents may not match the installed baseline.
    Unfinished = 2,
    /// A keeper's clock and mark.
    Keeper = 3,
    /// A member's key: its latest receipt.
    Receipt = 4,
    /// A [`BlobId`]: a page of a baseline, or a part of a base.
    Blob = 5,
    /// A document's name: the outline of its base.
    Base = 6,
    /// A document's name: a [`DormantRecord`].
    Dormant = 7,
    /// A document's name, a zero byte and a change's hash: an [`OverdueRecord`].
    Overdue = 8,
    /// The last commit whose entry in the change feed was pruned.
    FeedStart = 9,
    /// The first half of an item key: a change to that document that the quota kept out.
    OverQuota = 10,
}

/// The end of the name of each document that records decisions about overdue edits.
pub const DECISIONS_SUFFIX: &str = ".starling-decisions";

/// Start of every key.
pub(crate) const PREFIX: &[u8] = b"retention/";

/// Start of the keys of a space.
pub(crate) fn space_prefix(space: SpaceIndex) -> Vec<u8> {
    [PREFIX, &space.all()].concat()
}

impl Kind {
    pub(crate) fn key(self, space: SpaceIndex, rest: &[u8]) -> Vec<u8> {
        [space_prefix(space).as_slice(), &[self as u8], rest].concat()
    }

    pub(crate) fn of_document(self, space: SpaceIndex, name: &DocumentName) -> Vec<u8> {
        self.key(space, name.as_str().as_bytes())
    }

    pub(crate) fn read<T: for<'b> Decode<'b, ()>>(
        self,
        store: &dyn StoreRead,
        space: SpaceIndex,
        rest: &[u8],
    ) -> Result<Option<T>, StoreError> {
        store
            .value(Table::Meta, &self.key(space, rest))?
            .map(|row| record(&row, "retention record"))
            .transpose()
    }

    /// Visits each row with the rest of its key.
    pub(crate) fn each(
        self,
        store: &dyn StoreRead,
        space: SpaceIndex,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let prefix = self.key(space, &[]);
        walk_prefix(store, Table::Meta, &prefix, |key, row| visit(&key[prefix.len()..], row))
    }

    pub(crate) fn has_rows(self, store: &dyn StoreRead, space: SpaceIndex) -> Result<bool, StoreError> {
        let start = self.key(space, &[]);
        let end = after_prefix(&start).unwrap_or_default();
        Ok(!store.rows(Table::Meta, KeyRange::between(&start, &end), 1)?.is_empty())
    }
}

/// The document that the rest of a key starts with.
pub(crate) fn name_in(rest: &[u8]) -> Option<DocumentName> {
    str::from_utf8(rest.split(|byte| *byte == 0).next()?).ok()?.parse().ok()
}

/// The SHA-256 of a blob.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
#[cbor(transparent)]
pub struct BlobId(#[cbor(n(0), with = "minicbor::bytes")] pub(crate) [u8; 32]);

impl BlobId {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        Self(Sha256::digest(bytes).into())
    }

    pub(crate) fn key(self, space: SpaceIndex) -> Vec<u8> {
        Kind::Blob.key(space, &self.0)
    }

    /// The blob; `None` if it is missing or damaged.
    pub(crate) fn read(
        self,
        store: &dyn StoreRead,
        space: SpaceIndex,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(store.value(Table::Meta, &self.key(space))?.filter(|bytes| Self::of(bytes) == self))
    }
}

/// Identifies a change in a ledger.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct ChangeId {
    #[n(0)]
    pub(crate) actor: Actor,
    #[n(1)]
    pub(crate) seq: u64,
    #[n(2)]
    pub(crate) serial: Option<u64>,
}

/// Marks a document as dormant.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
pub(crate) struct DormantRecord {
    /// The generation of the baseline that pruned it: the number of periodic prunes in that baseline's ancestry.
    #[n(0)]
    pub(crate) generation: u64,
    /// Each actor's last pruned change.
    #[n(1)]
    pub(crate) tips: BTreeMap<Actor, FrontierRecord>,
}

impl DormantRecord {
    pub(crate) fn of(
        store: &dyn StoreRead,
        space: SpaceIndex,
        name: &DocumentName,
    ) -> Result<Option<Self>, StoreError> {
        Kind::Dormant.read(store, space, name.as_str().as_bytes())
    }
}

/// The hash under which a replaced base is listed. It differs from that of its `head`, because writing that one change
/// again must not count as writing the whole base.
#[must_use]
pub fn replaced_base_hash(head: ChangeHash) -> ChangeHash {
    ChangeHash(Signable::new("starling/replaced-base").bytes(&head.0).hash())
}

/// The hash under which a value that an erasure has missed is listed. Its `head` may be an overdue edit, with a record
/// of its own.
#[must_use]
pub fn missed_value_hash(head: ChangeHash) -> ChangeHash {
    ChangeHash(Signable::new("starling/missed-value").bytes(&head.0).hash())
}

/// The stored record of an overdue edit.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub(crate) struct OverdueRecord {
    #[n(0)]
    pub(crate) change: ChangeHash,
    #[n(1)]
    pub(crate) id: ChangeId,
    #[n(2)]
    pub(crate) author: AuthorKey,
    #[n(3)]
    pub(crate) time_seconds: i64,
    #[n(4)]
    pub(crate) since: WallTime,
    /// Sorts a document's edits causally.
    #[n(5)]
    pub(crate) order: (u64, u64),
    /// For a record without `edit`, the parts of the document that it changed, as JSON before and after it. `to` is
    /// absent for a deletion, and empty if there are no values, so that release 0.3.0 refuses to readmit it.
    #[n(6)]
    pub(crate) from: String,
    #[n(7)]
    pub(crate) to: Option<String>,
    /// The intent in its merge tag.
    #[n(8)]
    pub(crate) intent: String,
    /// The whole document before the edit, if it did not survive. Only release 0.3.0 wrote this.
    #[n(9)]
    pub(crate) before: Option<String>,
    /// The document's last erasure when the edit was saved.
    #[n(10)]
    pub(crate) erasure: Option<StatementId>,
    /// True if it stands for a whole version that was replaced. A ledger may list its change, although no document shows it.
    #[n(11)]
    pub(crate) is_replaced_base: bool,
    /// Present if it reports that the node which finished an erasure lacked changes that the erasure lists.
    #[n(12)]
    pub(crate) is_missed: Option<bool>,
    /// The encoded saved edit. Absent in the records of release 0.3.0, and in those for a base.
    #[n(13)]
    pub(crate) edit: Option<ByteVec>,
    /// Present if its author may write it again without a person's decision. Otherwise it is held.
    #[n(14)]
    pub(crate) is_automatic: Option<bool>,
    /// The commit that saved it. Absent before 0.5.0.
    #[n(15)]
    pub(crate) commit: Option<u64>,
    /// Present if its author has since written the same field or list, which counts as a clash.
    #[n(16)]
    pub(crate) is_superseded: Option<bool>,
    /// Present for a re-issue whose original is certainly not in the base.
    #[n(17)]
    pub(crate) is_only_copy: Option<bool>,
    /// For a version or an edit that a withdrawn prune took out of the document, its last changes. Members that never
    /// installed that prune may send them again, which makes the record obsolete. Absent before 0.7.0.
    #[n(18)]
    pub(crate) withdrawn_heads: Option<Vec<ChangeId>>,
}

impl OverdueRecord {
    /// Start of the keys of one document's records.
    pub(crate) fn prefix(space: SpaceIndex, name: &DocumentName) -> Vec<u8> {
        [Kind::Overdue.of_document(space, name), vec![0]].concat()
    }

    pub(crate) fn key(space: SpaceIndex, name: &DocumentName, change: ChangeHash) -> Vec<u8> {
        [Self::prefix(space, name).as_slice(), &change.0].concat()
    }

    /// A document's readable records, in causal order.
    pub(crate) fn all(
        store: &dyn StoreRead,
        space: SpaceIndex,
        name: &DocumentName,
    ) -> Result<Vec<Self>, StoreError> {
        let mut records = Vec::<Self>::new();
        walk_prefix(store, Table::Meta, &Self::prefix(space, name), |_, row| {
            records.extend(record(row, "overdue edit").ok());
            Ok(())
        })?;
        records.sort_by_key(|record| record.order);
        Ok(records)
    }
}
