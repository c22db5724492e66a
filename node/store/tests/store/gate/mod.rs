//! A simulated disk that lets a test single-step a checkpoint. The checkpoint thread blocks before each write, length
//! change and sync; the thread that created the disk does not.
//!
//! The gate opens after the first error, because the store then waits for the running checkpoint.

use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread::{self, ThreadId};

use redb::{BackendError, StorageBackend};
use starling_store::backend::LossyBackend;

/// A completed sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// A sync by the thread that created the disk. Once the store is open, this is a WAL append.
    Appended,
    /// A sync by another thread: a checkpoint.
    Checkpointed,
}

/// A gated disk. Clones share the same disk.
#[derive(Clone, Debug)]
pub struct Gated {
    disk: LossyBackend,
    writer: ThreadId,
    gate: Arc<Gate>,
}

#[derive(Debug, Default)]
struct Gate {
    passing: Mutex<Passing>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Passing {
    /// Number of operations allowed. `passed` counts those that have started.
    allowed: u64,
    passed: u64,
    /// Set while a checkpoint is blocked at the gate.
    waits: bool,
    /// Set when the current checkpoint has finished.
    over: bool,
    open: bool,
    events: Vec<Event>,
}

impl Gated {
    /// A disk whose gate is closed for all but the calling thread.
    pub fn on(disk: &LossyBackend) -> Self {
        Self { disk: disk.clone(), writer: thread::current().id(), gate: Arc::default() }
    }

    fn passing(&self) -> MutexGuard<'_, Passing> {
        self.gate.passing.lock().unwrap()
    }

    /// Allows `operations` more operations and waits until they are done.
    pub fn let_through(&self, operations: u64) {
        let mut passing = self.passing();
        passing.allowed = passing.allowed.saturating_add(operations);
        self.gate.changed.notify_all();
        let done = |passing: &mut Passing| {
            passing.open || passing.over || (passing.waits && passing.passed == passing.allowed)
        };
        drop(self.gate.changed.wait_while(passing, |passing| !done(passing)).unwrap());
    }

    /// Lets the running checkpoint finish and waits for it. The gate is then closed for the next one.
    pub fn let_all_through(&self) {
        self.let_through(u64::MAX);
        let mut passing = self.passing();
        passing.allowed = 0;
        passing.passed = 0;
        passing.over = false;
    }

    /// Opens the gate permanently.
    pub fn open(&self) {
        self.passing().open = true;
        self.gate.changed.notify_all();
    }

    /// Number of checkpoint operations so far.
    pub fn passed(&self) -> u64 {
        self.passing().passed
    }

    /// Returns the syncs completed so far.
    pub fn events(&self) -> Vec<Event> {
        self.passing().events.clone()
    }

    fn change(
        &self,
        change: impl FnOnce(&LossyBackend) -> Result<(), BackendError>,
    ) -> Result<(), BackendError> {
        let in_checkpoint = thread::current().id() != self.writer;
        if in_checkpoint {
            let mut passing = self.passing();
            passing.waits = true;
            self.gate.changed.notify_all();
            let closed = |passing: &mut Passing| !passing.open && passing.passed == passing.allowed;
            let mut passing = self.gate.changed.wait_while(passing, closed).unwrap();
            passing.waits = false;
            passing.passed += 1;
        }
        let done = change(&self.disk);
        if done.is_err() {
            self.open();
        }
        done
    }
}

impl StorageBackend for Gated {
    fn len(&self) -> Result<u64, BackendError> {
        self.disk.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.disk.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.change(|disk| disk.set_len(len))
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.change(LossyBackend::sync_data)?;
        let is_checkpoint = thread::current().id() != self.writer;
        let mut passing = self.passing();
        passing.over |= is_checkpoint;
        passing.events.push(if is_checkpoint { Event::Checkpointed } else { Event::Appended });
        self.gate.changed.notify_all();
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.change(|disk| disk.write(offset, data))
    }
}
