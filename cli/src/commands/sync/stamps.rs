//! Notices the files that another program has removed or changed between two passes of `starling sync`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt as _;

use super::files::Files;

/// A file's inode, size and time of its last change, which no program can set. `None` if it is missing.
type Stamp = Option<(u64, u64, i64, i64)>;

/// The files as the last pass and its command left them.
#[derive(Default)]
pub(super) struct Stamps(BTreeMap<String, Stamp>);

fn stamp(files: &Files, path: &str) -> Stamp {
    let found = fs::symlink_metadata(files.directory().join(path)).ok()?;
    Some((found.ino(), found.size(), found.ctime(), found.ctime_nsec()))
}

impl Stamps {
    pub(super) fn of(files: &Files) -> Self {
        Self(files.made().map(|path| (path.clone(), stamp(files, path))).collect())
    }

    /// Stamps the files again that are new or in `stale`, and forgets those that the sync no longer has.
    pub(super) fn refresh(&mut self, files: &Files, stale: &BTreeSet<String>) {
        let known = |path: &String| self.0.get(path).copied().filter(|_| !stale.contains(path));
        let stamps =
            files.made().map(|path| (path.clone(), known(path).unwrap_or_else(|| stamp(files, path))));
        self.0 = stamps.collect();
    }

    pub(super) fn changed(&self, files: &Files) -> BTreeSet<String> {
        self.0
            .iter()
            .filter(|(path, known)| stamp(files, path) != **known)
            .map(|(path, _)| path.clone())
            .collect()
    }
}
