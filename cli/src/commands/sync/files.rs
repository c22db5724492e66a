//! Writes and removes the output files of `starling sync`, below one directory.
//!
//! A record in that directory lists the files and directories that the sync made, and nothing else is ever replaced or
//! removed. A path is recorded before it is created, so a crash leaves no orphan. Links are never followed.
//!
//! The record also says whether the files are announced, which means that the `--exec` command has succeeded since they
//! last changed. Its versions are the heads of their documents, by which a node that is behind is detected.

mod staging;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, FileType, Mode, OFlags, openat, statat, unlinkat};
use serde::{Deserialize, Serialize};
use starling_api::internal::versions::Versions;

use super::access::Access;
use crate::bundle::{Content, directories};
use crate::copies::failures::{already_running, unusable};
use crate::copies::spelling::Spellings;
use crate::terminal::failure::Failure;
use crate::terminal::format::counted;
use crate::terminal::output::note;

/// The end of the record's name. No document's file name starts with a dot.
const RECORD_SUFFIX: &str = ".starling-sync";
/// Most files that a failure names.
const FAILURES_SHOWN_MAX: usize = 5;

/// The contents of files by relative path. `None` removes a file.
pub(super) type Wanted = BTreeMap<String, Option<Content>>;

/// The treatment of a file that is in the way.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Existing {
    Keep,
    Adopt,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Record {
    /// The prefix and space that the files come from, in words.
    #[serde(default)]
    source: Option<String>,
    files: BTreeSet<String>,
    directories: BTreeSet<String>,
    /// False from before a file changes until the command has succeeded.
    is_announced: bool,
    /// A position in the store that the files come from. Release 0.3.0 recorded none.
    #[serde(default)]
    position: Option<String>,
    /// Releases before 0.5.0 recorded none.
    #[serde(default)]
    versions: Versions,
    /// The files whose mode is that of a bundle's private file, and so must not be kept once they are public.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    private: BTreeSet<String>,
}

pub(super) struct Files {
    root: File,
    path: PathBuf,
    record_name: String,
    record: Record,
    existing: Existing,
    pub(super) access: Access,
    /// True if the files belong together, so that the first failure ends a pass.
    pub(super) is_bundle: bool,
    /// True once a pass has changed a file or had no failure. Before that, the command has nothing to work on.
    is_usable: bool,
    position: Option<String>,
    written: BTreeSet<String>,
    // Held for the lifetime of the sync.
    _lock: File,
}

impl Files {
    /// Manages a directory.
    pub(super) fn in_directory(path: &Path, source: String, existing: Existing) -> Result<Self, Failure> {
        Self::open(path, RECORD_SUFFIX.to_owned(), existing)?.with_source(path, source)
    }

    /// Fails if the files at `path` come from another source, because they would all be replaced.
    fn with_source(self, path: &Path, source: String) -> Result<Self, Failure> {
        let mut files = self;
        files.remove_temporaries();
        // Even with --adopt, a forgotten flag must not replace the files with one that shows their keys.
        if let Some(rest) = source.strip_prefix("the prefix")
            && files.record.source == Some(format!("the bundle{rest}"))
        {
            return Err(Failure::usage(format!("{} holds the files of that bundle", path.display()))
                .next("add --bundle"));
        }

        if let Some(other) = files.record.source.as_ref().filter(|other| **other != source)
            && !files.record.files.is_empty()
            && files.existing == Existing::Keep
        {
            return Err(Failure::usage(format!("{} holds the files of another sync", path.display()))
                .because(format!("they come from {other}"))
                .next("choose another path with --to, or pass --adopt to replace them"));
        }
        if files.record.source.as_ref() != Some(&source) {
            files.save(Record {
                source: Some(source),
                versions: Versions::default(),
                ..files.record.clone()
            })?;
        }
        Ok(files)
    }

