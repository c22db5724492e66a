//! The test oracle's ledger: every change made in a simulated run, with its author, its time and the nodes that hold
//! it.
//!
//! It is built from acknowledgements, stored frontiers and stored chunks, without relying on the core's in-memory
//! state.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::chunk::{Change, Hash};
use crate::checks::oracle::anomaly::Anomaly;
use crate::scenario::layout::{Layout, SHARED};
use crate::world::queue::Time;

/// An actor ID, as stored in a frontier.
pub type Actor = [u8; 16];
/// A document name.
pub type Document = String;
/// Identifies a chain: the sequence of one actor's changes to one document.
pub type ChainKey = (Document, Actor);

/// Maximum changes visited when checking that new heads descend from old ones.
const PAST_WALKED_MAX: usize = 4_096;

/// The ledger's record of one change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Index of the node that made it.
    pub author: usize,
    /// Time at which it was first observed.
    pub born: Time,
    /// Time at which it was acknowledged to a client.
    pub acknowledged: Option<Time>,
    /// Its hash.
    pub hash: Hash,
    /// Its position among all changes, in order of observation, from 1.
    pub number: u64,
    /// Hashes of its direct dependencies.
    pub dependencies: Vec<Hash>,
    /// Size of its chunk in bytes.
    pub bytes: u64,
    /// Set if it was lost with a destroyed or rolled-back disk and no honest node holds it, so Starling cannot recover
    /// it. Cleared if a copy reappears.
    pub excused: bool,
}

/// The changes and heads that one node holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holding {
    /// The highest sequence number of each chain, with its hash.
    pub tips: BTreeMap<ChainKey, (u64, Hash)>,
    /// The heads of each document.
    pub heads: BTreeMap<Document, Vec<Hash>>,
    /// A hash of all heads, equal on nodes that show the same state.
    pub shown: u64,
    /// Number of acknowledged changes held.
    pub acknowledged: u64,
}

/// All changes of a run, and each node's share of them.
#[derive(Default)]
pub struct Ledger {
    runs: BTreeMap<ChainKey, Vec<Entry>>,
    /// Keyed by document as well as hash: the same edit by one actor in two documents with identical histories has the
    /// same hash.
    by_hash: BTreeMap<Document, BTreeMap<Hash, (ChainKey, u64)>>,
    holdings: Vec<Holding>,
    acknowledged: u64,
    /// Number of acknowledged changes that were lost with a disk.
    excused: u64,
    numbers: u64,
    /// The initial chains that every node starts with. They are not part of the workload.
    pub(super) founding: BTreeSet<ChainKey>,
    /// Forked chains. As with the initial chains, their changes are not tracked.
    pub(crate) forked: BTreeSet<ChainKey>,
    pub(super) layout: Arc<Layout>,
    /// The original of each clone, whose spaces it has.
    pub(super) originals: BTreeMap<usize, usize>,
    /// Number of acknowledged changes in each space, excluding those lost with a disk.
    due: BTreeMap<usize, u64>,
    /// A hash of all heads in one space, by node and space.
    states: BTreeMap<(usize, usize), u64>,
}

