//! `RedbStore`, the implementation of the `Store` trait, with one writer and many readers.
//!
//! redb cannot continue after a disk error, so the store then replaces its redb handle.

mod rewrite;

use std::fs::{File, OpenOptions};
use std::io::{Error as IoError, ErrorKind};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::{Arc, Mutex, RwLock};

use redb::StorageBackend;
use redb::backends::FileBackend;
use starling_crdt::base::id::StoreId;
use starling_crdt::base::locks::{lock, unpoisoned};
use starling_crdt::store::{KeyRange, Row, Store, StoreError, StoreRead, Table, WriteBatch};

use crate::backend::LossyBackend;
use crate::checkpoint::Checkpointing;
use crate::fault::{OpenFailure, catch_panic};
use crate::generation::{Generation, OpenSettings};
use crate::image::BLOCK_BYTES;
use crate::layout::WAL_BLOCKS_MAX;
use crate::medium::{Medium, OnFile};
use crate::open::{OpenError, StoreOptions, WhenMissing};
use crate::platform;
use crate::read_only::ReadOnlyFile;
use crate::salvage::Salvage;
use crate::wal::OnDamage;

/// Maximum attempts per read. A read is retried only after its handle was replaced, which a slow reader may see several
/// times. Beyond this limit the disk is failing too often for retries to help.
const READ_ATTEMPTS: usize = 64;

/// A [`Store`] backed by redb. Dropping it closes the file once reads in flight have finished; readers that outlive it
/// get errors.
pub struct RedbStore {
    shared: Arc<Shared>,
    /// Set when the last commit failed on a full disk. The next commit first probes for free space.
    full: bool,
    /// Set when the reserve was released for a space-freeing commit.
    reserve_released: bool,
}

/// State shared by the writer and the readers.
struct Shared {
    id: StoreId,
    medium: Arc<Medium>,
    settings: OpenSettings,
    /// `None` once the store is closed.
    current: RwLock<Option<Arc<Generation>>>,
    /// Held during a commit and during recovery. A reader takes it only after a failed read, to find or open a new
    /// handle. The value counts the reads that hit a disk error since the last successful commit.
    writing: Mutex<u64>,
}

impl RedbStore {
    /// Opens the store in the file `path`, with mode 0600 if it is created.
    ///
    /// # Errors
    /// [`OpenError`], whose message is written for an operator.
    pub fn open(path: &Path, options: StoreOptions) -> Result<Self, OpenError> {
        let place = path.display().to_string();
        let existed = path.exists();
        let file = open_file(path, options.when_missing, &place)?;
        let disk = |error| OpenError::at(place.clone(), OpenFailure::Disk(error));
        let wal = open_wal(path, &file).map_err(disk)?;
        let opened = file.metadata().map_err(disk)?;
        let store = Self::on_file(OnFile { file, wal, path: path.to_owned() }, options)?;
        // Another process may have replaced the file before this one got the lock. Commits to it would be lost.
        let current = path.metadata().map_err(disk)?;
        if (current.dev(), current.ino()) != (opened.dev(), opened.ino()) {
            return Err(OpenError::AlreadyOpen { place });
        }
        if !existed {
            // Sync the directory so that the new file's name also survives a crash.
            let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
            File::open(directory.unwrap_or(Path::new("."))).and_then(|file| file.sync_all()).map_err(disk)?;
        }
        Ok(store)
    }

    /// Opens the store on any backend.
    ///
    /// # Errors
    /// [`OpenError`], with "the backend" as the place.
    pub fn with_backend(backend: impl StorageBackend, options: StoreOptions) -> Result<Self, OpenError> {
        Self::on_medium(Medium::new(Box::new(backend), None), options, "the backend".to_owned())
    }

    /// Opens the store on a simulated disk, with support for a space reserve.
    ///
    /// # Errors
    /// As [`Self::with_backend`].
    pub fn simulated(disk: LossyBackend, options: StoreOptions) -> Result<Self, OpenError> {
        Self::on_medium(Medium::simulated(disk), options, "the backend".to_owned())
    }

