//! The stored snapshots of one document: when another one is due, and which ones are kept.

use crate::document::{Age, Snapshot};
use crate::id::{ChangeHash, DocumentName};
use crate::store::cache::{self, Cache};
use crate::store::tables::{SpaceIndex, Transaction};
use crate::store::{KeyRange, Row, StoreError, StoreRead, Table};

/// Largest snapshot that is stored.
const BYTES_MAX: usize = 2 * 1024 * 1024;
/// A large snapshot is renewed after one change for so many of its bytes, which bounds the extra writing.
const BYTES_PER_CHANGE: u64 = 64;

/// A new snapshot of a document, for the replica to store.
#[derive(Debug)]
pub struct SnapshotOffer {
    pub(crate) space: SpaceIndex,
    row: Row,
    obsolete: Vec<Vec<u8>>,
}

impl SnapshotOffer {
    pub(crate) fn store(self, transaction: &mut Transaction<'_>) {
        self.obsolete.into_iter().for_each(|key| transaction.remove(Table::Meta, key));
        transaction.put_bytes(Table::Meta, self.row.0, self.row.1);
    }
}

pub(super) struct Stored {
    /// Changes up to its cut.
    pub(super) changes: u64,
    cut: ChangeHash,
    row: Row,
}

impl Stored {
    fn of(row: Row) -> Option<Self> {
        let (rest, cut) = row.0.split_last_chunk()?;
        Some(Self { changes: u64::from_be_bytes(*rest.last_chunk()?), cut: ChangeHash(*cut), row })
    }

    pub(super) fn open(&self) -> Option<Snapshot> {
        cache::open(&self.row.0, &self.row.1)
    }
}

/// A document's rows in a store.
#[derive(Clone, Copy)]
pub(crate) struct Source<'a> {
    pub(crate) store: &'a dyn StoreRead,
    pub(crate) space: SpaceIndex,
    pub(crate) name: &'a DocumentName,
}

impl Source<'_> {
    /// The newest snapshot of fewer than so many changes.
    pub(super) fn snapshot_before(self, changes: u64) -> Result<Option<Stored>, StoreError> {
        let [start, end] =
            [0, changes].map(|changes| Cache::Snapshot.key(self.space, self.name, &changes.to_be_bytes()));
        if changes == 0 {
            return Ok(None);
        }
        let row = self.store.last_row(Table::Meta, KeyRange::between(&start, &end))?;
        Ok(row.and_then(Stored::of).filter(|stored| stored.changes < changes))
    }

    pub(crate) fn has_snapshot(self) -> Result<bool, StoreError> {
        Ok(self.snapshot_before(u64::MAX)?.is_some())
    }

    /// Takes a snapshot if one is due and possible. Also returns at how many changes to ask again.
    pub(super) fn offer(
        self,
        age: Age<'_>,
        take: impl FnOnce() -> Option<Snapshot>,
    ) -> Result<(Option<SnapshotOffer>, u64), StoreError> {
        let now = age.changes();
        let Some(head) = age.head() else { return Ok((None, now + 1)) };
        let stored =
            Cache::Snapshot.rows(self.store, self.space, self.name)?.into_iter().filter_map(Stored::of);
        let (usable, mut obsolete): (Vec<_>, Vec<_>) = stored.partition(|stored| {
            stored.changes <= age.trimmed()
                || (age.is_cut(&stored.cut) && stored.open().is_some_and(|snapshot| snapshot.is_current()))
        });
        let due = usable.last().map_or(0, |last| {
            last.changes + cache::interval().max(last.row.1.len() as u64 / BYTES_PER_CHANGE)
        });
        if now < due {
            return Ok((None, due));
        }
        let key =
            Cache::Snapshot.key(self.space, self.name, &[now.to_be_bytes().as_slice(), &head.0].concat());
        let Some(row) =
            take().map(|snapshot| cache::seal(key, &snapshot)).filter(|(_, value)| value.len() <= BYTES_MAX)
        else {
            // Trying takes as long as the untrimmed history is.
            return Ok((None, now + cache::interval().max((now - age.trimmed()) / 8)));
        };
        let kept = thinned(&usable.iter().map(|stored| stored.changes).collect::<Vec<_>>(), now);
        obsolete.extend(usable.into_iter().filter(|stored| !kept.contains(&stored.changes)));
        let obsolete = obsolete.into_iter().map(|stored| stored.row.0).collect();
        Ok((Some(SnapshotOffer { space: self.space, row, obsolete }), now + cache::interval()))
    }
}

/// Which of the ascending snapshots to keep, so that going back any number of changes replays about twice as many.
fn thinned(stored: &[u64], now: u64) -> Vec<u64> {
    let (mut kept, mut newer) = (Vec::new(), now);
    for (rank, changes) in stored.iter().enumerate().rev() {
        let older = rank.checked_sub(1).map_or(0, |older| stored[older]);
        if newer.saturating_sub(older) > now.saturating_sub(newer) {
            kept.insert(0, *changes);
            newer = *changes;
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::thinned;

    #[test]
    fn few_snapshots_are_kept_and_one_is_never_far() {
        let mut stored = Vec::new();
        for now in 1..=2_000 {
            stored = thinned(&stored, now);
            stored.push(now);
            assert!(stored.len() <= 24, "{stored:?}");
            assert!(stored.windows(2).all(|pair| now - pair[0] <= 2 * (now - pair[1]) + 1), "{stored:?}");
        }
    }
}
