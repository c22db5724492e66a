//! Opens a stopped node's store for reading and selects a space in it, for commands that also work without a node.

use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::path::Path;
use std::sync::Arc;

use starling_api::ExitCode as Exit;
use starling_api::space::Space;
use starling_crdt::base::id::{AuthorKey, SpaceId};
use starling_crdt::base::limits::DOCUMENTS_BYTES_MAX;
use starling_crdt::base::time::WallTime;
use starling_crdt::store::{StoreError, StoreRead};
use starling_crdt::view::Reader;
use starling_node::service::{ServiceError, read};
use starling_store::{OpenError, RedbStore};

use super::store_path;
use crate::terminal::failure::Failure;

/// The state of a node that has locked its data directory, but does not answer.
pub(crate) const LOCKED: &str = "the node is starting, stopping or serving another socket";

/// A stopped node's store.
pub(crate) struct StoppedNode {
    /// The document reader.
    pub(crate) reader: Reader,
    /// The position of the last commit.
    pub(crate) position: String,
    spaces: BTreeMap<SpaceId, String>,
}

impl StoppedNode {
    /// Opens the store of a data directory. Its pages are verified as they are read.
    pub(crate) fn open(directory: &Path) -> Result<Self, Failure> {
        Self::open_with(directory, RedbStore::read)
    }

    /// Opens the store as a starting node would, which verifies every page.
    pub(crate) fn open_verified(directory: &Path) -> Result<Self, Failure> {
        Self::open_with(directory, RedbStore::read_verified)
    }

    fn open_with(
        directory: &Path,
        open: fn(&Path) -> Result<Arc<dyn StoreRead>, OpenError>,
    ) -> Result<Self, Failure> {
        if is_locked_by_node(directory) {
            return Err(Failure::new(Exit::TryLater, "store-unavailable", LOCKED)
                .next("try again in a moment, or name its socket with --node"));
        }
        let reader = Reader::new(open(&store_path(directory)).map_err(refused)?, DOCUMENTS_BYTES_MAX);
        let position = read::position(&reader)?.to_string();
        let spaces = read::space_names(&reader)?;
        Ok(Self { reader, position, spaces })
    }

    /// Resolves `wanted` as a running node would. Without it, returns the only space.
    pub(super) fn space(&self, wanted: Option<&str>) -> Result<SpaceId, Failure> {
        if let Some(wanted) = wanted {
            return Ok(read::find_space(&self.spaces, wanted)?);
        }
        match Vec::from_iter(&self.spaces).as_slice() {
            [(id, _)] => Ok(**id),
            [] => Err(Failure::new(Exit::NotFound, "unknown-space", "the stopped node has no spaces")),
            several => {
                let names: Vec<_> = several.iter().map(|(id, name)| format!("{name} ({id:.8})")).collect();
                Err(Failure::new(Exit::Usage, "ambiguous-space", "the stopped node has several spaces")
                    .because(format!("candidates: {}", names.join(", ")))
                    .next(format!("choose one with {}", crate::stopped::space_option(self.spaces.values()))))
            }
        }
    }

    /// Summarises each space from the point of view of the member `own`.
    pub(crate) fn reports(&self, own: Option<AuthorKey>) -> Result<Vec<Space>, Failure> {
        self.spaces.keys().map(|id| Ok(read::space_summary(&self.reader, *id, own)?)).collect()
    }
}

/// Returns true if a node has locked its data directory. Readers then stay out, so that a node that is waiting for the
/// store gets it next.
pub(crate) fn is_locked_by_node(directory: &Path) -> bool {
    File::open(directory).is_ok_and(|held| matches!(held.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

impl From<ServiceError> for Failure {
    fn from(error: ServiceError) -> Self {
        error.into_problem().into()
    }
}

/// Formats a time as RFC 3339. Returns `None` if it is out of range.
pub(super) fn time(time: WallTime) -> Option<String> {
    jiff::Timestamp::from_millisecond(time.0).ok().map(|time| format!("{time:.3}"))
}

pub(crate) fn damaged(error: StoreError) -> Failure {
    Failure::new(Exit::Failed, "store-failed", "the store cannot be read").caused_by(&error)
}

pub(super) fn refused(error: OpenError) -> Failure {
    let exit = match error {
        OpenError::Missing { .. } | OpenError::NoDirectory { .. } => Exit::NotFound,
        OpenError::NotPermitted { .. } => Exit::NotAllowed,
        OpenError::AlreadyOpen { .. } => Exit::TryLater,
        _ => Exit::Failed,
    };
    Failure::new(exit, "store-unavailable", "the node is not running, and its store cannot be read")
        .caused_by(&error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_gives_way_to_a_starting_node() {
        let directory = tempfile::tempdir().expect("a directory");
        let exit = || StoppedNode::open(directory.path()).err().map(|failure| failure.exit());
        let claim = File::open(directory.path()).expect("a directory");
        claim.lock().expect("a lock");
        assert_eq!(exit(), Some(Exit::TryLater));
        claim.unlock().expect("unlocked");
        assert_eq!(exit(), Some(Exit::NotFound));
    }
}
