//! What the changes of one document add up to, as far as a node bounds what it builds of one.
//!
//! Promises: the same sums in whatever order the changes came, so a document that has room on one node has room on all.
//! Leaves out the bounds (`document`).

use crate::chunk::ChangeChunk;
use crate::id::ChangeHash;
use crate::limits::CHANGE_DEPENDENCIES_MAX;

/// Changes that automerge visits for one clock, before it goes on from another one, of which it keeps a clock, too.
const VISITED: u64 = 33;
/// What merging a clock costs beside its numbers, as if it had so many more.
const CLOCK_NUMBERS: u64 = 100;

/// A change, as far as it counts.
pub(crate) struct Counted<'a> {
    pub(crate) hash: &'a ChangeHash,
    pub(crate) seq: u64,
    /// How many changes it depends on.
    pub(crate) dependencies: usize,
    pub(crate) deletes: bool,
    pub(crate) ops: u64,
    pub(crate) bytes: u32,
}

impl<'a> From<&'a ChangeChunk> for Counted<'a> {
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

/// See the module.
#[derive(Debug, Clone, Copy, Default, minicbor::Encode, minicbor::Decode)]
pub(crate) struct Held {
    /// Operations, as they are charged ([`ChangeChunk::charged_ops`]).
    #[n(0)]
    pub(crate) ops: u64,
    /// Changes whose hash begins with a zero byte.
    #[n(1)]
    pub(crate) zero_hashes: u64,
    #[n(2)]
    pub(crate) changes: u64,
    /// Actors that made them.
    #[n(3)]
    pub(crate) actors: u64,
    /// Dependencies beyond the first of each change.
    #[n(4)]
    pub(crate) merges: u64,
    /// Bytes of the changes.
    #[n(5)]
    pub(crate) bytes: u64,
    /// Operations of changes that delete the document, and how many of their hashes begin so.
    #[n(6)]
    pub(crate) deleting_ops: u64,
    #[n(7)]
    pub(crate) deleting_zero_hashes: u64,
}

impl Held {
    pub(crate) fn add(&mut self, change: &Counted<'_>) {
        let (ops, zero_hashes) = (change.ops.max(1), u64::from(change.hash.begins_with_zero()));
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

    /// What was added since the earlier totals.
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

    /// Estimated clocks that automerge keeps: of every 16th change, of those from which it went on while it filled
    /// these, and of each whose hash begins with a zero byte (`cache_clock` and `cache_fragment` in `change_graph.rs` of
    /// automerge 0.12). Which ones it goes on from depends on the order of the changes, and this does not. It is four times
    /// what a chain has, about all where many write at once, and never less than a quarter of the truth.
    fn clocks(&self) -> u64 {
        (self.changes / 4 + self.merges).min(self.changes) + self.zero_hashes
    }

    /// Estimated bytes that automerge keeps of a document's graph beside its changes: clocks, of one number for each
    /// actor, and for each change whose hash begins with a zero byte a list of those in its past.
    pub(crate) fn graph_bytes(&self) -> u64 {
        4 * (self.clocks() * self.actors + self.zero_hashes * self.zero_hashes / 2)
    }

    /// Numbers that automerge compares at most while it fills the clocks: for each it merges those of everything that the
    /// changes it visits depend on.
    pub(crate) fn graph_work(&self) -> u64 {
        let merged = (VISITED + self.merges).min(VISITED * CHANGE_DEPENDENCIES_MAX as u64);
        let clocks = self.clocks().saturating_mul(merged) + self.zero_hashes * self.zero_hashes / 2;
        clocks.saturating_mul(self.actors + CLOCK_NUMBERS)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Changes of which automerge keeps a clock, given the places of what each depends on: its `cache_clock`.
    fn kept(history: &[Vec<usize>]) -> u64 {
        let mut kept = BTreeSet::new();
        for place in (15..history.len()).step_by(16) {
            let mut wanted = vec![place];
            while let Some(change) = wanted.pop() {
                let (mut ahead, mut visited) = (BTreeSet::from([change]), 0);
                while let Some(next) = ahead.pop_last() {
                    visited += 1;
                    if !kept.contains(&next) {
                        ahead.extend(&history[next]);
                        if visited >= VISITED {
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
            // Each on top of what all wrote the round before.
            let below = |place: usize| {
                let round = place / writers * writers;
                (round.saturating_sub(writers)..round).collect::<Vec<_>>()
            };
            let history: Vec<Vec<usize>> = (0..1_600).map(below).collect();
            let merges = history.iter().map(|below| below.len().saturating_sub(1) as u64).sum();
            let held = Held { changes: 1_600, merges, ..Held::default() };
            let there = kept(&history);
            assert!((there..=6 * there).contains(&held.clocks()), "{writers}: {there}, {held:?}");
        }
    }

    #[test]
    fn a_few_changes_of_many_dependencies_make_the_graph_long_to_fill() {
        let chain = Held { changes: 6_000, actors: 10, ..Held::default() };
        let hubs = Held { merges: 32 * 255, ..chain };
        assert!(hubs.graph_work() > 500 * chain.graph_work());
    }
}
