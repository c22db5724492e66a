//! Commands that work on a data directory whose node does not run.
//!
//! Promises: what they print is what the node would print; a store in use is left alone; only a repair
//! and a restore write. Leaves out everything that only a running node knows.

pub(crate) mod admin_key;
pub(crate) mod backup;
pub(crate) mod bootstrap;
pub(crate) mod compact;
pub(crate) mod config;
pub(crate) mod doctor;
pub(crate) mod export;
pub(crate) mod id;
pub(crate) mod past;
mod proof;
pub(crate) mod read;
mod rebuild;
pub(crate) mod restore;
pub(crate) mod rotate;
pub(crate) mod starting;
mod stopped;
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

/// The data directory to read when the session could not be opened: one was named, it holds a store,
/// and no node was.
pub(crate) fn directory<'a>(global: &'a Global, failure: &Failure) -> Option<&'a Path> {
    let directory = global.data_dir.as_deref().filter(|_| global.node.is_none())?;
    (failure.exit() == Exit::Unreachable && store_path(directory).exists()).then_some(directory)
}

/// Whether no node runs in the data directory, as far as a session that could not be opened tells. One that is closed
/// to this user may run in a directory that was named; in the user's own it does not.
pub(crate) fn none_runs(global: &Global, failure: &Failure) -> bool {
    let is_elsewhere = failure.exit() == Exit::NotAllowed && global.data_dir.is_none();
    global.node.is_none() && (failure.exit() == Exit::Unreachable || is_elsewhere)
}

/// The data directory whose store a command works on when the session could not be opened: the one named, else the
/// user's own. Where a node may run, or there is no store, the failure stands.
fn directory_or_own(global: &Global, failure: Failure) -> Result<PathBuf, Failure> {
    let directory = data_directory(global)?;
    let is_stopped = none_runs(global, &failure) && store_path(&directory).exists();
    if is_stopped { Ok(directory) } else { Err(failure) }
}

/// The id of a store that takes another one's place: whoever kept a position in that one must not go on from it.
fn new_store_id() -> Result<StoreId, Failure> {
    let mut id = [0; 16];
    File::open("/dev/urandom").and_then(|mut random| random.read_exact(&mut id)).map_err(|error| {
        Failure::failed("cannot get random bytes from the operating system").caused_by(&error)
    })?;
    Ok(StoreId(id))
}

/// Gives a file that root made, and that is to be called `name`, to the owner of `like`, whose node could not open it
/// otherwise.
fn give_to_owner(made: &Path, name: &Path, like: &Path) -> io::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let (owner, has) = (fs::metadata(like)?, fs::symlink_metadata(made)?);
    let (uid, gid) = (owner.uid(), owner.gid());
    if (has.uid(), has.gid()) == (uid, gid) {
        return Ok(());
    }
    // Whoever owns the directory may have put a link there: what it leads to is not given away.
    match lchown(made, Some(uid), Some(gid)) {
        // Some file systems and containers do not let root do this either, and the file is good all the same.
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

/// Whether what is open still has that path: it was neither removed nor renamed, and no link took its place.
fn is_at(held: &File, path: &Path) -> bool {
    let place = |found: fs::Metadata| (found.dev(), found.ino());
    let held = held.metadata().map(place);
    held.is_ok_and(|held| fs::symlink_metadata(path).map(place).is_ok_and(|there| there == held))
}

fn store_path(directory: &Path) -> PathBuf {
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
        // The system's node, which is closed to this user, does not run in the user's own directory.
        global.data_dir = None;
        assert!(none_runs(&global, &Failure::new(Exit::NotAllowed, "x", "x")));
        global.node = Some("unix:/x".to_owned());
        assert!(!none_runs(&global, &Failure::new(Exit::NotAllowed, "x", "x")));
    }

    #[test]
    fn what_a_link_leads_to_is_not_given_away() {
        const NOBODY: u32 = 65_534;
        if !rustix::process::geteuid().is_root() {
            // Nobody else gives files away.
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
