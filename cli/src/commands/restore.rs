//! `starling restore`: creates a data directory from a backup.
//!
//! The backup is read once, and the directory appears only if all of it is valid. An existing directory that
//! is empty except for a configuration file is kept, because it may be a mount point, a link or the only place this
//! user can write. It is filled from a staging directory inside it, with the store moved last.
//!
//! The store gets a new ID, so old watch positions return 410. Sequence numbers are never reused, because every start
//! creates a new incarnation.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use clap::Args;
use rustix::fs::{AtFlags, Dir, Mode, OFlags, openat, unlinkat};
use starling_api::ExitCode as Exit;
use starling_api::keep::Repaired;
use starling_crdt::admin::verify::Report;
use starling_crdt::base::id::AuthorKey;
use starling_crdt::base::identity::Identity;
use starling_crdt::store::backup::{BackupError, BackupReader, Header, HostFile, Part};
use starling_crdt::store::{Row, Store, StoreError, Table, WriteBatch};
use starling_node::config::CONFIG_FILE;
use starling_node::http::verified;
use starling_node::identity::IDENTITY_FILE;
use starling_node::sync_record::SYNC_FILE;
use starling_store::{RedbStore, StoreOptions};

use crate::stopped::data_directory;
use crate::stopped::host_files;
use crate::stopped::host_files::Restored;
use crate::stopped::store;
use crate::stopped::{STORE_FILE, give_to_owner, is_at, new_store_id, node, store_path};
use crate::terminal::args::Global;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::format::counted;
use crate::terminal::output::{Output, activity_indicator, note};

/// Suffix of the staging directory's name, or its whole name if it is inside the data directory.
const UNFINISHED: &str = ".restoring";

/// The directory at the root of a new file system.
const LOST_AND_FOUND: &str = "lost+found";

/// Bytes read from a backup at a time.
const READ_BYTES: usize = 256 * 1024;

/// Create a data directory from a backup.
///
/// The directory must be missing, empty, or contain only starling.toml. Damaged data is repaired as by
/// `starling verify --repair`. Exits with 8 if data was lost or damage remains.
///
/// A backup made with --with-identity also restores the configuration, bootstrap secret and TLS files, all
/// inside the directory. Its API tokens go into tokens.json.restored, where they have no effect. Files that the
/// configuration needs and that are missing are listed.
///
/// The restored node is the same member if the backup includes its identity or you copy identity.pem into the
/// directory. Otherwise it is a new node and needs a ticket. Do not run the original and the restored node at
/// the same time.
#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// The file that `starling backup` wrote, or `-` for standard input.
    file: PathBuf,
}

pub(crate) fn run(global: &Global, args: &RestoreArgs, out: &mut Output) -> Outcome {
    let directory = data_directory(global)?;
    must_be_empty(&directory)?;
    // Report an unwritable location before reading the backup, which may take a long time.
    let unfinished = Unfinished::make(&directory)?;
    let mut store = RedbStore::open(&store_path(&unfinished.path), StoreOptions::create(new_store_id()?))
        .map_err(|error| Failure::failed("cannot create the store").caused_by(&error))?;
    let Checked { header, identity, mut files, rows } = fill(&args.file, &mut store)?;
    let damage = repair(store, &unfinished.path)?;
    if let Some(pem) = &identity {
        write_identity(&unfinished.path, pem).map_err(|error| not_made(&directory, &error))?;
    }
    host_files::write(files.as_deref_mut().unwrap_or_default(), &unfinished.path, &directory)
        .map_err(|error| not_made(&directory, &error))?;
    mark_restored(&unfinished.path, &directory).map_err(|error| not_made(&directory, &error))?;
    unfinished.publish(&directory)?;
    let host = Restored::examine(&directory, files.as_deref());
    let exit = match &damage {
        Some(damage) => damage.print_damage(&directory, header.key, out)?,
        None => Exit::Done,
    };
    if out.is_json() {
        let mut report = serde_json::json!({
            "data_dir": directory, "rows": rows, "key": header.key.to_string(), "identity": identity.is_some(),
            "files": host.files, "missing": host.missing, "tokens": host.tokens,
        });
        if let Ok(time) = jiff::Timestamp::from_millisecond(header.created.0) {
            report["created"] = format!("{time:.3}").into();
        }
        out.json(&report)?;
    } else {
        out.sentence(&format!(
            "{}: {} of the node {}",
            directory.display(),
            counted(rows, "row"),
            out.id(&header.key.to_string())
        ))?;
    }
    if identity.is_none() {
        note(&format!(
            "the backup has no private key: copy the node's identity.pem into {} before starting it, or \
             it gets a new identity and must join again",
            directory.display()
        ));
    }
    host.print_notes();
    Ok(exit)
}

