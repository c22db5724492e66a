//! The error for a pipe in the place of a file that a node reads more than once.

use std::io;
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;

/// Fails if nothing was `read` because the path is a pipe.
pub(crate) fn check(path: &Path, read: &[u8]) -> io::Result<()> {
    if read.is_empty() && path.metadata().is_ok_and(|found| found.file_type().is_fifo()) {
        return Err(io::Error::other("it is a pipe, and a node reads it more than once; use a regular file"));
    }
    Ok(())
}
