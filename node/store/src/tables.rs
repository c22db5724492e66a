//! The redb side of a store: its tables, the WAL overlay on them, and checkpoints.
//!
//! A checkpoint is one durable redb commit that stores the rows together with the number of the last WAL batch
//! included. Readers see the same rows before, during and after it. Only one write transaction runs at a time.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, RwLock};

use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition, TableError};
use starling_crdt::base::id::StoreId;
use starling_crdt::base::locks::unpoisoned;
use starling_crdt::store::tables::NEEDS_0_9_KEY;
use starling_crdt::store::{StoreError, Table, WriteBatch};

use crate::fault::{OpenFailure, store_error};
use crate::open::WhenMissing;
use crate::seen::{OpenTables, ReadView};
use crate::write::write;
use crate::{SCHEMA_VERSION, SCHEMA_VERSION_MIN};

/// Name of the identity table, which marks the file as a store. All other tables belong to the `Store` trait.
pub(crate) const IDENTITY_NAME: &str = "starling";
const IDENTITY: TableDefinition<'static, &str, &[u8]> = TableDefinition::new(IDENTITY_NAME);
/// Row of [`IDENTITY`]: the schema version, 4 bytes, big-endian.
const SCHEMA: &str = "schema";
/// Row of [`IDENTITY`]: the store's id.
const ID: &str = "id";
/// Row of [`IDENTITY`]: number of the last checkpointed WAL batch, 8 bytes, big-endian. Absent before the first
/// checkpoint.
const CHECKPOINT_KEY: &str = "kept";

/// redb's commit protocol. After a crash redb verifies the checksums of its newest commit, and the protocol determines
/// how it handles a mismatch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phases {
    /// One sync. On a mismatch redb rolls back to the previous commit, since the newest may be incomplete. Used for
    /// data that is still in the WAL.
    One,
    /// Two syncs. A mismatch is reported as corruption, since the commit was durable before it became current. Used for
    /// data that has no other copy.
    Two,
}

/// The contents of the identity table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Identity {
    pub(crate) id: StoreId,
    /// Number of the last checkpointed WAL batch.
    pub(crate) checkpointed: u64,
}

/// The redb database and the current read view.
pub(crate) struct Tables {
    /// The read view; `None` only while reads are not allowed. Must be dropped before the database.
    seen: RwLock<Option<ReadView>>,
    database: Database,
    /// True if the store has a WAL, and so records a checkpoint position.
    has_wal: bool,
    failed: AtomicBool,
    /// Set when a checkpoint has failed and the failure has not been handled yet.
    checkpoint_failed: AtomicBool,
}

impl Tables {
    /// Opens the tables of a database, after verifying that it is a store or initialising it as one.
    pub(crate) fn open(
        database: Database,
        missing: WhenMissing,
        has_wal: bool,
    ) -> Result<(Self, Identity), OpenFailure> {
        let identity = identify(&database, missing)?;
        let (failed, checkpoint_failed) = <(AtomicBool, AtomicBool)>::default();
        let tables = Self { seen: RwLock::default(), database, has_wal, failed, checkpoint_failed };
        let pages = tables.pages()?;
        tables.replace(Some(ReadView { pages, frozen: Arc::default(), current: Arc::default() }));
        Ok((tables, identity))
    }

    fn pages(&self) -> Result<Arc<OpenTables>, StoreError> {
        Ok(Arc::new(OpenTables::new(self.database.begin_read().map_err(store_error)?)))
    }

    /// Records a failure. No commit may follow.
    pub(crate) fn note_failure(&self) {
        self.failed.store(true, Ordering::Release);
    }