fn must_be_empty(directory: &Path) -> Result<(), Failure> {
    let counts = |entry: io::Result<fs::DirEntry>| {
        let name = entry.map(|entry| entry.file_name()).unwrap_or_default();
        // Ignore an interrupted restore's staging directory, which was never used, and a configuration file installed
        // in advance.
        name != UNFINISHED && name != LOST_AND_FOUND && name != CONFIG_FILE
    };
    match fs::read_dir(directory).map(|mut entries| !entries.any(counts)) {
        Ok(true) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound && !directory.is_symlink() => Ok(()),
        Ok(false) => Err(Failure::new(Exit::Precondition, "not-empty", "the data directory is not empty")
            .because(format!("{} contains files, and restore never overwrites them", directory.display()))
            .next("move them away, or name another directory with --data-dir")),
        Err(error) => Err(not_made(directory, &error)),
    }
}

/// Makes the node treat its store as stale until it has synced.
fn mark_restored(staging: &Path, directory: &Path) -> io::Result<()> {
    let path = staging.join(SYNC_FILE);
    File::options().write(true).create(true).truncate(true).mode(0o600).open(&path)?.sync_all()?;
    if directory.exists() { give_to_owner(&path, &directory.join(SYNC_FILE), directory) } else { Ok(()) }
}

/// Reads a whole backup and passes each part to `each`. Returns the host's files, if it has them.
fn read(
    path: &Path,
    mut each: impl FnMut(Part) -> Result<(), Failure>,
) -> Result<Option<Vec<HostFile>>, Failure> {
    let unreadable = |error: &io::Error| {
        Failure::usage(format!("cannot read the backup {}", path.display())).caused_by(error)
    };
    let bad = |error: &BackupError| {
        Failure::new(Exit::CheckFailed, "bad-backup", format!("cannot restore the backup {}", path.display()))
            .caused_by(error)
            .next("nothing was changed; restore another backup")
    };
    let _working = activity_indicator("reading the backup");
    let mut file: Box<dyn Read> = if path == Path::new("-") {
        Box::new(io::stdin())
    } else {
        Box::new(File::open(path).map_err(|error| unreadable(&error))?)
    };
    let mut reader = BackupReader::new();
    let mut piece = vec![0; READ_BYTES];
    loop {
        let read = file.read(&mut piece).map_err(|error| unreadable(&error))?;
        if read == 0 {
            let files = reader.host_files().map(<[_]>::to_vec);
            return reader.end().map(|()| files).map_err(|error| bad(&error));
        }
        for part in reader.take(&piece[..read]).map_err(|error| bad(&error))? {
            each(part)?;
        }
    }
}

/// A valid backup, with the number of its rows.
struct Checked {
    rows: u64,
    header: Header,
    identity: Option<String>,
    files: Option<Vec<HostFile>>,
}

/// Writes the backup's rows into a new store, and validates the whole backup.
fn fill(path: &Path, store: &mut RedbStore) -> Result<Checked, Failure> {
    let mut rows = 0;
    let mut header = None;
    let mut identity = None;
    let files = read(path, |part| {
        match part {
            Part::Header(parsed) => header = Some(parsed),
            Part::Identity(pem) => identity = Some(pem),
            Part::Rows(table, page) => {
                rows += page.len() as u64;
                write_rows(store, table, page)?;
            }
            Part::End { .. } => {}
        }
        Ok(())
    })?;
    let damaged = |why: &str| {
        Failure::new(Exit::CheckFailed, "bad-backup", "cannot restore the backup").because(why.to_owned())
    };
    let header = header.ok_or_else(|| damaged("its header is missing"))?;
    let identity =
        identity.map(|pem| String::from_utf8(pem).map_err(|_| damaged("its identity is not valid UTF-8")));
    let identity = identity.transpose()?;
    if let Some(pem) = &identity {
        let known = Identity::from_pem(pem).map_err(|error| damaged(&error.to_string()))?;
        if known.key() != header.key {
            return Err(damaged("its identity belongs to another node"));
        }
    }
    if let Some(file) = files.iter().flatten().find(|file| !host_files::is_safe_name(&file.name)) {
        return Err(damaged(&format!("it has a file with the forbidden name {:?}", file.name)));
    }
    Ok(Checked { rows, header, identity, files })
}

