//! Simulated disks and their faults.
//!
//! There are two kinds. A memory store never fails and keeps every commit, which suits large fleets. The real redb
//! store runs on a simulated block device with crashes, torn writes, limited space and bit rot.

use std::io::ErrorKind;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use crate::scenario::rng::RandomStream;
use starling_crdt::base::id::StoreId;
use starling_crdt::base::locks::lock;
use starling_crdt::store::{KeyRange, MemoryStore, Row, Store, StoreError, StoreRead, Table, WriteBatch};
use starling_store::backend::{Loss, LossyBackend, Operation};
use starling_store::{Checkpointing, OpenError, RedbStore, StoreOptions};

/// The kind of disk that a node has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskKind {
    /// An in-memory store that never fails or loses a commit.
    Memory,
    /// redb on a simulated disk.
    Redb,
}

/// Size of redb's page cache per node, in bytes. Kept small so that reads reach the disk.
const CACHE_BYTES: usize = 1024 * 1024;

/// WAL size per node in a small fleet, in bytes. Kept small so that checkpoints are frequent and a full disk soon
/// causes commits to fail.
const WAL_BYTES: usize = 32 * 1024;

/// WAL size per node in a large fleet, in bytes. With less, checkpoints dominate the run time. With the real 4 MiB,
/// hundreds of disks do not fit in memory.
const LARGE_FLEET_WAL_BYTES: usize = 1024 * 1024;

/// Minimum number of nodes in a large fleet.
const LARGE_FLEET: usize = 20;

/// A node's disk. It outlives the node's process.
#[derive(Clone)]
pub enum Disk {
    /// Rows in memory.
    Memory(MemoryStore),
    /// Blocks on a simulated disk.
    Blocks(LossyBackend),
}

/// A process's open store on a simulated disk.
pub struct SimStore {
    inner: Inner,
    commits: Arc<AtomicU64>,
    /// The keys written since they were last taken; `None` until then.
    keys: Mutex<Option<Vec<Vec<u8>>>>,
}

enum Inner {
    Memory(MemoryStore),
    Redb(Box<RedbStore>),
}

impl Disk {
    /// Creates an empty disk. A memory disk uses `id`; redb gets its store ID when it is first opened.
    pub fn new(kind: DiskKind, id: StoreId) -> Self {
        match kind {
            DiskKind::Memory => Self::Memory(MemoryStore::new(id)),
            DiskKind::Redb => Self::Blocks(LossyBackend::new()),
        }
    }

    /// Opens the store, creating it with `id` if the disk is empty. The number of nodes, `fleet`, determines the WAL
    /// size.
    ///
    /// # Errors
    /// The store's error if it cannot be opened.
    pub fn open(&self, id: StoreId, fleet: usize) -> Result<SimStore, OpenError> {
        let inner = match self {
            Self::Memory(store) => Inner::Memory(store.clone()),
            Self::Blocks(disk) => {
                let sizes = StoreOptions::create(id);
                let wal_bytes = if fleet < LARGE_FLEET { WAL_BYTES } else { LARGE_FLEET_WAL_BYTES };
                let options = StoreOptions {
                    cache_bytes: CACHE_BYTES,
                    wal_bytes,
                    // Checkpoint on the committing thread, so that the order of disk operations is deterministic.
                    checkpointing: Checkpointing::InTurn,
                    ..sizes
                };
                Inner::Redb(Box::new(RedbStore::with_backend(disk.clone(), options)?))
            }
        };
        Ok(SimStore { inner, commits: Arc::default(), keys: Mutex::default() })
    }

    /// Returns the disk as it is after a process crash or power failure.
    pub fn after_crash(&self, loss: Loss) -> Self {
        match self {
            Self::Memory(store) => Self::Memory(store.clone()),
            Self::Blocks(disk) => Self::Blocks(disk.restart(loss)),
        }
    }

    /// Copies the disk for a backup or clone. A copy of a memory disk gets the store ID `id`; a block image keeps its
    /// own.
    ///
    /// # Errors
    /// [`StoreError`] if the disk cannot be read.
    pub fn image(&self, id: StoreId) -> Result<Self, StoreError> {
        match self {
            Self::Memory(store) => {
                let mut copy = MemoryStore::new(id);
                copy.commit(&rows_of(store)?)?;
                Ok(Self::Memory(copy))
            }
            Self::Blocks(disk) => Ok(Self::Blocks(LossyBackend::holding(&disk.contents()))),
        }
    }

    /// The underlying block device. `None` for a memory disk.
    pub fn blocks(&self) -> Option<&LossyBackend> {
        match self {
            Self::Memory(_) => None,
            Self::Blocks(disk) => Some(disk),
        }
    }

    /// Makes every write, resize and sync fail until the disk is healed. Returns false for a memory disk, which cannot
    /// fail.
    pub fn fail_writes(&self) -> bool {
        let Some(disk) = self.blocks() else { return false };
        for operation in [Operation::Write, Operation::Resize, Operation::Sync] {
            disk.fail(operation, ErrorKind::Other);
        }
        true
    }

