//! A read snapshot of one commit, unaffected by later commits.

use std::sync::Arc;

use starling_crdt::base::id::StoreId;
use starling_crdt::store::{KeyRange, Row, StoreError, StoreRead, Table};

use super::Generation;
use crate::fault::catch_panic;
use crate::seen::{ReadView, Scan, stored_value};

/// A reader's snapshot of one commit. Reads fail once its handle has been replaced after a disk error, because its
/// pages may have been overwritten.
pub(crate) struct Snapshot {
    // Must be dropped before the handle.
    pub(super) seen: ReadView,
    pub(super) generation: Arc<Generation>,
}

impl Snapshot {
    fn scan(&self, scan: Scan<'_>) -> Result<Vec<Row>, StoreError> {
        catch_panic(|| scan.run(|scan| Ok((Arc::clone(&self.seen.pages), self.seen.wal_entries(scan)))))
    }
}

impl StoreRead for Snapshot {
    fn store_id(&self) -> StoreId {
        self.generation.id()
    }

    fn value(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        catch_panic(|| match self.seen.written(table, key) {
            Some(value) => Ok(value),
            None => stored_value(&self.seen.pages, table, key),
        })
    }

    fn rows(&self, table: Table, range: KeyRange<'_>, limit: usize) -> Result<Vec<Row>, StoreError> {
        self.scan(Scan::first(table, range, limit))
    }

    fn last_row(&self, table: Table, range: KeyRange<'_>) -> Result<Option<Row>, StoreError> {
        Ok(self.scan(Scan::last(table, range))?.pop())
    }

    /// Returns a new snapshot of the latest commit.
    fn snapshot(&self) -> Result<Arc<dyn StoreRead>, StoreError> {
        Ok(Arc::new(catch_panic(|| self.generation.snapshot())?))
    }
}
