//! Options and errors for opening a store.

use std::path::PathBuf;

use starling_crdt::base::id::StoreId;
use starling_crdt::store::StoreError;

use crate::checkpoint::Checkpointing;
use crate::fault::OpenFailure;
use crate::{CACHE_BYTES, WAL_BYTES};

/// The action to take if the store does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WhenMissing {
    /// Create a store with this ID. The caller generates a random ID each time; it is ignored if the store exists.
    Create(StoreId),
    /// Fail with [`OpenError::Missing`].
    Refuse,
}

/// Options for opening a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreOptions {
    /// The action to take if the store does not exist.
    pub when_missing: WhenMissing,
    /// Page cache size, in bytes. See [`CACHE_BYTES`] for the trade-off.
    pub cache_bytes: usize,
    /// WAL size in bytes, used only when the store is created. See [`WAL_BYTES`] for the trade-off. Without a WAL, as
    /// in stores from early releases, every commit goes directly to redb.
    pub wal_bytes: usize,
    /// The thread that checkpoints a full WAL segment into redb.
    pub checkpointing: Checkpointing,
}

impl StoreOptions {
    /// Opens the store, or creates it with `id`.
    pub fn create(id: StoreId) -> Self {
        Self::of(WhenMissing::Create(id))
    }

    /// Opens the store, which must exist.
    pub fn existing() -> Self {
        Self::of(WhenMissing::Refuse)
    }

    fn of(when_missing: WhenMissing) -> Self {
        Self {
            when_missing,
            cache_bytes: CACHE_BYTES,
            wal_bytes: WAL_BYTES,
            checkpointing: Checkpointing::Beside,
        }
    }
}

/// An error opening a store. The disk is unchanged, except that crash recovery may have run.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The store does not exist, and creation was not requested.
    #[error(
        "there is no store at {place}; start a node with this data directory first, or name the right one with --data-dir"
    )]
    Missing {
        /// Path of the store.
        place: String,
    },
    /// The directory that should hold the store does not exist.
    #[error("the directory {} does not exist; create it, or name another with --data-dir", directory.display())]
    NoDirectory {
        /// The directory.
        directory: PathBuf,
    },
    /// The operating system does not let this user read and write the store.
    #[error(
        "not permitted to open {place} for reading and writing; run as the user who owns it, or correct its owner and mode"
    )]
    NotPermitted {
        /// Path of the store.
        place: String,
        /// The operating system's error.
        #[source]
        source: std::io::Error,
    },
    /// Another process, or another part of this one, has the store open.
    #[error(
        "{place} is in use by another node or command; stop it, or give this one a data directory of its own"
    )]
    AlreadyOpen {
        /// Path of the store.
        place: String,
    },
    /// The path holds something other than a store.
    #[error("{place} is not a Starling store; move it away, or name another data directory")]
    NotAStore {
        /// Path of the store.
        place: String,
    },
    /// A later release wrote the store.
    #[error(
        "{place} has schema version {found}, and this program reads versions up to {known}; use the release that wrote it or a later one, or restore a backup made before the upgrade"
    )]
    Newer {
        /// Path of the store.
        place: String,
        /// Version of the store.
        found: u32,
        /// Highest version this program knows.
        known: u32,
    },
    /// An earlier release wrote the store, in a format that this one cannot read.
    #[error(
        "{place} has schema version {found}, and this program reads versions from {known} on; export its documents with the release that wrote it and import them into a new store, or move it away and join the spaces again, whose other nodes hold the history"
    )]
    Older {
        /// Path of the store.
        place: String,
        /// Version of the store.
        found: u32,
        /// The oldest version that this program reads.
        known: u32,
    },
    /// The file has a layout that only builds before the first release wrote.
    #[error(
        "{place} has file layout {found}, which no release wrote and this program does not read; export its documents with the build that wrote it and import them into a new store, or move it away and join the spaces again"
    )]
    OlderLayout {
        /// Path of the store.
        place: String,
        /// Layout version of the file.
        found: u32,
    },
    /// There is not enough disk space to open the store.
    #[error("no space left on the disk of {place}; free some and start again, no data is lost")]
    Full {
        /// Path of the store.
        place: String,
    },
    /// The disk reported an error.
    #[error(
        "disk I/O error on {place}: {why}; check the system log and the disk, then start again. If the \
         error persists, `starling verify --repair` recovers the readable data"
    )]
    Io {
        /// Path of the store.
        place: String,
        /// The error message from the operating system or redb.
        why: String,
    },
    /// The file is corrupt.
    #[error(
        "{place} is damaged: {why}; make a copy, then run `starling verify --repair` to recover the \
         readable data. Otherwise restore a backup, or move the file away and join the spaces again"
    )]
    Corrupt {
        /// Path of the store.
        place: String,
        /// Description of the corruption.
        why: String,
    },
}

impl OpenError {
    pub(crate) fn at(place: String, refusal: OpenFailure) -> Self {
        match refusal {
            OpenFailure::InUse => Self::AlreadyOpen { place },
            OpenFailure::Missing => Self::Missing { place },
            OpenFailure::NotAStore => Self::NotAStore { place },
            OpenFailure::Newer { found, known } => Self::Newer { place, found, known },
            OpenFailure::Older { found, known } => Self::Older { place, found, known },
            OpenFailure::OlderLayout { found } => Self::OlderLayout { place, found },
            OpenFailure::Disk(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
                Self::NotPermitted { place, source: error }
            }
            OpenFailure::Disk(error) => Self::at(place, OpenFailure::Store(crate::fault::io_error(&error))),
            OpenFailure::Store(StoreError::Full) => Self::Full { place },
            OpenFailure::Store(StoreError::Io(why)) => Self::Io { place, why },
            OpenFailure::Store(StoreError::Corrupt(why)) => Self::Corrupt { place, why },
        }
    }
}
