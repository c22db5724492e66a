//! One open instance of the store: a redb handle and its WAL, used until the first disk error.
//!
//! A commit appends to the WAL and then updates the WAL overlay, so that readers see its rows. After an error,
//! `crate::store` retires the generation and opens a new one, which replays the WAL.

mod snapshot;

use std::sync::{Arc, Mutex, MutexGuard};

use redb::{Builder, Database, StorageBackend};
use starling_crdt::base::id::StoreId;
use starling_crdt::base::locks::unpoisoned;
use starling_crdt::store::{KeyRange, Row, StoreError, Table, WriteBatch};

use crate::check::{self, ReadCheck};
use crate::checkpoint::{Checkpointer, Checkpointing};
use crate::fault::{OpenFailure, catch_panic};
use crate::header::creation_was_interrupted;
use crate::layout::{Layout, lock};
use crate::medium::{Access, Handle, Medium};
use crate::open::WhenMissing;
use crate::pace::{Load, Throttle};
use crate::seen::{Scan, stored_value};
use crate::tables::{IDENTITY_NAME, Identity, Tables, raises_schema};
use crate::wal::{Destination, OnDamage, Wal};
pub(crate) use snapshot::Snapshot;

/// Options for opening a medium.
#[derive(Clone, Copy)]
pub(crate) struct OpenSettings {
    pub(crate) missing: WhenMissing,
    /// Size of redb's page cache.
    pub(crate) cache_bytes: usize,
    /// WAL size in blocks, if the store is created.
    pub(crate) wal_blocks: u32,
    /// The thread that runs checkpoints.
    pub(crate) checkpointing: Checkpointing,
    /// Handling of a corrupt WAL.
    pub(crate) damage: OnDamage,
}

/// A redb handle on a medium, and the WAL in front of it.
pub(crate) struct Generation {
    /// Dropped before `tables`, because a running checkpoint may still use them.
    writer: Mutex<Writer>,
    /// `None` only while dropping. Shared with a running checkpoint.
    tables: Option<Arc<Tables>>,
    handle: Handle,
    id: StoreId,
    writable: bool,
    /// Description of the WAL's corruption, if replay stopped at it.
    log_damage: Option<String>,
}

/// Returns true if a crash interrupted the creation of a store on the medium.
fn is_half_created(medium: &Medium) -> Result<bool, OpenFailure> {
    let start = Layout::read(medium.backend()).map_or(0, Layout::pages_start);
    creation_was_interrupted(medium.backend(), start).map_err(OpenFailure::Disk)
}

/// Rejects a medium that redb would reinitialise although it has held data. The WAL is written only once pages exist,
/// so a crash during creation leaves it blank.
fn check_creation(medium: &Medium, layout: Layout) -> Result<(), OpenFailure> {
    let backend = medium.backend();
    let has_no_pages = backend.len()? <= layout.pages_start();
    if !layout.has_wal() || !(has_no_pages || is_half_created(medium)?) {
        return Ok(());
    }
    let mut wal = vec![0; layout.wal_bytes()];
    backend.read(Layout::WAL_START, &mut wal)?;
    if wal.iter().all(|byte| *byte == 0) {
        return Ok(());
    }
    Err(StoreError::Corrupt("it has a WAL but no pages".to_owned()).into())
}

/// State that only the committing thread uses.
struct Writer {
    wal: Wal,
    checkpointer: Checkpointer,
    /// Paces a checkpoint's syncs by its `Load`: whether commits run beside it, and whether they are about to wait.
    pace: Arc<Throttle>,
}

impl Generation {
    /// Opens the medium for reading and writing.
    pub(crate) fn open(medium: &Arc<Medium>, settings: OpenSettings) -> Result<Self, OpenFailure> {
        let create = || {
            let backend = medium.backend();
            let is_new = matches!(settings.missing, WhenMissing::Create(_)) && backend.len()? == 0;
            let layout =
                if is_new { Layout::create(backend, settings.wal_blocks) } else { Layout::read(backend) }?;
            Self::create(Handle::direct(medium, layout), settings, true)
        };
        match create() {
            Err(OpenFailure::NotAStore) if is_half_created(medium)? => {
                // The failed attempt locked the medium, and the lock is still held.
                medium.backend().set_len(0)?;
                create()
            }
            other => other,
        }
    }

