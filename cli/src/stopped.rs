//! Reads and repairs the data directory of a stopped node.
//!
//! The output matches a running node's, except for data that only a running node has. A store that is in use is never
//! touched. Only `verify --repair`, `restore`, `compact` and `id rotate` modify the store.

pub(crate) mod host_files;
pub(crate) mod id;
pub(crate) mod node;
pub(crate) mod proof;
pub(crate) mod read;
pub(crate) mod rebuild;
pub(crate) mod settings;
pub(crate) mod store;

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

use starling_api::ExitCode as Exit;
use starling_api::address::{User, default_data_dir};
use starling_crdt::base::id::StoreId;

use crate::terminal::args::Global;
use crate::terminal::failure::Failure;
use crate::terminal::output::note;

/// The store's name in a data directory.
pub(crate) const STORE_FILE: &str = "store.redb";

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
pub(crate) fn directory_or_own(global: &Global, failure: Failure) -> Result<PathBuf, Failure> {
    let directory = data_directory(global)?;
    let is_stopped = none_runs(global, &failure) && store_path(&directory).exists();
    if is_stopped { Ok(directory) } else { Err(failure) }
}

/// Generates the ID of a replacement store, so that watch positions from the old store are rejected.
pub(crate) fn new_store_id() -> Result<StoreId, Failure> {
    let mut id = [0; 16];
    File::open("/dev/urandom").and_then(|mut random| random.read_exact(&mut id)).map_err(|error| {
        Failure::failed("cannot get random bytes from the operating system").caused_by(&error)
    })?;
    Ok(StoreId(id))
}

/// If running as root, gives the file `made` to the owner of `like`, so that the owner's node can open it. `name` is
/// the file's final path, used in messages.
pub(crate) fn give_to_owner(made: &Path, name: &Path, like: &Path) -> io::Result<()> {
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
pub(crate) fn is_at(held: &File, path: &Path) -> bool {
    let place = |found: fs::Metadata| (found.dev(), found.ino());
    let held = held.metadata().map(place);
    held.is_ok_and(|held| fs::symlink_metadata(path).map(place).is_ok_and(|there| there == held))
}

pub(super) fn store_path(directory: &Path) -> PathBuf {
    directory.join(STORE_FILE)
}

/// The way to select one of the spaces with these names.
pub(crate) fn space_option<'a>(mut names: impl Iterator<Item = &'a String>) -> &'static str {
    let mut seen = std::collections::BTreeSet::new();
    if names.all(|name| seen.insert(name)) {
        "--space NAME or STARLING_SPACE"
    } else {
        "--space ID or STARLING_SPACE; some share a name, so use the ID in brackets"
    }
}

/// Returns `--data-dir`, or the user's default data directory.
pub(crate) fn data_directory(global: &Global) -> Result<PathBuf, Failure> {
    let user = if rustix::process::geteuid().is_root() { User::Root } else { User::Ordinary };
    let own = || default_data_dir(user, |name| std::env::var_os(name));
    global.data_dir.clone().or_else(own).ok_or_else(|| {
        Failure::usage("cannot determine the data directory")
            .because("neither XDG_DATA_HOME nor HOME is set")
            .next("pass --data-dir DIR")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::terminal::output::Format;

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
            allow_stale: false,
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
