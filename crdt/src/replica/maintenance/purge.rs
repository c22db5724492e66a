//! Deletes the rows of spaces that this node has left.
//!
//! A space is no longer read, served or announced once the leave request commits. Its rows are then removed one page
//! per step, so that a large space does not stall the replica. A marker in the store resumes the removal after a
//! restart.

use std::collections::BTreeMap;
use std::ops::Bound;

use crate::base::time::Moment;
use crate::replica::maintenance::background::RetryTimer;
use crate::replica::state::step::Step;
use crate::replica::sync::sessions::AntiEntropy;
use crate::store::tables::{
    LEAVING_PREFIX, REWRITE_KEY, SpaceIndex, Transaction, leaving_key, meta_prefixes, walk_prefix,
};
use crate::store::{KeyRange, Store, StoreError, StoreRead, Table, after_prefix};

/// Maximum number of rows removed in one step. Each holds up to 1 MiB and is read before its removal.
const ROWS_REMOVED_MAX: usize = 64;

/// The progress in one space. Starting each page from the beginning would pass the tombstones of all earlier ones.
#[derive(Default)]
struct Cursor {
    /// Number of key ranges that are empty.
    ranges: usize,
    /// The last key that was removed from the next.
    after: Option<Vec<u8>>,
}

/// The spaces that this node has left and whose rows are still in the store.
pub(crate) struct Purge {
    spaces: BTreeMap<SpaceIndex, Cursor>,
    due: Moment,
    retry: RetryTimer,
}

impl Purge {
    pub(crate) fn new(now: Moment) -> Self {
        Self { spaces: BTreeMap::new(), due: now, retry: RetryTimer::default() }
    }

    pub(crate) fn reload(&mut self, store: &dyn StoreRead) -> Result<(), StoreError> {
        self.spaces = still_leaving(store)?;
        Ok(())
    }

    pub(crate) fn indexes(&self) -> impl Iterator<Item = SpaceIndex> {
        self.spaces.keys().copied()
    }

    /// Marks a space for removal, in memory and in the store, and marks the store's file for a rewrite.
    pub(crate) fn start(&mut self, step: &mut Step<'_>, index: SpaceIndex) {
        step.transaction.put_bytes(Table::Meta, leaving_key(index), Vec::new());
        step.transaction.put_bytes(Table::Meta, REWRITE_KEY.to_vec(), Vec::new());
        self.spaces.insert(index, Cursor::default());
    }

    /// Time of the next page, which waits out the backoff after a failed commit.
    pub(crate) fn wakeup(&self, anti_entropy: &AntiEntropy) -> Option<Moment> {
        (!self.spaces.is_empty()).then(|| anti_entropy.after_backoff(self.retry.wakeup().unwrap_or(self.due)))
    }

    /// Removes one page of the first space whose rows can be read.
    pub(crate) fn tick(&mut self, step: &mut Step<'_>, anti_entropy: &AntiEntropy) -> Result<(), StoreError> {
        let now = step.now.monotonic;
        if self.wakeup(anti_entropy).is_none_or(|due| due > now) {
            return Ok(());
        }
        self.retry.take_due(now);
        let mut outcome = Ok(());
        for (&index, cursor) in &mut self.spaces {
            match remove_some(&mut step.transaction, index, cursor) {
                Ok(is_done) => {
                    if is_done {
                        self.spaces.remove(&index);
                    }
                    self.due = now;
                    self.retry = RetryTimer::default();
                    return Ok(());
                }
                Err(error) => outcome = Err(error),
            }
        }
        self.retry.fail(now);
        outcome
    }
}

/// Removes all remaining rows of the spaces that a stopped node has left.
///
/// # Errors
/// [`StoreError`] of the store. The removal can be resumed.
pub fn finish_leaving(store: &mut impl Store) -> Result<(), StoreError> {
    for (index, mut cursor) in still_leaving(store)? {
        let mut is_done = false;
        while !is_done {
            let mut transaction = Transaction::new(store);
            is_done = remove_some(&mut transaction, index, &mut cursor)?;
            let batch = transaction.into_batch();
            store.commit(&batch)?;
        }
    }
    Ok(())
}

/// Removes one page of a space's rows. Returns true after the last, when it also removes the space's mark.
fn remove_some(
    transaction: &mut Transaction<'_>,
    index: SpaceIndex,
    cursor: &mut Cursor,
) -> Result<bool, StoreError> {
    transaction.free_space();
    let mut remaining = ROWS_REMOVED_MAX;
    let own = Table::OF_SPACES.into_iter().map(|table| (table, index.all()));
    for (table, prefix) in
        own.chain(meta_prefixes(index).map(|prefix| (Table::Meta, prefix))).skip(cursor.ranges)
    {
        let start = cursor.after.as_deref().map_or(Bound::Included(prefix.as_slice()), Bound::Excluded);
        let end_key = after_prefix(&prefix);
        let end = end_key.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let rows = transaction.rows(table, KeyRange { start, end }, remaining)?;
        remaining -= rows.len();
        cursor.after = rows.last().filter(|_| remaining == 0).map(|(key, _)| key.clone());
        rows.into_iter().for_each(|(key, _)| transaction.remove(table, key));
        if remaining == 0 {
            return Ok(false);
        }
        cursor.ranges += 1;
    }
    transaction.remove(Table::Meta, leaving_key(index));
    Ok(true)
}

/// Returns the spaces that this node has left and that still have rows.
///
/// # Errors
/// [`StoreError`] of the store.
fn still_leaving(store: &dyn StoreRead) -> Result<BTreeMap<SpaceIndex, Cursor>, StoreError> {
    let mut leaving = BTreeMap::new();
    walk_prefix(store, Table::Meta, LEAVING_PREFIX, |key, _| {
        let number = key.get(LEAVING_PREFIX.len()..).and_then(|number| number.try_into().ok());
        let number = number
            .ok_or_else(|| StoreError::Corrupt("the mark of a space that was left is malformed".into()))?;
        leaving.insert(SpaceIndex(u32::from_be_bytes(number)), Cursor::default());
        Ok(())
    })?;
    Ok(leaving)
}
