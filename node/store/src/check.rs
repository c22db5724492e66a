//! Checksum verification of every page before redb opens the store. The scan is read-only and reads each page once, in
//! file order and in large chunks, so it runs at disk speed.
//!
//! redb verifies checksums only during crash recovery, and by then it has written to the file. Bit rot in a cleanly
//! closed file would show only when the page is read, or never.
//!
//! If the check passes, redb opens exactly the commit that was checked: the newest, or the previous one if a crash left
//! the newest incomplete. The free list is not checked against the trees. It is stored in pages that are verified, and
//! redb rebuilds it after a crash.

mod on_read;

use std::collections::BTreeMap;

use redb::StorageBackend;
use starling_crdt::store::StoreError;

pub(crate) use self::on_read::ReadCheck;
use crate::fault::OpenFailure;
use crate::header::has_magic;
use crate::pages::{
    Checksum, Commit, Header, LEVELS_MAX, Link, PAGE_BYTES, Page, Regions, TableShape, Widths,
};

/// Maximum size of a combined read: enough to keep the disk busy, and small compared with a node's memory use.
const READ_BYTES: u64 = 1024 * 1024;

/// Largest gap between two pages that one read spans. Reading the gap is cheaper than a seek.
const GAP_BYTES: u64 = 64 * 1024;

/// Limit on queued pages (40 bytes each). When it is reached, the walk descends before finishing the current level.
const PAGES_MAX: usize = 512 * 1024;

/// Limit on rows kept from the identity table, which has three.
const IDENTITY_ROWS_MAX: usize = 16;

/// The scan results that decide if the store may be opened.
#[derive(Debug, Default)]
pub(crate) struct ScanResult {
    /// Rows of the identity table, if there is one.
    pub(crate) identity: Option<BTreeMap<Vec<u8>, Vec<u8>>>,
    /// True if there is any other table.
    pub(crate) has_tables: bool,
}

/// Verifies every page that redb would use. Returns `None` if there is no redb header, which leaves the diagnosis to
/// redb. `identity` is the name of the identity table.
pub(crate) fn inspect(
    backend: &dyn StorageBackend,
    start: u64,
    identity: &'static str,
) -> Result<Option<ScanResult>, OpenFailure> {
    let Some(header) = Header::read(backend, start).map_err(OpenFailure::Disk)? else {
        // redb might open it, and then no page would have been checked.
        if has_magic(backend, start).map_err(OpenFailure::Disk)? {
            let why = "its redb header is corrupt or has an unsupported format";
            return Err(StoreError::Corrupt(why.to_owned()).into());
        }
        return Ok(None);
    };
    let mut damage = None;
    for commit in &header.commits {
        match Walk::over(backend, start, header.regions, identity).map_err(OpenFailure::Disk)?.commit(commit)
        {
            Ok(scan_result) => return Ok(Some(scan_result)),
            // A crash may have left the newest commit incomplete, so try the previous one.
            Err(OpenFailure::Store(StoreError::Corrupt(why))) => damage = damage.or(Some(why)),
            Err(other) => return Err(other),
        }
    }
    let why = damage.unwrap_or_else(|| "its commit header is corrupt".to_owned());
    Err(StoreError::Corrupt(why).into())
}

/// A page to verify, with the index of its tree.
#[derive(Clone, Copy)]
struct PendingPage {
    at: u64,
    bytes: u64,
    checksum: Checksum,
    tree: usize,
}

/// A B-tree and the kind of rows in its leaves.
struct Tree {
    name: String,
    widths: Widths,
    kind: TreeKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum TreeKind {
    /// The list of the store's tables.
    Tables,
    /// The list of redb's system tables.
    SystemTables,
    /// The identity table, which marks the file as a store.
    Identity,
    Rows,
}

/// The trees that verified pages have led to.
struct Trees {
    start: u64,
    regions: Regions,
    identity: &'static str,
    trees: Vec<Tree>,
    scan_result: ScanResult,
}

struct Walk<'a> {
    backend: &'a dyn StorageBackend,
    /// Bytes from the first page to the end of the file.
    len: u64,
    trees: Trees,
    /// Remaining page budget. A valid file references each page only once.
    pages_left: u64,
}

impl<'a> Walk<'a> {
    fn over(
        backend: &'a dyn StorageBackend,
        start: u64,
        regions: Regions,
        identity: &'static str,
    ) -> std::io::Result<Self> {
        let len = backend.len()?.saturating_sub(start);
        Ok(Self { backend, len, trees: Trees::new(start, regions, identity), pages_left: len / PAGE_BYTES })
    }

    fn commit(mut self, commit: &Commit) -> Result<ScanResult, OpenFailure> {
        let roots = self.trees.roots(commit);
        self.verify_level(roots, 0)?;
        Ok(self.trees.scan_result)
    }

