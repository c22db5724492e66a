//! The file layout: a header block, the WAL, then redb's pages.
//!
//! A medium without the header block comes from a release that had no WAL. Its redb pages start at byte 0, it keeps
//! that layout, and every commit goes directly to redb.

use std::io::Result as IoResult;
use std::ops::Bound;

use redb::{BackendError, StorageBackend};
use sha2::{Digest, Sha256};
use starling_crdt::store::StoreError;

use crate::fault::OpenFailure;
use crate::header::REDB_MAGIC;
use crate::image::BLOCK_BYTES;

/// Magic number of the header block.
const MAGIC: [u8; 8] = *b"starling";
/// Version of this layout.
const VERSION: u32 = 2;
/// Number of WAL segments.
pub(crate) const WAL_SEGMENTS: usize = 2;
/// Header size: magic, version, WAL blocks, and the first half of the SHA-256 of those fields.
const HEADER_BYTES: usize = 8 + 4 + 4 + 16;

/// Maximum WAL size in blocks (64 MiB). A file with a larger WAL is rejected.
pub(crate) const WAL_BLOCKS_MAX: u32 = 16 * 1024;

/// Positions of the WAL and redb's pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Layout {
    version: u32,
    /// WAL size in blocks. Zero for a store without a WAL.
    wal_blocks: u32,
}

impl Layout {
    /// Only redb's pages, with no header block or WAL.
    const PAGES_ONLY: Layout = Layout { version: VERSION, wal_blocks: 0 };

    /// Offset of the WAL's first block.
    pub(crate) const WAL_START: u64 = BLOCK_BYTES as u64;

    /// WAL size in bytes.
    pub(crate) fn wal_bytes(self) -> usize {
        self.wal_blocks as usize * BLOCK_BYTES
    }

    /// Returns true if the store has a WAL.
    pub(crate) fn has_wal(self) -> bool {
        self.wal_blocks > 0
    }

    /// Blocks per segment.
    pub(crate) fn segment_blocks(self) -> usize {
        self.wal_blocks as usize / WAL_SEGMENTS
    }

    /// Offset of redb's first page.
    pub(crate) fn pages_start(self) -> u64 {
        if self.has_wal() { Self::WAL_START + self.wal_bytes() as u64 } else { 0 }
    }

    /// Reads the layout. An unrecognised medium is treated as a plain redb file, which leaves the diagnosis to redb.
    pub(crate) fn read(backend: &dyn StorageBackend) -> Result<Self, OpenFailure> {
        let mut first = [0; HEADER_BYTES];
        let len = backend.len()?;
        if len < BLOCK_BYTES as u64 {
            return Ok(Self::PAGES_ONLY);
        }
        backend.read(0, &mut first)?;
        if first[..8] != MAGIC {
            return Ok(Self::PAGES_ONLY);
        }
        let number = |at: usize| u32::from_be_bytes([first[at], first[at + 1], first[at + 2], first[at + 3]]);
        let version = number(8);
        let wal_blocks = number(12);
        let found = Self { version, wal_blocks };
        if first != found.header_bytes() {
            return Err(StoreError::Corrupt("its first block is corrupt".to_owned()).into());
        }
        if version > VERSION {
            return Err(OpenFailure::Newer { found: version, known: VERSION });
        }
        if version < VERSION {
            return Err(OpenFailure::OlderLayout { found: version });
        }
        // The WAL is read into memory, and its length is untrusted input.
        if wal_blocks > WAL_BLOCKS_MAX || found.pages_start() > len {
            return Err(StoreError::Corrupt("its WAL length is invalid".to_owned()).into());
        }
        Ok(found)
    }

    /// Determines the layout of a damaged medium from its header block or, failing that, by searching for redb's first
    /// page.
    pub(crate) fn find(backend: &dyn StorageBackend) -> Result<Self, OpenFailure> {
        let damage = match Self::read(backend) {
            Err(OpenFailure::Store(damage)) => damage,
            found if !matches!(found, Ok(Self::PAGES_ONLY)) || begins_redb(backend, 0)? => return found,
            _ => StoreError::Corrupt("the offset of its pages is missing".to_owned()),
        };
        for wal_blocks in 1..=WAL_BLOCKS_MAX {
            let found = Self { version: VERSION, wal_blocks };
            if begins_redb(backend, found.pages_start())? {
                return Ok(found);
            }
        }
        Err(damage.into())
    }

    /// Initialises an empty medium. The WAL is zero-filled to allocate its disk space, so that a commit changes no file
    /// system metadata. Writes nothing if there is no WAL.
    pub(crate) fn create(backend: &dyn StorageBackend, wal_blocks: u32) -> Result<Self, OpenFailure> {
        let layout = Self { version: VERSION, wal_blocks };
        if layout == Self::PAGES_ONLY {
            return Ok(layout);
        }
        lock(backend)?;
        if backend.len()? > 0 {
            // Another process created the store first and has since exited.
            return Self::read(backend);
        }
        let write = || {
            backend.set_len(layout.pages_start())?;
            backend.write(Self::WAL_START, &vec![0; layout.wal_bytes()])?;
            backend.sync_data()?;
            layout.write(backend)
        };
        write().map_err(OpenFailure::Disk)?;
        Ok(layout)
    }

