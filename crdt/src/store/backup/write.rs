//! The streaming backup writer. It encodes the rows of one store snapshot frame by frame, and the caller does the I/O.

use std::ops::Bound;

use minicbor::bytes::ByteVec;
use sha2::{Digest, Sha256};

use super::{
    END, End, FRAME_BYTES, HEADER, Header, MAGIC, PAGE_ROWS, ROWS, Rows, VERSION, VERSION_MIN, frame,
};
use crate::base::codec;
use crate::base::id::AuthorKey;
use crate::base::time::WallTime;
use crate::store::tables::{LEAVING_PREFIX, NEEDS_0_9_KEY, SpaceIndex, meta_prefixes, walk_prefix};
use crate::store::{KeyRange, StoreError, StoreRead, Table};

/// Writes a backup frame by frame. The store must be a snapshot, so that all rows come from one commit.
pub struct BackupWriter<'s> {
    store: &'s dyn StoreRead,
    header: Option<Header>,
    tables: std::array::IntoIter<Table, { Table::ALL.len() }>,
    table: Option<Table>,
    after: Bound<Vec<u8>>,
    /// Key prefixes of the spaces that the node has left. Their remaining rows are not backed up.
    leaving_spaces: Vec<[u8; 4]>,
    rows: u64,
    hash: Sha256,
    ended: bool,
}

impl<'s> BackupWriter<'s> {
    /// Starts a backup of `store`. The node's key and the creation time go into the header.
    pub fn new(store: &'s dyn StoreRead, key: AuthorKey, created: WallTime) -> Self {
        let header = Header { version: VERSION_MIN, store: store.store_id(), key, created };
        let mut tables = Table::ALL.into_iter();
        let table = tables.next();
        let header = Some(header);
        let after = Bound::Unbounded;
        Self {
            store,
            header,
            tables,
            table,
            after,
            leaving_spaces: Vec::new(),
            rows: 0,
            hash: Sha256::new(),
            ended: false,
        }
    }

    /// Returns the next bytes, or `None` at the end.
    ///
    /// # Errors
    /// [`StoreError`] if a read fails. The partial backup is then unusable.
    pub fn next_bytes(&mut self) -> Result<Option<Vec<u8>>, StoreError> {
        let bytes = if let Some(mut header) = self.header.take() {
            if self.store.value(Table::Meta, NEEDS_0_9_KEY)?.is_some() {
                header.version = VERSION;
            }
            walk_prefix(self.store, Table::Meta, LEAVING_PREFIX, |key, _| {
                self.leaving_spaces.extend(
                    key.strip_prefix(LEAVING_PREFIX).and_then(|index| <[u8; 4]>::try_from(index).ok()),
                );
                Ok(())
            })?;
            [MAGIC.as_slice(), &frame(HEADER, &codec::encode(&header))].concat()
        } else if let Some(rows) = self.next_rows()? {
            frame(ROWS, &codec::encode(&rows))
        } else if self.ended {
            return Ok(None);
        } else {
            self.ended = true;
            let hash = self.hash.clone().finalize().into();
            return Ok(Some(frame(END, &codec::encode(&End { rows: self.rows, hash }))));
        };
        self.hash.update(&bytes);
        Ok(Some(bytes))
    }

    fn is_of_left_space(&self, table: Table, key: &[u8]) -> bool {
        self.leaving_spaces.iter().any(|space| match table {
            Table::Meta => meta_prefixes(SpaceIndex(u32::from_be_bytes(*space)))
                .iter()
                .any(|prefix| key.starts_with(prefix)),
            _ => Table::OF_SPACES.contains(&table) && key.starts_with(space),
        })
    }

    fn next_rows(&mut self) -> Result<Option<Rows>, StoreError> {
        while let Some(table) = self.table {
            let mut cells = Vec::new();
            let mut bytes = 0;
            while bytes < FRAME_BYTES {
                let start = match &self.after {
                    Bound::Excluded(key) => Bound::Excluded(key.as_slice()),
                    _ => Bound::Unbounded,
                };
                let range = KeyRange { start, end: Bound::Unbounded };
                let page = self.store.rows(table, range, PAGE_ROWS)?;
                let ended = page.is_empty();
                for (key, value) in page {
                    self.after = Bound::Excluded(key.clone());
                    if self.is_of_left_space(table, &key) {
                        continue;
                    }
                    bytes += key.len() + value.len();
                    self.rows += 1;
                    cells.extend([ByteVec::from(key), ByteVec::from(value)]);
                    if bytes >= FRAME_BYTES {
                        break;
                    }
                }
                if ended {
                    self.table = self.tables.next();
                    self.after = Bound::Unbounded;
                    break;
                }
            }
            if !cells.is_empty() {
                return Ok(Some(Rows { table: table.name().to_owned(), cells }));
            }
        }
        Ok(None)
    }
}
