//! Stores and looks up the cached snapshots from which a long history is built, and decides which to keep.
//!
//! The gaps between kept snapshots grow with age. A build makes a `SnapshotOffer`, and the replica stores it.
//!
//! A snapshot's `held` totals are those of the whole history that it stands for, and its `working` totals those of the
//! part that it keeps. Its floor describes the history at its end.

use std::collections::BTreeMap;

use crate::base::id::{Actor, DocumentName};
use crate::document::Snapshot;
use crate::history::{Floor, Frontier, Source};
use crate::store::StoreRead;
use crate::store::cache::{self, Cache};
use crate::store::retention::BlobId;
use crate::store::tables::{SpaceIndex, Transaction};
use crate::store::{KeyRange, Row, StoreError, Table};

/// Most bytes of snapshots in one offer. Beyond it the oldest are dropped.
const BYTES_MAX: usize = 16 * 1024 * 1024;

/// New snapshots of a document, for the replica to store.
#[derive(Debug)]
pub struct SnapshotOffer {
    pub(crate) space: SpaceIndex,
    /// Snapshot rows, keyed by their number of changes.
    rows: BTreeMap<u64, Row>,
    obsolete: Vec<Vec<u8>>,
    name: DocumentName,
    /// The blobs of the base that the snapshots start from, and some of their actors.
    base: Vec<BlobId>,
    actors: Vec<Actor>,
}

impl SnapshotOffer {
    pub(super) fn new(source: Source<'_>, base: Vec<BlobId>) -> Self {
        let Source { space, name, .. } = source;
        Self {
            space,
            rows: BTreeMap::new(),
            obsolete: Vec::new(),
            name: name.clone(),
            base,
            actors: Vec::new(),
        }
    }

    /// Returns true if the document was pruned or erased since the snapshots were made. They may then hold erased values.
    pub(crate) fn is_outdated(&self, store: &dyn StoreRead) -> Result<bool, StoreError> {
        let source = Source { store, space: self.space, name: &self.name };
        let tips = source.frontier()?;
        Ok(source.base_parts()? != self.base || self.actors.iter().any(|actor| !tips.contains_key(actor)))
    }

    pub(super) fn discard(&mut self, stored: StoredSnapshot) {
        self.obsolete.push(stored.row.0);
    }

    /// Adds a snapshot in place of any later ones. Skips it if it keeps more than half of both the history's bytes and
    /// its operations, because it then saves too little to be worth its space.
    pub(super) fn add(&mut self, source: Source<'_>, snapshot: &Snapshot) {
        let newest = snapshot.held.changes;
        let working = snapshot.working();
        if working.bytes > snapshot.held.bytes / 2 && working.ops > snapshot.held.ops / 2 {
            return;
        }
        self.actors.extend(snapshot.floor().tips.keys().next());
        let kept = thinned(&Vec::from_iter(self.rows.range(..newest).map(|(changes, _)| *changes)), newest);
        self.rows.retain(|changes, _| kept.contains(changes));
        self.rows.insert(newest, cache::seal(source.snapshot_key(newest), snapshot));
        while self.rows.values().map(|(_, value)| value.len()).sum::<usize>() > BYTES_MAX {
            self.rows.pop_first();
        }
    }

    /// Marks the older snapshots that `thinned` drops for removal. `None` if there is nothing to store or remove.
    pub(super) fn finish(mut self, source: Source<'_>) -> Result<Option<Self>, StoreError> {
        if let (Some(&first), Some(&newest)) = (self.rows.keys().next(), self.rows.keys().next_back()) {
            let mut all = source
                .snapshots_before(first)
                .map(|stored| Ok(stored?.changes))
                .collect::<Result<Vec<_>, StoreError>>()?;
            all.reverse();
            all.extend(self.rows.range(..newest).map(|(changes, _)| changes));
            let kept = thinned(&all, newest);
            self.obsolete.extend(
                all.into_iter()
                    .filter(|changes| !kept.contains(changes))
                    .map(|changes| source.snapshot_key(changes)),
            );
        }
        Ok((!self.rows.is_empty() || !self.obsolete.is_empty()).then_some(self))
    }

