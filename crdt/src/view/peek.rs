//! Reads small documents without caching them, so that a scan does not evict the documents that are in use.

use std::collections::{BTreeMap, BTreeSet};

use super::{BuiltView, Size};
use crate::base::id::{ChangeHash, DocumentName};
use crate::base::limits::CHECK_BYTES_MAX;
use crate::document::{Json, PlainDocument, replayed_value};
use crate::history::{Source, StoredChange, changes_up_to, frontier};
use crate::store::tables::{DocumentRecord, SpaceIndex};
use crate::store::{StoreRead, Table};

/// A document with more history is worth caching.
const HISTORY_BYTES_MAX: u64 = 16 * 1024;

/// A document with more changes is built and stays cached, so that each further change is applied alone.
const SHORT_CHANGES_MAX: u64 = 32;

/// The value at the record's heads. None if the document is large, has changed since, or has any fault: an ordinary
/// read then handles and reports that.
pub fn peek(
    store: &dyn StoreRead,
    space: SpaceIndex,
    name: &DocumentName,
    record: &DocumentRecord,
) -> Option<Json> {
    record.bytes.filter(|bytes| *bytes <= HISTORY_BYTES_MAX)?;
    if let Some(value) = peek_replayed(Source { store, space, name }, record) {
        return Some(value);
    }
    let mut view = BuiltView::empty();
    let poison = view.refresh(store, space, name).ok()?;
    view.document()
        .read(None, None)
        .ok()
        .filter(|_| poison.is_empty() && view.document().heads() == record.heads)
}

/// Like [`peek`], but never builds the document. A result proves that every change is valid and visible.
pub(crate) fn peek_replayed(source: Source<'_>, record: &DocumentRecord) -> Option<Json> {
    let changes = stored_history(source, record, HISTORY_BYTES_MAX)?;
    replayed_value(changes.iter().map(|change| (&change.chunk, change.bytes.as_slice())), &record.heads)
}

/// Like [`peek`], but only for a history without concurrent writes to one place, and short enough to replay after every change. It builds no document.
pub fn peek_short(
    store: &dyn StoreRead,
    space: SpaceIndex,
    name: &DocumentName,
    record: &DocumentRecord,
) -> Option<Json> {
    (record.changes <= SHORT_CHANGES_MAX).then(|| peek_replayed(Source { store, space, name }, record))?
}

/// Like [`peek_replayed`], for the version at a time, with its heads. There are none if the document did not exist yet.
pub(super) fn peek_at(
    source: Source<'_>,
    record: &DocumentRecord,
    time_seconds: i64,
) -> Option<(Option<Json>, Vec<ChangeHash>)> {
    if source.has_rows(Table::Quarantine).ok()? {
        return None;
    }
    let mut changes = stored_history(source, record, HISTORY_BYTES_MAX)?;
    let mut earlier = BTreeSet::new();
    let mut heads = BTreeSet::new();
    changes.retain(|StoredChange { chunk, .. }| {
        let is_earlier =
            chunk.time <= time_seconds && chunk.dependencies.iter().all(|hash| earlier.contains(hash));
        if is_earlier {
            earlier.insert(chunk.hash);
            heads.retain(|head| !chunk.dependencies.contains(head));
            heads.insert(chunk.hash);
        }
        is_earlier
    });
    let heads = Vec::from_iter(heads);
    let value =
        replayed_value(changes.iter().map(|change| (&change.chunk, change.bytes.as_slice())), &heads)?;
    Some(((!heads.is_empty()).then_some(value), heads))
}

/// Every stored change, also the quarantined ones, if the history is not pruned.
fn stored_history(
    source @ Source { store, space, name }: Source<'_>,
    record: &DocumentRecord,
    bytes_max: u64,
) -> Option<Vec<StoredChange>> {
    if record.deleted || record.bytes? > bytes_max || source.outline().ok()?.is_some() {
        return None;
    }
    let tips = frontier(store, space, name).ok()?;
    let changes = changes_up_to(store, space, name, &tips, &BTreeMap::new(), &|_| false).ok()?;
    (changes.len() as u64 == record.changes).then_some(changes)
}

/// Loads a short history into the fast path, if no merge rule applies to it. A build handles any other history, and reports any fault.
pub(super) fn replay(source: Source<'_>) -> Option<PlainDocument> {
    let record = source.record().ok()??;
    if (Size { changes: record.changes, bytes: record.bytes? }).is_long()
        || source.has_rows(Table::Quarantine).ok()?
    {
        return None;
    }
    let changes = stored_history(source, &record, CHECK_BYTES_MAX)?;
    PlainDocument::replay(
        changes.iter().map(|change| (&change.chunk, change.bytes.as_slice())),
        &record.heads,
    )
}

/// Returns true if a short history proves to be valid and to have no conflict. It builds no document.
pub fn is_conflict_free(store: &dyn StoreRead, space: SpaceIndex, name: &DocumentName) -> bool {
    replay(Source { store, space, name }).is_some()
}
