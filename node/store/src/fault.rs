//! Conversion of redb errors and panics into store errors and open failures.

use std::io::{Error as IoError, ErrorKind};
use std::panic::{AssertUnwindSafe, catch_unwind};

use starling_crdt::store::StoreError;

/// Converts a redb error into a `StoreError`.
pub(crate) fn store_error(error: impl Into<redb::Error>) -> StoreError {
    match error.into() {
        redb::Error::Io(error) => io_error(&error),
        redb::Error::PreviousIo => StoreError::Io("an earlier error made it unusable".to_owned()),
        redb::Error::DatabaseClosed => StoreError::Io("the store was closed".to_owned()),
        redb::Error::Unsupported => StoreError::Io("an operation is not supported".to_owned()),
        redb::Error::ValueTooLarge(bytes) => {
            StoreError::Io(format!("a value of {bytes} bytes exceeds the store's limit"))
        }
        // The remaining errors mean that tables, pages or locks are not as this crate left them.
        other => StoreError::Corrupt(other.to_string()),
    }
}

/// Converts an I/O error into a `StoreError`.
pub(crate) fn io_error(error: &IoError) -> StoreError {
    if let Some(found) = error.get_ref().and_then(|inner| inner.downcast_ref::<StoreError>()) {
        return found.clone();
    }
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge => StoreError::Full,
        _ => StoreError::Io(error.to_string()),
    }
}

/// Runs `work` and turns a panic into [`StoreError::Corrupt`]: a damaged file can violate many of redb's assertions.
///
/// Unwind safety: after an error, callers discard the redb handle and keep no other state that `work` could have left
/// half updated.
pub(crate) fn catch_panic<T>(work: impl FnOnce() -> Result<T, StoreError>) -> Result<T, StoreError> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        let why = panic
            .downcast_ref::<&str>()
            .map(|text| (*text).to_owned())
            .or_else(|| panic.downcast_ref::<String>().cloned())
            .unwrap_or_else(|| "no reason given".to_owned());
        Err(StoreError::Corrupt(format!("a page is corrupt ({why})")))
    })
}

/// The reason a medium could not be opened. [`crate::OpenError`] adds the path and advice.
#[derive(Debug)]
pub(crate) enum OpenFailure {
    InUse,
    Missing,
    NotAStore,
    Newer { found: u32, known: u32 },
    Older { found: u32, known: u32 },
    OlderLayout { found: u32 },
    Disk(IoError),
    Store(StoreError),
}

impl From<StoreError> for OpenFailure {
    fn from(error: StoreError) -> Self {
        OpenFailure::Store(error)
    }
}

impl From<redb::BackendError> for OpenFailure {
    fn from(error: redb::BackendError) -> Self {
        OpenFailure::Disk(error.into())
    }
}

impl From<redb::DatabaseError> for OpenFailure {
    fn from(error: redb::DatabaseError) -> Self {
        match error {
            redb::DatabaseError::DatabaseAlreadyOpen => OpenFailure::InUse,
            redb::DatabaseError::UpgradeRequired(_) => OpenFailure::NotAStore,
            redb::DatabaseError::Storage(redb::StorageError::Io(error)) => match error.kind() {
                // redb uses this kind only for a missing magic number.
                ErrorKind::InvalidData => OpenFailure::NotAStore,
                _ => OpenFailure::Disk(error),
            },
            other => OpenFailure::Store(store_error(other)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_distinguished_from_a_broken_one() {
        let error = |kind| store_error(redb::StorageError::Io(IoError::from(kind)));
        assert_eq!(error(ErrorKind::StorageFull), StoreError::Full);
        assert_eq!(error(ErrorKind::QuotaExceeded), StoreError::Full);
        assert!(matches!(error(ErrorKind::Other), StoreError::Io(_)));
        assert!(matches!(store_error(redb::StorageError::PreviousIo), StoreError::Io(_)));
        let corrupt = redb::StorageError::Corrupted("x".to_owned());
        assert!(matches!(store_error(corrupt), StoreError::Corrupt(_)));
    }

    #[test]
    fn a_panic_becomes_an_error() {
        let contained = catch_panic::<()>(|| panic!("page {}", 7));
        assert_eq!(contained, Err(StoreError::Corrupt("a page is corrupt (page 7)".to_owned())));
    }
}
