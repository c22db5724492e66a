//! Salvage: copies the readable rows of a damaged store into a new one.
//!
//! Pages are read without redb, which fails every operation after the first disk error, and walks all pages before it
//! opens a file that was not closed cleanly. Here an unreadable or corrupt page loses only the rows of its subtree.
//!
//! Rows are not validated. A page with a bad checksum still contributes the rows that can be parsed, so the caller must
//! verify all rows against history.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use redb::StorageBackend;
use starling_crdt::store::{KeyRange, Row, Store, StoreError, StoreRead, Table, WriteBatch};

use crate::fault::OpenFailure;
use crate::layout::{Layout, lock};
use crate::medium::{Handle, Medium};
use crate::open::OpenError;
use crate::pages::{Commit, Header, LEVELS_MAX, Link, PAGE_BYTES, Page, Regions, TableShape, Widths};
use crate::store::RedbStore;
use crate::tables::{IDENTITY_NAME, Identity};
use crate::wal::{OnDamage, Wal};

/// Rows per commit.
const ROWS_AT_ONCE: usize = 64;

/// The result of a salvage copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Copied {
    /// Number of rows copied, excluding those in the WAL.
    pub rows: u64,
    /// Tables that could be read only in part, and why.
    pub partly: Vec<(Table, String)>,
    /// Description of the WAL's corruption, if any. Commits after the corruption were not copied.
    pub wal_damage: Option<String>,
}

/// Read access to a damaged store. The rows read may be corrupt.
pub struct Salvage {
    medium: Arc<Medium>,
    place: String,
}

impl Salvage {
    pub(crate) fn of(medium: Arc<Medium>, place: String) -> Result<Self, OpenError> {
        let salvage = Self { medium, place };
        lock(salvage.medium.backend()).map_err(|refusal| salvage.refused(refusal))?;
        match CommitTables::newest(&salvage.medium).map(|mut tree| tree.identity()) {
            None => drop(salvage.open_with_redb()?),
            Some(Err(newer @ OpenFailure::Newer { .. })) => return Err(salvage.refused(newer)),
            Some(_) => {}
        }
        Ok(salvage)
    }

    fn refused(&self, refusal: OpenFailure) -> OpenError {
        OpenError::at(self.place.clone(), refusal)
    }

    fn open_with_redb(&self) -> Result<(Arc<dyn StoreRead>, Option<String>), OpenError> {
        RedbStore::open_damaged_read_only(&self.medium).map_err(|refusal| self.refused(refusal))
    }

    /// Returns a reader that goes through redb. Any read may fail, and after a disk error all later reads may.
    ///
    /// # Errors
    /// [`OpenError`] if redb cannot open the store.
    pub fn rows(&self) -> Result<Arc<dyn StoreRead>, OpenError> {
        self.open_with_redb().map(|(rows, _)| rows)
    }

    /// Copies every readable row.
    ///
    /// # Errors
    /// [`StoreError`] if the destination cannot be written; rows already copied remain. Corrupt or unreadable source
    /// data is reported in the result, not as an error.
    pub fn copy_into(&self, to: &mut dyn Store) -> Result<Copied, StoreError> {
        if let Some(tree) = CommitTables::newest(&self.medium) {
            return tree.copy_into(&self.medium, to);
        }
        // The newest commit's tables cannot be located. redb may find an earlier commit.
        match self.open_with_redb() {
            Ok((rows, wal_damage)) => copy_rows(rows.as_ref(), wal_damage, to),
            Err(error) => {
                let partly = Table::ALL.into_iter().map(|table| (table, error.to_string()));
                Ok(Copied { partly: partly.collect(), ..Copied::default() })
            }
        }
    }
}

/// The tables of one commit.
struct CommitTables<'a> {
    layout: Layout,
    pages: PageReader<'a>,
    tables: BTreeMap<Vec<u8>, TableShape>,
    /// Faults in the table list.
    tree_faults: Faults,
}

impl<'a> CommitTables<'a> {
    /// Finds the newest commit that is at least partly readable.
    fn newest(medium: &'a Medium) -> Option<Self> {
        let backend = medium.backend();
        let layout = Layout::find(backend).ok()?;
        let header = Header::read(backend, layout.pages_start()).ok()??;
        let pages = || PageReader::on(backend, layout.pages_start(), header.regions);
        header.commits.iter().find_map(|commit| Self::of(layout, pages()?, commit))
    }

