//! The orphan buffer: deltas waiting for a change they depend on, or for a statement that authorises their author.
//!
//! The buffer has a total and a per-peer byte limit. The oldest orphans are evicted first, and anti-entropy fetches
//! them again. A partly admitted delta is already stored, so evicting its copy loses nothing: loading the document
//! finds the remaining changes.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::id::{AuthorKey, ChangeHash, DocumentName, SpaceId, StatementId};
use crate::base::limits::{ORPHAN_BYTES_MAX, ORPHAN_BYTES_PER_PEER_MAX};
use crate::history::delta::{Delta, VerifiedDelta};

/// The missing dependency of an orphan.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Waiting {
    /// A change in its document.
    Change(ChangeHash),
    /// A charter statement its incarnation cites.
    Statement(SpaceId, StatementId),
}

/// A delta waiting for a dependency.
#[derive(Clone, Debug)]
pub struct Orphan {
    /// The delta.
    pub delta: VerifiedDelta,
    /// The peer that sent it, which is charged for its memory.
    pub from: AuthorKey,
}

/// Estimated overhead per orphan.
const ORPHAN_BYTES: usize = 512;
/// Estimated overhead per change: a parsed header and its allocations.
const ORPHAN_CHANGE_BYTES: usize = 256;

impl Orphan {
    /// Estimated memory.
    fn bytes(&self) -> usize {
        let name = self.delta.delta().document.as_str().len();
        ORPHAN_BYTES + 2 * name + self.delta.bytes() + ORPHAN_CHANGE_BYTES * self.delta.chunks().len()
    }

    /// The deduplication key.
    fn key(&self, waiting: Waiting) -> (ChangeHash, Waiting, SpaceId, DocumentName) {
        let delta = self.delta.delta();
        (self.delta.last_hash(), waiting, delta.space, delta.document.clone())
    }
}

/// All orphans, in arrival order.
#[derive(Clone, Debug, Default)]
pub struct Orphans {
    by_arrival: BTreeMap<u64, (Waiting, Orphan)>,
    waiting: BTreeSet<(Waiting, u64)>,
    /// The key includes the document: the same change in two documents with identical histories has the same hash.
    dedup_keys: BTreeSet<(ChangeHash, Waiting, SpaceId, DocumentName)>,
    bytes: usize,
    per_peer: BTreeMap<AuthorKey, usize>,
    next: u64,
}

impl Orphans {
    /// Holds a delta until `waiting` arrives. Returns the number of older orphans evicted.
    pub fn hold(&mut self, waiting: Waiting, orphan: Orphan) -> usize {
        let size = orphan.bytes();
        if size > ORPHAN_BYTES_PER_PEER_MAX || !self.dedup_keys.insert(orphan.key(waiting)) {
            return 0;
        }
        let number = self.next;
        self.next += 1;
        self.bytes += size;
        *self.per_peer.entry(orphan.from).or_default() += size;
        let from = orphan.from;
        self.waiting.insert((waiting, number));
        self.by_arrival.insert(number, (waiting, orphan));
        let mut dropped = 0;
        while self.per_peer.get(&from).is_some_and(|bytes| *bytes > ORPHAN_BYTES_PER_PEER_MAX) {
            let oldest = self
                .by_arrival
                .iter()
                .find(|(_, (_, orphan))| orphan.from == from)
                .map(|(number, _)| *number);
            dropped += usize::from(oldest.and_then(|number| self.remove(number)).is_some());
        }
        while self.bytes > ORPHAN_BYTES_MAX {
            let oldest = self.by_arrival.keys().next().copied();
            dropped += usize::from(oldest.and_then(|number| self.remove(number)).is_some());
        }
        dropped
    }

    /// Removes and returns the orphans waiting for `arrived`, oldest first.
    pub fn wake(&mut self, arrived: Waiting) -> Vec<Orphan> {
        self.take(arrived, |_| true)
    }

