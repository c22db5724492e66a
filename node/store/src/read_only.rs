//! A redb backend for reading a store whose file cannot be opened for writing, as on a disk that has become read-only.

use std::fs::File;
use std::io::ErrorKind;
use std::ops::Bound;
use std::path::Path;

use redb::backends::FileBackend;
use redb::{BackendError, StorageBackend};

/// Takes shared locks in place of exclusive ones, which need write access. They still exclude a writer.
#[derive(Debug)]
pub(crate) struct ReadOnlyFile(FileBackend);

impl ReadOnlyFile {
    /// Opens a file that can be read but not written. Returns `None` for any other.
    pub(crate) fn open(path: &Path) -> Option<Self> {
        let refusal = File::options().read(true).write(true).open(path).err()?.kind();
        let is_read_only = matches!(refusal, ErrorKind::ReadOnlyFilesystem | ErrorKind::PermissionDenied);
        let file = (is_read_only && path.is_file()).then(|| File::open(path))?.ok()?;
        Some(Self(FileBackend::new(file)))
    }
}

impl StorageBackend for ReadOnlyFile {
    fn len(&self) -> Result<u64, BackendError> {
        self.0.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.0.read(offset, out)
    }

    fn set_len(&self, _: u64) -> Result<(), BackendError> {
        Err(BackendError::Io(ErrorKind::ReadOnlyFilesystem.into()))
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, _: u64, _: &[u8]) -> Result<(), BackendError> {
        Err(BackendError::Io(ErrorKind::ReadOnlyFilesystem.into()))
    }

    fn close(&self) -> Result<(), BackendError> {
        self.0.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.0.try_lock_shared_range(start, end)
    }

    fn try_lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.0.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.0.lock_shared_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.0.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.0.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.0.query_lock_range(start, end)
    }
}

#[cfg(test)]
mod tests {
    use starling_crdt::base::id::StoreId;

    use super::*;
    use crate::fault::OpenFailure;
    use crate::layout::lock;
    use crate::{OpenError, RedbStore, StoreOptions};

    #[test]
    fn a_reader_without_write_access_and_a_writer_exclude_each_other() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("store");
        let reader = || ReadOnlyFile(FileBackend::new(File::open(&path).unwrap()));
        let writer = RedbStore::open(&path, StoreOptions::create(StoreId([1; 16]))).unwrap();
        assert!(ReadOnlyFile::open(&path).is_none());
        assert!(matches!(lock(&reader()), Err(OpenFailure::InUse)));
        drop(writer);
        let reading = reader();
        assert!(lock(&reading).is_ok());
        assert!(matches!(
            RedbStore::open(&path, StoreOptions::existing()),
            Err(OpenError::AlreadyOpen { .. })
        ));
    }
}