fn mixed(document: &str, heads: &[Hash]) -> u64 {
    let mut state = 0xcbf2_9ce4_8422_2325_u64;
    let mut mix = |byte: u8| state = (state ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    document.bytes().for_each(&mut mix);
    heads.iter().flatten().for_each(|byte| mix(*byte));
    state ^ (state >> 31)
}

impl Ledger {
    /// Returns a node's holding, creating an empty one if needed.
    pub fn holding(&mut self, node: usize) -> &mut Holding {
        if self.holdings.len() <= node {
            self.holdings.resize_with(node + 1, Holding::default);
        }
        &mut self.holdings[node]
    }

    /// Returns true if a node holds at least part of every initial chain of its spaces.
    pub fn holds_founding(&self, node: usize) -> bool {
        let held = self.holdings.get(node).map(|holding| &holding.tips);
        let mut own = self.founding.iter().filter(|key| self.replicates(node, &key.0));
        own.all(|key| held.is_some_and(|tips| tips.contains_key(key)))
    }

    fn further_spaces(&self, node: usize) -> &[usize] {
        self.layout.further_spaces(self.originals.get(&node).copied().unwrap_or(node))
    }

    /// The spaces of which a node is a member, with the shared one first.
    pub(crate) fn spaces_of(&self, node: usize) -> impl Iterator<Item = usize> {
        std::iter::once(SHARED).chain(self.further_spaces(node).iter().copied())
    }

    pub(crate) fn is_member(&self, node: usize, space: usize) -> bool {
        space == SHARED || self.further_spaces(node).binary_search(&space).is_ok()
    }

    /// Returns true if a node is a member of a document's space.
    pub(crate) fn replicates(&self, node: usize, document: &str) -> bool {
        self.is_member(node, self.layout.space_of(document))
    }

    /// The changes of a node's spaces that it does not hold.
    pub(crate) fn lacking(&self, node: usize) -> impl Iterator<Item = &Entry> {
        let tips = self.holdings.get(node).map(|holding| &holding.tips);
        self.runs.iter().filter(move |(key, _)| self.replicates(node, &key.0)).flat_map(move |(key, run)| {
            run.iter().skip(tips.and_then(|tips| tips.get(key)).map_or(0, |(held, _)| *held as usize))
        })
    }

    /// The number of distinct states that `nodes` show, in the space that has the most.
    pub(crate) fn states(&self, nodes: impl IntoIterator<Item = usize>) -> usize {
        let mut shown: BTreeMap<usize, BTreeSet<u64>> = BTreeMap::new();
        for node in nodes {
            for space in self.spaces_of(node) {
                shown.entry(space).or_default().insert(self.states.get(&(node, space)).copied().unwrap_or(0));
            }
        }
        shown.values().map(BTreeSet::len).max().unwrap_or(0)
    }

    /// The holdings of all nodes, by node index.
    pub fn holdings(&self) -> &[Holding] {
        &self.holdings
    }

    /// Every chain with its changes.
    pub fn runs(&self) -> impl Iterator<Item = (&ChainKey, &Vec<Entry>)> {
        self.runs.iter()
    }

    /// The chains with keys in `first..=last`.
    pub fn runs_between(
        &self,
        first: &ChainKey,
        last: &ChainKey,
    ) -> impl Iterator<Item = (&ChainKey, &Vec<Entry>)> {
        self.runs.range(first..=last)
    }

    fn place(&self, document: &str, hash: &Hash) -> Option<&(ChainKey, u64)> {
        self.by_hash.get(document)?.get(hash)
    }

    /// Looks up a change by hash. Returns its chain, sequence number and entry.
    pub fn change(&self, document: &str, hash: &Hash) -> Option<(&ChainKey, u64, &Entry)> {
        let (key, seq) = self.place(document, hash)?;
        Some((key, *seq, self.runs.get(key)?.get(*seq as usize - 1)?))
    }

    /// Returns true if a node holds the change. Returns false for a hash that is not in the ledger.
    pub fn holds(&self, node: usize, document: &str, hash: &Hash) -> bool {
        let Some((key, seq)) = self.place(document, hash) else { return false };
        let tips = self.holdings.get(node).map(|holding| &holding.tips);
        tips.and_then(|tips| tips.get(key)).is_some_and(|(held, _)| held >= seq)
    }

    /// Returns the first head in `before` that is neither in `after` nor an ancestor of it.
    pub fn dropped(&self, document: &str, before: &[Hash], after: &[Hash]) -> Option<Hash> {
        // Skip the initial changes: the ledger has no hashes for them, and every change depends on them.
        let gone = before.iter().filter(|head| !after.contains(head) && self.place(document, head).is_some());
        let mut gone: BTreeSet<Hash> = gone.copied().collect();
        let mut next = VecDeque::from(after.to_vec());
        let mut seen = BTreeSet::new();
        while let Some(hash) = next.pop_front().filter(|_| !gone.is_empty()) {
            // Give up on a long search without reporting a dropped head.
            if seen.len() >= PAST_WALKED_MAX {
                return None;
            }
            gone.remove(&hash);
            let Some((_, _, entry)) = self.change(document, &hash).filter(|_| seen.insert(hash)) else {
                continue;
            };
            next.extend(&entry.dependencies);
        }
        gone.pop_first()
    }

    /// The changes of one chain.
    pub fn run(&self, key: &ChainKey) -> Option<&Vec<Entry>> {
        self.runs.get(key)
    }

    /// Returns true if a chain is untracked, because it is an initial chain or its author forked it.
    pub fn is_founding(&self, key: &ChainKey) -> bool {
        self.founding.contains(key) || self.forked.contains(key)
    }

    /// Number of acknowledged changes.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    /// Number of acknowledged changes that were lost with a disk and that no honest node holds.
    pub fn lost_with_disks(&self) -> u64 {
        self.excused
    }

    /// Number of acknowledged changes of its spaces that a node lacks, excluding those lost with a disk.
    pub fn missing(&self, node: usize) -> u64 {
        let held = self.holdings.get(node).map_or(0, |holding| holding.acknowledged);
        self.spaces_of(node).filter_map(|space| self.due.get(&space)).sum::<u64>().saturating_sub(held)
    }

    /// Records a node's heads for a document.
    pub fn show(&mut self, node: usize, document: &str, heads: Vec<Hash>) {
        let holding = self.holding(node);
        let new = mixed(document, &heads);
        let old = holding.heads.insert(document.to_owned(), heads).map_or(0, |old| mixed(document, &old));
        holding.shown ^= old ^ new;
        *self.states.entry((node, self.layout.space_of(document))).or_default() ^= old ^ new;
    }

    /// Clears a node's holding after a restart, and returns the old one.
    pub fn forget(&mut self, node: usize) -> Holding {
        self.states.range_mut((node, 0)..(node + 1, 0)).for_each(|(_, state)| *state = 0);
        std::mem::take(self.holding(node))
    }

    /// Records a new change. Reports a fork if its sequence number already has a different hash.
    pub fn created(&mut self, key: &ChainKey, change: &Change, author: usize, at: Time) -> Option<Anomaly> {
        let seq = change.seq;
        let run = self.runs.entry(key.clone()).or_default();
        if let Some(known) = seq.checked_sub(1).and_then(|place| run.get(place as usize)) {
            let forked = known.hash != change.hash;
            let actor = Some(key.1);
            return forked.then(|| Anomaly::Forked { author, actor, document: key.0.clone(), seq });
        }
        if seq != run.len() as u64 + 1 {
            return None;
        }
        self.numbers += 1;
        run.push(Entry {
            author,
            born: at,
            acknowledged: None,
            hash: change.hash,
            number: self.numbers,
            dependencies: change.dependencies.clone(),
            bytes: change.bytes,
            excused: false,
        });
        self.by_hash.entry(key.0.clone()).or_default().insert(change.hash, (key.clone(), seq));
        None
    }

    /// Records that a change was acknowledged to a client. Returns its author.
    pub fn acknowledge(&mut self, document: &str, hash: &Hash, at: Time) -> Option<usize> {
        let (key, seq) = self.place(document, hash)?.clone();
        let entry = self.runs.get_mut(&key)?.get_mut(seq as usize - 1)?;
        let author = entry.author;
        if entry.acknowledged.is_some() {
            return Some(author);
        }
        entry.acknowledged = Some(at);
        self.acknowledged += 1;
        self.excused += u64::from(entry.excused);
        *self.due.entry(self.layout.space_of(document)).or_default() += u64::from(!entry.excused);
        for holding in &mut self.holdings {
            if holding.tips.get(&key).is_some_and(|(held, _)| *held >= seq) {
                holding.acknowledged += 1;
            }
        }
        Some(author)
    }

    /// Records a node's tip of a chain. Returns the first and last newly held sequence numbers, or the anomaly found.
    pub fn hold(&mut self, node: usize, key: &ChainKey, seq: u64, hash: Hash) -> Result<(u64, u64), Anomaly> {
        let run = self.runs.get(key);
        if let Some(known) = run.and_then(|run| run.get(seq as usize - 1)) {
            if known.hash != hash {
                let author = known.author;
                return Err(Anomaly::Forked { author, actor: Some(key.1), document: key.0.clone(), seq });
            }
        } else if !self.is_founding(key) {
            return Err(Anomaly::Foreign { document: key.0.clone() });
        }
        let run: &[Entry] = run.map_or(&[], Vec::as_slice);
        let held = self.holdings[node].tips.get(key).map_or(0, |(held, _)| *held);
        if seq < held {
            return Err(Anomaly::Shrunk { document: key.0.clone(), from: held, to: seq });
        }
        let new = run.get(held as usize..seq as usize).unwrap_or(&[]);
        let acknowledged = new.iter().filter(|entry| entry.acknowledged.is_some()).count() as u64;
        let holding = &mut self.holdings[node];
        holding.acknowledged += acknowledged;
        holding.tips.insert(key.clone(), (seq, hash));
        Ok((held + 1, seq))
    }

    /// Marks as excused the changes of a destroyed or rolled-back disk that no `trusted` node holds.
    pub fn excuse(&mut self, lost: &Holding, trusted: impl Fn(usize) -> bool) {
        for (key, (seq, _)) in &lost.tips {
            let holders = self.holdings.iter().enumerate().filter(|(node, _)| trusted(*node));
            let held = holders.filter_map(|(_, holding)| holding.tips.get(key)).map(|(held, _)| *held);
            let held = held.max().unwrap_or(0);
            let Some(run) = self.runs.get_mut(key) else { continue };
            for entry in run.iter_mut().take(*seq as usize).skip(held as usize).filter(|entry| !entry.excused)
            {
                entry.excused = true;
                self.excused += u64::from(entry.acknowledged.is_some());
                *self.due.entry(self.layout.space_of(&key.0)).or_default() -=
                    u64::from(entry.acknowledged.is_some());
            }
        }
    }

    /// Clears `excused` on changes `first..=last` of a chain, because a trusted node holds them. Returns true if that
    /// restored an acknowledged change.
    pub fn revive(&mut self, key: &ChainKey, first: u64, last: u64) -> bool {
        if self.excused == 0 {
            return false;
        }
        let Some(run) = self.runs.get_mut(key) else { return false };
        let mut revived = 0;
        let held = run.iter_mut().take(last as usize).skip(first.saturating_sub(1) as usize);
        for entry in held.filter(|entry| entry.excused) {
            entry.excused = false;
            revived += u64::from(entry.acknowledged.is_some());
        }
        self.excused -= revived;
        *self.due.entry(self.layout.space_of(&key.0)).or_default() += revived;
        revived > 0
    }

    /// Every change, as (chain, sequence number, entry).
    pub fn entries(&self) -> impl Iterator<Item = (&ChainKey, u64, &Entry)> {
        self.runs.iter().flat_map(|(key, run)| {
            run.iter().enumerate().map(move |(place, entry)| (key, place as u64 + 1, entry))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(seq: u64) -> Change {
        Change { hash: [seq as u8; 32], dependencies: Vec::new(), actor: vec![1; 16], seq, bytes: 100 }
    }

    /// Three changes by node 0, acknowledged; node 0 holds all of them, node 1 the first.
    fn ledger() -> (Ledger, ChainKey) {
        let mut ledger = Ledger::default();
        let key = ("d".to_owned(), [1; 16]);
        ledger.holding(1);
        for seq in 1..=3 {
            assert_eq!(ledger.created(&key, &change(seq), 0, seq), None);
            ledger.acknowledge("d", &[seq as u8; 32], seq);
        }
        ledger.hold(0, &key, 3, [3; 32]).unwrap();
        ledger.hold(1, &key, 1, [1; 32]).unwrap();
        (ledger, key)
    }

    #[test]
    fn changes_lost_with_a_disk_are_excused_until_a_copy_reappears() {
        let (mut ledger, key) = ledger();
        assert_eq!((ledger.missing(0), ledger.missing(1)), (0, 2));
        let lost = ledger.forget(0);
        ledger.excuse(&lost, |_| true);
        assert_eq!((ledger.missing(0), ledger.missing(1)), (1, 0), "one is left, and node 1 has it");
        assert_eq!(ledger.lost_with_disks(), 2);
        ledger.hold(1, &key, 2, [2; 32]).unwrap();
        assert!(ledger.revive(&key, 2, 2), "it was under way when the disk was lost");
        assert_eq!((ledger.missing(0), ledger.missing(1), ledger.lost_with_disks()), (2, 0, 1));
        assert!(!ledger.revive(&key, 2, 2));
    }

    #[test]
    fn changes_held_only_by_a_hostile_node_are_excused() {
        let (mut ledger, _) = ledger();
        let lost = ledger.forget(0);
        ledger.excuse(&lost, |node| node != 1);
        assert_eq!(ledger.missing(0), 0);
    }

    #[test]
    fn forked_shrunk_and_foreign_chains_are_detected() {
        let (mut ledger, key) = ledger();
        let other = Change { hash: [9; 32], ..change(2) };
        assert!(matches!(ledger.created(&key, &other, 0, 9), Some(Anomaly::Forked { seq: 2, .. })));
        assert!(matches!(ledger.hold(1, &key, 2, [9; 32]), Err(Anomaly::Forked { .. })));
        assert!(matches!(ledger.hold(0, &key, 2, [2; 32]), Err(Anomaly::Shrunk { from: 3, to: 2, .. })));
        let unknown = ("d".to_owned(), [7; 16]);
        assert!(matches!(ledger.hold(0, &unknown, 1, [7; 32]), Err(Anomaly::Foreign { .. })));
    }

    #[test]
    fn dropped_heads_are_distinguished_from_superseded_heads() {
        let (mut ledger, _) = ledger();
        let key = ("d".to_owned(), [2; 16]);
        let hash = |byte: u8| [byte; 32];
        let on = |seq: u64, own: u8, on: &[u8]| Change {
            hash: hash(own),
            dependencies: on.iter().map(|on| hash(*on)).collect(),
            ..change(seq)
        };
        ledger.created(&key, &on(1, 21, &[1]), 1, 1);
        ledger.created(&key, &on(2, 22, &[21, 3]), 1, 2);
        assert_eq!(ledger.dropped("d", &[hash(21)], &[hash(22)]), None, "built on");
        assert_eq!(ledger.dropped("d", &[hash(21)], &[hash(21), hash(3)]), None, "still there");
        assert_eq!(ledger.dropped("d", &[hash(22)], &[hash(21)]), Some(hash(22)), "set back");
        assert_eq!(ledger.dropped("d", &[hash(77)], &[hash(21)]), None, "from the founding");
        assert!(ledger.holds(0, "d", &hash(3)) && !ledger.holds(1, "d", &hash(3)));
        assert!(!ledger.holds(0, "d", &hash(77)) && !ledger.holds(0, "e", &hash(3)));
    }

    #[test]
    fn the_same_change_in_two_documents_is_two_changes() {
        let (mut ledger, _) = ledger();
        let key = ("e".to_owned(), [1; 16]);
        assert_eq!(ledger.created(&key, &change(1), 0, 4), None);
        assert_eq!((ledger.acknowledged(), ledger.missing(1)), (3, 2));
        ledger.acknowledge("e", &[1; 32], 5);
        assert_eq!((ledger.acknowledged(), ledger.missing(1)), (4, 3));
        assert_eq!(ledger.change("d", &[1; 32]).map(|(key, ..)| key.0.as_str()), Some("d"));
        assert!(ledger.holds(1, "d", &[1; 32]) && !ledger.holds(1, "e", &[1; 32]));
    }
}
