//! An in-memory store with injectable failures.

use std::sync::{Arc, Mutex};

use starling_crdt::base::id::StoreId;
use starling_crdt::store::{KeyRange, MemoryStore, Row, Store, StoreError, StoreRead, Table, WriteBatch};

/// A store's failure mode.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum How {
    Works,
    /// Commits fail and are not applied.
    Loses,
    /// Commits fail, except those that free space.
    Full,
    /// Commits are applied but return an error.
    Keeps,
    /// Commits fail, and their rows appear with the first commit after the store recovers.
    Hides,
    /// Range reads fail. Single-row reads and commits succeed.
    Patchy,
    /// Neither reads nor commits succeed.
    Unreadable,
}

/// A store with injectable failures. Clones share rows and failure mode.
#[derive(Clone)]
pub struct Failing {
    inner: MemoryStore,
    how: Arc<Mutex<How>>,
    hidden: Arc<Mutex<WriteBatch>>,
}

impl Failing {
    pub fn new(inner: MemoryStore) -> Self {
        Self { inner, how: Arc::new(Mutex::new(How::Works)), hidden: Arc::default() }
    }

    /// Sets the failure mode.
    pub fn now(&self, how: How) {
        *self.how.lock().unwrap() = how;
    }

    fn how(&self) -> How {
        *self.how.lock().unwrap()
    }

    fn readable(&self) -> Result<(), StoreError> {
        match self.how() {
            How::Unreadable => Err(StoreError::Io("unreadable".into())),
            How::Works | How::Loses | How::Full | How::Keeps | How::Hides | How::Patchy => Ok(()),
        }
    }
}

impl StoreRead for Failing {
    fn store_id(&self) -> StoreId {
        self.inner.store_id()
    }

    fn value(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.readable()?;
        self.inner.value(table, key)
    }

    fn rows(&self, table: Table, range: KeyRange<'_>, limit: usize) -> Result<Vec<Row>, StoreError> {
        self.readable()?;
        if self.how() == How::Patchy {
            return Err(StoreError::Io("a page is unreadable".into()));
        }
        self.inner.rows(table, range, limit)
    }

    fn last_row(&self, table: Table, range: KeyRange<'_>) -> Result<Option<Row>, StoreError> {
        self.readable()?;
        self.inner.last_row(table, range)
    }

    fn snapshot(&self) -> Result<Arc<dyn StoreRead>, StoreError> {
        self.readable()?;
        self.inner.snapshot()
    }
}

impl Store for Failing {
    fn reader(&self) -> Arc<dyn StoreRead> {
        Arc::new(self.clone())
    }

    fn commit(&mut self, batch: &WriteBatch) -> Result<(), StoreError> {
        match self.how() {
            How::Works | How::Patchy => {
                self.inner.commit(&std::mem::take(&mut *self.hidden.lock().unwrap()))?;
                self.inner.commit(batch)
            }
            How::Full if batch.frees_space() => self.inner.commit(batch),
            How::Keeps => {
                self.inner.commit(batch)?;
                Err(StoreError::Io("the sync failed".into()))
            }
            How::Hides => {
                self.hidden.lock().unwrap().absorb(batch);
                Err(StoreError::Io("the disk is gone".into()))
            }
            How::Loses | How::Full | How::Unreadable => Err(StoreError::Full),
        }
    }
}
