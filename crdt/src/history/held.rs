//! Totals over one document's changes, used for the limits on building it.
//!
//! The totals do not depend on arrival order, so a document within the limits on one node is within them on all. The
//! limits themselves are in `document`.
//!
//! A clock here is a vector clock. Automerge caches clocks for some changes, which costs memory and time that the
//! changes' bytes do not reflect.

use crate::base::id::ChangeHash;
use crate::base::limits::CHANGE_DEPENDENCIES_MAX;
use crate::history::chunk::ChangeChunk;

/// Changes that Automerge visits to compute one clock, before it continues from another change and caches that clock
/// too.
const VISITS_PER_CLOCK: u64 = 33;
/// Fixed cost of merging a clock, expressed as extra clock entries.
const CLOCK_MERGE_OVERHEAD: u64 = 100;

/// The fields of a change that contribute to the totals.
pub(crate) struct ChangeCounts<'a> {
    pub(crate) hash: &'a ChangeHash,
    pub(crate) seq: u64,
    /// Number of dependencies.
    pub(crate) dependencies: usize,
    pub(crate) deletes: bool,
    pub(crate) ops: u64,
    pub(crate) bytes: u32,
}

impl<'a> From<&'a ChangeChunk> for ChangeCounts<'a> {
    fn from(chunk: &'a ChangeChunk) -> Self {
        Self {
            hash: &chunk.hash,
            seq: chunk.seq,
            dependencies: chunk.dependencies.len(),
            deletes: chunk.deletes(),
            ops: chunk.ops,
            bytes: chunk.bytes,
        }
    }
}

/// Totals over a set of changes.
#[derive(Debug, Clone, Copy, Default, minicbor::Encode, minicbor::Decode)]
pub(crate) struct HistoryTotals {
    /// Operations, as they are charged ([`ChangeChunk::charged_ops`]).
    #[n(0)]
    pub(crate) ops: u64,
    /// Changes whose hash begins with a zero byte. Automerge's memory grows with the square of their number.
    #[n(1)]
    pub(crate) zero_hashes: u64,
    #[n(2)]
    pub(crate) changes: u64,
    /// Number of distinct actors.
    #[n(3)]
    pub(crate) actors: u64,
    /// Dependencies beyond the first of each change.
    #[n(4)]
    pub(crate) merges: u64,
    /// Bytes of the changes.
    #[n(5)]
    pub(crate) bytes: u64,
    /// `ops` and `zero_hashes` for only the changes that delete the document.
    #[n(6)]
    pub(crate) deleting_ops: u64,
    #[n(7)]
    pub(crate) deleting_zero_hashes: u64,
}

impl HistoryTotals {
    pub(crate) fn add(&mut self, change: &ChangeCounts<'_>) {
        let ops = change.ops.max(1);
        let zero_hashes = u64::from(change.hash.begins_with_zero());
        self.ops += ops;
        self.zero_hashes += zero_hashes;
        self.changes += 1;
        // Each actor has one first change.
        self.actors += u64::from(change.seq == 1);
        self.merges += (change.dependencies as u64).saturating_sub(1);
        self.bytes += u64::from(change.bytes);
        if change.deletes {
            self.deleting_ops += ops;
            self.deleting_zero_hashes += zero_hashes;
        }
    }

    /// The increase since the `earlier` totals.
    pub(crate) fn without(&self, earlier: &Self) -> Self {
        Self {
            ops: self.ops.saturating_sub(earlier.ops),
            zero_hashes: self.zero_hashes.saturating_sub(earlier.zero_hashes),
            changes: self.changes.saturating_sub(earlier.changes),
            merges: self.merges.saturating_sub(earlier.merges),
            bytes: self.bytes.saturating_sub(earlier.bytes),
            actors: self.actors.saturating_sub(earlier.actors),
            ..Self::default()
        }
    }

    /// Estimated number of clocks that Automerge caches: for every 16th change, for the changes it continued from while
    /// computing those, and for each change whose hash begins with a zero byte (`cache_clock` and `cache_fragment` in
    /// `change_graph.rs` of Automerge 0.12). The true number depends on the order of the changes; the estimate does
    /// not. It is four times too high for a chain, about right for many concurrent writers, and never below a quarter
    /// of the true number.
    fn clocks(&self) -> u64 {
        (self.changes / 4 + self.merges).min(self.changes) + self.zero_hashes
    }

    /// Estimated bytes of Automerge's change graph, excluding the changes. It holds clocks, with one number per actor,
    /// and for each change whose hash begins with a zero byte, a list of such changes in its past.
    pub(crate) fn graph_bytes(&self) -> u64 {
        4 * (self.clocks() * self.actors + self.zero_hashes * self.zero_hashes / 2)
    }

    /// Upper bound on the numbers that Automerge compares while computing the clocks. For each clock it merges the
    /// clocks of all dependencies of the changes it visits.
    pub(crate) fn graph_work(&self) -> u64 {
        let merged = (VISITS_PER_CLOCK + self.merges).min(VISITS_PER_CLOCK * CHANGE_DEPENDENCIES_MAX as u64);
        let clocks = self.clocks().saturating_mul(merged) + self.zero_hashes * self.zero_hashes / 2;
        clocks.saturating_mul(self.actors + CLOCK_MERGE_OVERHEAD)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Model of Automerge's `cache_clock`: the number of cached clocks, given each change's dependencies as indexes.
    fn kept(history: &[Vec<usize>]) -> u64 {
        let mut kept = BTreeSet::new();
        for place in (15..history.len()).step_by(16) {
            let mut wanted = vec![place];
            while let Some(change) = wanted.pop() {
                let mut ahead = BTreeSet::from([change]);
                let mut visited = 0;
                while let Some(next) = ahead.pop_last() {
                    visited += 1;
                    if !kept.contains(&next) {
                        ahead.extend(&history[next]);
                        if visited >= VISITS_PER_CLOCK {
                            break;
                        }
                    }
                }
                kept.insert(change);
                wanted.extend(ahead.into_iter().rev());
            }
        }
        kept.len() as u64
    }

    #[test]
    fn clocks_are_charged_for_where_many_write_at_once() {
        for writers in [1, 2, 5, 20] {
            // Each change depends on all changes of the previous round.
            let below = |place: usize| {
                let round = place / writers * writers;
                (round.saturating_sub(writers)..round).collect::<Vec<_>>()
            };
            let history: Vec<Vec<usize>> = (0..1_600).map(below).collect();
            let merges = history.iter().map(|below| below.len().saturating_sub(1) as u64).sum();
            let held = HistoryTotals { changes: 1_600, merges, ..HistoryTotals::default() };
            let there = kept(&history);
            assert!((there..=6 * there).contains(&held.clocks()), "{writers}: {there}, {held:?}");
        }
    }

    #[test]
    fn a_few_changes_of_many_dependencies_make_the_graph_long_to_fill() {
        let chain = HistoryTotals { changes: 6_000, actors: 10, ..HistoryTotals::default() };
        let hubs = HistoryTotals { merges: 32 * 255, ..chain };
        assert!(hubs.graph_work() > 500 * chain.graph_work());
    }
}
