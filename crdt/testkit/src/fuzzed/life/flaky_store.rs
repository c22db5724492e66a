//! An in-memory store whose next commit can be made to fail, before or after it is applied.

use std::sync::{Arc, Mutex};

use starling_crdt::base::id::StoreId;
use starling_crdt::base::locks::lock;
use starling_crdt::store::{KeyRange, MemoryStore, Row, Store, StoreError, StoreRead, Table, WriteBatch};

/// The outcome of a commit.
#[derive(Clone, Copy, Debug)]
pub enum Fate {
    Holds,
    /// The commit fails and is not applied.
    FailsBefore,
    /// The commit is applied but returns an error.
    FailsAfter,
}

/// Clones share rows and fate.
#[derive(Clone)]
pub struct FlakyStore {
    rows: MemoryStore,
    fate: Arc<Mutex<Fate>>,
}

impl FlakyStore {
    pub fn over(rows: MemoryStore) -> Self {
        Self { rows, fate: Arc::new(Mutex::new(Fate::Holds)) }
    }

    /// Sets the outcome of the next commit.
    pub fn decide(&self, fate: Fate) {
        *lock(&self.fate) = fate;
    }
}

impl StoreRead for FlakyStore {
    fn store_id(&self) -> StoreId {
        self.rows.store_id()
    }

    fn value(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.rows.value(table, key)
    }

    fn rows(&self, table: Table, range: KeyRange<'_>, limit: usize) -> Result<Vec<Row>, StoreError> {
        self.rows.rows(table, range, limit)
    }

    fn last_row(&self, table: Table, range: KeyRange<'_>) -> Result<Option<Row>, StoreError> {
        self.rows.last_row(table, range)
    }

    fn snapshot(&self) -> Result<Arc<dyn StoreRead>, StoreError> {
        self.rows.snapshot()
    }
}

impl Store for FlakyStore {
    fn reader(&self) -> Arc<dyn StoreRead> {
        self.rows.reader()
    }

    fn commit(&mut self, batch: &WriteBatch) -> Result<(), StoreError> {
        let fate = std::mem::replace(&mut *lock(&self.fate), Fate::Holds);
        if !matches!(fate, Fate::FailsBefore) {
            self.rows.commit(batch)?;
        }
        match fate {
            Fate::Holds => Ok(()),
            Fate::FailsBefore => Err(StoreError::Full),
            Fate::FailsAfter => Err(StoreError::Io("nobody knows".to_owned())),
        }
    }
}
