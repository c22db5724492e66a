//! `starling backup`: backs up a running node, or a stopped node's data directory.
//!
//! The backup is validated as it is written, and replaces the target file only when complete. It never replaces a
//! device, pipe or directory.

mod only_admin;
mod unsynced;

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, IsTerminal as _, Write};
use std::os::fd::AsFd as _;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use clap::Args;
use starling_api::ExitCode as Exit;
use starling_crdt::base::time::WallTime;
use starling_crdt::store::backup::{BackupError, BackupReader, BackupWriter, Header, Part, host_frame};

use crate::remote::connect::Session;
use crate::stopped::data_directory;
use crate::stopped::host_files;
use crate::stopped::host_files::Collected;
use crate::stopped::store;
use crate::stopped::{directory_or_own, id, is_at, node};
use crate::terminal::args::Global;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::format::counted;
use crate::terminal::output::{Output, activity_indicator, make_stdout_private, note};

/// The file name that means standard output.
const STDOUT: &str = "-";

/// Write a consistent backup of this node to a file.
///
/// The node keeps serving during the backup. The file contains unencrypted space keys and is created with
/// mode 0600; protect it like the data directory. An existing file is replaced only once the new backup is
/// complete. A concurrent backup to the same file exits with 9. When writing to a pipe, check the exit code:
/// a truncated backup cannot be restored.
///
/// The file is written, but the exit code is 8, if the node has not synced any space. So it is on a space's only admin,
/// unless you pass --with-identity or --without-identity. A node that has not synced exits with 5 rather than replace
/// the backup of another key.
#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    /// The file, or `-` for standard output.
    file: PathBuf,
    /// Include the whole host: the node's private key, starling.toml, API tokens, and the bootstrap secret and
    /// TLS files that the configuration names. Otherwise, back them up separately. Requires access to the data
    /// directory.
    #[arg(long)]
    with_identity: bool,
    /// Leave out the private key even if this node is a space's only admin, because you keep a copy elsewhere.
    #[arg(long, conflicts_with = "with_identity")]
    without_identity: bool,
}

pub(crate) async fn run(global: &Global, args: &BackupArgs, out: &mut Output) -> Outcome {
    let to_stdout = args.file.as_os_str() == STDOUT;
    let mut file = if to_stdout { BackupFile::stdout()? } else { BackupFile::create(&args.file)? };
    let working = activity_indicator("backing up");
    let needs_other_admin = !args.with_identity && !args.without_identity;
    let mut only_admin_of = Vec::new();
    let unsynced = match Session::open(global) {
        Ok(session) => {
            // The status comes first, because a sync that ends during the backup is not in it.
            let status = session.client.status().await.ok();
            session.client.backup(|bytes| file.take(bytes)).await??;
            if needs_other_admin && let Some(status) = &status {
                only_admin_of = only_admin::of_running(&session.client, status).await;
            }
            status.as_ref().and_then(unsynced::of_running)
        }
        Err(failure) => {
            let directory = directory_or_own(global, failure)?;
            of_stopped(&directory, &mut file)?;
            if needs_other_admin {
                only_admin_of = only_admin::of_stopped(&directory).unwrap_or_default();
            }
            unsynced::of_stopped(&directory)
        }
    };
    let header = file.header.clone().ok_or_else(|| altered(&BackupError::Truncated))?;
    drop(working);
    if let Some((doubt, place)) = unsynced.as_ref().zip(file.place.as_ref()) {
        unsynced::check_replacement(&place.path, &header, doubt)?;
    }
    if let Some(unsynced::Doubt::SomeUnsynced(why)) = &unsynced {
        note(&format!("warning: {why}, so the backup may lack documents"));
    }
    let host = if args.with_identity {
        let directory = data_directory(global)?;
        let pem = identity(&directory, &header)?;
        let host = Collected::read(&directory);
        file.take(&host_frame(&pem, &host.files))?;
        host
    } else {
        Collected { files: Vec::new(), missing: left_out(global, &header) }
    };
    let size = file.finish()?;
    let printed = print(args, &header, &host, size, out);
    // These come first, so that a closed pipe does not turn them into a success.
    unsynced::check_contents(unsynced.as_ref())?;
    only_admin::check(&only_admin_of)?;
    printed?;
    Ok(Exit::Done)
}

fn print(
    args: &BackupArgs,
    header: &Header,
    host: &Collected,
    (bytes, rows): (u64, u64),
    out: &mut Output,
) -> io::Result<()> {
    let included: Vec<_> = host.files.iter().map(|file| file.origin.as_str()).collect();
    if args.file.as_os_str() == STDOUT {
        note(&format!("standard output: {bytes} bytes, {}", counted(rows, "row")));
    } else if out.is_json() {
        out.json(&serde_json::json!({
            "file": args.file, "bytes": bytes, "rows": rows, "key": header.key.to_string(),
            "store": header.store.to_string(), "identity": args.with_identity,
            "files": included, "missing": host.missing,
        }))?;
    } else {
        out.sentence(&format!("{}: {}, {}", args.file.display(), out.size(bytes), counted(rows, "row")))?;
    }
    if args.with_identity {
        note_included(&included);
    } else {
        note_left_out(&host.missing);
    }
    Ok(())
}