    fn of(layout: Layout, mut pages: PageReader<'a>, commit: &Commit) -> Option<Self> {
        let mut tables = BTreeMap::new();
        let regions = pages.regions;
        let tree_faults = pages.rows(commit.roots[0]?, Widths::default(), &mut |name, stored| {
            if let Ok(Some(shape)) = TableShape::read(stored, regions) {
                tables.insert(name.to_vec(), shape);
            }
            Ok(())
        });
        let tree_faults = tree_faults.ok()?;
        let is_ours = Table::ALL.iter().any(|table| tables.contains_key(table.name().as_bytes()));
        is_ours.then_some(Self { layout, pages, tables, tree_faults })
    }

    fn copy_into(mut self, medium: &Arc<Medium>, to: &mut dyn Store) -> Result<Copied, StoreError> {
        let mut copied = Copied::default();
        for table in Table::ALL {
            let mut tree_faults = Faults::default();
            match self.tables.get(table.name().as_bytes()) {
                Some(TableShape { root: Some(root), widths }) => {
                    let mut rows =
                        RowBuffer { table, batch: WriteBatch::default(), waiting: 0, copied: 0, to };
                    tree_faults = self.pages.rows(*root, *widths, &mut |key, value| rows.put(key, value))?;
                    copied.rows += rows.end()?;
                }
                Some(TableShape { root: None, .. }) => {}
                // The table may be in the unreadable part of the list.
                None => tree_faults = self.tree_faults.clone(),
            }
            copied.partly.extend(tree_faults.summary().map(|why| (table, why)));
        }
        copied.wal_damage = self.copy_wal(medium, to)?;
        Ok(copied)
    }

    /// Copies the WAL batches that were not checkpointed. Returns a description of the WAL's corruption, if any.
    fn copy_wal(&mut self, medium: &Arc<Medium>, to: &mut dyn Store) -> Result<Option<String>, StoreError> {
        if !self.layout.has_wal() {
            return Ok(None);
        }
        let checkpointed = match self.identity() {
            Ok(identity) => identity.checkpointed,
            Err(_) => return Ok(Some("the WAL checkpoint position is missing".to_owned())),
        };
        let handle = Handle::direct(medium, self.layout);
        let replayed = match Wal::read(&handle, checkpointed, OnDamage::ReplayPrefix) {
            Ok((_, replayed)) => replayed,
            Err(error) => return Ok(Some(error.to_string())),
        };
        for batch in replayed.frozen.iter().chain(&replayed.current) {
            to.commit(batch)?;
        }
        Ok(replayed.damage)
    }

    fn identity(&mut self) -> Result<Identity, OpenFailure> {
        let mut rows = BTreeMap::new();
        if let Some(TableShape { root: Some(root), widths }) = self.tables.get(IDENTITY_NAME.as_bytes()) {
            let tree_faults = self.pages.rows(*root, *widths, &mut |key, value| {
                rows.insert(key.to_vec(), value.to_vec());
                Ok(())
            })?;
            // The checkpoint position must be exact, so accept no fault here.
            tree_faults.summary().map_or(Ok(()), |why| Err(StoreError::Corrupt(why)))?;
        }
        Identity::read(|key| Ok(rows.get(key.as_bytes()).cloned()))
    }
}

/// A buffer of rows for one destination table.
struct RowBuffer<'a> {
    table: Table,
    batch: WriteBatch,
    waiting: usize,
    copied: u64,
    to: &'a mut dyn Store,
}

impl RowBuffer<'_> {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.batch.put(self.table, key.to_vec(), value.to_vec());
        self.waiting += 1;
        self.copied += 1;
        if self.waiting < ROWS_AT_ONCE { Ok(()) } else { self.write() }
    }

    fn write(&mut self) -> Result<(), StoreError> {
        self.waiting = 0;
        self.to.commit(&std::mem::take(&mut self.batch))
    }

    fn end(mut self) -> Result<u64, StoreError> {
        self.write()?;
        Ok(self.copied)
    }
}

/// The faults found in a tree: a description of the first, and the total count.
#[derive(Clone, Default)]
struct Faults {
    first: Option<String>,
    count: u64,
}

impl Faults {
    fn note(&mut self, at: u64, what: &str) {
        self.count += 1;
        self.first.get_or_insert_with(|| format!("the page at byte {at} {what}"));
    }

    fn summary(&self) -> Option<String> {
        let first = self.first.as_ref()?;
        Some(match self.count - 1 {
            0 => first.clone(),
            more => format!("{first}, and {more} more like it"),
        })
    }
}

