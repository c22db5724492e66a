//! Writes a batch to redb so that its pages end up full.
//!
//! redb's `insert` splits a full page in half, except at the very end of a table. Sorted rows that land anywhere else
//! would therefore leave every page half empty. A cursor packs them.

use std::ops::Bound;

use redb::{CursorError, StorageError, WriteTransaction};
use starling_crdt::store::{StoreError, WriteBatch};

use crate::fault::store_error;
use crate::seen::definition;

/// Fewest consecutive new rows that are written with a cursor. Scattered writes pay for one extra lookup in this many.
const RUN_MIN: usize = 16;

type Rows<'a> = redb::Table<'a, &'static [u8], &'static [u8]>;
/// A key with its new value, or `None` for a removal.
type Write<'a> = (&'a [u8], Option<&'a [u8]>);

/// Writes the rows of a batch.
pub(crate) fn write(transaction: &WriteTransaction, batch: &WriteBatch) -> Result<(), StoreError> {
    let mut writes = batch.iter().peekable();
    while let Some((table, ..)) = writes.peek().copied() {
        let mut rows = transaction.open_table(definition(table)).map_err(store_error)?;
        let of_table = std::iter::from_fn(|| writes.next_if(|write| write.0 == table));
        write_sorted(&mut rows, &Vec::from_iter(of_table.map(|(_, key, value)| (key, value))))
            .map_err(store_error)?;
    }
    Ok(())
}

fn write_sorted(rows: &mut Rows<'_>, mut writes: &[Write<'_>]) -> Result<(), StorageError> {
    while !writes.is_empty() {
        let mut written = insert_run(rows, writes)?;
        if written == 0 {
            written = writes.len().min(RUN_MIN);
            for (key, value) in &writes[..written] {
                match value {
                    Some(value) => rows.insert(*key, *value)?,
                    None => rows.remove(*key)?,
                };
            }
        }
        writes = &writes[written..];
    }
    Ok(())
}

/// Inserts the first `writes` that fall between the same two stored rows, if they are many. Returns their number.
fn insert_run(rows: &mut Rows<'_>, writes: &[Write<'_>]) -> Result<usize, StorageError> {
    let Some([(first, _), .., (last, _)]) =
        writes.get(..RUN_MIN).filter(|start| start.iter().all(|(_, value)| value.is_some()))
    else {
        return Ok(0);
    };
    let mut cursor = rows.lower_bound_mut(Bound::Included(*first))?;
    let mut inserted = 0;
    if cursor.peek_next()?.is_none_or(|(next, _)| *last < next.value()) {
        for (key, value) in writes.iter().map_while(|(key, value)| Some((*key, (*value)?))) {
            match cursor.insert_before(key, value) {
                Ok(()) => inserted += 1,
                Err(CursorError::Storage(error)) => return Err(error),
                // The key is beyond the gap, and nothing was changed.
                Err(_) => break,
            }
        }
    }
    cursor.close()?;
    Ok(inserted)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use redb::backends::InMemoryBackend;
    use redb::{Database, ReadableTable, ReadableTableMetadata};
    use starling_crdt::store::Table;

    use super::*;

    fn database() -> Database {
        Database::builder().create_with_backend(InMemoryBackend::new()).expect("memory")
    }

    #[test]
    fn runs_before_a_stored_row_fill_their_pages() {
        let database = database();
        let transaction = database.begin_write().expect("memory");
        for keys in std::iter::once(u32::MAX..=u32::MAX).chain((0..10).map(|run| run * 500..=run * 500 + 499))
        {
            let mut batch = WriteBatch::default();
            keys.for_each(|key| batch.put(Table::Deltas, key.to_be_bytes().to_vec(), vec![0; 200]));
            write(&transaction, &batch).expect("memory");
        }
        let stats =
            transaction.open_table(definition(Table::Deltas)).expect("memory").stats().expect("memory");
        assert!(stats.stored_bytes() * 100 > stats.leaf_pages() * 4_096 * 85, "{stats:?}");
    }

    #[test]
    fn runs_mixed_with_overwrites_and_removals_leave_the_rows_of_a_map() {
        let database = database();
        let mut expected = BTreeMap::new();
        for round in 1..=40_u32 {
            let transaction = database.begin_write().expect("memory");
            let mut batch = WriteBatch::default();
            let start = round * 7_919 % 4_000;
            for number in (start..start + 900).step_by(1 + round as usize % 23) {
                let key = number.to_be_bytes().to_vec();
                let value = vec![round as u8; (number * round % 700) as usize];
                if (number + round) % (3 * round) == 0 {
                    batch.remove(Table::Deltas, key.clone());
                    expected.remove(&key);
                } else {
                    batch.put(Table::Deltas, key.clone(), value.clone());
                    expected.insert(key, value);
                }
            }
            write(&transaction, &batch).expect("memory");
            let rows = transaction.open_table(definition(Table::Deltas)).expect("memory");
            let found = rows.iter().expect("memory").map(|row| row.expect("memory"));
            let found =
                BTreeMap::from_iter(found.map(|(key, value)| (key.value().to_vec(), value.value().to_vec())));
            assert!(found == expected, "round {round}");
            drop(rows);
            transaction.commit().expect("memory");
        }
    }
}
