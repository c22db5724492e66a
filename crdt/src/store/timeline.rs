//! Keeps watch positions unique even when a data directory is rolled back or copied.
//!
//! After a rollback, a store reuses commit numbers for different changes. So, like a Raft term, a [`Position`] also
//! identifies the run of the node that made the commit: each run adds a random amount to the store ID. A commit keeps
//! its position across restarts, positions stay ordered, and positions of rolled-back commits match nothing.

use super::tables::{Transaction, record};
use super::{StoreError, StoreRead, Table};
use crate::base::id::{Position, StoreId};

/// Key of the runs in [`Table::Meta`].
const TIMELINE_KEY: &[u8] = b"timeline";
/// Runs remembered. A watch from an older one is refused and has to start over.
const RUNS_MAX: usize = 1_024;

/// Maps a store's commit numbers to positions.
#[derive(Clone, Debug)]
pub struct Timeline {
    store: StoreId,
    /// Each run's first commit and its offset from the store ID, ascending. Earlier commits have no offset.
    runs: Vec<(u64, u64)>,
}

impl Timeline {
    /// Reads a store's timeline. A corrupt row counts as empty, which only makes watches start over.
    ///
    /// # Errors
    /// [`StoreError`] of the store.
    pub fn load(store: &dyn StoreRead) -> Result<Self, StoreError> {
        let runs = store.value(Table::Meta, TIMELINE_KEY)?.and_then(|row| record(&row, "timeline").ok());
        Ok(Self { store: store.store_id(), runs: runs.unwrap_or_default() })
    }

    /// The position of a commit.
    pub fn position(&self, commit: u64) -> Position {
        let id = u128::from_be_bytes(self.store.0).wrapping_add(self.offset(commit).into());
        Position { store: StoreId(id.to_be_bytes()), commit }
    }

    /// Returns true if a position lies in this store's past. Scripts rewind by lowering a position's commit number, so
    /// a commit may carry the ID of its own run or of a later one.
    pub fn contains(&self, position: Position) -> bool {
        let later_runs = self.runs.iter().map(|(first, _)| *first).filter(|first| *first > position.commit);
        later_runs.chain([position.commit]).any(|commit| self.position(commit).store == position.store)
    }

    fn offset(&self, commit: u64) -> u64 {
        self.runs.iter().rfind(|(first, _)| *first <= commit).map_or(0, |(_, offset)| *offset)
    }

    /// Assigns the commits after `last_commit` to a new run.
    pub(crate) fn begin_run(&mut self, last_commit: u64, nonce: u32) {
        let offset = self.offset(last_commit).wrapping_add(u64::from(nonce) + 1);
        self.runs.retain(|(first, _)| *first <= last_commit);
        self.runs.push((last_commit.saturating_add(1), offset));
        self.runs.drain(..self.runs.len().saturating_sub(RUNS_MAX));
    }

    /// Stores the run along with its first commit, so that starting a node needs no free disk space.
    pub(crate) fn save(&self, commit: u64, transaction: &mut Transaction<'_>) {
        if self.runs.last().is_some_and(|(first, _)| *first == commit) {
            transaction.put(Table::Meta, TIMELINE_KEY.to_vec(), &self.runs);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{MemoryStore, Store};

    #[test]
    fn positions_survive_restarts_but_not_rollbacks() {
        let mut store = MemoryStore::new(StoreId([1; 16]));
        let mut timeline = Timeline::load(&store).unwrap();
        timeline.begin_run(3, 7);
        assert_eq!(timeline.position(3).store, store.store_id(), "as in 0.1.0");
        let mut transaction = Transaction::new(&store);
        timeline.save(4, &mut transaction);
        let batch = transaction.into_batch();
        assert_eq!(batch.written(Table::Meta, TIMELINE_KEY), Some(Some(&[0x81, 0x82, 4, 8][..])));
        store.commit(&batch).unwrap();

        // A snapshot taken at commit 5, while the node was running.
        let mut restored = Timeline::load(&store).unwrap();
        restored.begin_run(5, 0);
        assert!((0..=5).all(|commit| restored.position(commit) == timeline.position(commit)));
        assert_ne!(restored.position(6), timeline.position(6));
        assert!(!restored.contains(timeline.position(6)));
        assert!(restored.contains(Position { commit: 0, ..restored.position(6) }));
        assert!((0..9).map(|commit| restored.position(commit)).is_sorted());

        (6..2_000).for_each(|commit| restored.begin_run(commit, 1));
        assert_eq!(restored.runs.len(), RUNS_MAX);
    }
}