/// A page reader that tolerates damage.
struct PageReader<'a> {
    backend: &'a dyn StorageBackend,
    start: u64,
    len: u64,
    regions: Regions,
    /// Remaining page budget, so that corrupt links cannot cause an endless loop.
    pages_left: u64,
}

type OnRow<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<(), StoreError>;

impl<'a> PageReader<'a> {
    fn on(backend: &'a dyn StorageBackend, start: u64, regions: Regions) -> Option<Self> {
        let len = backend.len().ok()?.saturating_sub(start);
        Some(Self { backend, start, len, regions, pages_left: len / PAGE_BYTES })
    }

    /// Calls `row` for every readable row of a tree, in order.
    fn rows(&mut self, root: Link, widths: Widths, row: OnRow<'_>) -> Result<Faults, StoreError> {
        let mut faults = Faults::default();
        self.visit_subtree(root, widths, LEVELS_MAX, row, &mut faults)?;
        Ok(faults)
    }

    fn visit_subtree(
        &mut self,
        link: Link,
        widths: Widths,
        levels: usize,
        row: OnRow<'_>,
        faults: &mut Faults,
    ) -> Result<(), StoreError> {
        let at = self.start + link.at;
        let bytes = match self.read(link, levels) {
            Ok(bytes) => bytes,
            Err(why) => {
                faults.note(at, &why);
                return Ok(());
            }
        };
        let Some(page) = Page::parse(&bytes, widths) else {
            faults.note(at, "is not a table page");
            return Ok(());
        };
        let mut is_intact = page.matches_checksum(&link.checksum);
        for child in page.children(self.regions) {
            match child {
                Some(child) => self.visit_subtree(child, widths, levels - 1, &mut *row, faults)?,
                None => is_intact = false,
            }
        }
        for found in page.rows() {
            match found {
                Some((key, value)) => row(key, value)?,
                None => is_intact = false,
            }
        }
        if !is_intact {
            faults.note(at, "has a checksum mismatch");
        }
        Ok(())
    }

    fn read(&mut self, link: Link, levels: usize) -> Result<Vec<u8>, String> {
        if link.at.saturating_add(link.bytes) > self.len {
            return Err("is beyond the end of the file".to_owned());
        }
        self.pages_left =
            self.pages_left.checked_sub(1).filter(|_| levels > 0).ok_or("exceeds the page count")?;
        let mut bytes = vec![0; link.bytes as usize];
        self.backend
            .read(self.start + link.at, &mut bytes)
            .map_err(|error| format!("cannot be read: {error}"))?;
        Ok(bytes)
    }
}

/// Copies each table through redb, up to its first damaged position. No row is read twice, even if a damaged page
/// returns rows out of order.
fn copy_rows(
    from: &dyn StoreRead,
    wal_damage: Option<String>,
    to: &mut dyn Store,
) -> Result<Copied, StoreError> {
    let mut copied = Copied { wal_damage, ..Copied::default() };
    for table in Table::ALL {
        let mut after: Option<Vec<u8>> = None;
        loop {
            let rows = match rows_after(from, table, after.as_deref()) {
                Ok(rows) => rows,
                Err(StoreError::Corrupt(why) | StoreError::Io(why)) => {
                    copied.partly.push((table, why));
                    break;
                }
                Err(error) => return Err(error),
            };
            let Some(highest) = rows.iter().map(|(key, _)| key).max().cloned() else { break };
            if Some(&highest) <= after.as_ref() {
                copied.partly.push((table, "its rows are out of order".to_owned()));
                break;
            }
            after = Some(highest);
            let mut batch = WriteBatch::default();
            copied.rows += rows.len() as u64;
            rows.into_iter().for_each(|(key, value)| batch.put(table, key, value));
            to.commit(&batch)?;
        }
    }
    Ok(copied)
}

/// Reads the next rows. If that fails, retries with one row, to get as close to the damage as possible.
fn rows_after(from: &dyn StoreRead, table: Table, after: Option<&[u8]>) -> Result<Vec<Row>, StoreError> {
    let start = after.map_or(Bound::Unbounded, Bound::Excluded);
    let range = KeyRange { start, end: Bound::Unbounded };
    match from.rows(table, range, ROWS_AT_ONCE) {
        Err(StoreError::Corrupt(_) | StoreError::Io(_)) => from.rows(table, range, 1),
        rows => rows,
    }
}