    /// Returns true if a failure has been recorded.
    pub(crate) fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Acquire)
    }

    /// Records a failed checkpoint. After that, redb also serves only cached pages.
    pub(crate) fn note_failed_checkpoint(&self) {
        self.checkpoint_failed.store(true, Ordering::Release);
        self.note_failure();
    }

    /// Returns true if a checkpoint has failed, and clears the flag.
    pub(crate) fn checkpoint_failed(&self) -> bool {
        self.checkpoint_failed.swap(false, Ordering::AcqRel)
    }

    /// Returns a snapshot of the read view.
    pub(crate) fn seen(&self) -> Result<ReadView, StoreError> {
        let seen = unpoisoned(self.seen.read());
        seen.clone().ok_or_else(closed)
    }

    /// Returns redb's read transaction and the result of `inspect` on the read view.
    pub(crate) fn inspect<T>(
        &self,
        inspect: impl FnOnce(&ReadView) -> T,
    ) -> Result<(Arc<OpenTables>, T), StoreError> {
        let seen = unpoisoned(self.seen.read());
        // Holding the overlay beyond the lock would force a concurrent commit to copy it.
        let seen = seen.as_ref().ok_or_else(closed)?;
        Ok((Arc::clone(&seen.pages), inspect(seen)))
    }

    fn change<T>(&self, change: impl FnOnce(&mut ReadView) -> T) -> Result<T, StoreError> {
        let mut seen = unpoisoned(self.seen.write());
        seen.as_mut().map(change).ok_or_else(closed)
    }

    fn replace(&self, now: Option<ReadView>) {
        let mut seen = unpoisoned(self.seen.write());
        let before = std::mem::replace(&mut *seen, now);
        drop(seen);
        // Freeing the old view is slow, so do it outside the lock.
        drop(before);
    }

    /// Makes a batch visible after it has been appended to the WAL.
    pub(crate) fn apply_to_overlay(&self, batch: &WriteBatch) -> Result<(), StoreError> {
        self.change(|seen| Arc::make_mut(&mut seen.current).absorb(batch))
    }

    /// Freezes and returns the active segment's rows, and starts an empty overlay on top.
    pub(crate) fn freeze(&self) -> Result<Arc<WriteBatch>, StoreError> {
        self.change(|seen| {
            seen.frozen = std::mem::take(&mut seen.current);
            Arc::clone(&seen.frozen)
        })
    }

    /// Checkpoints the frozen segment, whose last batch has number `checkpointed`.
    pub(crate) fn checkpoint_frozen(&self, frozen: &WriteBatch, checkpointed: u64) -> Result<(), StoreError> {
        // One phase is safe: if redb rolls this commit back, replay finds the batches in the segment. The segment is
        // reused only when the next checkpoint starts, and an open then reports the missing batches as corruption.
        self.commit(&[frozen], checkpointed, Phases::One)?;
        let pages = self.pages()?;
        let before = self
            .change(|seen| (std::mem::replace(&mut seen.pages, pages), std::mem::take(&mut seen.frozen)))?;
        drop(before);
        Ok(())
    }

    /// Checkpoints both segments and `batch`, which has number `checkpointed`. No other commit may run concurrently.
    pub(crate) fn checkpoint_all(&self, batch: &WriteBatch, checkpointed: u64) -> Result<(), StoreError> {
        let seen = self.seen()?;
        self.commit(&[&*seen.frozen, &*seen.current, batch], checkpointed, Phases::Two)?;
        let pages = self.pages()?;
        self.replace(Some(ReadView { pages, frozen: Arc::default(), current: Arc::default() }));
        Ok(())
    }

    /// Writes the batches in one redb commit, with redb's default, immediate durability.
    fn commit(&self, batches: &[&WriteBatch], checkpointed: u64, phases: Phases) -> Result<(), StoreError> {
        let mut transaction = self.database.begin_write().map_err(store_error)?;
        transaction.set_two_phase_commit(phases == Phases::Two);
        batches.iter().try_for_each(|batch| write(&transaction, batch))?;
        if batches.iter().any(|batch| raises_schema(batch)) {
            let mut identity = transaction.open_table(IDENTITY).map_err(store_error)?;
            identity.insert(SCHEMA, &SCHEMA_VERSION.to_be_bytes()[..]).map_err(store_error)?;
        }
        if self.has_wal {
            let mut identity = transaction.open_table(IDENTITY).map_err(store_error)?;
            identity.insert(CHECKPOINT_KEY, &checkpointed.to_be_bytes()[..]).map_err(store_error)?;
        }
        transaction.commit().map_err(store_error)
    }

    /// Moves pages to the front of the file and truncates it.
    pub(crate) fn compact(&mut self) -> Result<(), StoreError> {
        // redb cannot move pages while a read transaction is open.
        self.replace(None);
        // `compact` returns false once there is nothing left to move.
        while self.database.compact(redb::CompactionMode::Balanced).map_err(store_error)? {}
        Ok(())
    }
}

