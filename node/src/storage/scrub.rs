//! Removes the bytes of erased data from the store's file, before a node starts or while it is stopped.
//!
//! Other files that may hold such data are only listed, because they can be the only copy of something else.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use starling_crdt::replica::finish_leaving;
use starling_crdt::store::tables::REWRITE_KEY;
use starling_crdt::store::{StoreError, StoreRead, Table};
use starling_store::RedbStore;

use crate::process::Owner;
use crate::process::systemd::{notify_wait_ended, notify_waiting};
use crate::storage::data_dir::STORE_FILE;

/// Returns true if the store's file still holds erased data.
pub(crate) fn is_pending(store: &dyn StoreRead) -> Result<bool, StoreError> {
    Ok(store.value(Table::Meta, REWRITE_KEY)?.is_some())
}

/// Removes the remaining rows of left spaces, then rewrites the file if it holds erased data. Returns true if it did.
///
/// # Errors
/// [`StoreError`], as [`RedbStore::rewrite`]. No data is lost, and the call can be repeated.
pub fn finish(store: &mut RedbStore) -> Result<bool, StoreError> {
    store.discard_unfinished_rewrite();
    finish_leaving(store)?;
    let pending = is_pending(store)?;
    if pending {
        store.rewrite()?;
    }
    Ok(pending)
}

/// Runs [`finish`] if an erasure is pending, and logs the result. After a failure the node uses the old file.
pub(crate) fn finish_at_start(store: &mut RedbStore, directory: &Path, owner: Owner) {
    if is_pending(store) == Ok(false) {
        store.discard_unfinished_rewrite();
        return;
    }
    let began = Instant::now();
    notify_waiting(owner, "removing erased data from the store file");
    match finish(store) {
        Ok(_) => tracing::info!(event = "store_rewritten",
            took_ms = began.elapsed().as_millis(),
            other_copies = ?other_copies(directory),
            "removed erased data from the store file"
        ),
        Err(error) => tracing::warn!(event = "store_rewrite_failed",
            %error,
            "erased data is still in the store file; the next start tries again"
        ),
    }
    notify_wait_ended(owner);
}

/// Lists the files of a data directory that may hold documents besides the store: those kept by a repair, and those
/// left by an interrupted repair, restore or backup.
#[must_use]
pub fn other_copies(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let copies = entries.filter(|entry| may_hold_documents(&entry.file_name().to_string_lossy()));
    let mut paths: Vec<_> = copies.map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

fn may_hold_documents(name: &str) -> bool {
    match name.strip_prefix(STORE_FILE) {
        Some(suffix) => !matches!(suffix, "" | ".reserve" | ".room"),
        None => {
            name.starts_with("aside-")
                || name == ".restoring"
                || name
                    .strip_suffix(".partial")
                    .is_some_and(|name| name != crate::storage::identity::IDENTITY_FILE)
        }
    }
}
