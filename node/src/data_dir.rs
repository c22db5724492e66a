//! File names and disk usage of a data directory.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

/// The store's file in the data directory.
pub const STORE_FILE: &str = "store.redb";
/// Unit in which the system counts the blocks of a file, whatever the file system's own is.
const BLOCK_BYTES: u64 = 512;

/// What a file takes of the disk: less than its length where it has holes, as a store's has.
#[must_use]
pub fn bytes_on_disk(file: &std::fs::Metadata) -> u64 {
    std::os::unix::fs::MetadataExt::blocks(file).saturating_mul(BLOCK_BYTES)
}

/// Disk usage of the store in `directory`; 0 if it has none.
pub(crate) fn store_bytes(directory: &Path) -> u64 {
    std::fs::metadata(directory.join(STORE_FILE)).map_or(0, |metadata| bytes_on_disk(&metadata))
}

/// Bytes available to this user on the store's file system, if known.
pub(crate) fn free_bytes(directory: &Path) -> Option<u64> {
    let found = rustix::fs::statvfs(directory.join(STORE_FILE)).ok()?;
    Some(found.f_bavail.saturating_mul(found.f_frsize))
}

/// Atomically and durably replaces a file that only its owner may read.
pub(crate) fn replace_file(directory: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let temporary = directory.join(format!("{name}.new"));
    let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(temporary, directory.join(name))?;
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holes_of_a_file_take_nothing_of_the_disk() {
        let file = tempfile::tempfile().expect("a file");
        file.set_len(64 * 1024 * 1024).expect("a hole");
        assert!(bytes_on_disk(&file.metadata().expect("metadata")) < 1024 * 1024);
    }
}