fn note_included(files: &[&str]) {
    note("the backup contains the node's unencrypted private key: anyone who has it can write as this node");
    if !files.is_empty() {
        note(&format!("it also contains {}", files.join(", ")));
    }
    note("it lacks the flags and variables of the node's service, and any files that only they name");
}

fn note_left_out(files: &[String]) {
    note("the backup does not contain the node's private key: save identity.pem too, or use --with-identity");
    let files = match files {
        [] => "any starling.toml, tokens.json, bootstrap secret and TLS files".to_owned(),
        files => files.join(", "),
    };
    note(&format!("it also lacks {files}"));
}

/// Returns the host's files, or none if the node's data directory is not accessible from here.
fn left_out(global: &Global, header: &Header) -> Vec<String> {
    let is_own = |directory: &PathBuf| id::known(directory).is_ok_and(|key| key == Some(header.key));
    data_directory(global)
        .ok()
        .filter(is_own)
        .map(|directory| host_files::present(&directory))
        .unwrap_or_default()
}

fn of_stopped(directory: &Path, file: &mut BackupFile) -> Result<(), Failure> {
    let reader = store::read(directory)?;
    let key = id::known(directory)?.ok_or_else(id::gone)?;
    let now = WallTime(jiff::Timestamp::now().as_millisecond());
    let mut writer = BackupWriter::new(reader.as_ref(), key, now);
    while let Some(bytes) = writer.next_bytes().map_err(node::damaged)? {
        file.take(&bytes)?;
    }
    Ok(())
}

/// Reads the identity file, which must hold the key in the backup's header.
fn identity(directory: &Path, header: &Header) -> Result<Vec<u8>, Failure> {
    match id::known(directory)? {
        Some(key) if key == header.key => {}
        _ => {
            return Err(Failure::new(Exit::NotFound, "no-identity", "cannot find the node's private key")
                .because(format!("{} has no identity.pem for the key {}", directory.display(), header.key))
                .next("run this on the node's host and pass --data-dir"));
        }
    }
    fs::read(directory.join(starling_node::identity::IDENTITY_FILE))
        .map_err(|error| Failure::failed("cannot read the identity file").caused_by(&error))
}

/// A backup's output. The bytes are validated as they are written.
struct BackupFile {
    file: File,
    /// `None` when writing to standard output.
    place: Option<Place>,
    reader: BackupReader,
    header: Option<Header>,
    bytes: u64,
    rows: u64,
}

impl BackupFile {
    fn create(path: &Path) -> Result<Self, Failure> {
        let (place, file) = Place::make(path)?;
        Ok(Self::new(file, Some(place)))
    }

    fn stdout() -> Result<Self, Failure> {
        let stdout = io::stdout();
        if stdout.is_terminal() {
            return Err(Failure::usage("refusing to write a binary backup to a terminal")
                .next("name a file, or redirect standard output"));
        }
        make_stdout_private()?;
        let file =
            stdout.as_fd().try_clone_to_owned().map_err(|error| not_written(Path::new(STDOUT), &error))?;
        Ok(Self::new(file.into(), None))
    }

    fn new(file: File, place: Option<Place>) -> Self {
        Self { file, place, reader: BackupReader::new(), header: None, bytes: 0, rows: 0 }
    }

    fn take(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        for part in self.reader.take(bytes).map_err(|error| altered(&error))? {
            match part {
                Part::Header(header) => self.header = Some(header),
                Part::End { rows } => self.rows = rows,
                Part::Rows(..) | Part::Identity(_) => {}
            }
        }
        self.bytes += bytes.len() as u64;
        let path = self.place.as_ref().map_or(Path::new(STDOUT), |place| &place.path);
        self.file.write_all(bytes).map_err(|error| not_written(path, &error))
    }

    fn finish(self) -> Result<(u64, u64), Failure> {
        self.reader.end().map_err(|error| altered(&error))?;
        if let Some(place) = self.place {
            self.file
                .sync_all()
                .and_then(|()| place.publish())
                .map_err(|error| not_written(&place.path, &error))?;
        }
        Ok((self.bytes, self.rows))
    }
}

/// A backup's final path and the temporary path used until it is complete.
struct Place {
    path: PathBuf,
    partial: PathBuf,
    /// The temporary file, locked while it is written.
    held: File,
}

impl Place {
    /// Creates and locks the temporary file, removing any left by an interrupted backup.
    fn make(path: &Path) -> Result<(Self, File), Failure> {
        let path = destination(path)?;
        let mut partial = path.as_os_str().to_owned();
        partial.push(".partial");
        let partial = PathBuf::from(partial);
        let failed = |error: io::Error| not_written(&partial, &error);
        match OpenOptions::new().read(true).write(true).open(&partial) {
            Ok(left) if !is_taken(&left, &partial) => return Err(in_use(&partial)),
            // Hold the lock during the removal, so that a concurrent backup does not also treat the file as stale.
            Ok(_left) => fs::remove_file(&partial).map_err(failed)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(failed(error)),
        }
        let file = match OpenOptions::new().write(true).create_new(true).mode(0o600).open(&partial) {
            Ok(made) if is_taken(&made, &partial) => made,
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(failed(error)),
            _ => return Err(in_use(&partial)),
        };
        let held = file.try_clone().map_err(failed)?;
        Ok((Self { path, partial, held }, file))
    }