/// Returns true if the batch gives the store the newest schema version. It must not go through the WAL, because the
/// version is read before that is replayed.
pub(crate) fn raises_schema(batch: &WriteBatch) -> bool {
    batch.written(Table::Meta, NEEDS_0_9_KEY).is_some()
}

fn closed() -> StoreError {
    StoreError::Io("the store was closed".to_owned())
}

/// Reads the store's identity, or initialises the file as a store.
fn identify(database: &Database, missing: WhenMissing) -> Result<Identity, OpenFailure> {
    if let Some(identity) = identity(database)? {
        return Ok(identity);
    }
    match missing {
        WhenMissing::Refuse => Err(OpenFailure::Missing),
        WhenMissing::Create(id) => {
            let mut transaction = database.begin_write().map_err(store_error)?;
            // Use two phases: if these rows were rolled back, the store would look new.
            transaction.set_two_phase_commit(true);
            let mut table = transaction.open_table(IDENTITY).map_err(store_error)?;
            table.insert(SCHEMA, &SCHEMA_VERSION_MIN.to_be_bytes()[..]).map_err(store_error)?;
            table.insert(ID, id.as_bytes()).map_err(store_error)?;
            drop(table);
            transaction.commit().map_err(store_error)?;
            Ok(Identity { id, checkpointed: 0 })
        }
    }
}

/// Reads the identity table. Returns `None` if the file has no tables at all.
fn identity(database: &Database) -> Result<Option<Identity>, OpenFailure> {
    let transaction = database.begin_read().map_err(store_error)?;
    let table = match transaction.open_table(IDENTITY) {
        Ok(table) => table,
        Err(TableError::TableDoesNotExist(_)) => {
            let mut tables = transaction.list_tables().map_err(store_error)?;
            return if tables.next().is_none() { Ok(None) } else { Err(OpenFailure::NotAStore) };
        }
        Err(TableError::Storage(error)) => return Err(store_error(error).into()),
        Err(_) => return Err(OpenFailure::NotAStore),
    };
    Identity::read(|key| Ok(table.get(key).map_err(store_error)?.map(|row| row.value().to_vec()))).map(Some)
}

impl Identity {
    /// Parses the rows of the identity table.
    pub(crate) fn read(
        row: impl Fn(&str) -> Result<Option<Vec<u8>>, StoreError>,
    ) -> Result<Self, OpenFailure> {
        let needed = |key| row(key)?.ok_or_else(|| StoreError::Corrupt(format!("it has no {key}")));
        let wrong = |what: &str| StoreError::Corrupt(what.to_owned());
        let version = needed(SCHEMA)?.try_into().map(u32::from_be_bytes);
        let version = version.map_err(|_| wrong("its schema version is malformed"))?;
        if version > SCHEMA_VERSION {
            return Err(OpenFailure::Newer { found: version, known: SCHEMA_VERSION });
        }
        if version < SCHEMA_VERSION_MIN {
            return Err(OpenFailure::Older { found: version, known: SCHEMA_VERSION_MIN });
        }
        let id = StoreId::from_slice(&needed(ID)?).ok_or_else(|| wrong("its id has the wrong length"))?;
        let checkpointed = row(CHECKPOINT_KEY)?
            .map_or(Ok(0), |checkpointed| checkpointed.try_into().map(u64::from_be_bytes));
        let checkpointed = checkpointed.map_err(|_| wrong("its last commit number is malformed"))?;
        Ok(Self { id, checkpointed })
    }
}