    /// Verifies the pages and all their descendants.
    fn verify_level(&mut self, mut pages: Vec<PendingPage>, depth: usize) -> Result<(), OpenFailure> {
        let count = pages.len() as u64;
        self.pages_left =
            self.pages_left.checked_sub(count).filter(|_| depth < LEVELS_MAX).ok_or_else(|| {
                OpenFailure::Store(StoreError::Corrupt(
                    "its page tree refers to more pages than exist".to_owned(),
                ))
            })?;
        pages.sort_unstable_by_key(|page| page.at);
        let mut next_level = Vec::new();
        let mut buffer = Vec::new();
        let mut pages = &pages[..];
        while !pages.is_empty() {
            let (now, later) = pages.split_at(self.read_adjacent(pages, &mut buffer)?);
            pages = later;
            for page in now {
                let from = (page.at - now[0].at) as usize;
                self.trees.page(page, &buffer[from..from + page.bytes as usize], &mut next_level)?;
            }
            if next_level.len() >= PAGES_MAX {
                self.verify_level(std::mem::take(&mut next_level), depth + 1)?;
            }
        }
        if next_level.is_empty() { Ok(()) } else { self.verify_level(next_level, depth + 1) }
    }

    /// Reads a prefix of `pages` in one read and returns the number of pages read.
    fn read_adjacent(&self, pages: &[PendingPage], buffer: &mut Vec<u8>) -> Result<usize, OpenFailure> {
        let from = pages[0].at;
        let mut end = pages[0].at;
        let mut count = 0;
        for page in pages {
            let now = page.at + page.bytes;
            if count > 0 && (now - from > READ_BYTES || page.at > end + GAP_BYTES) {
                break;
            }
            if now > self.len {
                let what =
                    format!("{}: a page is beyond the end of the file", self.trees.describe_location(page));
                return Err(StoreError::Corrupt(what).into());
            }
            end = end.max(now);
            count += 1;
        }
        buffer.resize((end - from) as usize, 0);
        self.backend.read(self.trees.start + from, buffer)?;
        Ok(count)
    }
}

impl Trees {
    fn new(start: u64, regions: Regions, identity: &'static str) -> Self {
        Self { start, regions, identity, trees: Vec::new(), scan_result: ScanResult::default() }
    }

    fn roots(&mut self, commit: &Commit) -> Vec<PendingPage> {
        let roots =
            [("its list of tables", TreeKind::Tables), ("redb's own list of tables", TreeKind::SystemTables)];
        let mut pages = Vec::new();
        for ((name, kind), root) in roots.into_iter().zip(commit.roots) {
            self.trees.push(Tree { name: name.to_owned(), widths: Widths::default(), kind });
            pages.extend(root.map(|root| self.pending_page(root, self.trees.len() - 1)));
        }
        pages
    }

    fn pending_page(&self, Link { at, bytes, checksum }: Link, tree: usize) -> PendingPage {
        PendingPage { at, bytes, checksum, tree }
    }

    /// Verifies a page, and adds the pages that it refers to.
    fn page(
        &mut self,
        page: &PendingPage,
        bytes: &[u8],
        next_level: &mut Vec<PendingPage>,
    ) -> Result<(), StoreError> {
        let damaged = |trees: &Self| {
            StoreError::Corrupt(format!("{}: page checksum mismatch", trees.describe_location(page)))
        };
        let Tree { widths, kind, .. } = self.trees[page.tree];
        let opened = Page::parse(bytes, widths).filter(|opened| opened.matches_checksum(&page.checksum));
        let opened = opened.ok_or_else(|| damaged(self))?;
        for child in opened.children(self.regions) {
            let child = child.ok_or_else(|| damaged(self))?;
            next_level.push(self.pending_page(child, page.tree));
        }
        if kind == TreeKind::Rows {
            return Ok(());
        }
        for row in opened.rows() {
            let row = row.ok_or_else(|| damaged(self))?;
            next_level.extend(self.row(kind, row)?);
        }
        Ok(())
    }

    /// Records a row of the identity table or of a table list. Returns the root page of the listed table, if any.
    fn row(
        &mut self,
        kind: TreeKind,
        (key, value): (&[u8], &[u8]),
    ) -> Result<Option<PendingPage>, StoreError> {
        if kind == TreeKind::Identity {
            let rows = self.scan_result.identity.get_or_insert_default();
            if rows.len() < IDENTITY_ROWS_MAX {
                rows.insert(key.to_vec(), value.to_vec());
            }
            return Ok(None);
        }
        let name = String::from_utf8_lossy(key);
        let is_identity = kind == TreeKind::Tables && name == self.identity;
        if is_identity {
            self.scan_result.identity.get_or_insert_default();
        } else if kind == TreeKind::Tables {
            self.scan_result.has_tables = true;
        }
        let Some(TableShape { widths, root }) = TableShape::read(value, self.regions)? else {
            return Ok(None);
        };
        let kind = if is_identity { TreeKind::Identity } else { TreeKind::Rows };
        self.trees.push(Tree { name: format!("its table {name}"), widths, kind });
        Ok(root.map(|root| self.pending_page(root, self.trees.len() - 1)))
    }

    /// Describes a page's location for an error message.
    fn describe_location(&self, page: &PendingPage) -> String {
        format!("{}, at byte {}", self.trees[page.tree].name, self.start + page.at)
    }
}

#[cfg(test)]
mod tests;
