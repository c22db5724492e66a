//! File operations on the data directory: creation, permissions, atomic file replacement, disk usage and free space.

use std::{
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _},
    path::Path,
};

/// The store's file in the data directory.
pub const STORE_FILE: &str = "store.redb";
/// The unit of `st_blocks`, independent of the file system's block size.
const BLOCK_BYTES: u64 = 512;

/// Creates a directory and its missing parents with mode 0700, and makes each new entry durable.
pub(crate) fn create(directory: &Path) -> io::Result<()> {
    let directory = std::path::absolute(directory)?;
    let missing = directory.ancestors().take_while(|path| !path.exists()).count();
    DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
    directory.ancestors().skip(1).take(missing).try_for_each(|parent| match File::open(parent) {
        // A directory that can be written but not read cannot be synced.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        opened => opened?.sync_all(),
    })
}

/// A file's disk usage. It is less than the length for a sparse file such as the store.
#[must_use]
pub fn bytes_on_disk(file: &std::fs::Metadata) -> u64 {
    file.blocks().saturating_mul(BLOCK_BYTES)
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

/// Returns true if the directory's disk has room for a commit, and takes a write.
pub(crate) fn is_writable(directory: &Path) -> bool {
    /// The room that the store needs after a full disk.
    const ROOM_BYTES: u64 = 4 << 20;

    let path = directory.join(".write-test");
    let has_room = free_bytes(directory).is_none_or(|free| free >= ROOM_BYTES);
    let is_written =
        has_room && std::fs::write(&path, [1]).and_then(|()| std::fs::File::open(&path)?.sync_all()).is_ok();
    std::fs::remove_file(&path).ok();
    is_written
}

/// Atomically and durably replaces a file that only its owner may read.
pub(crate) fn replace_file(
    directory: &Path,
    name: &str,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let temporary = directory.join(format!("{name}.new"));
    let replace = || {
        let mut file =
            File::options().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
        write(&mut file)?;
        file.sync_all()?;
        fs::rename(&temporary, directory.join(name))?;
        File::open(directory)?.sync_all()
    };
    // Remove a partial file, because the disk may be full.
    replace().inspect_err(|_| drop(fs::remove_file(&temporary)))
}

/// Returns true if `fsGroup` has given the group access to a file that this user can protect again. It is recognized by
/// the setgid bit that it puts on the directory.
pub(crate) fn is_widened_by_fs_group(directory: &Path, file: &fs::Metadata) -> bool {
    const SETGID: u32 = 0o2000;
    let user = rustix::process::geteuid();
    file.is_file()
        && file.mode() & 0o777 == 0o660
        && (user.is_root() || user.as_raw() == file.uid())
        && fs::metadata(directory)
            .is_ok_and(|volume| volume.mode() & SETGID != 0 && volume.gid() == file.gid())
}

/// Removes the group access that Kubernetes' `fsGroup` adds to every file whenever it mounts a volume.
///
/// A key that is exposed in any other way, or belongs to another user, is still refused when it is loaded.
pub(crate) fn undo_fs_group(directory: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path();
        if entry.metadata().is_ok_and(|file| is_widened_by_fs_group(directory, &file))
            && fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).is_ok()
        {
            tracing::info!(event = "file_mode_restored", path = %path.display(), "removed group access");
        }
    }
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