    fn on_file(on_file: OnFile, options: StoreOptions) -> Result<Self, OpenError> {
        let place = on_file.path.display().to_string();
        let refused = |failure| OpenError::at(place.clone(), failure);
        let backend = on_file.file.try_clone().map_err(|error| refused(OpenFailure::Disk(error)))?;
        Self::on_medium(Medium::new(Box::new(FileBackend::new(backend)), Some(on_file)), options, place)
    }

    fn on_medium(medium: Arc<Medium>, options: StoreOptions, place: String) -> Result<Self, OpenError> {
        let settings = OpenSettings {
            missing: options.when_missing,
            cache_bytes: options.cache_bytes,
            wal_blocks: u32::try_from(options.wal_bytes / BLOCK_BYTES)
                .map_or(WAL_BLOCKS_MAX, |blocks| blocks.min(WAL_BLOCKS_MAX)),
            checkpointing: options.checkpointing,
            damage: OnDamage::Refuse,
        };
        // The previous process may have exited after a failed sync.
        medium.evict_unless_clean();
        let generation = Generation::check(&medium, settings)
            .and_then(|()| open_writable_or_read_only(&medium, settings))
            .map_err(|refusal| OpenError::at(place, refusal))?;
        Ok(Self {
            shared: Arc::new(Shared::new(medium, settings, generation)),
            full: false,
            reserve_released: false,
        })
    }

    /// Opens the store in the file `path` for reading. It stays locked until the reader is dropped. If the
    /// store was closed cleanly, nothing is written, and each page is verified when it is read instead of in advance.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn read(path: &Path) -> Result<Arc<dyn StoreRead>, OpenError> {
        let place = path.display().to_string();
        let refused = |failure| OpenError::at(place.clone(), failure);
        let medium = medium_to_read(path, &place)?;
        let settings = read_only_settings(OnDamage::Refuse);
        if let Some(generation) = Generation::checking_reads(&medium, settings).map_err(refused)? {
            return Ok(Arc::new(Shared::new(medium, settings, generation)));
        }
        drop(medium);
        Self::read_verified(path)
    }

    /// Like [`Self::read`], but verifies every page first, as [`Self::open`] does. Both work on a read-only disk.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn read_verified(path: &Path) -> Result<Arc<dyn StoreRead>, OpenError> {
        let Some(file) = ReadOnlyFile::open(path) else {
            return Ok(Arc::new(Self::open(path, StoreOptions::existing())?));
        };
        let medium = Medium::new(Box::new(file), None);
        let settings = read_only_settings(OnDamage::Refuse);
        let generation = Generation::check(&medium, settings)
            .and_then(|()| Generation::read_only(&medium, settings))
            .map_err(|refusal| OpenError::at(path.display().to_string(), refusal))?;
        Ok(Arc::new(Shared::new(medium, settings, generation)))
    }

    /// Opens a store that [`Self::open`] rejects as damaged, to salvage its readable rows. Never writes to it.
    ///
    /// # Errors
    /// [`OpenError`] if nothing can be read as a store.
    pub fn read_damaged(path: &Path) -> Result<Salvage, OpenError> {
        let place = path.display().to_string();
        Salvage::of(medium_to_read(path, &place)?, place)
    }

    /// [`Self::read_damaged`] on any backend.
    ///
    /// # Errors
    /// The same errors, with "the backend" as the place.
    pub fn read_damaged_backend(backend: impl StorageBackend) -> Result<Salvage, OpenError> {
        Salvage::of(Medium::new(Box::new(backend), None), "the backend".to_owned())
    }

    /// Opens a damaged medium read-only through redb. Returns a reader and a description of any WAL corruption.
    pub(crate) fn open_damaged_read_only(
        medium: &Arc<Medium>,
    ) -> Result<(Arc<dyn StoreRead>, Option<String>), OpenFailure> {
        let settings = read_only_settings(OnDamage::ReplayPrefix);
        let read_only = Generation::read_only(medium, settings)?;
        let log_damage = read_only.log_damage().map(str::to_owned);
        Ok((Arc::new(Shared::new(Arc::clone(medium), settings, read_only)), log_damage))
    }

    /// Reserves [`RESERVE_BYTES`](crate::RESERVE_BYTES) of disk space, in a file next to the store, for commits that
    /// [free space](WriteBatch::frees_space).
    pub fn keep_reserve(&self) {
        self.shared.medium.reserve.replenish();
    }

    /// Frees the reserved disk space. Returns whether there was any.
    pub fn release_reserve(&self) -> bool {
        self.shared.medium.reserve.release()
    }

    /// Compacts the file to its minimum size and closes the store. No read or snapshot may be in progress. Releases the
    /// reserve.
    ///
    /// # Errors
    /// [`StoreError`] if the disk fails or the store is still being read. No data is lost.
    pub fn shrink(self) -> Result<(), StoreError> {
        let shared = Arc::clone(&self.shared);
        // Prevent a reader that is replacing a failed handle from reopening the store.
        let _writing = lock(&shared.writing);
        shared.medium.reserve.release();
        if let Some(read_only) = Some(shared.current()?).filter(|generation| generation.is_read_only()) {
            shared.recover(&read_only)?;
        }
        let mut current = unpoisoned(self.shared.current.write());
        let taken = current.take().map(Arc::try_unwrap);
        drop(current);
        match taken {
            Some(Ok(mut generation)) => catch_panic(|| generation.shrink()),
            _ => Err(StoreError::Io("the store still has readers".to_owned())),
        }
    }

    fn try_commit(&mut self, batch: &WriteBatch) -> Result<(), StoreError> {
        if self.full && !self.shared.medium.has_free_space() {
            return Err(StoreError::Full);
        }
        self.shared.current()?.wait_for_segment(batch);
        self.write(|generation| if batch.is_empty() { Ok(()) } else { generation.commit(batch) })
    }

    /// Takes the reserve back. Removals free nothing while they are in the WAL, and their checkpoint needs the reserve.
    fn restore_reserve(&self) {
        // redb reuses the pages that a transaction has freed only after the next one. The first attempt may only
        // collect the failure of a background checkpoint.
        for _ in 0..3 {
            // A lasting failure is reported by a later commit.
            let _ = self.write(Generation::checkpoint);
        }
        self.shared.medium.reserve.replenish();
    }

    /// Runs `operation` on a writable handle, and replaces the handle if that fails.
    fn write(&self, operation: impl FnOnce(&Generation) -> Result<(), StoreError>) -> Result<(), StoreError> {
        let mut generation = self.shared.current()?;
        if !generation.accepts_commits() {
            self.shared.recover(&generation)?;
            generation = self.shared.current()?;
        }
        catch_panic(|| operation(&generation)).inspect_err(|_| {
            generation.note_failure();
            // The batch has failed even if recovery succeeds. If recovery fails, the next commit retries it.
            let _ = self.shared.recover(&generation);
        })
    }
}

