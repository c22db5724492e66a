//! The medium under redb and the WAL, shared by successive redb handles.
//!
//! A redb handle is permanently unusable after any disk error, so the store opens a new one on the same medium.
//! [`Handle`] makes that safe. A retired handle can neither write nor read, because its pages may have been
//! overwritten. The medium's lock is held throughout, so no other process can open it between two handles.

use std::fmt;
use std::fs::File;
use std::io::{Error as IoError, ErrorKind, Result as IoResult};
use std::num::NonZeroU64;
use std::ops::Bound;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, RwLock};

use redb::{BackendError, StorageBackend};
use starling_crdt::base::locks::{lock, unpoisoned};

use crate::backend::LossyBackend;
use crate::check::ReadCheck;
use crate::image::{BLOCK_BYTES, Image};
use crate::layout::Layout;
use crate::pace::Throttle;
use crate::pages::Header;
use crate::platform;
use crate::reserve::{self, RESERVE_BYTES, Reserve};

/// Linux evicts only whole folios, which have up to this size.
const FOLIO_BYTES_MAX: u64 = 2 << 20;

/// Free bytes required before a commit is retried on a disk that was full. If too small, a commit fails halfway and
/// costs another recovery; if too large, a small disk never recovers.
const FREE_SPACE_PROBE_BYTES: u64 = 4 * 1024 * 1024;

/// Size limit of the in-memory overlay on a medium that refuses writes. Opening writes only the header and a few of
/// redb's metadata pages. Writes beyond the limit fail.
const OVERLAY_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The storage of one store. Closed when the last handle is dropped.
#[derive(Debug)]
pub(crate) struct Medium {
    backend: Box<dyn StorageBackend>,
    file: Option<OnFile>,
    pub(crate) reserve: Reserve,
}

/// File handles and path of a file-backed medium.
#[derive(Debug)]
pub(crate) struct OnFile {
    /// The file the backend uses.
    pub(crate) file: File,
    /// A second open of the same file, used only for WAL appends. Writes are durable when they return.
    pub(crate) wal: File,
    /// Its path.
    pub(crate) path: PathBuf,
}

impl Medium {
    pub(crate) fn new(backend: Box<dyn StorageBackend>, file: Option<OnFile>) -> Arc<Self> {
        let reserve = file.as_ref().map_or(Reserve::Nowhere, |file| Reserve::Beside(file.path.clone()));
        Arc::new(Self { backend, file, reserve })
    }

    pub(crate) fn simulated(disk: LossyBackend) -> Arc<Self> {
        Arc::new(Self { backend: Box::new(disk.clone()), file: None, reserve: Reserve::Simulated(disk) })
    }

    pub(crate) fn backend(&self) -> &dyn StorageBackend {
        self.backend.as_ref()
    }

    /// The file, if the medium is one.
    pub(crate) fn file(&self) -> Option<&OnFile> {
        self.file.as_ref()
    }

    fn pages(&self, layout: Layout) -> Pages<'_> {
        Pages { backend: self.backend(), start: layout.pages_start() }
    }

    /// Writes to the WAL durably.
    ///
    /// Linux reports a write-back error once per open file description. If the WAL and redb shared one, a checkpoint's
    /// sync could consume the error for a WAL block, and the commit that wrote the block would miss it. A write through
    /// the WAL's own descriptor also waits only for its own blocks, not for redb's.
    fn append_wal(&self, offset: u64, bytes: &[u8]) -> IoResult<()> {
        match &self.file {
            Some(on_file) => platform::write_durably(&on_file.wal, offset, bytes),
            None => {
                self.backend.write(offset, bytes)?;
                Ok(self.backend.sync_data()?)
            }
        }
    }

    /// Returns true if a full disk has free space again. Tests with a real write, because the reported free space
    /// ignores quotas. Always true for a medium that is not a file.
    pub(crate) fn has_free_space(&self) -> bool {
        let Some(on_file) = &self.file else {
            return true;
        };
        let mut path = on_file.path.clone().into_os_string();
        path.push(".room");
        let tried = File::create(&path).and_then(|mut file| reserve::fill(&mut file, FREE_SPACE_PROBE_BYTES));
        let removed = std::fs::remove_file(&path);
        tried.is_ok() && removed.is_ok()
    }

    /// Returns true if a checkpoint may need the reserve. A user's disk quota does not show here.
    pub(crate) fn is_nearly_full(&self) -> bool {
        match (&self.file, &self.reserve) {
            (Some(on_file), _) => rustix::fs::fstatvfs(&on_file.file)
                .is_ok_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) < RESERVE_BYTES),
            (None, Reserve::Simulated(disk)) => !disk.has_free_bytes(RESERVE_BYTES as usize),
            (None, _) => false,
        }
    }

    /// Evicts the file from the page cache. After a failed sync, Linux marks pages clean that never reached the disk,
    /// and the next handle must read the disk's real contents.
    pub(crate) fn evict_page_cache(&self) {
        if let Some(on_file) = &self.file {
            // Only a hint. If it is ignored, the next sync still reports any errors it can.
            platform::evict(&on_file.file, None);
        }
    }

    /// Like [`Self::evict_page_cache`], but keeps the pages of a file that the disk shows as closed cleanly. All of those
    /// were synced.
    pub(crate) fn evict_unless_clean(&self) {
        let Some(on_file) = &self.file else { return };
        let is_clean = Layout::read(self.backend()).is_ok_and(|layout| {
            platform::evict(&on_file.file, NonZeroU64::new(layout.pages_start() + 2 * FOLIO_BYTES_MAX));
            Header::read(self.backend(), layout.pages_start())
                .is_ok_and(|header| header.is_some_and(|it| it.is_clean))
        });
        if !is_clean {
            self.evict_page_cache();
        }
    }

    /// Evicts the WAL from the page cache. A bulk read or write caches it in folios of up to 2 MiB, and ext4 iterates
    /// over all blocks of a folio for each block that a commit writes.
    fn uncache_wal(&self, layout: Layout) {
        if let Some(on_file) = &self.file {
            let bytes = NonZeroU64::new(layout.pages_start());
            // Only a hint. If it is ignored, commits are slightly slower.
            platform::evict(&on_file.file, bytes);
        }
    }
}