/// Damage found in a backup that was taken from a damaged store.
struct Damage {
    found: Report,
    /// The file of rows that the repair set aside, as a path in the staging directory.
    aside: Option<PathBuf>,
    /// The findings that remain after the repair.
    left: Report,
}

impl Damage {
    /// Reports the damage as `verify --repair` does. `own` is the key of the backup's node.
    fn print_damage(&self, directory: &Path, own: AuthorKey, out: &mut Output) -> Outcome {
        note("the backup was taken from a damaged store");
        let aside = self.aside.as_deref().and_then(Path::file_name);
        let aside = aside.map(|name| directory.join(name).display().to_string());
        let repaired = Repaired { repaired: verified(&self.found, Some(own)), aside };
        store::print_repaired(&repaired, store::FETCHED_LATER, out)?;
        store::print(&verified(&self.left, Some(own)), out)?;
        let is_whole = self.found.lost == 0 && self.left.is_sound();
        Ok(if is_whole { Exit::Done } else { Exit::CheckFailed })
    }
}

fn write_rows(store: &mut RedbStore, table: Table, rows: Vec<Row>) -> Result<(), Failure> {
    let mut batch = WriteBatch::default();
    rows.into_iter().for_each(|(key, value)| batch.put(table, key, value));
    store.commit(&batch).map_err(|error| {
        let exit = if error == StoreError::Full { Exit::TryLater } else { Exit::Failed };
        Failure::new(exit, "store-failed", "cannot write the store; nothing was restored").caused_by(&error)
    })
}

/// Repairs and closes the new store. Returns any damage found.
fn repair(mut store: RedbStore, directory: &Path) -> Result<Option<Damage>, Failure> {
    let (found, aside) = store::repair(&mut store, directory)?;
    if found.is_sound() {
        return Ok(None);
    }
    let left = starling_crdt::admin::verify::verify(store.reader().as_ref(), None).map_err(node::damaged)?;
    Ok(Some(Damage { found, aside, left }))
}

fn write_identity(directory: &Path, pem: &str) -> io::Result<()> {
    let path = directory.join(IDENTITY_FILE);
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(pem.as_bytes())?;
    file.sync_all()
}

/// The staging directory of a restore.
struct Unfinished {
    path: PathBuf,
    /// The open directory, locked while it is being filled.
    held: File,
}

impl Unfinished {
    /// Creates the staging directory next to `directory`, or inside it if it exists.
    fn make(directory: &Path) -> Result<Self, Failure> {
        let name = directory.file_name().map_or_else(|| "data".into(), |name| name.to_string_lossy());
        let beside = parent(directory).join(format!(".{name}{UNFINISHED}"));
        if !directory.exists() {
            return Self::take(beside, directory);
        }
        if beside.exists() {
            // A stale staging directory holds keys, so remove it by locking and dropping it. One that this user cannot
            // access does not block the restore.
            match Self::take(beside, directory) {
                Err(failure) if failure.exit() == Exit::TryLater => return Err(failure),
                left => drop(left),
            }
        }
        Self::take(directory.join(UNFINISHED), directory)
    }

    /// Creates and locks the directory, and removes any files left by an interrupted restore.
    fn take(path: PathBuf, directory: &Path) -> Result<Self, Failure> {
        let failed = |error: io::Error| not_made(directory, &error);
        DirBuilder::new().recursive(true).mode(0o700).create(&path).map_err(failed)?;
        let held = File::open(&path).map_err(failed)?;
        match held.try_lock() {
            Ok(()) if is_at(&held, &path) => {}
            Err(TryLockError::Error(error)) => return Err(failed(error)),
            // Another restore holds the lock, or has just moved or removed the directory.
            _ => {
                let what = "another restore into this data directory is running";
                return Err(Failure::new(Exit::TryLater, "already-restoring", what)
                    .because(format!("{} is locked", path.display()))
                    .next("wait for it to finish, or stop it"));
            }
        }
        let taken = Self { path, held };
        empty(&taken.held).map_err(failed)?;
        Ok(taken)
    }