    /// Writes the header block and syncs.
    fn write(self, backend: &dyn StorageBackend) -> IoResult<()> {
        let mut first = vec![0; BLOCK_BYTES];
        first[..HEADER_BYTES].copy_from_slice(&self.header_bytes());
        backend.write(0, &first)?;
        Ok(backend.sync_data()?)
    }

    fn header_bytes(self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[..8].copy_from_slice(&MAGIC);
        bytes[8..12].copy_from_slice(&self.version.to_be_bytes());
        bytes[12..16].copy_from_slice(&self.wal_blocks.to_be_bytes());
        let digest = Sha256::digest(&bytes[..16]);
        bytes[16..].copy_from_slice(&digest[..16]);
        bytes
    }
}

/// Locks the medium's first byte to exclude other processes. redb later locks the whole medium, including this byte,
/// and releases both locks.
pub(crate) fn lock(backend: &dyn StorageBackend) -> Result<(), OpenFailure> {
    match backend.try_lock_range(Bound::Included(0), Bound::Included(0)) {
        Ok(true) | Err(BackendError::Unsupported) => Ok(()),
        Ok(false) => Err(OpenFailure::InUse),
        Err(BackendError::Io(error)) => Err(OpenFailure::Disk(error)),
        Err(other) => Err(OpenFailure::Disk(std::io::Error::other(other.to_string()))),
    }
}

/// Returns true if redb's magic number is at `start`.
fn begins_redb(backend: &dyn StorageBackend, start: u64) -> Result<bool, OpenFailure> {
    let mut magic = [0; REDB_MAGIC.len()];
    if backend.len()? < start + magic.len() as u64 {
        return Ok(false);
    }
    backend.read(start, &mut magic)?;
    Ok(magic == *REDB_MAGIC)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::LossyBackend;

    #[test]
    fn what_was_laid_out_is_found_again() {
        let disk = LossyBackend::new();
        let made = Layout::create(&disk, 3).unwrap();
        assert_eq!(Layout::read(&disk).unwrap(), made);
        assert_eq!((made.pages_start(), disk.contents().len()), (4 * 4096, 4 * 4096));
    }

    #[test]
    fn a_wal_longer_than_the_file_is_rejected_unread() {
        for wal_blocks in [3, WAL_BLOCKS_MAX + 1, u32::MAX] {
            let mut bytes = vec![0; 3 * BLOCK_BYTES];
            bytes[..HEADER_BYTES].copy_from_slice(&Layout { version: VERSION, wal_blocks }.header_bytes());
            let found = Layout::read(&LossyBackend::holding(&bytes));
            assert!(
                matches!(found, Err(OpenFailure::Store(StoreError::Corrupt(_)))),
                "{wal_blocks}: {found:?}"
            );
        }
    }

    #[test]
    fn a_medium_without_a_first_block_is_redbs() {
        for bytes in [&b""[..], b"short", &[7; 5000]] {
            let found = Layout::read(&LossyBackend::holding(bytes)).unwrap();
            assert_eq!((found, found.pages_start()), (Layout::PAGES_ONLY, 0));
        }
    }

    #[test]
    fn pages_are_found_without_the_first_block() {
        let disk = LossyBackend::new();
        let made = Layout::create(&disk, 3).unwrap();
        disk.write(made.pages_start(), &[REDB_MAGIC, &[0; 100][..]].concat()).unwrap();
        for damage in [&[1; 8][..], &[0; 64]] {
            disk.write(9, damage).unwrap();
            disk.write(0, damage).unwrap();
            assert_eq!(Layout::find(&disk).unwrap(), made);
        }
        disk.write(made.pages_start(), b"none").unwrap();
        assert!(matches!(Layout::find(&disk), Err(OpenFailure::Store(StoreError::Corrupt(_)))));
        let pages_only = LossyBackend::holding(&[REDB_MAGIC, &[0; 5000][..]].concat());
        assert_eq!(Layout::find(&pages_only).unwrap(), Layout::PAGES_ONLY);
    }

    #[test]
    fn a_corrupt_or_newer_header_is_distinguished_from_a_foreign_file() {
        let disk = LossyBackend::new();
        Layout::create(&disk, 3).unwrap();
        for at in 8..HEADER_BYTES {
            let mut bytes = disk.contents();
            bytes[at] ^= 1;
            let found = Layout::read(&LossyBackend::holding(&bytes));
            assert!(matches!(found, Err(OpenFailure::Store(StoreError::Corrupt(_)))), "byte {at}: {found:?}");
        }
        let mut bytes = disk.contents();
        bytes[..HEADER_BYTES].copy_from_slice(&Layout { version: VERSION + 1, wal_blocks: 3 }.header_bytes());
        let found = Layout::read(&LossyBackend::holding(&bytes));
        assert!(matches!(found, Err(OpenFailure::Newer { found: 3, known: VERSION })), "{found:?}");
    }
}
