//! Checkpoint throttling, which limits the latency that a checkpoint adds to concurrent commits.
//!
//! A disk flushes serially, so a WAL commit waits for the flush in progress: 5 to 15 ms if a checkpoint syncs all its
//! pages at once. While the WAL has free space, the checkpoint therefore syncs a few pages at a time and pauses in
//! between. When space runs low, it syncs larger chunks without pausing.

use std::io::{Error as IoError, Result as IoResult};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// Bytes between syncs while the WAL has enough free space.
const LIGHT_LOAD_BYTES: usize = 64 * 1024;
/// Bytes between syncs when the WAL is running out of space. A larger value delays commits; a smaller one slows the
/// checkpoint.
const URGENT_LOAD_BYTES: usize = 256 * 1024;
/// Pause after a sync, as a multiple of the sync's duration. A larger value lets more commits avoid a sync; if too
/// large, the checkpoint does not finish before its segment is needed.
const PAUSE_PER_SYNC: u32 = 3;
/// Longest pause after a sync, so that a single disk stall does not cause a long pause as well.
const PAUSE_MAX: Duration = Duration::from_millis(5);

/// The commit load while redb is writing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Load {
    /// No concurrent commits. redb syncs only when it commits.
    Nothing,
    /// Commits go to the WAL, which has enough free space.
    Light,
    /// Commits are waiting for the frozen segment, or soon will be.
    Urgent,
}

/// Counts the bytes that redb writes through one handle and syncs them in chunks.
#[derive(Debug)]
pub(crate) struct Throttle {
    /// Bytes between two syncs.
    chunk_bytes: AtomicUsize,
    /// Bytes written since the last sync.
    unsynced: AtomicUsize,
    /// Set when a sync has failed. Linux reports the error only once, and redb ignores some write errors.
    failed: AtomicBool,
}

impl Default for Throttle {
    fn default() -> Self {
        Self { chunk_bytes: usize::MAX.into(), unsynced: 0.into(), failed: false.into() }
    }
}

impl Throttle {
    /// Sets the current commit load.
    pub(crate) fn set(&self, load: Load) {
        let chunk_bytes = match load {
            Load::Nothing => usize::MAX,
            Load::Light => LIGHT_LOAD_BYTES,
            Load::Urgent => URGENT_LOAD_BYTES,
        };
        self.chunk_bytes.store(chunk_bytes, Ordering::Relaxed);
    }

    /// Records written bytes and syncs once a chunk is complete.
    pub(crate) fn wrote(&self, bytes: usize, sync: impl FnOnce() -> IoResult<()>) -> IoResult<()> {
        let chunk_bytes = self.chunk_bytes.load(Ordering::Relaxed);
        if self.unsynced.fetch_add(bytes, Ordering::Relaxed) + bytes < chunk_bytes {
            return Ok(());
        }
        let began = Instant::now();
        self.sync(sync)?;
        if chunk_bytes == LIGHT_LOAD_BYTES {
            thread::sleep((began.elapsed() * PAUSE_PER_SYNC).min(PAUSE_MAX));
        }
        Ok(())
    }

    /// Syncs all writes. After one failure, every later call fails.
    pub(crate) fn sync(&self, sync: impl FnOnce() -> IoResult<()>) -> IoResult<()> {
        if self.failed.load(Ordering::Acquire) {
            return Err(IoError::other("an earlier sync failed"));
        }
        self.unsynced.store(0, Ordering::Relaxed);
        sync().inspect_err(|_| self.failed.store(true, Ordering::Release))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn pages_are_synced_in_pieces_only_while_others_commit() {
        let pace = Throttle::default();
        let syncs = |load, writes: usize| {
            pace.set(load);
            let done = Cell::new(0);
            let sync = || {
                done.set(done.get() + 1);
                Ok(())
            };
            (0..writes).for_each(|_| pace.wrote(4096, sync).expect("it syncs"));
            done.get()
        };
        assert_eq!(syncs(Load::Nothing, 1000), 0);
        pace.sync(|| Ok(())).expect("it syncs");
        assert_eq!(syncs(Load::Light, 1024), 64);
        assert_eq!(syncs(Load::Urgent, 1024), 16);
    }

    #[test]
    fn a_sync_that_failed_fails_the_last_one_too() {
        let pace = Throttle::default();
        pace.set(Load::Urgent);
        let failed = pace.wrote(URGENT_LOAD_BYTES, || Err(IoError::other("gone")));
        assert!(failed.is_err() && pace.sync(|| Ok(())).is_err());
    }
}