    /// Opens the medium for reading only, without a single write to it.
    pub(crate) fn read_only(medium: &Arc<Medium>, settings: OpenSettings) -> Result<Self, OpenFailure> {
        let layout = match settings.damage {
            OnDamage::Refuse => Layout::read(medium.backend())?,
            OnDamage::ReplayPrefix => Layout::find(medium.backend())?,
        };
        let handle = Handle::overlay(medium, layout, None).map_err(OpenFailure::Disk)?;
        Self::create(handle, OpenSettings { missing: WhenMissing::Refuse, ..settings }, false)
    }

    /// Like [`Self::read_only`], and verifies each page when it is read. Returns `None` if the medium was not closed
    /// cleanly.
    pub(crate) fn checking_reads(
        medium: &Arc<Medium>,
        settings: OpenSettings,
    ) -> Result<Option<Self>, OpenFailure> {
        lock(medium.backend())?;
        let layout = Layout::read(medium.backend())?;
        let check = ReadCheck::of(medium.backend(), layout.pages_start(), IDENTITY_NAME)
            .map_err(OpenFailure::Disk)?;
        let open = |check| {
            Self::create(
                Handle::overlay(medium, layout, Some(check)).map_err(OpenFailure::Disk)?,
                settings,
                false,
            )
        };
        check.map(open).transpose()
    }

    /// Verifies the page and WAL checksums and that the medium is a store, without writing to it.
    ///
    /// Without this, bit rot in a closed file would show only when the page is read, or never: redb verifies checksums
    /// only during recovery, and writes before it does.
    pub(crate) fn check(medium: &Arc<Medium>, settings: OpenSettings) -> Result<(), OpenFailure> {
        let backend = medium.backend();
        // A concurrent writer would make the file look corrupt.
        lock(backend)?;
        let layout = Layout::read(backend)?;
        let Some(scan_result) = check::inspect(backend, layout.pages_start(), IDENTITY_NAME)? else {
            return check_creation(medium, layout);
        };
        let identity = match (scan_result.identity, settings.missing) {
            (Some(rows), _) => Identity::read(|key| Ok(rows.get(key.as_bytes()).cloned()))?,
            (None, _) if scan_result.has_tables => return Err(OpenFailure::NotAStore),
            // Creation was interrupted before the first row.
            (None, WhenMissing::Create(_)) => return Ok(()),
            (None, WhenMissing::Refuse) => return Err(OpenFailure::Missing),
        };
        Wal::read(&Handle::direct(medium, layout), identity.checkpointed, OnDamage::Refuse)?;
        Ok(())
    }

    /// Opens redb on the handle and replays the WAL. Creates the database only if `settings` allows that.
    fn create(handle: Handle, settings: OpenSettings, writable: bool) -> Result<Self, OpenFailure> {
        if matches!(settings.missing, WhenMissing::Refuse) && handle.len()? == 0 {
            return Err(OpenFailure::Missing);
        }
        let backend = handle.clone();
        let opened = catch_panic(|| {
            match Builder::new().set_cache_size(settings.cache_bytes).create_with_backend(backend) {
                Ok(database) => Ok(Self::from_database(database, handle, settings, writable)),
                Err(error) => Ok(Err(OpenFailure::from(error))),
            }
        });
        opened?
    }

    fn from_database(
        database: Database,
        handle: Handle,
        settings: OpenSettings,
        writable: bool,
    ) -> Result<Self, OpenFailure> {
        let (tables, identity) = Tables::open(database, settings.missing, handle.layout().has_wal())?;
        let read = Self::read_wal(&tables, identity.checkpointed, &handle, settings.damage, writable);
        let (wal, log_damage) = read.inspect_err(|_| {
            // Stop this handle from writing when redb closes it: readers may fall back to an older handle, whose pages
            // must stay unchanged.
            handle.allow(Access::Nothing);
        })?;
        let writer = Writer {
            wal,
            checkpointer: Checkpointer::new(settings.checkpointing),
            pace: Arc::clone(handle.pace()),
        };
        Ok(Self {
            writer: Mutex::new(writer),
            tables: Some(Arc::new(tables)),
            handle,
            id: identity.id,
            writable,
            log_damage,
        })
    }