impl Drop for Medium {
    fn drop(&mut self) {
        // There is no caller to report an error to, and closing the file releases the lock anyway.
        let _ = self.backend.close();
    }
}

/// The region of a medium that holds redb's pages.
#[derive(Clone, Copy)]
struct Pages<'a> {
    backend: &'a dyn StorageBackend,
    start: u64,
}

impl Pages<'_> {
    fn len(self) -> IoResult<u64> {
        Ok(self.backend.len()?.saturating_sub(self.start))
    }

    fn read(self, offset: u64, out: &mut [u8]) -> IoResult<()> {
        Ok(self.backend.read(self.start + offset, out)?)
    }

    fn set_len(self, len: u64) -> IoResult<()> {
        Ok(self.backend.set_len(self.start + len)?)
    }

    fn write(self, offset: u64, data: &[u8]) -> IoResult<()> {
        Ok(self.backend.write(self.start + offset, data)?)
    }
}

/// The destination of a handle's writes.
enum Writes {
    /// The medium.
    Direct,
    /// An in-memory overlay, for read-only use of a medium that refuses writes.
    /// A panic between two block copies leaves a partial write in memory, which redb's checksums detect.
    Beside(Box<Mutex<Beside>>),
}

/// An in-memory write overlay on a medium.
struct Beside {
    image: Image,
    /// Length of the medium's prefix that is still visible under the overlay.
    visible_len: u64,
    /// Set if the pages were not verified in advance.
    check: Option<ReadCheck>,
}

impl Beside {
    fn read(&mut self, medium: Pages<'_>, offset: u64, out: &mut [u8]) -> IoResult<()> {
        if offset.saturating_add(out.len() as u64) > self.image.len() {
            return Err(IoError::from(ErrorKind::UnexpectedEof));
        }
        let visible_bytes = self.visible_len.saturating_sub(offset).min(out.len() as u64);
        let (old, new) = out.split_at_mut(visible_bytes as usize);
        medium.read(offset, old)?;
        new.fill(0);
        self.image.copy_written_into(offset, out);
        self.check.as_mut().map_or(Ok(()), |check| check.verify(offset, out)).map_err(IoError::other)
    }

    fn write(&mut self, medium: Pages<'_>, offset: u64, data: &[u8]) -> IoResult<()> {
        let missing = self.image.missing(offset, data.len());
        if (self.image.blocks() + missing.len()) * BLOCK_BYTES > OVERLAY_BYTES_MAX {
            return Err(IoError::from(ErrorKind::StorageFull));
        }
        // The image holds whole blocks, so first fill each new block from the medium.
        let len = self.image.len();
        for block in missing {
            let start = block * BLOCK_BYTES as u64;
            let visible_bytes = self.visible_len.saturating_sub(start).min(BLOCK_BYTES as u64) as usize;
            let mut bytes = [0; BLOCK_BYTES];
            medium.read(start, &mut bytes[..visible_bytes])?;
            self.image.write(start, &bytes);
        }
        self.image.resize(len);
        self.image.write(offset, data);
        self.check.iter_mut().for_each(|check| check.overwritten(offset, data.len()));
        Ok(())
    }

    fn resize(&mut self, len: u64) {
        self.image.resize(len);
        self.visible_len = self.visible_len.min(len);
    }
}

/// A handle's permissions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Access {
    /// No access: the handle has been replaced.
    Nothing,
    /// Read.
    Read,
    /// Read and write.
    #[default]
    ReadAndWrite,
}