    /// Removes and returns one document's orphans that wait for `change`, oldest first. Other documents may wait for
    /// the same hash, but checking their orphans could require loading each history.
    pub fn wake_in(&mut self, space: SpaceId, document: &DocumentName, change: ChangeHash) -> Vec<Orphan> {
        self.take(Waiting::Change(change), |delta| delta.space == space && delta.document == *document)
    }

    /// The waiting deltas of one document.
    pub(crate) fn of_document(
        &self,
        space: SpaceId,
        document: &DocumentName,
    ) -> impl Iterator<Item = &Delta> {
        let deltas = self.by_arrival.values().map(|(_, orphan)| orphan.delta.delta());
        deltas.filter(move |delta| delta.space == space && delta.document == *document)
    }

    fn take(&mut self, arrived: Waiting, is_selected: impl Fn(&Delta) -> bool) -> Vec<Orphan> {
        let waiting = self.waiting.range((arrived, 0)..=(arrived, u64::MAX)).map(|(_, number)| *number);
        let is_selected = |number: &u64| {
            self.by_arrival.get(number).is_some_and(|(_, orphan)| is_selected(orphan.delta.delta()))
        };
        let numbers: Vec<u64> = waiting.filter(is_selected).collect();
        numbers.into_iter().filter_map(|number| self.remove(number)).collect()
    }

    fn remove(&mut self, number: u64) -> Option<Orphan> {
        let (waiting, orphan) = self.by_arrival.remove(&number)?;
        let size = orphan.bytes();
        self.waiting.remove(&(waiting, number));
        self.dedup_keys.remove(&orphan.key(waiting));
        self.bytes -= size;
        if let Some(bytes) = self.per_peer.get_mut(&orphan.from) {
            *bytes -= size;
            if *bytes == 0 {
                self.per_peer.remove(&orphan.from);
            }
        }
        Some(orphan)
    }

    /// The peers that sent the current orphans.
    pub fn peers(&self) -> impl Iterator<Item = AuthorKey> {
        self.per_peer.keys().copied()
    }

    /// Number of orphans.
    pub fn len(&self) -> usize {
        self.by_arrival.len()
    }

    /// Returns true if there are no orphans.
    pub fn is_empty(&self) -> bool {
        self.by_arrival.is_empty()
    }

    /// Estimated memory of all orphans, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::identity::Identity;
    use crate::document::{Commit, Document, Edit, Json};
    use crate::history::incarnation::VerifiedIncarnation;

    /// A delta of one change with about this many bytes, different for each number.
    fn orphan(number: u64, bytes: usize, from: u8) -> Orphan {
        orphan_in(&format!("d/{number}"), number, bytes, from)
    }

