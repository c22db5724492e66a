//! Starling's on-disk store: the `Store` trait of `starling_crdt`, implemented with a write-ahead log (WAL) and redb.
//!
//! **This crate is internal to Starling and has no stable API.** Any release may change it. Applications use
//! `starling-node` or `starling-api`.
//!
//! The store runs on a file ([`RedbStore::open`]) or on any [`redb::StorageBackend`] ([`RedbStore::with_backend`]).
//! Batches are atomic, and durable once a commit returns `Ok`. Reads never wait for a successful write. If the disk
//! refuses a write, that commit fails, reads continue, and the store recovers automatically when the disk does.
//! Corruption causes an error, never a panic: every page's checksum is verified before it is used.
//!
//! The store does not interpret rows. The core verifies history again on load, because redb does not verify checksums
//! on every read.
//!
//! Terms used in this crate:
//!
//! - The *medium* is the file or backend. It holds a header block, the WAL and redb's pages (`layout`).
//! - A *handle* is one opening of the medium by redb. redb cannot continue after a disk error, so the store then
//!   replaces the handle (`medium`).
//! - A *generation* is one handle together with its WAL state (`generation`).
//! - The WAL has two *segments*. Commits go to the *active* one. When that is full it is *frozen*, and a *checkpoint*
//!   writes it to redb (`wal`).
//! - The *WAL overlay* holds the rows of both segments in memory. Reads merge it with redb's tables (`seen`).

pub mod backend;

mod check;
mod checkpoint;
mod fault;
mod generation;
mod header;
mod image;
mod layout;
mod medium;
mod open;
mod pace;
mod pages;
mod platform;
mod read_only;
mod reserve;
mod salvage;
mod seen;
mod store;
mod tables;
mod wal;
mod write;

pub use checkpoint::Checkpointing;
pub use open::{OpenError, StoreOptions, WhenMissing};
pub use reserve::RESERVE_BYTES;
pub use salvage::{Copied, Salvage};
pub use store::RedbStore;

/// The newest table schema version. A store gets it in the commit that writes the row
/// [`NEEDS_0_9_KEY`](starling_crdt::store::tables::NEEDS_0_9_KEY), so that a host can roll back until then.
pub const SCHEMA_VERSION: u32 = 2;

/// The version of any other store, with the same tables. Version 0 had longer keys and delta records.
pub const SCHEMA_VERSION_MIN: u32 = 1;

/// WAL size of a new store, in bytes, as a multiple of 4 KiB. Each half is checkpointed into redb when it is full,
/// which slows concurrent commits. A smaller WAL needs more frequent checkpoints; a larger one takes longer to replay
/// at startup and uses more memory.
pub const WAL_BYTES: usize = 4 * 1024 * 1024;

/// Size of redb's page cache, in bytes. An idle node must stay under 60 MiB in total. If the cache is too small, a
/// random read costs a system call and a copy; if too large, it outgrows the documents it serves. Two caches exist
/// briefly while a failed handle is replaced.
pub const CACHE_BYTES: usize = 8 * 1024 * 1024;
