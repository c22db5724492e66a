//! The file operations that differ between Linux and macOS.

use std::fs::File;
use std::io::Result as IoResult;
use std::num::NonZeroU64;
use std::os::unix::fs::FileExt as _;

/// The flags with which to open a file for [`write_durably`]. rustix's `OFlags::DSYNC` is `O_SYNC`, which also waits
/// for the file's timestamps.
pub(crate) const DURABLE_FLAGS: i32 = libc::O_DSYNC;

/// Writes to a file that was opened with [`DURABLE_FLAGS`], and returns once the bytes survive a power cut.
pub(crate) fn write_durably(file: &File, offset: u64, bytes: &[u8]) -> IoResult<()> {
    file.write_all_at(bytes, offset)?;
    // On macOS only `F_FULLFSYNC` empties the drive's cache. The standard library's syncs use it.
    if cfg!(target_vendor = "apple") { file.sync_data() } else { Ok(()) }
}

/// Evicts a file's first bytes, or all, from the page cache. It is only a hint, and only Linux needs it.
pub(crate) fn evict(file: &File, bytes: Option<NonZeroU64>) {
    #[cfg(target_os = "linux")]
    let _ = rustix::fs::fadvise(file, 0, bytes, rustix::fs::Advice::DontNeed);
    #[cfg(not(target_os = "linux"))]
    let _ = (file, bytes);
}