    fn orphan_in(name: &str, number: u64, bytes: usize, from: u8) -> Orphan {
        let author = Identity::from_seed(&[7; 32]);
        let space = SpaceId([1; 32]);
        let mut nonce = [0; 16];
        nonce[..8].copy_from_slice(&number.to_be_bytes());
        let actor = VerifiedIncarnation::sign(&author, space, nonce, Vec::new()).actor();
        let mut state = number;
        let letters = (0..bytes).map(|_| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            char::from(b'a' + (state >> 60) as u8)
        });
        let value = Json::Map([("t".to_owned(), Json::String(letters.collect()))].into());
        let commit = Commit { actor, time_seconds: 0, message: None };
        let edited = Document::new().edit(commit, &Edit::Put { value, base: None }).unwrap();
        let changes = edited.changes.into_iter().map(|change| change.bytes).collect();
        let name = DocumentName::new(name).unwrap();
        let delta = VerifiedDelta::sign(&author, space, name, actor, changes).unwrap();
        Orphan { delta, from: AuthorKey([from; 32]) }
    }

    fn missing(number: u8) -> Waiting {
        Waiting::Change(ChangeHash([number; 32]))
    }

    fn check_sums(orphans: &Orphans) {
        let bytes: usize = orphans.by_arrival.values().map(|(_, orphan)| orphan.bytes()).sum();
        assert_eq!((orphans.bytes(), orphans.per_peer.values().sum::<usize>()), (bytes, bytes));
        assert_eq!((orphans.waiting.len(), orphans.dedup_keys.len()), (orphans.len(), orphans.len()));
    }

    #[test]
    fn orphans_are_woken_once_oldest_first() {
        let mut orphans = Orphans::default();
        for number in 0..3 {
            assert_eq!(orphans.hold(missing(1), orphan(number, 10, 1)), 0);
        }
        let statement = Waiting::Statement(SpaceId([1; 32]), StatementId([2; 32]));
        orphans.hold(statement, orphan(3, 10, 1));
        assert!(orphans.wake(missing(2)).is_empty());
        let woken = orphans.wake(missing(1));
        let names: Vec<String> =
            woken.iter().map(|orphan| orphan.delta.delta().document.to_string()).collect();
        assert_eq!(names, ["d/0", "d/1", "d/2"]);
        assert!(orphans.wake(missing(1)).is_empty());
        assert_eq!(orphans.wake(statement).len(), 1);
        assert!(orphans.is_empty() && orphans.bytes() == 0 && orphans.per_peer.is_empty());
    }

    #[test]
    fn a_delta_is_held_once_per_missing_dependency() {
        let mut orphans = Orphans::default();
        for from in [1, 2, 1] {
            orphans.hold(missing(1), orphan(0, 10, from));
        }
        assert_eq!(orphans.len(), 1);
        orphans.hold(missing(2), orphan(0, 10, 1));
        assert_eq!(orphans.len(), 2);
        check_sums(&orphans);
    }

    #[test]
    fn one_change_in_two_documents_is_held_and_woken_per_document() {
        let mut orphans = Orphans::default();
        let [one, other] = ["d/one", "d/other"].map(|name| orphan_in(name, 0, 10, 1));
        assert_eq!(one.delta.last_hash(), other.delta.last_hash());
        orphans.hold(missing(1), one);
        orphans.hold(missing(1), other);
        check_sums(&orphans);
        for (name, left) in [("d/other", 1), ("d/other", 1), ("d/one", 0)] {
            let document = DocumentName::new(name).unwrap();
            let woken = orphans.wake_in(SpaceId([1; 32]), &document, ChangeHash([1; 32]));
            assert!(woken.iter().all(|orphan| orphan.delta.delta().document == document), "{name}");
            assert_eq!(orphans.len(), left, "{name}");
        }
    }

    #[test]
    fn a_peer_above_its_share_loses_its_own_oldest() {
        let mut orphans = Orphans::default();
        orphans.hold(missing(9), orphan(1_000, 100, 2));
        let mut dropped = 0;
        for number in 0..40 {
            dropped += orphans.hold(missing(1), orphan(number, 100_000, 1));
            check_sums(&orphans);
            assert!(orphans.per_peer[&AuthorKey([1; 32])] <= ORPHAN_BYTES_PER_PEER_MAX);
        }
        assert_eq!(orphans.len(), 1 + 40 - dropped);
        assert!(dropped >= 15, "{dropped}");
        let last = orphans.wake(missing(1)).pop().unwrap();
        assert_eq!(last.delta.delta().document.as_str(), "d/39");
        assert_eq!(orphans.wake(missing(9)).len(), 1, "another peer's stays");
    }

    #[test]
    fn many_peers_together_stay_within_the_whole() {
        let mut orphans = Orphans::default();
        for number in 0..45 {
            orphans.hold(missing(1), orphan(number, 500_000, u8::try_from(number % 15).unwrap()));
            assert!(orphans.bytes() <= ORPHAN_BYTES_MAX);
        }
        check_sums(&orphans);
        assert!(orphans.len() < 45);
    }

    #[test]
    fn small_orphans_count_for_more_than_their_bytes() {
        let small = orphan(0, 1, 1);
        assert!(small.bytes() > small.delta.bytes() + 700);
    }
}