    /// Replays the WAL into the in-memory overlay on redb's tables.
    fn read_wal(
        tables: &Tables,
        checkpointed: u64,
        handle: &Handle,
        damage: OnDamage,
        writable: bool,
    ) -> Result<(Wal, Option<String>), OpenFailure> {
        let (wal, replayed) = Wal::read(handle, checkpointed, damage)?;
        if writable {
            wal.rewrite_replayed(handle, &replayed)?;
        }
        replayed.frozen.iter().try_for_each(|batch| tables.apply_to_overlay(batch))?;
        if wal.is_frozen() {
            tables.freeze()?;
        }
        replayed.current.iter().try_for_each(|batch| tables.apply_to_overlay(batch))?;
        Ok((wal, replayed.damage))
    }

    /// Description of the WAL's corruption, if replay stopped at it.
    pub(crate) fn log_damage(&self) -> Option<&str> {
        self.log_damage.as_deref()
    }

    pub(crate) fn id(&self) -> StoreId {
        self.id
    }

    /// Returns true if the handle is writable and no failure has been recorded.
    pub(crate) fn accepts_commits(&self) -> bool {
        self.writable && !self.has_failed()
    }

    /// Returns true if the generation was opened read-only, because the medium refuses writes.
    pub(crate) fn is_read_only(&self) -> bool {
        !self.writable
    }

    /// Returns true if a read or write hit a disk error. After that, redb serves only cached pages.
    pub(crate) fn has_failed(&self) -> bool {
        self.tables().has_failed()
    }

    /// Marks the handle as unusable for writing.
    pub(crate) fn note_failure(&self) {
        self.tables().note_failure();
    }

    /// Returns true if the reader that got `error` should replace this handle. Waits for a running checkpoint; a failed
    /// checkpoint triggers one replacement. Otherwise, unless `error` is corruption, marks the handle as failed and
    /// increments `failed`, the count of reads that hit a disk error.
    ///
    /// Reopening is slow for a large store and futile while the disk is failing, so only the 1st, 2nd, 4th, 8th and so
    /// on failed read tries it. Once the disk recovers, at most as many reads fail as had failed before.
    pub(crate) fn should_be_replaced(&self, error: &StoreError, failed: &mut u64) -> bool {
        let _ = self.writer().wait();
        if self.tables().checkpoint_failed() {
            return true;
        }
        // redb stays usable after corruption that it detected, but not after a disk error.
        if matches!(error, StoreError::Corrupt(_)) {
            return false;
        }
        self.note_failure();
        *failed += 1;
        self.writable && failed.is_power_of_two()
    }

    /// Stops all reads and writes through this handle, including those of a checkpoint.
    pub(crate) fn retire(&self) {
        self.handle.allow(Access::Nothing);
        // The next WAL replay determines the checkpoint's outcome.
        let _ = self.writer().checkpointer.wait();
    }

    /// Re-enables reads, as a fallback when no new handle can be opened.
    pub(crate) fn keep_for_reading(&self) {
        self.note_failure();
        self.handle.allow(Access::Read);
    }

    fn tables(&self) -> &Arc<Tables> {
        // Taken only in `drop`.
        self.tables.as_ref().expect("a generation holds its tables until it is dropped")
    }