    /// Removes all free space. Returns false for a memory disk, which cannot fill.
    pub fn fill(&self) -> bool {
        let Some(disk) = self.blocks() else { return false };
        disk.limit_capacity(disk.occupied());
        true
    }

    /// Sets the total capacity in bytes. Has no effect on a memory disk.
    pub fn limit(&self, bytes: u64) {
        if let Some(disk) = self.blocks() {
            disk.limit_capacity(usize::try_from(bytes).unwrap_or(usize::MAX));
        }
    }

    /// Returns a copy with `bits` random bits flipped. `None` for a memory disk.
    pub fn corrupted(&self, bits: u32, draws: &mut RandomStream) -> Option<Self> {
        let mut bytes = self.blocks()?.contents();
        for _ in 0..bits {
            let place = draws.below(bytes.len() as u64) as usize;
            if let Some(byte) = bytes.get_mut(place) {
                *byte ^= 1 << draws.below(8);
            }
        }
        Some(Self::Blocks(LossyBackend::holding(&bytes)))
    }

    /// Clears injected failures and the capacity limit.
    pub fn heal(&self) {
        if let Some(disk) = self.blocks() {
            disk.heal();
        }
    }
}

/// Reads every row of a store into a write batch.
///
/// # Errors
/// [`StoreError`] if the store cannot be read.
pub fn rows_of(store: &dyn StoreRead) -> Result<WriteBatch, StoreError> {
    let mut all = WriteBatch::default();
    for table in Table::ALL {
        for (key, value) in store.rows(table, KeyRange::ALL, usize::MAX)? {
            all.put(table, key, value);
        }
    }
    Ok(all)
}

impl SimStore {
    /// A shared counter of non-empty commits, used to charge virtual time for them.
    pub fn commits(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.commits)
    }

    /// Returns the keys of the rows that commits have written or removed since the last call.
    pub(super) fn take_keys(&self) -> Vec<Vec<u8>> {
        lock(&self.keys).replace(Vec::new()).unwrap_or_default()
    }

    fn read(&self) -> &dyn StoreRead {
        match &self.inner {
            Inner::Memory(store) => store,
            Inner::Redb(store) => store.as_ref(),
        }
    }
}

impl StoreRead for SimStore {
    fn store_id(&self) -> StoreId {
        self.read().store_id()
    }

    fn value(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.read().value(table, key)
    }

    fn rows(&self, table: Table, range: KeyRange<'_>, limit: usize) -> Result<Vec<Row>, StoreError> {
        self.read().rows(table, range, limit)
    }

    fn last_row(&self, table: Table, range: KeyRange<'_>) -> Result<Option<Row>, StoreError> {
        self.read().last_row(table, range)
    }

    fn snapshot(&self) -> Result<Arc<dyn StoreRead>, StoreError> {
        self.read().snapshot()
    }
}

impl Store for SimStore {
    fn reader(&self) -> Arc<dyn StoreRead> {
        match &self.inner {
            Inner::Memory(store) => store.reader(),
            Inner::Redb(store) => store.reader(),
        }
    }

    fn commit(&mut self, batch: &WriteBatch) -> Result<(), StoreError> {
        if !batch.is_empty() {
            self.commits.fetch_add(1, Ordering::Relaxed);
        }
        if let Ok(Some(keys)) = self.keys.get_mut() {
            keys.extend(batch.iter().map(|(_, key, _)| key.to_vec()));
        }
        match &mut self.inner {
            Inner::Memory(store) => store.commit(batch),
            Inner::Redb(store) => store.commit(batch),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_takes_no_more_than_its_capacity() {
        let disk = Disk::new(DiskKind::Redb, StoreId([1; 16]));
        let mut store = disk.open(StoreId([1; 16]), 1).unwrap();
        disk.limit(256 * 1024);
        let mut commit = |number: u8| {
            let mut batch = WriteBatch::default();
            batch.put(Table::Meta, vec![number], vec![number; 64 * 1024]);
            store.commit(&batch)
        };
        let refused = (0..20).map(&mut commit).find_map(Result::err);
        assert!(matches!(refused, Some(StoreError::Full)), "{refused:?}");
        assert!(disk.blocks().is_some_and(|blocks| blocks.occupied() <= 256 * 1024));
    }

    #[test]
    fn an_image_of_either_kind_holds_what_was_committed() {
        for kind in [DiskKind::Memory, DiskKind::Redb] {
            let disk = Disk::new(kind, StoreId([1; 16]));
            let mut store = disk.open(StoreId([1; 16]), 1).unwrap();
            let mut batch = WriteBatch::default();
            batch.put(Table::Meta, b"key".to_vec(), b"value".to_vec());
            store.commit(&batch).unwrap();
            drop(store);
            let copy = disk.image(StoreId([2; 16])).unwrap().open(StoreId([2; 16]), 1).unwrap();
            assert_eq!(copy.value(Table::Meta, b"key").unwrap(), Some(b"value".to_vec()), "{kind:?}");
        }
    }
}
