//! The cache row that holds a document's current value and says whether it has conflicts, so that a read need not
//! replay the history. A row counts only at the heads that it names.

use minicbor::{Decode, Encode};

use super::{BuiltView, Effort, Size, peek_replayed};
use crate::base::id::{ChangeHash, DocumentName};
use crate::base::limits::{CHECK_BYTES_MAX, CHECK_OPS_MAX, TINY_BYTES};
use crate::base::time::WallTime;
use crate::document::{Document, Json, SNAPSHOT_RULES};
use crate::history::Source;
use crate::store::cache::{self, Cache};
use crate::store::tables::{DocumentRecord, SpaceIndex};
use crate::store::{Row, StoreError, StoreRead, Table};

/// Size limit of a stored value's JSON text.
const TEXT_BYTES_MAX: usize = 64 * 1024;

/// What a read of a document finds at one version.
#[derive(Debug, PartialEq, Encode, Decode)]
pub struct ValueRow {
    #[n(0)]
    pub(crate) heads: Vec<ChangeHash>,
    #[n(1)]
    rules: u32,
    #[n(2)]
    pub(crate) written_at: WallTime,
    /// True if the document has open conflicts.
    #[n(3)]
    pub has_conflicts: bool,
    /// The value as JSON, unless it is too large.
    #[n(4)]
    pub text: Option<String>,
}

impl ValueRow {
    /// The document's row, if it is intact and has the record's heads.
    pub fn current(
        store: &dyn StoreRead,
        space: SpaceIndex,
        name: &DocumentName,
        record: &DocumentRecord,
    ) -> Option<Self> {
        Self::stored(Source { store, space, name }).filter(|row| !record.deleted && row.heads == record.heads)
    }

    /// Returns true if the document has a row, at any heads. A stale one is replaced only after minutes.
    pub fn exists(store: &dyn StoreRead, space: SpaceIndex, name: &DocumentName) -> bool {
        Self::stored(Source { store, space, name }).is_some()
    }

    /// Returns true if the document gets a row only when its history is pruned.
    #[must_use]
    pub fn is_tiny(record: &DocumentRecord) -> bool {
        record.changes == 1 && record.bytes.is_some_and(|bytes| bytes < TINY_BYTES)
    }

    /// The key is the prefix of the document's snapshots. Releases 0.3.0 to 0.5.0 never read it, but remove it when they
    /// prune or erase the document. They would leave a row of a new kind on the disk.
    pub(crate) fn key(space: SpaceIndex, name: &DocumentName) -> Vec<u8> {
        Cache::Snapshot.key(space, name, &[])
    }

    /// The document's row, at any heads.
    pub(crate) fn stored(source: Source<'_>) -> Option<Self> {
        let key = Self::key(source.space, source.name);
        cache::open(&key, &source.store.value(Table::Meta, &key).ok()??)
            .filter(|row: &Self| row.rules == SNAPSHOT_RULES)
    }

    pub(crate) fn seal(&self, space: SpaceIndex, name: &DocumentName) -> Row {
        cache::seal(Self::key(space, name), self)
    }

    /// Computes the row from the history. `None` if the document has changed, has a fault or is too large to build.
    pub(crate) fn compute(source: Source<'_>, record: &DocumentRecord, now: WallTime) -> Option<Self> {
        if let Some(value) = peek_replayed(source, record) {
            return Some(Self::new(record, &value, false, now));
        }
        inspect(source, record, |document| Self::of(document, record, now))
    }

    /// Returns true if the document has a current row that differs from what a build gives.
    pub fn is_wrong(
        store: &dyn StoreRead,
        space: SpaceIndex,
        name: &DocumentName,
        record: &DocumentRecord,
    ) -> bool {
        Self::current(store, space, name, record).is_some_and(|row| {
            let read = |document: &Document| Self::of(document, record, row.written_at);
            build(Source { store, space, name }, record, Effort::Full, read) != Some(row)
        })
    }

    fn of(document: &Document, record: &DocumentRecord, now: WallTime) -> Option<Self> {
        Some(Self::new(record, &document.read(None, None).ok()?, !document.conflicts().ok()?.is_empty(), now))
    }

    fn new(record: &DocumentRecord, value: &Json, has_conflicts: bool, written_at: WallTime) -> Self {
        let text = Some(value.to_text()).filter(|text| text.len() <= TEXT_BYTES_MAX);
        Self { heads: record.heads.clone(), rules: SNAPSHOT_RULES, written_at, has_conflicts, text }
    }
}

/// Builds a document for `read`. `None` if it has changed, has a fault or is too large to build.
pub(crate) fn inspect<T>(
    source: Source<'_>,
    record: &DocumentRecord,
    read: impl FnOnce(&Document) -> Option<T>,
) -> Option<T> {
    let is_large = record.bytes > Some(CHECK_BYTES_MAX) || operations(source).ok()? > CHECK_OPS_MAX;
    if is_large && !source.has_snapshot().ok()? {
        return None;
    }
    build(source, record, if is_large { Effort::Brief } else { Effort::Full }, read)
}

fn build<T>(
    source: Source<'_>,
    record: &DocumentRecord,
    effort: Effort,
    read: impl FnOnce(&Document) -> Option<T>,
) -> Option<T> {
    let mut view = BuiltView::empty();
    let poison = if (Size { changes: record.changes, bytes: record.bytes.unwrap_or(0) }).is_long() {
        view.refresh_recent(source, effort).ok()??.poison
    } else {
        view.refresh(source.store, source.space, source.name).ok()?
    };
    Some(view.document())
        .filter(|document| poison.is_empty() && document.heads() == record.heads)
        .and_then(read)
}

/// Estimates a history's operations from the counters of its last changes. A few bytes can encode millions.
fn operations(source: Source<'_>) -> Result<u64, StoreError> {
    let base = source.outline()?;
    let first = base.iter().flat_map(|base| &base.changes).map(|change| change.max_op).max().unwrap_or(0);
    let mut last = first;
    for (actor, tip) in source.frontier()? {
        last = last.max(source.chunk(actor, tip.seq)?.map_or(0, |chunk| chunk.max_op()));
    }
    Ok(base.map_or(0, |base| base.held.ops).saturating_add(last - first))
}
