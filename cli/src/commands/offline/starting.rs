//! Gives a starting node priority over commands that read a stopped node's store.
//!
//! Without it, a script that polls `status` takes the store's lock again each time before the node can. The node
//! locks its data directory while it starts, and readers stay out. Only the store's own lock protects data, so a
//! file system that cannot lock directories loses nothing but the priority.

use std::fs::{File, TryLockError};
use std::path::Path;

/// Keeps new readers out until the returned file is closed.
pub(crate) fn claim(directory: &Path) -> Option<File> {
    File::open(directory).ok().filter(|held| held.try_lock().is_ok())
}

pub(super) fn is_claimed(directory: &Path) -> bool {
    File::open(directory).is_ok_and(|held| matches!(held.try_lock_shared(), Err(TryLockError::WouldBlock)))
}