/// Opens the medium for writing or, if the disk is full, read-only. Opening for writing needs free space, because on a
/// copy-on-write file system even an overwrite does. On a read-only store, each commit tries again to open it for
/// writing.
fn open_writable_or_read_only(
    medium: &Arc<Medium>,
    settings: OpenSettings,
) -> Result<Generation, OpenFailure> {
    Generation::open(medium, settings).or_else(|refusal| {
        let is_full = match &refusal {
            OpenFailure::Store(error) => *error == StoreError::Full,
            OpenFailure::Disk(error) => crate::fault::io_error(error) == StoreError::Full,
            _ => false,
        };
        if !is_full {
            return Err(refusal);
        }
        medium.evict_page_cache();
        Generation::read_only(medium, settings).map_err(|_| refusal)
    })
}

fn read_only_settings(damage: OnDamage) -> OpenSettings {
    OpenSettings {
        missing: WhenMissing::Refuse,
        cache_bytes: crate::CACHE_BYTES,
        wal_blocks: 0,
        checkpointing: Checkpointing::InTurn,
        damage,
    }
}

fn to_store_error(refusal: OpenFailure) -> StoreError {
    match refusal {
        OpenFailure::Store(error) => error,
        OpenFailure::Disk(error) => crate::fault::io_error(&error),
        OpenFailure::InUse => StoreError::Io("another process locked the store".to_owned()),
        OpenFailure::Missing | OpenFailure::NotAStore => {
            StoreError::Corrupt("its first page is missing".to_owned())
        }
        OpenFailure::Newer { found, .. } | OpenFailure::Older { found, .. } => {
            StoreError::Corrupt(format!("its schema version became {found}"))
        }
        OpenFailure::OlderLayout { found } => StoreError::Corrupt(format!("its file layout became {found}")),
    }
}

