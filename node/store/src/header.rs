//! Checks redb's header before redb opens the file, to recognise a database and one whose creation a crash interrupted.

use std::io::Result as IoResult;

use redb::StorageBackend;

/// Size of the header that redb writes on creation. The magic number is written last.
const REDB_HEADER_BYTES: usize = 512;
/// The magic number.
pub(crate) const REDB_MAGIC: &[u8; REDB_MAGIC_BYTES] = b"redb\x1a\x0a\xa9\x0d\x0a";
const REDB_MAGIC_BYTES: usize = 9;
/// Upper bound on the size of a newly created file. redb starts with less than 2 MiB.
const CREATION_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Returns true if there is a header with redb's magic number at `start`.
pub(crate) fn has_magic(backend: &dyn StorageBackend, start: u64) -> IoResult<bool> {
    let mut magic = [0; REDB_MAGIC_BYTES];
    if backend.len()?.saturating_sub(start) >= REDB_HEADER_BYTES as u64 {
        backend.read(start, &mut magic)?;
    }
    Ok(magic == *REDB_MAGIC)
}

/// Returns true if the bytes from `start` are a redb file whose creation was interrupted by a crash: the magic number,
/// which is written last, is blank, and so is everything after the header.
pub(crate) fn creation_was_interrupted(backend: &dyn StorageBackend, start: u64) -> IoResult<bool> {
    let len = backend.len()?.saturating_sub(start);
    if len == 0 || len > CREATION_BYTES_MAX {
        return Ok(false);
    }
    let mut bytes = vec![0; len as usize];
    backend.read(start, &mut bytes)?;
    let blank = |bytes: &[u8]| bytes.iter().all(|byte| *byte == 0);
    let magic = &bytes[..REDB_MAGIC_BYTES.min(bytes.len())];
    let after_header = bytes.get(REDB_HEADER_BYTES..).unwrap_or_default();
    Ok(blank(magic) && blank(after_header))
}