    /// Manages one file, and returns its name too.
    pub(super) fn single(path: &Path, source: String, existing: Existing) -> Result<(Self, String), Failure> {
        let is_file = !path.is_dir() && !path.as_os_str().as_encoded_bytes().ends_with(b"/");
        let name = path.file_name().and_then(|name| name.to_str()).filter(|_| is_file).ok_or_else(|| {
            Failure::usage(format!("{} is not the name of a file", path.display()))
                .next("with --template, --to names the file to make")
        })?;
        let directory =
            path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let files = Self::open(directory, format!(".{name}{RECORD_SUFFIX}"), existing)?;
        // Only the error matters: something that is in the file's way is reported at the start.
        files.is_outdated(name, Some(&Content::default())).map_err(|error| unusable(path, &error))?;
        Ok((files.with_source(path, source)?, name.to_owned()))
    }

    fn open(path: &Path, record_name: String, existing: Existing) -> Result<Self, Failure> {
        let unusable = |error: io::Error| unusable(path, &error);
        let root = fs::create_dir_all(path).and_then(|()| File::open(path)).map_err(unusable)?;
        let lock =
            open(&root, &format!("{record_name}.lock"), OFlags::WRONLY | OFlags::CREATE).map_err(unusable)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => already_running(&path.join(format!("{record_name}.lock"))),
            TryLockError::Error(error) => unusable(error),
        })?;
        let read = open(&root, &record_name, OFlags::RDONLY).and_then(io::read_to_string);
        let record = match read.and_then(|text| Ok(serde_json::from_str(&text)?)) {
            Ok(record) => record,
            Err(error) if error.kind() == ErrorKind::NotFound => Record::default(),
            Err(error) => {
                return Err(Failure::failed(format!("cannot read {}", path.join(&record_name).display()))
                    .caused_by(&error)
                    .next("remove it and start again with --adopt; files of deleted documents then stay"));
            }
        };
        Ok(Self {
            root,
            path: path.to_owned(),
            record_name,
            record,
            existing,
            access: Access::default(),
            is_bundle: false,
            is_usable: false,
            position: None,
            written: BTreeSet::new(),
            _lock: lock,
        })
    }

    /// A position in the store that the files come from, if there are any. An unknown store counts as another one.
    pub(super) fn position(&self) -> Option<String> {
        // A position has the form `STORE-COMMIT`. An ID of zeros stands for the unknown store.
        self.made().next().map(|_| self.record.position.clone().unwrap_or_else(|| format!("{:032}-0", 0)))
    }

    /// Sets the position that the next save records.
    pub(super) fn set_position(&mut self, position: String) {
        self.position = Some(position);
    }

    pub(super) fn versions(&self) -> Versions {
        self.record.versions.clone()
    }

    pub(super) fn directory(&self) -> &Path {
        &self.path
    }

    pub(super) fn made(&self) -> impl Iterator<Item = &String> {
        self.record.files.iter()
    }

    /// Opens the path again if its directory has been removed or replaced. Returns true if it did.
    pub(super) fn reopen_if_gone(&mut self) -> Result<bool, Failure> {
        let identity = |found: fs::Metadata| (found.dev(), found.ino());
        if fs::metadata(&self.path).map(identity).ok() == self.root.metadata().map(identity).ok() {
            return Ok(false);
        }
        let source = self.record.source.clone().unwrap_or_default();
        let position = self.position.clone();
        let Self { access, is_bundle, .. } = *self;
        *self = Self::open(&self.path, self.record_name.clone(), self.existing)?
            .with_source(&self.path, source)?;
        self.position = position;
        self.access = access;
        self.is_bundle = is_bundle;
        Ok(true)
    }

    pub(super) fn is_command_due(&self) -> bool {
        self.is_usable && !self.record.is_announced
    }

    pub(super) fn command_succeeded(&mut self) -> Result<(), Failure> {
        self.save(Record { is_announced: true, ..self.record.clone() })
    }

    pub(super) fn would_change(&self, wanted: &Wanted) -> bool {
        wanted.keys().any(|path| self.differs(path, wanted))
    }

    pub(super) fn differs(&self, path: &str, wanted: &Wanted) -> bool {
        self.must_change(path, wanted).unwrap_or(true)
    }

    pub(super) fn check_obstacles(&self, wanted: &Wanted) -> Result<(), Failure> {
        self.report(
            wanted
                .keys()
                .filter_map(|path| Some(format!("{path}: {}", self.must_change(path, wanted).err()?)))
                .collect(),
        )
    }

    /// Removes and then writes the files that differ. A bundle's are all staged first. Outside a bundle, a file that fails
    /// does not stop the others.
    pub(super) fn apply(&mut self, mut wanted: Wanted, versions: &Versions) -> Result<(), Failure> {
        let mut failures = Vec::new();
        let differing = BTreeSet::from_iter(
            wanted
                .keys()
                .filter(|path| {
                    self.must_change(path, &wanted)
                        .map_err(|error| failures.push(format!("{path}: {error}")))
                        .unwrap_or(false)
                })
                .cloned(),
        );
        wanted.retain(|path, _| differing.contains(path));
        let was_announced = self.record.is_announced;
        self.claim(&wanted, versions)?;
        let mut record = self.record.clone();
        self.written.extend(wanted.keys().cloned());
        let (changed, removed) = self.replace(&wanted, &mut record, &mut failures);
        if !failures.is_empty() {
            self.remove_temporaries();
            // A file that could not be created leaves the record, or the sync would own whatever appears there later.
            for path in wanted.keys().filter(|path| {
                matches!(
                    self.kind(path).map_err(|error| error.kind()),
                    Ok(None | Some(FileType::Directory)) | Err(ErrorKind::NotADirectory)
                )
            }) {
                self.remove(path, &BTreeSet::new(), &mut record).ok();
                record.files.remove(path);
            }
        }
        record.is_announced = was_announced && changed == 0;
        self.is_usable |= changed > 0 || failures.is_empty();
        for (verb, count) in [("wrote", changed - removed), ("removed", removed)] {
            if count > 0 {
                note(&format!("sync: {verb} {} in {}", counted(count, "file"), self.path.display()));
            }
        }
        self.save(record)?;
        self.report(failures)
    }

    /// Removes and writes files. Returns the numbers of all that it has changed, and of those removed.
    fn replace(&self, wanted: &Wanted, record: &mut Record, failures: &mut Vec<String>) -> (u64, u64) {
        let removals =
            Vec::from_iter(wanted.iter().filter(|(_, content)| content.is_none()).map(|(path, _)| path));
        let writes = wanted.iter().filter_map(|(path, content)| Some((path, content.as_ref()?)));
        let writes =
            Vec::from_iter(writes.enumerate().map(|(number, (path, content))| (number, path, content)));
        let needed = BTreeSet::from_iter(writes.iter().flat_map(|(_, path, _)| directories(path)));
        let mut staged = BTreeMap::new();
        if self.is_bundle && failures.is_empty() {
            staged = self
                .stage_all(&writes, &removals)
                .map_err(|failure| failures.push(failure))
                .unwrap_or_default();
        }
        let mut removed = 0;
        for path in removals {
            if (failures.is_empty() || !self.is_bundle)
                && self
                    .remove(path, &needed, record)
                    .map_err(|error| failures.push(format!("{path}: {error}")))
                    .is_ok()
            {
                removed += 1;
                record.private.remove(path);
            }
        }
        let mut spellings = Spellings::default();
        self.made().filter(|path| !wanted.contains_key(*path)).for_each(|path| spellings.add(path));
        let mut installed = Vec::new();
        for &(number, path, content) in &writes {
            if let Err(why) = spellings.check(&self.path, path) {
                // The file belongs to the other path, and must outlive this document.
                record.files.remove(path);
                failures.push(format!("{path}: {why}"));
                continue;
            }
            spellings.add(path);
            if self.is_bundle && !failures.is_empty() {
                continue;
            } else if !staged.contains_key(path) {
                staged = self.stage_next(&writes[number..]);
            }
            let Some(temporary) = staged.remove(path) else { continue };
            if let Err(error) = temporary.and_then(|temporary| self.install(&temporary, path)) {
                failures.push(format!("{path}: {error}"));
                continue;
            }
            installed.push(path);
            if !content.is_private {
                record.private.remove(path);
            }
        }
        failures
            .extend(self.sync_directories(installed.iter().copied()).err().map(|error| error.to_string()));
        (removed + installed.len() as u64, removed)
    }

    /// Takes the paths that a pass has tried to write or remove since the last call.
    pub(super) fn take_written(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.written)
    }

    fn report(&self, failures: Vec<String>) -> Result<(), Failure> {
        if failures.is_empty() {
            return Ok(());
        }
        let what =
            format!("cannot update {} in {}", counted(failures.len() as u64, "file"), self.path.display());
        Err(failures.into_iter().take(FAILURES_SHOWN_MAX).fold(Failure::failed(what), Failure::because))
    }

    fn access_to(&self, content: &Content) -> Access {
        Access {
            mode: self.access.mode.or(content.is_private.then_some(0o600)),
            is_executable: self.is_bundle.then_some(content.is_executable),
            ..self.access
        }
    }

    /// Like [`Self::is_outdated`], but what the same pass removes is not in the way.
    fn must_change(&self, path: &str, wanted: &Wanted) -> io::Result<bool> {
        let is_freed = || {
            self.is_removed(path, wanted)
                || directories(path).any(|above| wanted.contains_key(above) && self.is_removed(above, wanted))
        };
        self.is_outdated(path, wanted[path].as_ref())
            .or_else(|error| if is_freed() { Ok(true) } else { Err(error) })
    }

    /// Returns true if nothing is at this path once the unwanted files are gone.
    fn is_removed(&self, path: &str, wanted: &Wanted) -> bool {
        if !matches!(self.kind(path), Ok(Some(FileType::Directory))) {
            return self.record.files.contains(path) && wanted.get(path) == Some(&None);
        }
        let is_removed =
            |entry: fs::DirEntry| self.is_removed(&format!("{path}/{}", entry.file_name().display()), wanted);
        self.record.directories.contains(path)
            && fs::read_dir(self.path.join(path))
                .is_ok_and(|mut entries| entries.all(|entry| entry.is_ok_and(is_removed)))
    }

    /// Returns true if the file must be written or removed. Fails if something else is in its way.
    fn is_outdated(&self, path: &str, content: Option<&Content>) -> io::Result<bool> {
        let is_made = self.record.files.contains(path);
        let Some(content) = content else { return Ok(is_made) };
        let blocked = |error: io::Error| match error.kind() {
            ErrorKind::NotADirectory => {
                io::Error::other("a file or link is in the place of its directory; move it away")
            }
            _ => error,
        };
        match self.kind(path).map_err(blocked)? {
            Some(FileType::RegularFile) if is_made => {
                let (parent, name) = self.parent(path)?;
                let mut found = Vec::new();
                let read = open(&parent, name, OFlags::RDONLY).and_then(|file| {
                    (&file).take(content.bytes.len() as u64 + 1).read_to_end(&mut found).and(file.metadata())
                });
                Ok(!read.is_ok_and(|file| self.access_to(content).is_met_by(&file))
                    || found != content.bytes
                    || self.record.private.contains(path) != content.is_private)
            }
            None => Ok(true),
            Some(FileType::RegularFile | FileType::Symlink)
                if is_made || self.existing == Existing::Adopt =>
            {
                Ok(true)
            }
            Some(FileType::RegularFile | FileType::Symlink) => Err(io::Error::other(
                "this sync did not make it; move it away, or pass --adopt to replace it",
            )),
            Some(_) => Err(io::Error::other("it is not a regular file; move it away")),
        }
    }

    /// Records the files and directories that are about to be made.
    fn claim(&mut self, wanted: &Wanted, versions: &Versions) -> Result<(), Failure> {
        let mut record = Record { versions: versions.clone(), ..self.record.clone() };
        record.is_announced &= wanted.is_empty();
        for (path, content) in wanted.iter().filter_map(|(path, content)| Some((path, content.as_ref()?))) {
            record.private.extend(content.is_private.then(|| path.clone()));
            record.files.insert(path.clone());
            let missing = directories(path)
                .filter(|directory| !matches!(self.kind(directory), Ok(Some(FileType::Directory))));
            record.directories.extend(missing.map(str::to_owned));
        }
        self.save(record)
    }

    /// Removes a file, and the directories that the sync made for it once they are empty.
    fn remove(&self, path: &str, needed: &BTreeSet<&str>, record: &mut Record) -> io::Result<()> {
        let unlink = |path, flags| -> io::Result<()> {
            let (parent, name) = self.parent(path)?;
            unlinkat(&parent, name, flags)?;
            parent.sync_all()
        };
        match unlink(path, AtFlags::empty()) {
            Ok(()) => {}
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::IsADirectory
                ) => {}
            Err(error) => return Err(error),
        }
        record.files.remove(path);
        for directory in directories(path).rev() {
            let is_gone = || {
                unlink(directory, AtFlags::REMOVEDIR)
                    .err()
                    .is_none_or(|error| error.kind() == ErrorKind::NotFound)
            };
            if record.directories.contains(directory) && !needed.contains(directory) && is_gone() {
                record.directories.remove(directory);
            }
        }
        Ok(())
    }

    fn save(&mut self, mut record: Record) -> Result<(), Failure> {
        record.position = self.position.clone().or(record.position);
        if record != self.record {
            let text = serde_json::to_string(&record).map_err(io::Error::from);
            text.and_then(|text| self.write(&self.record_name, &text.into(), Access::default()))
                .map_err(|error| unusable(&self.path, &error))?;
            self.record = record;
        }
        Ok(())
    }

    /// Returns the type of whatever is at a path, or `None` if nothing is.
    fn kind(&self, path: &str) -> io::Result<Option<FileType>> {
        match self
            .parent(path)
            .and_then(|(parent, name)| Ok(statat(&parent, name, AtFlags::SYMLINK_NOFOLLOW)?))
        {
            Ok(found) => Ok(Some(FileType::from_raw_mode(found.st_mode))),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Opens the directory of a relative path, and returns it with the last component.
    fn parent<'a>(&self, path: &'a str) -> io::Result<(File, &'a str)> {
        // The record is a file like any other, so its paths are checked too.
        if path.split('/').any(|part| matches!(part, "" | "." | "..")) {
            return Err(io::Error::other("the path leaves the directory"));
        }
        let mut parts = path.split('/');
        let name = parts.next_back().unwrap_or(path);
        let descend = |at: File, part| open(&at, part, OFlags::RDONLY | OFlags::DIRECTORY);
        Ok((parts.try_fold(self.root.try_clone()?, descend)?, name))
    }
}

