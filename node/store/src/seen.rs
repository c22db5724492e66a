//! The merged read view: redb's tables as of its last commit, overlaid with the frozen WAL segment and then the active one.
//!
//! The newest layer that has a key wins, and a tombstone hides the layers below it. If redb has `a=1 b=1`, the frozen
//! segment `b=2 c=2` and the active segment a tombstone for `a`, a scan returns `b=2 c=2`.

use std::cmp::Ordering;
use std::iter::Peekable;
use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use redb::{ReadTransaction, ReadableTable, TableDefinition, TableError};
use starling_crdt::store::{KeyRange, Row, StoreError, Table, WriteBatch};

use crate::fault::store_error;

/// The rows of one commit. A clone is a cheap snapshot, but forces the next commit to copy the active segment's rows.
/// Single reads therefore copy the rows they need instead of cloning.
#[derive(Clone)]
pub(crate) struct ReadView {
    /// Tables of redb.
    pub(crate) pages: Arc<OpenTables>,
    /// Rows of the WAL segment that is being checkpointed.
    pub(crate) frozen: Arc<WriteBatch>,
    /// Rows of the active WAL segment.
    pub(crate) current: Arc<WriteBatch>,
}

/// A row that is not in redb's tables yet: its key, and its value unless it was removed.
pub(crate) type Write = (Vec<u8>, Option<Vec<u8>>);

impl ReadView {
    /// Looks the key up in the WAL: `None` if absent, `Some(None)` for a tombstone.
    pub(crate) fn written(&self, table: Table, key: &[u8]) -> Option<Option<Vec<u8>>> {
        let written = self.current.written(table, key).or_else(|| self.frozen.written(table, key));
        written.map(|value| value.map(<[u8]>::to_vec))
    }

    /// Returns the first WAL entries that can affect a scan.
    pub(crate) fn wal_entries(&self, scan: &Scan<'_>) -> Vec<Write> {
        let [current, frozen] =
            [&self.current, &self.frozen].map(|layer| layer.written_in(scan.table, scan.range));
        match scan.is_reversed {
            false => take_until_values(
                merge_layers(current, frozen, <[u8]>::cmp).take(scan.entries_max),
                scan.limit,
            ),
            true => take_until_values(
                merge_layers(current.rev(), frozen.rev(), |one, other| other.cmp(one)).take(scan.entries_max),
                scan.limit,
            ),
        }
    }
}

/// A read of the first rows of a range, or of its last row.
pub(crate) struct Scan<'a> {
    table: Table,
    range: KeyRange<'a>,
    limit: usize,
    is_reversed: bool,
    /// Most WAL entries to copy. Without it, every read would pay for all the tombstones beyond its result.
    entries_max: usize,
}

impl<'a> Scan<'a> {
    pub(crate) fn first(table: Table, range: KeyRange<'a>, limit: usize) -> Self {
        Self { table, range, limit, is_reversed: false, entries_max: limit.saturating_add(8) }
    }

    pub(crate) fn last(table: Table, range: KeyRange<'a>) -> Self {
        Self { is_reversed: true, ..Self::first(table, range, 1) }
    }

    /// `view` returns redb's tables and the [WAL entries](ReadView::wal_entries) of one commit.
    pub(crate) fn run(
        mut self,
        view: impl Fn(&Self) -> Result<(Arc<OpenTables>, Vec<Write>), StoreError>,
    ) -> Result<Vec<Row>, StoreError> {
        loop {
            let (pages, written) = view(&self)?;
            // If entries were left out, the rows are known only up to the last one that was copied.
            let edge =
                written.last().filter(|_| written.len() == self.entries_max).map(|(key, _)| key.clone());
            let known = edge.as_deref().map(Bound::Included);
            let KeyRange { start, end } = self.range;
            let rows = match self.is_reversed {
                false => first_rows(
                    &pages,
                    self.table,
                    KeyRange { start, end: known.unwrap_or(end) },
                    self.limit,
                    written,
                )?,
                true => Vec::from_iter(last_row(
                    &pages,
                    self.table,
                    KeyRange { start: known.unwrap_or(start), end },
                    written,
                )?),
            };
            if edge.is_none() || rows.len() == self.limit {
                return Ok(rows);
            }
            self.entries_max = self.entries_max.saturating_mul(8);
        }
    }
}

type Written<'a> = (&'a [u8], Option<&'a [u8]>);

/// Merges two sources sorted by `order`. `upper` wins for equal keys.
fn merge_layers<'a>(
    upper: impl Iterator<Item = Written<'a>>,
    lower: impl Iterator<Item = Written<'a>>,
    order: fn(&[u8], &[u8]) -> Ordering,
) -> impl Iterator<Item = Written<'a>> {
    let (mut upper, mut lower) = (upper.peekable(), lower.peekable());
    std::iter::from_fn(move || {
        let next = match (upper.peek(), lower.peek()) {
            (Some(upper), Some(lower)) => order(upper.0, lower.0),
            (Some(_), None) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };
        if next.is_eq() {
            lower.next();
        }
        if next.is_le() { upper.next() } else { lower.next() }
    })
}

