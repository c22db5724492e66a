//! Rewrites a store into a new file, because deleted rows leave their bytes in redb's free pages and in the WAL.
//!
//! The store's path always names a whole, locked store. The new file is complete, verified and locked before it is
//! renamed, and the old one stays locked until then. The old file's disk blocks are freed, not overwritten.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

use starling_crdt::store::tables::{REWRITE_KEY, walk_prefix};
use starling_crdt::store::{Store, StoreError, StoreRead, Table, WriteBatch};

use super::{RedbStore, open_wal};
use crate::fault::io_error;
use crate::medium::OnFile;
use crate::open::{OpenError, StoreOptions};

/// Bytes of keys and values per commit. If too small, syncs dominate the copy; if too large, it uses more memory.
const BATCH_BYTES: usize = 4 * 1024 * 1024;

impl RedbStore {
    /// Replaces the file with one that holds every row except [`REWRITE_KEY`], and no bytes of deleted rows. Keeps the
    /// store's ID and the file's mode and owner. Existing readers are closed.
    ///
    /// # Errors
    /// [`StoreError`] if the store is not a file or the copy fails. The store is then unchanged and usable, unless only
    /// the final sync of the directory failed: that closes it.
    pub fn rewrite(&mut self) -> Result<(), StoreError> {
        let old = self.shared.medium.file().ok_or_else(|| StoreError::Io("it is not a file".to_owned()))?;
        // If the path is a symbolic link, the bytes are in its target.
        let target = old.path.canonicalize().map_err(failed("resolve its path"))?;
        let directory =
            File::open(target.parent().unwrap_or(&target)).map_err(failed("open its directory"))?;
        let temporary = temporary_path(&target);
        self.discard_unfinished_rewrite();
        let renamed = self.copy_to(old, &temporary).and_then(|new| {
            fs::rename(&temporary, &target).map_err(failed("replace its file"))?;
            Ok(new)
        });
        *self = renamed.inspect_err(|_| self.discard_unfinished_rewrite())?;
        // A power cut could bring the old file back, so the new one must not accept commits before this succeeds.
        directory.sync_all().map_err(failed("sync its directory")).inspect_err(|_| self.shared.replace(None))
    }

    /// Removes the temporary file of an interrupted [rewrite](Self::rewrite), if there is one.
    pub fn discard_unfinished_rewrite(&self) {
        if let Some(target) = self.shared.medium.file().and_then(|file| file.path.canonicalize().ok()) {
            // If the file stays, the next rewrite reports that it cannot create it.
            let _ = fs::remove_file(temporary_path(&target));
        }
    }

    /// Copies the rows to a new, durable file. Returns its store, which takes the old file's path as its own.
    fn copy_to(&self, old: &OnFile, temporary: &Path) -> Result<Self, StoreError> {
        let file = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(temporary);
        let file = file.map_err(failed("create a new file"))?;
        copy_owner_and_mode(&old.file, &file).map_err(failed("keep the file's owner and mode"))?;
        let settings = self.shared.settings;
        let open = |options| {
            let wal = open_wal(temporary, &file).map_err(failed("open the new file"))?;
            let file = file.try_clone().map_err(failed("open the new file"))?;
            let options = StoreOptions {
                cache_bytes: settings.cache_bytes,
                checkpointing: settings.checkpointing,
                ..options
            };
            Self::on_file(OnFile { file, wal, path: old.path.clone() }, options).map_err(not_opened)
        };
        let mut new = open(StoreOptions::create(self.store_id()))?;
        copy_rows(self, &mut new)?;
        // Closing checkpoints the WAL, and opening verifies every page.
        drop(new);
        file.sync_all().map_err(failed("sync the new file"))?;
        open(StoreOptions::existing())
    }
}

fn temporary_path(store: &Path) -> PathBuf {
    let mut path = store.as_os_str().to_owned();
    path.push(".rewriting");
    path.into()
}

fn copy_owner_and_mode(from: &File, to: &File) -> io::Result<()> {
    let wanted = from.metadata()?;
    let has = to.metadata()?;
    // Some file systems refuse these calls even if they change nothing.
    if (wanted.uid(), wanted.gid()) != (has.uid(), has.gid()) {
        fchown(to, Some(wanted.uid()), Some(wanted.gid()))?;
    }
    if wanted.mode() == has.mode() { Ok(()) } else { to.set_permissions(wanted.permissions()) }
}

/// Unlike a salvage, this fails at the first unreadable row, because the old file is not kept.
fn copy_rows(from: &dyn StoreRead, to: &mut dyn Store) -> Result<(), StoreError> {
    let mut batch = WriteBatch::default();
    let mut bytes = 0;
    for table in Table::ALL {
        walk_prefix(from, table, &[], |key, value| {
            if table == Table::Meta && key == REWRITE_KEY {
                return Ok(());
            }
            batch.put(table, key.to_vec(), value.to_vec());
            bytes += key.len() + value.len();
            if bytes >= BATCH_BYTES {
                bytes = 0;
                to.commit(&std::mem::take(&mut batch))?;
            }
            Ok(())
        })?;
    }
    to.commit(&batch)
}

fn failed(action: &'static str) -> impl Fn(io::Error) -> StoreError {
    move |error| match io_error(&error) {
        StoreError::Full => StoreError::Full,
        _ => StoreError::Io(format!("cannot {action}: {error}")),
    }
}

fn not_opened(error: OpenError) -> StoreError {
    match error {
        OpenError::Full { .. } => StoreError::Full,
        OpenError::Io { why, .. } | OpenError::Corrupt { why, .. } => {
            StoreError::Io(format!("cannot open the new file: {why}"))
        }
        other => StoreError::Io(format!("cannot open the new file: {other}")),
    }
}