    /// Renames the staging directory to `directory`, or moves its files up if it is inside `directory`.
    fn publish(self, directory: &Path) -> Result<(), Failure> {
        let done = if self.path.starts_with(directory) {
            // A node may have started there in the meantime.
            must_be_empty(directory)?;
            move_up(&self.path, directory)
        } else {
            File::open(&self.path)
                .and_then(|made| made.sync_all())
                .and_then(|()| fs::rename(&self.path, directory))
                .and_then(|()| File::open(parent(directory))?.sync_all())
        };
        done.map_err(|error| not_made(directory, &error))
    }
}

/// Removes the contents of an open directory. Uses the handle, because the path may refer to another directory by now.
fn empty(held: &File) -> io::Result<()> {
    for entry in Dir::read_from(held)? {
        let entry = entry?;
        let name = entry.file_name();
        if matches!(name.to_bytes(), b"." | b"..") {
            continue;
        }
        match openat(held, name, OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty()) {
            Ok(inner) => {
                empty(&inner.into())?;
                unlinkat(held, name, AtFlags::REMOVEDIR)?;
            }
            Err(_) => unlinkat(held, name, AtFlags::empty())?,
        }
    }
    Ok(())
}

/// Moves all files from `from` into its parent `to`, and rolls back on error. The store moves last, so that an
/// interruption never leaves a store without its identity.
fn move_up(from: &Path, to: &Path) -> io::Result<()> {
    let names = fs::read_dir(from)?.map(|entry| entry.map(|entry| entry.file_name()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.sort_by_key(|name| name == STORE_FILE);
    let mut moved = Vec::new();
    let all: io::Result<()> = names.iter().try_for_each(|name| {
        let (old, new) = (from.join(name), to.join(name));
        give_to_owner(&old, &new, to)?;
        fs::rename(&old, &new)?;
        moved.push((old, new));
        Ok(())
    });
    let done = all.and_then(|()| File::open(to)?.sync_all());
    if done.is_err() {
        for (old, new) in moved.iter().rev() {
            let _ = fs::rename(new, old);
        }
    }
    done
}

/// Returns a path's parent directory, or `.` if it has none.
fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        // After a success the directory is empty or renamed. If renamed, the path may belong to another restore.
        if is_at(&self.held, &self.path) {
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}

fn not_made(directory: &Path, error: &io::Error) -> Failure {
    Failure::failed(format!("cannot create the data directory {}", directory.display())).caused_by(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_restore_at_a_time_makes_a_directory_and_takes_what_an_interrupted_one_left() {
        let around = tempfile::tempdir().unwrap();
        let directory = around.path().join("data");
        let beside = around.path().join(".data.restoring");
        let make = || Unfinished::make(&directory).map_err(|failure| failure.exit());
        fs::create_dir_all(beside.join("tls")).unwrap();
        fs::write(beside.join("tls/api.key"), "").unwrap();
        fs::write(beside.join(IDENTITY_FILE), "").unwrap();
        let first = make().unwrap();
        assert!(first.path == beside && fs::read_dir(&beside).unwrap().count() == 0);
        assert_eq!(make().err(), Some(Exit::TryLater));
        fs::create_dir(&directory).unwrap();
        assert_eq!(make().err(), Some(Exit::TryLater));
        drop(first);
        fs::create_dir(&beside).unwrap();
        let second = make().unwrap();
        assert!(second.path == directory.join(UNFINISHED) && !beside.exists());
        assert_eq!(make().err(), Some(Exit::TryLater));
    }

    #[test]
    fn an_identity_whose_store_cannot_follow_goes_back() {
        let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        for name in [IDENTITY_FILE, STORE_FILE] {
            fs::write(from.path().join(name), "").unwrap();
        }
        // A file does not replace a directory.
        fs::create_dir(to.path().join(STORE_FILE)).unwrap();
        assert!(move_up(from.path(), to.path()).is_err());
        assert!(from.path().join(IDENTITY_FILE).exists() && !to.path().join(IDENTITY_FILE).exists());
    }
}