    fn publish(&self) -> io::Result<()> {
        // On a file system without locks, a later backup may have replaced the temporary file.
        if !is_at(&self.held, &self.partial) {
            return Err(io::Error::other("another backup to the same file has started"));
        }
        fs::rename(&self.partial, &self.path)?;
        let parent = self.path.parent().filter(|parent| !parent.as_os_str().is_empty());
        match File::open(parent.unwrap_or(Path::new(".")))?.sync_all() {
            // Some network file systems cannot sync a directory.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
            synced => synced,
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        // Remove the file after a failure. After a success it is gone, or belongs to another backup.
        if is_at(&self.held, &self.partial) {
            let _ = fs::remove_file(&self.partial);
        }
    }
}

/// Locks a file. Returns false if another backup holds the lock or has just moved or removed the file.
fn is_taken(file: &File, path: &Path) -> bool {
    !matches!(file.try_lock(), Err(TryLockError::WouldBlock)) && is_at(file, path)
}

fn in_use(partial: &Path) -> Failure {
    Failure::new(Exit::TryLater, "already-backing-up", "another backup is writing this file")
        .because(format!("{} is locked", partial.display()))
        .next("wait for it to finish, or choose another file")
}

/// Resolves the file to create or replace. A symbolic link is followed, so that the link is preserved.
fn destination(path: &Path) -> Result<PathBuf, Failure> {
    let refused = |why: &str| {
        Failure::usage(format!("cannot use {} as a backup file", path.display()))
            .because(why)
            .next("name a new file or an older backup, or `-` for standard output")
    };
    if let Err(error) = path.symlink_metadata()
        && error.kind() == io::ErrorKind::NotFound
    {
        return Ok(path.to_owned());
    }
    match path.metadata() {
        Ok(found) if found.is_file() => path.canonicalize().map_err(|error| not_written(path, &error)),
        Ok(_) => Err(refused("it is not a regular file")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(refused("it is a broken symbolic link")),
        Err(error) => Err(not_written(path, &error)),
    }
}

fn not_written(path: &Path, error: &io::Error) -> Failure {
    let place = if path.as_os_str() == STDOUT { "standard output".into() } else { path.to_string_lossy() };
    Failure::failed(format!("cannot write the backup to {place}")).caused_by(error)
}

fn altered(error: &BackupError) -> Failure {
    Failure::failed("the node sent an incomplete backup; nothing was saved").caused_by(error)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn only_a_file_gives_way_to_a_backup() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        let (_pipe, end) = io::pipe().unwrap();
        symlink(format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&end)), at("pipe")).unwrap();
        symlink(at("gone"), at("nowhere")).unwrap();
        symlink("/dev/null", at("device")).unwrap();
        fs::create_dir(at("directory")).unwrap();
        for name in ["pipe", "nowhere", "device", "directory"] {
            let failure = destination(&at(name)).unwrap_err();
            assert_eq!(failure.exit(), Exit::Usage, "{name}: {}", failure.summary());
        }
        assert_eq!(destination(Path::new("/dev/null")).unwrap_err().exit(), Exit::Usage);
        assert_eq!(destination(&at("new")).unwrap(), at("new"));
    }

    #[test]
    fn behind_a_link_the_file_is_replaced_and_the_link_stays() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("of-today");
        let link = directory.path().join("latest");
        fs::write(&file, "older").unwrap();
        symlink(&file, &link).unwrap();
        let (place, mut partial) = Place::make(&link).unwrap();
        partial.write_all(b"newer").unwrap();
        assert_eq!(fs::read(&file).unwrap(), b"older");
        place.publish().unwrap();
        assert_eq!(fs::read(&file).unwrap(), b"newer");
        assert!(link.is_symlink());
    }

    #[test]
    fn one_backup_at_a_time_writes_a_file_and_takes_what_an_interrupted_one_left() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("file");
        let partial = directory.path().join("file.partial");
        let make = || Place::make(&file).map_err(|failure| failure.exit());
        fs::write(&partial, "left").unwrap();
        let (first, mut whole) = make().unwrap();
        whole.write_all(b"whole").unwrap();
        assert_eq!(make().err(), Some(Exit::TryLater));
        first.publish().unwrap();
        let (second, _half) = make().unwrap();
        drop(first);
        assert_eq!((fs::read(&file).unwrap(), partial.exists()), (b"whole".to_vec(), true));
        // Simulate a file system without locks.
        fs::remove_file(&partial).unwrap();
        let (third, _) = make().unwrap();
        assert!(second.publish().is_err());
        drop(second);
        third.publish().unwrap();
    }
}