    fn writer(&self) -> MutexGuard<'_, Writer> {
        // A panic counts as an error, after which nothing more is written through this handle.
        unpoisoned(self.writer.lock())
    }

    /// Waits for the running checkpoint if the batch does not fit in the active segment. If the checkpoint failed, the
    /// handle accepts no more commits.
    pub(crate) fn wait_for_segment(&self, batch: &WriteBatch) {
        let mut writer = self.writer();
        if writer.wal.destination(batch) != Destination::ActiveSegment {
            let _ = writer.wait();
        }
    }

    /// Commits the batch durably: appends it to the WAL with one sync, or writes it to redb together with the whole
    /// WAL.
    pub(crate) fn commit(&self, batch: &WriteBatch) -> Result<(), StoreError> {
        let mut writer = self.writer();
        match writer.wal.destination(batch) {
            _ if raises_schema(batch) => return self.checkpoint_all(&mut writer, batch),
            Destination::ActiveSegment => {}
            Destination::OtherSegment if writer.other_segment_is_free()? => self.freeze(&mut writer)?,
            // The batch is too large for a segment, or a crash left both segments in use with no checkpoint running.
            Destination::OtherSegment | Destination::Redb => return self.checkpoint_all(&mut writer, batch),
        }
        writer.wal.append(&self.handle, batch)?;
        if writer.wal.is_frozen() {
            writer.pace.set(if writer.wal.is_half_full() { Load::Urgent } else { Load::Light });
        }
        self.tables().apply_to_overlay(batch)
    }

    /// Switches to the other WAL segment and starts a checkpoint of the full one.
    fn freeze(&self, writer: &mut Writer) -> Result<(), StoreError> {
        let frozen = self.tables().freeze()?;
        writer.wal.freeze();
        let tables = Arc::clone(self.tables());
        let checkpointed = writer.wal.last();
        writer.checkpointer.begin(move || {
            // On failure, the next commit or failed read replaces this handle and replays the WAL.
            catch_panic(|| tables.checkpoint_frozen(&frozen, checkpointed))
                .inspect_err(|_| tables.note_failed_checkpoint())
        });
        Ok(())
    }

    /// Synchronously commits the whole WAL and `batch` to redb.
    fn checkpoint_all(&self, writer: &mut Writer, batch: &WriteBatch) -> Result<(), StoreError> {
        writer.wait()?;
        // `batch` takes the next batch number although it never enters the WAL.
        let checkpointed = writer.wal.last() + 1;
        self.tables().checkpoint_all(batch, checkpointed)?;
        writer.wal.restart(checkpointed);
        Ok(())
    }

    /// Checkpoints the whole WAL, and commits a redb transaction even if it is empty.
    pub(crate) fn checkpoint(&self) -> Result<(), StoreError> {
        self.checkpoint_all(&mut self.writer(), &WriteBatch::default())
    }

    /// Checkpoints the whole WAL.
    fn flush_wal(&self) -> Result<(), StoreError> {
        let mut writer = self.writer();
        writer.wait()?;
        if writer.wal.is_empty() { Ok(()) } else { self.checkpoint_all(&mut writer, &WriteBatch::default()) }
    }

    pub(crate) fn value(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        match self.tables().inspect(|seen| seen.written(table, key))? {
            (_, Some(value)) => Ok(value),
            (pages, None) => stored_value(&pages, table, key),
        }
    }

    pub(crate) fn rows(
        &self,
        table: Table,
        range: KeyRange<'_>,
        limit: usize,
    ) -> Result<Vec<Row>, StoreError> {
        self.scan(Scan::first(table, range, limit))
    }

    pub(crate) fn last_row(&self, table: Table, range: KeyRange<'_>) -> Result<Option<Row>, StoreError> {
        Ok(self.scan(Scan::last(table, range))?.pop())
    }

    fn scan(&self, scan: Scan<'_>) -> Result<Vec<Row>, StoreError> {
        scan.run(|scan| self.tables().inspect(|seen| seen.wal_entries(scan)))
    }

    /// Moves pages to the front of the file and truncates it. Needs exclusive access to the handle.
    pub(crate) fn shrink(&mut self) -> Result<(), StoreError> {
        self.flush_wal()?;
        self.exclusive_tables().map_or(Ok(()), Tables::compact)
    }

    /// Returns the tables for exclusive use, which is possible while no checkpoint is running.
    fn exclusive_tables(&mut self) -> Option<&mut Tables> {
        self.tables.as_mut().and_then(Arc::get_mut)
    }

    /// Returns a snapshot of the last commit.
    pub(crate) fn snapshot(self: &Arc<Self>) -> Result<Snapshot, StoreError> {
        Ok(Snapshot { seen: self.tables().seen()?, generation: self.clone() })
    }
}

impl Writer {
    /// Waits for the running checkpoint, if any, and frees its segment.
    fn wait(&mut self) -> Result<(), StoreError> {
        self.pace.set(Load::Urgent);
        let done = self.checkpointer.wait();
        self.pace.set(Load::Nothing);
        if let Some(done) = done {
            done?;
            self.wal.release();
        }
        Ok(())
    }

    /// Waits for the running checkpoint, if any, and returns true if the inactive segment is then free.
    fn other_segment_is_free(&mut self) -> Result<bool, StoreError> {
        self.wait()?;
        Ok(!self.wal.is_frozen())
    }
}

impl Drop for Generation {
    fn drop(&mut self) {
        // Checkpoint the WAL so that the next open need not replay it. Closing then saves redb's allocator state, so
        // that the next open need not walk every page. Either may fail or panic on a damaged file, which leaves that
        // work to the next open.
        if self.accepts_commits() {
            let _ = catch_panic(|| self.flush_wal());
        }
        // Wait for the checkpoint so that redb is closed on this thread, not the checkpoint thread.
        let _ = self.writer().checkpointer.wait();
        let tables = self.tables.take();
        let _ = catch_panic(|| {
            drop(tables);
            Ok(())
        });
    }
}
