//! Reserved disk space for commits that free space on a full disk.
//!
//! redb is copy-on-write: even a deletion writes new pages before it frees the old ones. On a full disk nothing could
//! ever be deleted. A running node therefore keeps a ballast file next to its store. On a nearly full disk, a
//! space-freeing commit removes the file. Before the next ordinary commit, the store checkpoints the WAL and recreates
//! the file, as large as possible, so that ordinary commits cannot consume the reserve.
//!
//! Leaving a space and compaction are such commits. If the disk fills again before the file is back, the operator must
//! free space before a start on XFS, or before a compaction on btrfs. Removing the file frees nothing while a file
//! system snapshot holds it.
//!
//! A simulated disk also has a reserve. Other backends have none.

use std::fs::{File, Metadata, OpenOptions};
use std::io::{Result as IoResult, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;
use twox_hash::XxHash3_128;

use crate::backend::LossyBackend;

/// Size of the disk space reserve, in bytes. Checkpointing a WAL full of scattered single writes was measured to need
/// 12 MiB, and delta compaction needs 2 MiB at a time. If too small, a full store stays full; if too large, small disks
/// lose capacity.
pub const RESERVE_BYTES: u64 = 16 * 1024 * 1024;
/// Smallest useful reserve.
const RESERVE_BYTES_MIN: u64 = RESERVE_BYTES / 16;

/// The location of the reserve.
#[derive(Debug)]
pub(crate) enum Reserve {
    /// A file next to the store. Holds the path of the store itself.
    Beside(PathBuf),
    Simulated(LossyBackend),
    Nowhere,
}

impl Reserve {
    /// Reserves up to [`RESERVE_BYTES`], as far as free space allows.
    pub(crate) fn replenish(&self) {
        match self {
            Self::Beside(store) => replenish(store),
            Self::Simulated(disk) => disk.fill_reserve(RESERVE_BYTES as usize),
            Self::Nowhere => {}
        }
    }

    /// Frees the reserve. Returns true if there was one.
    pub(crate) fn release(&self) -> bool {
        match self {
            Self::Beside(store) => std::fs::remove_file(reserve_path(store)).is_ok(),
            Self::Simulated(disk) => disk.free_reserve(),
            Self::Nowhere => false,
        }
    }
}

fn reserve_path(store: &Path) -> PathBuf {
    let mut path = store.as_os_str().to_owned();
    path.push(".reserve");
    path.into()
}

fn replenish(store: &Path) {
    let path = reserve_path(store);
    if path.metadata().is_ok_and(|known| allocated(&known) >= RESERVE_BYTES) {
        return;
    }
    let mut bytes = RESERVE_BYTES;
    while bytes >= RESERVE_BYTES_MIN && make(&path, bytes).is_err() {
        // The store works without a reserve until its disk is full.
        let _ = std::fs::remove_file(&path);
        bytes /= 2;
    }
}

fn make(path: &Path, bytes: u64) -> IoResult<()> {
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    match fallocate(&file, FallocateFlags::empty(), 0, bytes) {
        Ok(()) if allocated(&file.metadata()?) >= bytes => Ok(()),
        // ZFS reports success but leaves the file sparse.
        Ok(()) | Err(Errno::OPNOTSUPP | Errno::NOSYS) => fill(&mut file, bytes),
        Err(error) => Err(error.into()),
    }
}

fn allocated(file: &Metadata) -> u64 {
    file.blocks().saturating_mul(512)
}

/// Durably writes incompressible data: zeros would take no space on a compressing file system.
pub(crate) fn fill(file: &mut File, bytes: u64) -> IoResult<()> {
    let words: Vec<_> =
        (0..bytes / 16).map(|index| XxHash3_128::oneshot(&index.to_le_bytes()).to_le_bytes()).collect();
    file.write_all(words.as_flattened())?;
    file.sync_data()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_is_allocated_until_released() {
        let directory = tempfile::tempdir().unwrap();
        let store = directory.path().join("store.redb");
        let reserve = Reserve::Beside(store.clone());
        assert!(!reserve.release());
        for _ in 0..2 {
            reserve.replenish();
            let known = reserve_path(&store).metadata().unwrap();
            assert_eq!(known.len(), RESERVE_BYTES);
            assert!(known.blocks() * 512 >= RESERVE_BYTES, "{} blocks", known.blocks());
        }
        assert!(reserve.release() && !reserve_path(&store).exists());
    }

    #[test]
    fn a_sparse_reserve_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let store = directory.path().join("store.redb");
        File::create(reserve_path(&store)).unwrap().set_len(RESERVE_BYTES).unwrap();
        replenish(&store);
        assert!(allocated(&reserve_path(&store).metadata().unwrap()) >= RESERVE_BYTES);
    }

    #[test]
    fn filler_does_not_repeat() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        fill(file.as_file_mut(), 8_192).unwrap();
        let bytes = std::fs::read(file.path()).unwrap();
        assert_eq!(std::collections::BTreeSet::from_iter(bytes.chunks(8)).len(), 1_024);
    }
}