    pub(crate) fn store(self, transaction: &mut Transaction<'_>) {
        self.obsolete.into_iter().for_each(|key| transaction.remove(Table::Meta, key));
        self.rows.into_values().for_each(|(key, value)| transaction.put_bytes(Table::Meta, key, value));
    }
}

pub(super) struct StoredSnapshot {
    pub(super) changes: u64,
    /// The key and the encoded snapshot.
    pub(super) row: Row,
}

impl StoredSnapshot {
    /// Decodes the snapshot. `None` unless it is intact, follows the current validation rules and is a prefix of the
    /// history up to `shown`.
    pub(super) fn open(&self, source: Source<'_>, shown: &Frontier) -> Result<Option<Snapshot>, StoreError> {
        let Some(snapshot) = cache::open(&self.row.0, &self.row.1).filter(Snapshot::is_current) else {
            return Ok(None);
        };
        Ok(source.starts_with(shown, &snapshot.floor().tips)?.then_some(snapshot))
    }
}

impl Source<'_> {
    fn snapshot_key(self, changes: u64) -> Vec<u8> {
        Cache::Snapshot.key(self.space, self.name, &changes.to_be_bytes())
    }

    /// The snapshots of fewer than `changes` changes, newest first.
    pub(super) fn snapshots_before(
        self,
        changes: u64,
    ) -> impl Iterator<Item = Result<StoredSnapshot, StoreError>> {
        let [start, mut end] = [0, changes].map(|changes| self.snapshot_key(changes));
        std::iter::from_fn(move || {
            let row =
                (start < end).then(|| self.store.last_row(Table::Meta, KeyRange::between(&start, &end)))?;
            Some(row.transpose()?.map(|row| {
                end.clone_from(&row.0);
                let changes = row.0.get(start.len() - size_of::<u64>()..).and_then(<[u8]>::first_chunk);
                StoredSnapshot { changes: changes.copied().map_or(0, u64::from_be_bytes), row }
            }))
        })
    }

    pub(crate) fn has_snapshot(self) -> Result<bool, StoreError> {
        Ok(self.snapshots_before(u64::MAX).next().transpose()?.is_some())
    }

    /// The newest usable snapshot that satisfies `is_wanted`.
    pub(super) fn snapshot(
        self,
        is_wanted: impl Fn(&Snapshot) -> bool,
    ) -> Result<Option<Snapshot>, StoreError> {
        let shown = self.shown_frontier()?;
        for stored in self.snapshots_before(u64::MAX) {
            if let Some(snapshot) = stored?.open(self, &shown)?.filter(&is_wanted) {
                return Ok(Some(snapshot));
            }
        }
        Ok(None)
    }

    /// The floor of the newest usable snapshot that satisfies `accepts`, or else that of the base, if any.
    pub(crate) fn floor(self, accepts: impl Fn(&Floor) -> bool) -> Result<Floor, StoreError> {
        Ok(match self.snapshot(|snapshot| accepts(&snapshot.floor()))? {
            Some(snapshot) => snapshot.floor(),
            None => self.outline()?.map(|outline| outline.floor()).unwrap_or_default(),
        })
    }
}

/// Selects the snapshots to keep, so that going back any number of changes replays about twice as many. Snapshots are
/// identified by their number of changes: `stored` lists the older ones, ascending, and `newest` is the one being added.
///
/// A snapshot is dropped if the gap that it leaves is no longer than the age of the next one kept, so gaps grow with
/// age. For example, of 1 to 7, adding 8 keeps 4, 6 and 7.
fn thinned(stored: &[u64], newest: u64) -> Vec<u64> {
    let mut kept = Vec::new();
    let mut newer = newest;
    for (rank, changes) in stored.iter().enumerate().rev() {
        let older = rank.checked_sub(1).map_or(0, |older| stored[older]);
        if newer.saturating_sub(older) > newest.saturating_sub(newer) {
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
        for newest in 1..=2_000 {
            stored = thinned(&stored, newest);
            stored.push(newest);
            assert!(stored.len() <= 24, "{stored:?}");
            assert!(
                stored.windows(2).all(|pair| newest - pair[0] <= 2 * (newest - pair[1]) + 1),
                "{stored:?}"
            );
        }
    }
}