fn medium_to_read(path: &Path, place: &str) -> Result<Arc<Medium>, OpenError> {
    if let Some(file) = ReadOnlyFile::open(path) {
        return Ok(Medium::new(Box::new(file), None));
    }
    let backend = FileBackend::new(open_file(path, WhenMissing::Refuse, place)?);
    Ok(Medium::new(Box::new(backend), None))
}

fn open_file(path: &Path, when_missing: WhenMissing, place: &str) -> Result<File, OpenError> {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    if let Some(directory) = directory.filter(|directory| matches!(directory.try_exists(), Ok(false))) {
        return Err(OpenError::NoDirectory { directory: directory.to_owned() });
    }
    let create = matches!(when_missing, WhenMissing::Create(_));
    let opened =
        OpenOptions::new().read(true).write(true).create(create).truncate(false).mode(0o600).open(path);
    let file = opened.map_err(|error: IoError| match error.kind() {
        ErrorKind::NotFound if !create => OpenError::Missing { place: place.to_owned() },
        ErrorKind::IsADirectory => OpenError::NotAStore { place: place.to_owned() },
        _ => OpenError::at(place.to_owned(), OpenFailure::Disk(error)),
    })?;
    let metadata =
        file.metadata().map_err(|error| OpenError::at(place.to_owned(), OpenFailure::Disk(error)))?;
    if metadata.is_file() { Ok(file) } else { Err(OpenError::NotAStore { place: place.to_owned() }) }
}

/// Opens the store's file a second time for WAL appends, which are durable when the write returns. Locks stay with the
/// first descriptor.
fn open_wal(path: &Path, file: &File) -> Result<File, IoError> {
    let wal = OpenOptions::new().write(true).custom_flags(platform::DURABLE_FLAGS).open(path)?;
    let place = |file: &File| file.metadata().map(|metadata| (metadata.dev(), metadata.ino()));
    if place(&wal)? == place(file)? {
        Ok(wal)
    } else {
        Err(IoError::other("the file was replaced while it was being opened"))
    }
}

impl Shared {
    fn new(medium: Arc<Medium>, settings: OpenSettings, generation: Generation) -> Self {
        let id = generation.id();
        let settings = OpenSettings { missing: WhenMissing::Refuse, ..settings };
        Self {
            id,
            medium,
            settings,
            current: RwLock::new(Some(Arc::new(generation))),
            writing: Mutex::default(),
        }
    }

    fn current(&self) -> Result<Arc<Generation>, StoreError> {
        let current = unpoisoned(self.current.read());
        current.clone().ok_or_else(|| StoreError::Io("the store was closed".to_owned()))
    }

    /// Replaces a failed handle. If the disk does not allow that, falls back to a read-only handle. The caller must
    /// hold `writing`.
    fn recover(&self, broken: &Arc<Generation>) -> Result<(), StoreError> {
        // A read-only handle that has not failed keeps serving reads until there is a new handle.
        let keeps_serving = broken.is_read_only() && !broken.has_failed();
        if !keeps_serving {
            broken.retire();
        }
        self.medium.evict_page_cache();
        let opened = Generation::open(&self.medium, self.settings);
        let refusal = match opened {
            Ok(generation) if generation.id() == self.id => {
                self.replace(Some(generation));
                broken.retire();
                return Ok(());
            }
            Ok(_) => {
                OpenFailure::Store(StoreError::Corrupt("the file was replaced by another store".to_owned()))
            }
            Err(refusal) => refusal,
        };
        if !keeps_serving {
            match Generation::read_only(&self.medium, self.settings) {
                Ok(read_only) if read_only.id() == self.id => self.replace(Some(read_only)),
                // Nothing has been written since the failure, so the old handle's pages are still valid.
                _ => broken.keep_for_reading(),
            }
        }
        Err(to_store_error(refusal))
    }

