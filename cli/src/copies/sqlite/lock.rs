//! The lock file beside the database of `starling sync --sqlite`. It keeps a second sync out, and records whether the
//! last one ended cleanly.
//!
//! The database cannot record that itself. If a backup takes its place, SQLite applies the leftover WAL to the backup,
//! which then has old rows and a new position. Nor can it be locked: closing that handle would drop SQLite's own locks.

use std::fs::{File, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use crate::copies::failures::{already_running, unusable};
use crate::terminal::failure::Failure;

/// Most symbolic links in a row, as on Linux.
const LINKS_MAX: usize = 40;

pub(super) struct Lock {
    /// It is empty after a clean exit.
    file: File,
    pub(super) database: PathBuf,
    /// The device and inode of the open database.
    opened: Option<(u64, u64)>,
}

impl Lock {
    pub(super) fn take(database: &Path) -> Result<Self, Failure> {
        // SQLite follows links, also to a file that it has yet to create.
        let follow = |link: &PathBuf| Some(link.with_file_name(link.read_link().ok()?));
        let target = std::iter::successors(Some(database.to_owned()), follow).take(LINKS_MAX).last();
        let database = target.as_deref().unwrap_or(database);
        let name = database.file_name().filter(|_| !database.is_dir()).ok_or_else(|| {
            Failure::usage(format!("{} is not the name of a file", database.display()))
                .next("with --sqlite, --to names the file to make")
        })?;
        let path = database.with_file_name(format!(".{}.starling-sync.lock", name.display()));
        let unusable = |error| unusable(database, &error);
        let parent = path.parent().map_or(Ok(()), std::fs::create_dir_all);
        let file =
            parent.and_then(|()| File::options().append(true).create(true).open(&path)).map_err(unusable)?;
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => already_running(&path),
            TryLockError::Error(error) => unusable(error),
        })?;
        Ok(Self { file, database: database.to_owned(), opened: None })
    }

    /// Records that the database is open. Returns true if the last sync ended cleanly, and no WAL has appeared since.
    pub(super) fn mark_open(&mut self) -> io::Result<bool> {
        self.opened = self.database_id();
        if self.file.metadata()?.len() > 0 {
            return Ok(false);
        }
        self.file.write_all(b"open\n")?;
        self.file.sync_all()?;
        let mut wal = self.database.clone().into_os_string();
        wal.push("-wal");
        Ok(!std::fs::metadata(wal).is_ok_and(|wal| wal.len() > 0))
    }

    /// Records that the database is whole without its WAL.
    pub(super) fn mark_closed(&self) -> io::Result<()> {
        self.file.set_len(0)
    }

    /// Returns true if the path no longer names the open database. SQLite would go on writing to it.
    pub(super) fn is_replaced(&self) -> bool {
        self.database_id() != self.opened
    }

    fn database_id(&self) -> Option<(u64, u64)> {
        self.database.metadata().ok().map(|file| (file.dev(), file.ino()))
    }
}
