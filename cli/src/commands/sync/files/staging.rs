//! Writes a file in two steps: it is staged under a temporary name, and then renamed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Write as _};

use rustix::fs::{
    self as raw, AtFlags, FileType, Mode, OFlags, accessat, mkdirat, renameat, statat, unlinkat,
};

use super::{Access, Files, open};
use crate::bundle::{Content, directories};
use crate::replace::create_temporary;

/// Most files that are staged together. The lowest usual limit on open files is 256.
const OPEN_FILES_MAX: usize = 128;

/// The temporary path of each staged file, by its final path.
type Staged<'a> = BTreeMap<&'a String, io::Result<String>>;

/// A path up to its last `/`, inclusive.
fn folder(path: &str) -> &str {
    path.rfind('/').map_or("", |at| &path[..=at])
}

impl Files {
    pub(super) fn write(&self, path: &str, content: &Content, access: Access) -> io::Result<()> {
        let (temporary, file) = self.stage(path, content, access, "")?;
        file.sync_all()?;
        self.install(&temporary, path)?;
        self.parent(path)?.0.sync_all()
    }

    /// Stages the first few of these files durably, each with a number of its own. Writing them all before the first sync
    /// lets the file system commit them together.
    pub(super) fn stage_next<'a>(&self, writes: &[(usize, &'a String, &Content)]) -> Staged<'a> {
        let written = Vec::from_iter(writes.iter().take(OPEN_FILES_MAX).map(|(number, path, content)| {
            (*path, self.stage(path, content, self.access_to(content), &number.to_string()))
        }));
        let sync = |(temporary, file): (String, fs::File)| file.sync_all().map(|()| temporary);
        written.into_iter().map(|(path, staged)| (path, staged.and_then(sync))).collect()
    }

    /// Stages all the new files, and checks that the old ones can be removed.
    pub(super) fn stage_all<'a>(
        &self,
        writes: &[(usize, &'a String, &Content)],
        removals: &[&String],
    ) -> Result<Staged<'a>, String> {
        for path in removals {
            if let Ok((parent, _)) = self.parent(path) {
                accessat(parent, ".", raw::Access::WRITE_OK, AtFlags::EACCESS)
                    .map_err(|error| format!("{path}: {}", io::Error::from(error)))?;
            }
        }
        let staged = writes.chunks(OPEN_FILES_MAX).flat_map(|writes| self.stage_next(writes));
        staged
            .map(|(path, result)| Ok((path, Ok(result.map_err(|error| format!("{path}: {error}"))?))))
            .collect()
    }

    /// Returns the temporary path, and the file, which is not synced yet.
    fn stage(
        &self,
        path: &str,
        content: &Content,
        access: Access,
        suffix: &str,
    ) -> io::Result<(String, fs::File)> {
        // An old file may still be in the place of a directory.
        let is_taken =
            |above: &&str| matches!(self.kind(above), Ok(Some(kind)) if kind != FileType::Directory);
        let beside = directories(path).find(is_taken).unwrap_or(path);
        self.make_directories(beside)?;
        let (parent, name) = self.parent(beside)?;
        let new = format!("{}.new{suffix}", self.record_name);
        let old = statat(&parent, name, AtFlags::SYMLINK_NOFOLLOW)
            .ok()
            .filter(|old| beside == path && FileType::from_raw_mode(old.st_mode) == FileType::RegularFile);
        let old = old.filter(|_| content.is_private || !self.record.private.contains(path));
        // A private file inherits no ACL.
        let old =
            old.map(|stat| (stat, open(&parent, name, OFlags::RDONLY).ok().filter(|_| !content.is_private)));
        // Nobody may open the file before it has its final mode.
        let first_mode = if old.is_some() || access.mode.is_some() { 0o600 } else { 0o666 };
        let file = create_temporary(&parent, new.as_ref(), Mode::from_raw_mode(first_mode), |file| {
            access.apply(file, old.as_ref())?;
            file.write_all(&content.bytes)
        })?;
        Ok((format!("{}{new}", folder(beside)), file))
    }

    /// The rename is durable once its directory is synced.
    pub(super) fn install(&self, temporary: &str, path: &str) -> io::Result<()> {
        if folder(temporary) != folder(path) {
            self.make_directories(path)?;
        }
        let (from, temporary) = self.parent(temporary)?;
        let (to, name) = self.parent(path)?;
        Ok(renameat(from, temporary, to, name)?)
    }

    pub(super) fn sync_directories<'a>(&self, mut paths: impl Iterator<Item = &'a String>) -> io::Result<()> {
        let mut synced = BTreeSet::new();
        paths.try_for_each(
            |path| if synced.insert(folder(path)) { self.parent(path)?.0.sync_all() } else { Ok(()) },
        )
    }

    /// Removes the staged files that a failure or a kill has left. Their paths were recorded before.
    pub(super) fn remove_temporaries(&self) {
        let start = format!("{}.new", self.record_name);
        let paths = self.made().flat_map(|path| directories(path).chain([path.as_str()]));
        for folder in BTreeSet::from_iter(paths.map(folder)) {
            let Ok((parent, _)) = self.parent(&format!("{folder}{start}")) else { continue };
            for name in fs::read_dir(self.path.join(folder))
                .into_iter()
                .flatten()
                .flatten()
                .map(|entry| entry.file_name())
            {
                if name.as_encoded_bytes().starts_with(start.as_bytes()) {
                    unlinkat(&parent, name, AtFlags::empty()).ok();
                }
            }
        }
    }

    fn make_directories(&self, path: &str) -> io::Result<()> {
        for directory in directories(path) {
            let (parent, name) = self.parent(directory)?;
            match mkdirat(&parent, name, Mode::from_raw_mode(0o777)) {
                Ok(()) | Err(rustix::io::Errno::EXIST) => {}
                Err(error) => return Err(error.into()),
            }
            if self.record.directories.contains(directory) {
                self.access.apply_to_directory(&open(&parent, name, OFlags::RDONLY | OFlags::DIRECTORY)?)?;
            }
        }
        Ok(())
    }
}
