//! A simulated disk for redb that loses unsynced data, tears writes, fills up and fails on demand. Used by this crate's
//! tests and by simulations of whole nodes.
//!
//! Synced data survives [`LossyBackend::restart`]. [`Loss`] decides the fate of unsynced data, deterministically for
//! each seed. The model is a page cache (reads see every write immediately) over a disk that writes 512-byte sectors
//! atomically, in any order between two syncs.
//!
//! Latency and syncs that falsely report success are not modelled; wrap the backend to add them.

mod disk;

use std::fmt;
use std::io::ErrorKind;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};

use redb::{BackendError, StorageBackend};
use starling_crdt::base::locks::lock;

use self::disk::Disk;
use crate::image::{BLOCK_BYTES, Image};

/// A disk operation that can be made to fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Operation {
    /// Reading bytes.
    Read,
    /// Writing bytes.
    Write,
    /// Changing the length.
    Resize,
    /// Syncing.
    Sync,
}

/// The fate of unsynced changes in a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// All are lost.
    All,
    /// None is lost: the process died, not the machine.
    Nothing,
    /// Each change survives at random, and a surviving write may be torn at sector boundaries.
    Some {
        /// Random seed. The same seed gives the same outcome.
        seed: u64,
    },
}

/// Duration of a scheduled failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lasting {
    /// Only the scheduled operation fails.
    Once,
    /// The failure persists until [`LossyBackend::heal`].
    ForGood,
}

/// A fault to inject at a scheduled operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plan {
    /// The operation fails with this error kind.
    Fail(ErrorKind, Lasting),
    /// The disk becomes full: its capacity is limited to its current usage.
    Fill,
    /// All reads, writes, length changes and syncs fail until [`LossyBackend::heal`].
    Vanish,
}

/// A simulated disk with fault injection. Clones share the same disk.
#[derive(Clone, Default)]
pub struct LossyBackend {
    disk: Arc<Mutex<Disk>>,
}

impl LossyBackend {
    /// An empty disk.
    pub fn new() -> Self {
        Self::default()
    }

    /// A disk that holds `bytes`, synced.
    pub fn holding(bytes: &[u8]) -> Self {
        let mut image = Image::default();
        image.write(0, bytes);
        Self::of(image)
    }

    fn of(image: Image) -> Self {
        Self { disk: Arc::new(Mutex::new(Disk::holding(image))) }
    }

    fn disk(&self) -> MutexGuard<'_, Disk> {
        // Nothing panics while holding the lock.
        lock(&self.disk)
    }

    /// Returns the contents as a reader sees them, including unsynced writes.
    pub fn contents(&self) -> Vec<u8> {
        let disk = self.disk();
        let mut bytes = vec![0; disk.visible.len() as usize];
        disk.visible.copy_written_into(0, &mut bytes);
        bytes
    }

    /// Number of writes, length changes and syncs attempted so far.
    pub fn operations(&self) -> u64 {
        self.disk().operations
    }

    /// Number of reads attempted so far.
    pub fn reads(&self) -> u64 {
        self.disk().reads
    }

    /// Number of syncs completed so far.
    pub fn syncs(&self) -> u64 {
        self.disk().syncs
    }

    /// Schedules a power cut after a total of `operations` writes, length changes and syncs. Every later operation
    /// fails.
    pub fn cut_power_after(&self, operations: u64) {
        self.disk().power_cut_at = Some(operations);
    }

    /// Cuts the power immediately.
    pub fn cut_power(&self) {
        let mut disk = self.disk();
        disk.power_cut_at = Some(disk.operations);
    }

    /// Cuts the power and returns the disk as it is after a reboot, with all faults cleared. Handles on the old disk
    /// keep failing.
    pub fn restart(&self, loss: Loss) -> LossyBackend {
        self.cut_power();
        let disk = self.disk();
        Self::of(disk.survivors(loss))
    }

    /// Makes every such operation fail with `kind` until [`heal`](Self::heal).
    pub fn fail(&self, operation: Operation, kind: ErrorKind) {
        self.disk().failing.insert(operation, kind);
    }

    /// Schedules a fault after a total of `operations` writes, length changes and syncs. Replaces the previous plan.
    pub fn plan_after(&self, operations: u64, plan: Plan) {
        let mut disk = self.disk();
        disk.planned = Some((operations, plan));
        disk.fired = false;
    }

    /// Schedules a fault after a total of `reads` reads. Replaces the previous plan for reads.
    pub fn plan_after_reads(&self, reads: u64, plan: Plan) {
        let mut disk = self.disk();
        disk.planned_read = Some((reads, plan));
        disk.fired = false;
    }

    /// Returns true if a scheduled fault has been triggered since the last one was scheduled.
    pub fn fired(&self) -> bool {
        self.disk().fired
    }

    /// Limits the disk's capacity to `bytes`. Beyond it, writes to new blocks fail as on a full disk; overwrites still
    /// succeed.
    pub fn limit_capacity(&self, bytes: usize) {
        self.disk().blocks_max = Some(bytes / BLOCK_BYTES);
    }

    /// Tops the reserve up to `bytes`, as far as free space allows.
    pub(crate) fn fill_reserve(&self, bytes: usize) {
        let mut disk = self.disk();
        let missing = (bytes / BLOCK_BYTES).saturating_sub(disk.reserved_blocks);
        disk.reserved_blocks += disk.free_blocks().map_or(missing, |free_blocks| free_blocks.min(missing));
    }

    pub(crate) fn has_free_bytes(&self, bytes: usize) -> bool {
        self.disk().free_blocks().is_none_or(|blocks| blocks >= bytes / BLOCK_BYTES)
    }

    /// Frees the reserve. Returns true if there was one.
    pub(crate) fn free_reserve(&self) -> bool {
        std::mem::take(&mut self.disk().reserved_blocks) > 0
    }

    /// Simulates bad sectors: every read that overlaps `range` fails until [`heal`](Self::heal). Replaces the previous
    /// range.
    pub fn make_unreadable(&self, range: Range<u64>) {
        self.disk().unreadable = Some(range);
    }

    /// Allocated bytes, in whole blocks.
    pub fn occupied(&self) -> usize {
        self.disk().visible.blocks() * BLOCK_BYTES
    }

    /// Clears all failures and limits, except a power cut.
    pub fn heal(&self) {
        let mut disk = self.disk();
        disk.failing.clear();
        disk.blocks_max = None;
        disk.unreadable = None;
        disk.planned = None;
        disk.planned_read = None;
    }
}

impl fmt::Debug for LossyBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let disk = self.disk();
        f.debug_struct("LossyBackend")
            .field("len", &disk.visible.len())
            .field("operations", &disk.operations)
            .field("unsynced_bytes", &disk.unsynced_bytes)
            .finish_non_exhaustive()
    }
}

impl StorageBackend for LossyBackend {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.disk().len()?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.disk().read(offset, out)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.disk().set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.disk().sync()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.disk().write(offset, data)?)
    }
}

#[cfg(test)]
mod tests;
