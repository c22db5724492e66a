//! Restores a host's configuration, its tokens and the files that its settings name, for `starling restore`.
//!
//! It also reports what the restored host still needs.
//!
//! Each file in a backup has a `name`, its path within the restored data directory, and an `origin`, its path on the
//! original host. If a setting names a directory, all files in it carry that `setting`.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;

use starling_crdt::store::backup::HostFile;
use starling_node::config::CONFIG_FILE;
use starling_node::internal::TokenFile;

use super::{Configured, DECLARED_TOKENS, DISPLACED, TOKENS_FILE, configured};
use crate::stopped::give_to_owner;
use crate::terminal::failure::Failure;
use crate::terminal::output::note;

/// Most restored files that are listed. Beyond it, a directory stands for its files.
const NAMES_MAX: usize = 8;

/// Writes files with safe names into the staging directory of `directory`, readable only by their owner. If another
/// configuration file was installed in advance, it stays, and the backup's is renamed. Files of tokens are always
/// renamed, because a token in them may have been revoked since the backup.
pub(crate) fn write(files: &mut [HostFile], staging: &Path, directory: &Path) -> io::Result<()> {
    let mut written = BTreeSet::new();
    for file in files {
        let installed = directory.join(CONFIG_FILE);
        if file.name == CONFIG_FILE && installed.symlink_metadata().is_ok() {
            if fs::read(installed).is_ok_and(|bytes| bytes == file.bytes) {
                continue;
            }
            file.name.push_str(DISPLACED);
        }
        if would_admit_tokens(file) {
            file.name.push_str(DISPLACED);
        }
        // Two settings may name one file.
        if written.insert(file.name.clone()) {
            write_file(file, staging, directory)?;
        }
    }
    Ok(())
}

/// Returns true for a file of tokens that has the place in the data directory from which the node read it.
fn would_admit_tokens(file: &HostFile) -> bool {
    let is_declared = file.setting.as_deref() == Some(DECLARED_TOKENS);
    file.name == TOKENS_FILE || is_declared && Path::new(&file.origin).ends_with(&file.name)
}

fn write_file(file: &HostFile, staging: &Path, directory: &Path) -> io::Result<()> {
    let path = staging.join(&file.name);
    DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap_or(staging))?;
    File::options().write(true).create_new(true).mode(0o600).open(&path)?.write_all(&file.bytes)?;
    for name in Path::new(&file.name).ancestors().filter(|name| !name.as_os_str().is_empty()) {
        File::open(staging.join(name))?.sync_all()?;
        if directory.exists() {
            give_to_owner(&staging.join(name), &directory.join(name), directory)?;
        }
    }
    Ok(())
}

/// The state of a restored host's files.
#[derive(Default)]
pub(crate) struct Restored {
    /// Names of the restored files in the data directory.
    pub(crate) files: BTreeSet<String>,
    /// Paths that the configuration names and that do not exist.
    pub(crate) missing: Vec<String>,
    /// Names of the backup's own API tokens, which have no effect.
    pub(crate) tokens: Vec<String>,
    /// Messages for the operator.
    notes: Vec<String>,
}

impl Restored {
    /// Examines a restored data directory. `files` is `None` if the backup has no host files.
    pub(crate) fn examine(directory: &Path, files: Option<&[HostFile]>) -> Self {
        let mut restored = Self::default();
        if files.is_none() {
            restored.notes.push(format!(
                "the backup has no {CONFIG_FILE}, {TOKENS_FILE}, bootstrap secret or TLS files: copy back \
                 the current ones that the node used, then run `starling config check`"
            ));
        }
        let files = files.unwrap_or_default();
        restored.list(directory, files);
        let mut needed = configured(directory).unwrap_or_else(|failure| {
            restored.notes.push(format!("{}; fix that, then run `starling config check`", failure.summary()));
            Vec::new()
        });
        // A setting that is not in effect here may come from the service's environment.
        for (setting, file) in files.iter().filter_map(|file| Some((file.setting.clone()?, file))) {
            if !needed.iter().any(|known| known.setting == setting) {
                needed.push(Configured { setting, path: file.origin.clone().into() });
            }
        }
        for needed in needed {
            restored.check(directory, &needed, files);
        }
        restored.list_tokens(directory);
        restored
    }

    pub(crate) fn print_notes(&self) {
        self.notes.iter().for_each(|line| note(line));
    }

    fn list(&mut self, directory: &Path, files: &[HostFile]) {
        self.files = files.iter().map(|file| file.name.clone()).collect();
        if !files.is_empty() {
            let mut names = Vec::from_iter(self.files.iter().map(String::as_str));
            if names.len() > NAMES_MAX {
                names = names.into_iter().filter_map(|name| name.split_inclusive('/').next()).collect();
                names.dedup();
            }
            self.notes.push(format!("also restored: {}", names.join(", ")));
        }
        let displaced = format!("{CONFIG_FILE}{DISPLACED}");
        if self.files.contains(&displaced) {
            let kept = directory.join(CONFIG_FILE);
            self.notes
                .push(format!("{} was kept; the backup's differs and is now {displaced}", kept.display()));
        }
    }

    /// Reports a setting whose file is missing, or is not the restored copy.
    fn check(&mut self, directory: &Path, needed: &Configured, files: &[HostFile]) {
        let setting = &needed.setting;
        let path = needed.path.display();
        let mut copies = files.iter().filter(|file| file.setting.as_ref() == Some(setting));
        // The copy of a directory is as far above its files as the original.
        let exact = copies.clone().find_map(|file| {
            let depth = Path::new(&file.origin).strip_prefix(&needed.path).ok()?.components().count();
            Path::new(&file.name).ancestors().nth(depth)
        });
        // If the setting names another path than on the original host, its first file stands for the copy, unless the
        // files were restored to that very path.
        let is_in_place = copies.clone().any(|file| directory.join(&file.name).starts_with(&needed.path));
        let copy = exact.or_else(|| copies.next().filter(|_| !is_in_place).map(|file| Path::new(&file.name)));
        let copy = copy.map(|name| directory.join(name));
        let found = needed.path.canonicalize().ok();
        if found.is_none() && setting == DECLARED_TOKENS {
            return self.notes.extend(copy.map(|copy| {
                format!("{path} is missing, so no token is declared; the backup's copy is {}", copy.display())
            }));
        }
        if found.is_none() {
            self.missing.push(path.to_string());
        }
        self.notes.extend(match (found, copy) {
            (None, None) => Some(format!(
                "missing: {path}, which `{setting}` names; the node cannot start until you copy it back or \
                 remove the setting"
            )),
            (None, Some(copy)) => Some(format!(
                "missing: {path}, which `{setting}` names; the node cannot start until you move {} there or \
                 change the setting",
                copy.display()
            )),
            (Some(found), Some(copy)) if !copy.canonicalize().is_ok_and(|copy| copy == found) => Some(
                format!("`{setting}` names {path}, which was kept; the backup's copy is {}", copy.display()),
            ),
            (Some(_), _) => None,
        });
    }

    fn list_tokens(&mut self, directory: &Path) {
        let path = directory.join(format!("{TOKENS_FILE}{DISPLACED}"));
        match TokenFile(&path).list() {
            Ok(tokens) => self.tokens = tokens.into_iter().map(|token| token.name).collect(),
            Err(error) => self.notes.push(Failure::from(error).summary()),
        }
        if !self.tokens.is_empty() {
            self.notes.push(format!(
                "API tokens not in effect: {}; create new ones, or remove the revoked ones from {} and rename it to \
                 {TOKENS_FILE} before the start",
                self.tokens.join(", "),
                path.display()
            ));
        }
    }
}