/// Opens a name in a directory, without following a link or waiting for a pipe.
fn open(directory: &File, name: &str, flags: OFlags) -> io::Result<File> {
    let flags = flags | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(openat(directory, name, flags, Mode::from_raw_mode(0o666))?.into())
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    fn apply(files: &mut Files, paths: &[&str], text: Option<&str>) -> bool {
        files
            .apply(
                paths
                    .iter()
                    .map(|path| ((*path).to_owned(), text.map(|text| text.to_owned().into())))
                    .collect(),
                &Versions::default(),
            )
            .is_ok()
    }

    #[test]
    fn only_what_the_sync_made_is_replaced_or_removed() {
        let inside = tempfile::tempdir().unwrap();
        let outside = tempfile::tempdir().unwrap();
        let at = |path| inside.path().join(path);
        fs::write(at("theirs"), "kept").unwrap();
        fs::create_dir(at("empty")).unwrap();
        symlink(outside.path(), at("link")).unwrap();
        let open = || Files::in_directory(inside.path(), "a".to_owned(), Existing::Keep);
        let mut files = open().unwrap();
        assert!(open().is_err(), "it is locked");
        let paths = ["theirs", "link", "link/a", "../a", "empty/a", "new/deep/a"];
        assert!(!apply(&mut files, &paths, Some("x")));
        assert_eq!(Vec::from_iter(files.made()), ["empty/a", "new/deep/a"]);
        assert!(apply(&mut files, &paths, None));
        assert!(at("empty").exists() && at("link").is_symlink() && !at("new").exists());
        assert_eq!(fs::read_to_string(at("theirs")).unwrap(), "kept");
        assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
    }

    #[test]
    fn an_adopted_file_keeps_its_mode_and_its_command_stays_due_until_it_succeeds() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a");
        fs::write(&path, "old").unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
        assert!(Files::single(&path, "a".to_owned(), Existing::Keep).is_err());
        let pass = |existing| {
            let (mut files, _) = Files::single(&path, "a".to_owned(), existing).unwrap();
            assert!(apply(&mut files, &["a"], Some("new")));
            files
        };
        assert!(pass(Existing::Adopt).is_command_due());
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o640);
        assert!(pass(Existing::Keep).is_command_due());
        pass(Existing::Keep).command_succeeded().unwrap();
        assert!(!pass(Existing::Keep).is_command_due());
    }
}