    fn replace(&self, generation: Option<Generation>) {
        let mut current = unpoisoned(self.current.write());
        let old = std::mem::replace(&mut *current, generation.map(Arc::new));
        drop(current);
        // Closing a handle can be slow, so do it outside the lock.
        drop(old);
    }

    /// Runs a read. After an error, retries it if this or another thread has replaced the handle.
    fn read<T>(
        &self,
        operation: impl Fn(&Arc<Generation>) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let mut generation = self.current()?;
        for _ in 1..READ_ATTEMPTS {
            match catch_panic(|| operation(&generation)) {
                Ok(found) => return Ok(found),
                Err(error) => {
                    let mut failed = lock(&self.writing);
                    let mut current = self.current()?;
                    if Arc::ptr_eq(&current, &generation)
                        && generation.should_be_replaced(&error, &mut failed)
                    {
                        // Recover here, because there may be no later commit to do it.
                        let _ = self.recover(&generation);
                        current = self.current()?;
                    }
                    drop(failed);
                    if Arc::ptr_eq(&current, &generation) {
                        return Err(error);
                    }
                    generation = current;
                }
            }
        }
        catch_panic(|| operation(&generation))
    }
}

impl StoreRead for Shared {
    fn store_id(&self) -> StoreId {
        self.id
    }

    fn value(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.read(|generation| generation.value(table, key))
    }

    fn rows(&self, table: Table, range: KeyRange<'_>, limit: usize) -> Result<Vec<Row>, StoreError> {
        self.read(|generation| generation.rows(table, range, limit))
    }

    fn last_row(&self, table: Table, range: KeyRange<'_>) -> Result<Option<Row>, StoreError> {
        self.read(|generation| generation.last_row(table, range))
    }

    fn snapshot(&self) -> Result<Arc<dyn StoreRead>, StoreError> {
        self.read(|generation| Ok(Arc::new(generation.snapshot()?) as Arc<dyn StoreRead>))
    }
}

impl StoreRead for RedbStore {
    fn store_id(&self) -> StoreId {
        self.shared.store_id()
    }

    fn value(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.shared.value(table, key)
    }

    fn rows(&self, table: Table, range: KeyRange<'_>, limit: usize) -> Result<Vec<Row>, StoreError> {
        self.shared.rows(table, range, limit)
    }

    fn last_row(&self, table: Table, range: KeyRange<'_>) -> Result<Option<Row>, StoreError> {
        self.shared.last_row(table, range)
    }

    fn snapshot(&self) -> Result<Arc<dyn StoreRead>, StoreError> {
        self.shared.snapshot()
    }
}

impl Store for RedbStore {
    fn reader(&self) -> Arc<dyn StoreRead> {
        Arc::clone(&self.shared) as Arc<dyn StoreRead>
    }

    /// An empty batch writes nothing, but replaces a broken handle.
    fn commit(&mut self, batch: &WriteBatch) -> Result<(), StoreError> {
        let shared = Arc::clone(&self.shared);
        let mut failed_reads = lock(&shared.writing);
        if !batch.frees_space() && std::mem::take(&mut self.reserve_released) {
            self.restore_reserve();
        }
        let mut done = self.try_commit(batch);
        let is_full = done == Err(StoreError::Full);
        if batch.frees_space()
            && (is_full || shared.medium.is_nearly_full())
            && shared.medium.reserve.release()
        {
            self.full = false;
            self.reserve_released = true;
            if is_full {
                done = self.try_commit(batch);
            }
        }
        if done.is_ok() {
            *failed_reads = 0;
        }
        drop(failed_reads);
        self.full = done == Err(StoreError::Full);
        done
    }
}

impl Drop for RedbStore {
    fn drop(&mut self) {
        // Prevent a reader that is replacing a failed handle from reopening the store.
        let _writing = lock(&self.shared.writing);
        self.shared.replace(None);
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn the_wal_syncs_data_but_not_timestamps() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let wal = open_wal(file.path(), file.as_file()).unwrap();
        let flags = rustix::fs::fcntl_getfl(&wal).unwrap().bits().cast_signed();
        assert_eq!(flags & libc::O_SYNC, libc::O_DSYNC);
    }
}
