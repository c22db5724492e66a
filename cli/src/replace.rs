//! Atomic replacement of a file.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::AsFd;

use rustix::fs::{AtFlags, Mode, OFlags, openat, renameat, unlinkat};

/// Lets `write` fill the new file `temporary`, and renames that to `name`. It follows no symbolic link. For durability,
/// `write` must sync the file, and the caller the directory.
pub(crate) fn replace_file(
    directory: &impl AsFd,
    (temporary, name): (&OsStr, &OsStr),
    mode: Mode,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    create_temporary(directory, temporary, mode, write)?;
    Ok(renameat(directory, temporary, directory, name)
        .inspect_err(|_| _ = unlinkat(directory, temporary, AtFlags::empty()))?)
}

/// The first half of [`replace_file`]. Returns the open file.
pub(crate) fn create_temporary(
    directory: &impl AsFd,
    name: &OsStr,
    mode: Mode,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<File> {
    // A crash may have left one, and a failure must leave none, because the disk may be full.
    let remove = || _ = unlinkat(directory, name, AtFlags::empty());
    remove();
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    let mut file = File::from(openat(directory, name, flags, mode)?);
    write(&mut file).inspect_err(|_| remove()).map(|()| file)
}