/// Collects writes, including tombstones, until `values` of them have set a value.
fn take_until_values<'a>(writes: impl Iterator<Item = Written<'a>>, values: usize) -> Vec<Write> {
    let mut left = values;
    let mut taken = Vec::new();
    for (key, value) in writes {
        if left == 0 {
            break;
        }
        left -= usize::from(value.is_some());
        taken.push((key.to_vec(), value.map(<[u8]>::to_vec)));
    }
    taken
}

type Rows = redb::ReadOnlyTable<&'static [u8], &'static [u8]>;
type Found<'a> = (redb::AccessGuard<'a, &'static [u8]>, redb::AccessGuard<'a, &'static [u8]>);

/// Returns the redb definition of a store table.
pub(crate) fn definition(table: Table) -> TableDefinition<'static, &'static [u8], &'static [u8]> {
    TableDefinition::new(table.name())
}

/// A read transaction of redb, which opens each table once.
pub(crate) struct OpenTables {
    tables: [OnceLock<Option<Rows>>; Table::ALL.len()],
    transaction: ReadTransaction,
}

impl OpenTables {
    pub(crate) fn new(transaction: ReadTransaction) -> Self {
        Self { tables: Default::default(), transaction }
    }

    /// Returns `None` if the table was never written.
    fn open(&self, table: Table) -> Result<Option<&Rows>, StoreError> {
        let slot = &self.tables[table as usize];
        if let Some(rows) = slot.get() {
            return Ok(rows.as_ref());
        }
        let rows = match self.transaction.open_table(definition(table)) {
            Ok(rows) => Some(rows),
            Err(TableError::TableDoesNotExist(_)) => None,
            Err(error) => return Err(store_error(error)),
        };
        Ok(slot.get_or_init(|| rows).as_ref())
    }
}

/// Reads a value from redb, ignoring the WAL.
pub(crate) fn stored_value(
    pages: &OpenTables,
    table: Table,
    key: &[u8],
) -> Result<Option<Vec<u8>>, StoreError> {
    let Some(rows) = pages.open(table)? else { return Ok(None) };
    Ok(rows.get(key).map_err(store_error)?.map(|value| value.value().to_vec()))
}

/// Returns the first rows of the range, merged with the WAL entries.
fn first_rows(
    pages: &OpenTables,
    table: Table,
    range: KeyRange<'_>,
    limit: usize,
    written: Vec<Write>,
) -> Result<Vec<Row>, StoreError> {
    if range.is_empty() {
        return Ok(Vec::new());
    }
    let written = written.into_iter();
    let Some(rows) = pages.open(table)? else { return merged(std::iter::empty(), written, limit) };
    let stored = rows.range((range.start, range.end)).map_err(store_error)?;
    merged(stored.map(owned), written, limit)
}

/// Returns the last row of the range, merged with the WAL entries, which are in descending order.
fn last_row(
    pages: &OpenTables,
    table: Table,
    range: KeyRange<'_>,
    written: Vec<Write>,
) -> Result<Option<Row>, StoreError> {
    if range.is_empty() {
        return Ok(None);
    }
    let rows = pages.open(table)?;
    let stored = rows.map(|rows| rows.range((range.start, range.end)));
    let mut stored = stored.transpose().map_err(store_error)?;
    let mut next = || stored.as_mut().and_then(|stored| stored.next_back()).map(owned).transpose();
    // Walk both sources downwards. A tombstone for redb's last row moves `last` to the row before it.
    let mut last = next()?;
    for (key, value) in written {
        if last.as_ref().is_some_and(|(stored, _)| *stored > key) {
            return Ok(last);
        }
        if let Some(value) = value {
            return Ok(Some((key, value)));
        }
        if last.as_ref().is_some_and(|(stored, _)| *stored == key) {
            last = next()?;
        }
    }
    Ok(last)
}

fn owned(found: Result<Found<'_>, redb::StorageError>) -> Result<Row, StoreError> {
    let (key, value) = found.map_err(store_error)?;
    Ok((key.value().to_vec(), value.value().to_vec()))
}

/// Merges two sorted sources into at most `limit` rows. `written` wins for equal keys.
fn merged(
    stored: impl Iterator<Item = Result<Row, StoreError>>,
    written: impl Iterator<Item = Write>,
    limit: usize,
) -> Result<Vec<Row>, StoreError> {
    let mut stored = stored.peekable();
    let mut written = written.peekable();
    let mut rows = Vec::new();
    while rows.len() < limit {
        let next = if written_comes_first(&mut stored, &mut written)? {
            let Some((key, value)) = written.next() else { break };
            if stored.peek().is_some_and(|row| matches!(row, Ok((stored, _)) if *stored == key)) {
                stored.next();
            }
            value.map(|value| (key, value))
        } else {
            stored.next().transpose()?
        };
        rows.extend(next);
    }
    Ok(rows)
}

/// Returns true if `written` has the next key, or both sources are exhausted.
fn written_comes_first(
    stored: &mut Peekable<impl Iterator<Item = Result<Row, StoreError>>>,
    written: &mut Peekable<impl Iterator<Item = Write>>,
) -> Result<bool, StoreError> {
    match (stored.peek(), written.peek()) {
        (Some(Err(error)), _) => Err(error.clone()),
        (Some(Ok((stored, _))), Some((key, _))) => Ok(key <= stored),
        (Some(Ok(_)), None) => Ok(false),
        (None, _) => Ok(true),
    }
}