/// The storage backend of one redb handle. redb's offsets are relative to its first page, which follows the WAL. The
/// store accesses the WAL through separate methods.
#[derive(Clone)]
pub(crate) struct Handle {
    medium: Arc<Medium>,
    layout: Layout,
    writes: Arc<Writes>,
    access: Arc<RwLock<Access>>,
    pace: Arc<Throttle>,
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handle").field("medium", &self.medium).finish_non_exhaustive()
    }
}

impl Handle {
    /// A handle that reads and writes the medium.
    pub(crate) fn direct(medium: &Arc<Medium>, layout: Layout) -> Self {
        Self::new(medium, layout, Writes::Direct)
    }

    /// A handle that reads the medium and keeps its writes in memory.
    pub(crate) fn overlay(medium: &Arc<Medium>, layout: Layout, check: Option<ReadCheck>) -> IoResult<Self> {
        let mut overlay = Beside { image: Image::default(), visible_len: medium.pages(layout).len()?, check };
        overlay.image.resize(overlay.visible_len);
        Ok(Self::new(medium, layout, Writes::Beside(Box::new(Mutex::new(overlay)))))
    }

    fn new(medium: &Arc<Medium>, layout: Layout, writes: Writes) -> Self {
        let medium = Arc::clone(medium);
        let writes = Arc::new(writes);
        Self { medium, layout, writes, access: Arc::default(), pace: Arc::default() }
    }

    fn pages(&self) -> Pages<'_> {
        self.medium.pages(self.layout)
    }

    /// The throttle for redb's writes.
    pub(crate) fn pace(&self) -> &Arc<Throttle> {
        &self.pace
    }

    /// Positions of the WAL and redb's pages.
    pub(crate) fn layout(&self) -> Layout {
        self.layout
    }

    /// Reads from offset `at` of the WAL.
    pub(crate) fn read_wal(&self, at: usize, out: &mut [u8]) -> IoResult<()> {
        if out.is_empty() {
            return Ok(());
        }
        self.with(Access::Read, || Ok(self.medium.backend.read(Layout::WAL_START + at as u64, out)?))
    }

    /// Writes durably at offset `at` of the WAL.
    pub(crate) fn append_wal(&self, at: usize, bytes: &[u8]) -> IoResult<()> {
        let offset = Layout::WAL_START + at as u64;
        self.with(Access::ReadAndWrite, || self.medium.append_wal(offset, bytes))
    }

    /// Writes each piece at its WAL offset, then syncs the whole medium.
    pub(crate) fn rewrite_wal(&self, pieces: &[(usize, Vec<u8>)]) -> IoResult<()> {
        self.with(Access::ReadAndWrite, || {
            for (at, bytes) in pieces {
                self.medium.backend.write(Layout::WAL_START + *at as u64, bytes)?;
            }
            if !pieces.is_empty() {
                self.medium.backend.sync_data()?;
                self.medium.uncache_wal(self.layout);
            }
            Ok(())
        })
    }

    /// Changes the handle's permissions, after waiting for operations in progress.
    pub(crate) fn allow(&self, access: Access) {
        *unpoisoned(self.access.write()) = access;
    }

    /// Runs `work` if the handle has the `needed` access. The access cannot change until `work` returns.
    fn with<T>(&self, needed: Access, work: impl FnOnce() -> IoResult<T>) -> IoResult<T> {
        let access = unpoisoned(self.access.read());
        if *access < needed {
            return Err(IoError::other("the handle was replaced"));
        }
        work()
    }
}

impl StorageBackend for Handle {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.with(Access::Read, || match &*self.writes {
            Writes::Direct => self.pages().len(),
            Writes::Beside(overlay) => Ok(lock(overlay).image.len()),
        })?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.with(Access::Read, || match &*self.writes {
            Writes::Direct => self.pages().read(offset, out),
            Writes::Beside(overlay) => lock(overlay).read(self.pages(), offset, out),
        })?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.with(Access::ReadAndWrite, || match &*self.writes {
            Writes::Direct => self.pages().set_len(len),
            Writes::Beside(overlay) => {
                lock(overlay).resize(len);
                Ok(())
            }
        })?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.with(Access::ReadAndWrite, || match &*self.writes {
            Writes::Direct => self.pace.sync(|| Ok(self.medium.backend.sync_data()?)),
            Writes::Beside(_) => Ok(()),
        })?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.with(Access::ReadAndWrite, || match &*self.writes {
            Writes::Direct => {
                self.pages().write(offset, data)?;
                self.pace.wrote(data.len(), || Ok(self.medium.backend.sync_data()?))
            }
            Writes::Beside(overlay) => lock(overlay).write(self.pages(), offset, data),
        })?)
    }

    // `close` is left at its default, which does nothing: the medium outlives its handles.

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.medium.backend.try_lock_range(start, end)
    }

    fn try_lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.medium.backend.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.medium.backend.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.medium.backend.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.medium.backend.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.medium.backend.query_lock_range(start, end)
    }
}
