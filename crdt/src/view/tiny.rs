//! Reads documents that consist of one tiny change. If they are asked for in name order, one scan of the stored deltas
//! replaces several lookups for each.

use std::collections::VecDeque;

use super::value_row::ValueRow;
use crate::base::id::DocumentName;
use crate::document::{Creations, Json};
use crate::history::chunk::ChangeChunk;
use crate::store::tables::{DeltaRecord, DocumentRecord, SpaceIndex, record};
use crate::store::{KeyRange, Row, StoreRead, Table, after_prefix};

/// Most deltas that are read at once. Those of other documents can have 1 MiB each.
const AHEAD_MAX: usize = 32;

/// A position in one space's deltas.
#[derive(Default)]
pub struct TinyDocuments {
    ahead: VecDeque<Row>,
    /// Number of consecutive documents that each had the next delta.
    in_order: usize,
    /// Made on first use, so that reads of other documents do not pay for it.
    creations: Option<Creations>,
}

impl TinyDocuments {
    /// The value at the record's head. The change is validated, and its hash must be that head. `None` if the document is
    /// not tiny, is pruned, has changed or has any fault: an ordinary read then handles and reports that.
    pub fn value(
        &mut self,
        store: &dyn StoreRead,
        space: SpaceIndex,
        name: &DocumentName,
        document: &DocumentRecord,
    ) -> Option<Json> {
        let row = ValueRow::is_tiny(document).then(|| self.delta(store, space, name)).flatten();
        self.in_order = if row.is_some() { self.in_order + 1 } else { 0 };
        let delta: DeltaRecord = record(&row?, "delta record").ok()?;
        let bytes = delta.changes.first()?.as_slice();
        let chunk = ChangeChunk::parse_stored(bytes).ok()?;
        self.creations.get_or_insert_default().value(&chunk, bytes, &document.heads)
    }

    fn delta(&mut self, store: &dyn StoreRead, space: SpaceIndex, name: &DocumentName) -> Option<Vec<u8>> {
        let start = space.document_rows(name);
        while self.ahead.front().is_some_and(|(key, _)| *key < start) {
            self.ahead.pop_front();
            self.in_order = 0;
        }
        if self.ahead.front().is_none_or(|(key, _)| !key.starts_with(&start)) {
            self.in_order *= usize::from(self.ahead.is_empty());
            let limit = self.in_order.clamp(1, AHEAD_MAX);
            let end = after_prefix(&if limit > 1 { space.all().to_vec() } else { start.clone() })?;
            self.ahead = store.rows(Table::Deltas, KeyRange::between(&start, &end), limit).ok()?.into();
        }
        self.ahead.front().filter(|(key, _)| key.starts_with(&start))?;
        self.ahead.pop_front().map(|(_, row)| row)
    }
}
