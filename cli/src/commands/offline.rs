//! Commands that work on the data directory of a stopped node.
//!
//! Their output matches a running node's, except for data that only a running node has. They never touch a store that
//! is in use. Only `verify --repair`, `restore`, `compact` and `id rotate` modify the store.
//!
//! Other commands use this module, and it imports none of them.

pub(crate) mod admin_key;
pub(crate) mod backup;
pub(crate) mod bootstrap;
pub(crate) mod compact;
pub(crate) mod config;
mod host_files;
pub(crate) mod id;
mod proof;
pub(crate) mod read;
mod rebuild;
pub(crate) mod restore;
pub(crate) mod rotate;
pub(crate) mod settings;
pub(super) mod stopped;
pub(crate) mod token_file;
pub(crate) mod verify;

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

use starling_api::ExitCode as Exit;
use starling_crdt::id::StoreId;

use crate::args::Global;
use crate::connect::data_directory;
use crate::failure::Failure;
use crate::output::note;

/// The store's name in a data directory.
const STORE_FILE: &str = "store.redb";

/// Returns the data directory to read when no node is reachable. Requires `--data-dir` with a store in it, and no
/// `--node`.
pub(crate) fn directory<'a>(global: &'a Global, failure: &Failure) -> Option<&'a Path> {
    let directory = global.data_dir.as_deref().filter(|_| global.node.is_none())?;
    (failure.exit() == Exit::Unreachable && store_path(directory).exists()).then_some(directory)
}

/// Returns true if the connection failure implies that no node runs in the data directory. A node that denies access to
/// this user may be running in an explicit `--data-dir`, but not in the user's default directory.
pub(crate) fn none_runs(global: &Global, failure: &Failure) -> bool {
    let is_elsewhere = failure.exit() == Exit::NotAllowed && global.data_dir.is_none();
    global.node.is_none() && (failure.exit() == Exit::Unreachable || is_elsewhere)
}

/// Returns the data directory to use after a connection failure: `--data-dir`, or the user's default. Returns the
/// failure if a node may be running there or there is no store.
fn directory_or_own(global: &Global, failure: Failure) -> Result<PathBuf, Failure> {
    let directory = data_directory(global)?;
    let is_stopped = none_runs(global, &failure) && store_path(&directory).exists();
    if is_stopped { Ok(directory) } else { Err(failure) }
}

/// Generates the ID of a replacement store, so that watch positions from the old store are rejected.
fn new_store_id() -> Result<StoreId, Failure> {
    let mut id = [0; 16];
    File::open("/dev/urandom").and_then(|mut random| random.read_exact(&mut id)).map_err(|error| {
        Failure::failed("cannot get random bytes from the operating system").caused_by(&error)
    })?;
    Ok(StoreId(id))
}

/// If running as root, gives the file `made` to the owner of `like`, so that the owner's node can open it. `name` is
/// the file's final path, used in messages.
fn give_to_owner(made: &Path, name: &Path, like: &Path) -> io::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let owner = fs::metadata(like)?;
    let has = fs::symlink_metadata(made)?;
    let uid = owner.uid();
    let gid = owner.gid();
    if (has.uid(), has.gid()) == (uid, gid) {
        return Ok(());
    }
    // Do not follow symbolic links: the directory's owner could have placed one here.
    match lchown(made, Some(uid), Some(gid)) {
        // Some file systems and containers deny this even to root. The file is still valid.
        Err(error)
            if matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidInput) =>
        {
            let name = name.display();
            note(&format!(
                "cannot change the owner of {name} ({error}); run `chown {uid}:{gid} {name}` before \
                 starting the node"
            ));
            Ok(())
        }
        done => done,
    }
}

/// Returns true if `path` still refers to the open file: it has not been removed, renamed or replaced by a link.
fn is_at(held: &File, path: &Path) -> bool {
    let place = |found: fs::Metadata| (found.dev(), found.ino());
    let held = held.metadata().map(place);
    held.is_ok_and(|held| fs::symlink_metadata(path).map(place).is_ok_and(|there| there == held))
}

pub(super) fn store_path(directory: &Path) -> PathBuf {
    directory.join(STORE_FILE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::Format;

    #[test]
    fn a_node_that_is_closed_to_this_user_is_not_taken_for_a_stopped_one() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(store_path(directory.path()), "").unwrap();
        let mut global = Global {
            node: None,
            token_file: None,
            ca_cert: None,
            space: None,
            output: Format::Table,
            data_dir: Some(directory.path().to_owned()),
            given: Default::default(),
        };
        let found =
            |exit| directory_or_own(&global, Failure::new(exit, "x", "x")).map_err(|failure| failure.exit());
        assert_eq!(found(Exit::Unreachable), Ok(directory.path().to_owned()));
        assert_eq!(found(Exit::NotAllowed), Err(Exit::NotAllowed));
        // A system node that denies access to this user does not run in the user's default directory.
        global.data_dir = None;
        assert!(none_runs(&global, &Failure::new(Exit::NotAllowed, "x", "x")));
        global.node = Some("unix:/x".to_owned());
        assert!(!none_runs(&global, &Failure::new(Exit::NotAllowed, "x", "x")));
    }

    #[test]
    fn what_a_link_leads_to_is_not_given_away() {
        const NOBODY: u32 = 65_534;
        if !rustix::process::geteuid().is_root() {
            // Only root can change a file's owner.
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        let [file, link, like] = ["file", "link", "like"].map(|name| directory.path().join(name));
        fs::write(&file, "").unwrap();
        fs::write(&like, "").unwrap();
        std::os::unix::fs::symlink(&file, &link).unwrap();
        lchown(&like, Some(NOBODY), Some(NOBODY)).unwrap();
        give_to_owner(&link, &link, &like).unwrap();
        assert_eq!(fs::symlink_metadata(&link).unwrap().uid(), NOBODY);
        assert_eq!(fs::metadata(&file).unwrap().uid(), 0);
    }
}
