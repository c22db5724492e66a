//! The simulator's test oracle: a record, kept outside the nodes, of what was written, what was acknowledged and which
//! node holds it.
//!
//! It observes client replies, store rows and document heads, and uses only the core's public read interface. It only
//! collects facts; [`crate::checks::properties`] checks them.
//!
//! A *chain* is the sequence of one actor's changes to one document. Its *tip* is its last sequence number and hash.
//! Some of the ledger's methods call a chain a run.

pub mod anomaly;
pub(crate) mod archive;
pub mod causal;
pub mod chunk;
pub(crate) mod contents;
pub mod ledger;
pub(crate) mod separation;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use starling_crdt::base::id::{DocumentName, SpaceId};
use starling_crdt::store::tables::{
    DeltaRecord, FrontierRecord, SpaceIndex, SpaceRecord, delta_key, frontier_key, record,
};
use starling_crdt::store::{KeyRange, Row, StoreRead, Table, after_prefix};

use self::anomaly::Anomaly;
use self::chunk::Hash;
use self::ledger::{Actor, ChainKey, Ledger};
use crate::scenario::layout::{Layout, SHARED};
use crate::world::World;
use crate::world::queue::Time;

/// Rows per store read.
const PAGE_ROWS: usize = 1_024;
/// An index under which no store has rows.
const NO_SPACE: SpaceIndex = SpaceIndex(u32::MAX - 1);

/// A change that was slow to reach a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wait {
    /// The receiving node.
    pub node: usize,
    /// The node that made the change.
    pub author: usize,
    /// The change's chain.
    pub key: ChainKey,
    /// The change's sequence number.
    pub seq: u64,
    /// Delivery latency.
    pub took: Time,
    /// Arrival time.
    pub at: Time,
}

/// Convergence target: every honest node must receive all writes acknowledged before a fault ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Goal {
    /// Time at which the fault ended.
    pub since: Time,
    /// Outstanding deliveries, counted as (honest node, change) pairs.
    pub missing: u64,
    /// Time at which `missing` reached zero.
    pub reached: Option<Time>,
}

/// Minimum delivery latency that is recorded as a wait, in microseconds.
const WAIT_MIN: Time = 1_000_000;
/// Number of waits to keep. Above twice this many, only the longest are retained.
const WAITS_MAX: usize = 2_000;

/// The fleet's writes and deliveries, as observed from outside the nodes.
#[derive(Default)]
pub struct Oracle {
    /// All changes and the nodes that hold them.
    pub ledger: Ledger,
    /// Delivery latencies from a change's creation to its arrival at another node, in microseconds.
    pub delays: Vec<u64>,
    /// Waits that `fresh_waits` has not returned yet.
    fresh: Vec<Wait>,
    /// The longest waits that `fresh_waits` has returned.
    pub waits: Vec<Wait>,
    /// The current convergence target.
    pub goal: Option<Goal>,
    /// Nodes that are hostile at some point in the run. They are exempt from checks, and their copies of changes do not
    /// count.
    pub hostile: BTreeSet<usize>,
    /// Set when a write that was considered lost reappears. Missing writes must then be recounted.
    pub revived: bool,
    /// For each restarted node, the highest sequence number that it had already received in each chain.
    delivered: BTreeMap<usize, BTreeMap<ChainKey, u64>>,
    authors: BTreeMap<Actor, usize>,
    /// Digests of deltas with verified signatures, so that identical bytes are checked only once.
    verified: RefCell<BTreeSet<Hash>>,
    /// The ID of each space of the layout.
    spaces: Vec<SpaceId>,
}

/// Reads every row whose key starts with `prefix`.
///
/// # Errors
/// The store's error message.
pub fn rows(store: &dyn StoreRead, table: Table, prefix: &[u8]) -> Result<Vec<Row>, String> {
    let end = after_prefix(prefix).unwrap_or_else(|| vec![0xff; 8]);
    let mut start = prefix.to_vec();
    let mut all = Vec::new();
    loop {
        let page = store
            .rows(table, KeyRange::between(&start, &end), PAGE_ROWS)
            .map_err(|error| error.to_string())?;
        let full = page.len() == PAGE_ROWS;
        if let Some((last, _)) = page.last() {
            start = [last.as_slice(), &[0]].concat();
        }
        all.extend(page);
        if !full {
            return Ok(all);
        }
    }
}

impl Oracle {
    /// Creates an oracle for a fleet in which the given nodes are hostile from the start.
    pub fn watching(hostile: BTreeSet<usize>) -> Self {
        Self { hostile, ..Self::default() }
    }

    /// Sets the fleet's spaces and their IDs. Without this call, it has only the shared space.
    pub(crate) fn set_layout(&mut self, layout: Arc<Layout>, spaces: Vec<SpaceId>) {
        self.ledger.layout = layout;
        self.spaces = spaces;
    }

    /// Records the initial chains that the nodes start with.
    pub fn founding(&mut self, world: &World, nodes: usize) {
        for store in (0..nodes).filter_map(|node| world.node(node).reader()).map(|reader| reader.store()) {
            let chains = self.frontiers(store, &[]).unwrap_or_default();
            self.ledger.founding.extend(chains.into_iter().map(|(key, ..)| key));
        }
    }

    /// The index that the shared space has in every store at the start.
    pub fn space_index(&self) -> SpaceIndex {
        SpaceIndex(SHARED as u32)
    }

    /// The index of a space in one store. A node that lost its disk numbers its spaces in the order in which it joins.
    /// A join whose commit fails uses up a number.
    pub(crate) fn index_of_space(&self, store: &dyn StoreRead, space: usize) -> SpaceIndex {
        let initial = SpaceIndex(space as u32);
        let Some(id) = self.spaces.get(space) else { return initial };
        match store.value(Table::Spaces, &id.0) {
            Ok(Some(row)) => record::<SpaceRecord>(&row, "space record").map_or(initial, |space| space.index),
            Ok(None) if self.spaces.len() == 1 => initial,
            Ok(None) => NO_SPACE,
            // The caller's own read fails too.
            Err(_) => initial,
        }
    }

    /// The index of a document's space in one store.
    pub(crate) fn index_of(&self, store: &dyn StoreRead, document: &str) -> SpaceIndex {
        self.index_of_space(store, self.ledger.layout.space_of(document))
    }

    /// Reads the tip of each chain of the document with key prefix `of`, or of all documents if `of` is empty.
    ///
    /// # Errors
    /// A message if the store is unreadable or a row is malformed.
    pub fn frontiers(&self, store: &dyn StoreRead, of: &[u8]) -> Result<Vec<(ChainKey, u64, Hash)>, String> {
        let prefix = match of.strip_suffix(&[0]).unwrap_or(of) {
            [] => Vec::new(),
            name => [self.index_of(store, &String::from_utf8_lossy(name)).all().as_slice(), of].concat(),
        };
        let mut found = Vec::new();
        for (key, value) in rows(store, Table::Frontiers, &prefix)? {
            let (name, actor) = frontier_key(&key).ok_or("a frontier key is malformed")?;
            let tip: FrontierRecord = record(&value, "frontier record").map_err(|error| error.to_string())?;
            found.push(((name.as_str().to_owned(), actor.0), tip.seq, tip.hash.0));
        }
        Ok(found)
    }

    /// Reads the stored changes of one chain whose sequence numbers are above `after`.
    ///
    /// # Errors
    /// A message if the store is unreadable or a row is malformed.
    pub fn stored(
        &self,
        store: &dyn StoreRead,
        key: &ChainKey,
        after: u64,
    ) -> Result<Vec<chunk::Change>, String> {
        let name = DocumentName::new(key.0.as_str()).map_err(|error| error.to_string())?;
        let prefix = self.index_of(store, &key.0).actor_rows(&name, starling_crdt::base::id::Actor(key.1));
        let mut found = Vec::new();
        for (row, value) in rows(store, Table::Deltas, &prefix)? {
            delta_key(&row).ok_or("a delta key is malformed")?;
            let delta: DeltaRecord = record(&value, "delta record").map_err(|error| error.to_string())?;
            for bytes in &delta.changes {
                let change = chunk::read(bytes).ok_or("a stored change cannot be decoded")?;
                if change.seq > after {
                    found.push(change);
                }
            }
        }
        Ok(found)
    }

    /// Updates the ledger from a node's frontiers, for one document or for all. Returns the anomalies found.
    pub fn look(&mut self, world: &World, node: usize, document: Option<&str>) -> Vec<Anomaly> {
        let mut wrong = Vec::new();
        let Some(reader) = world.node(node).reader() else { return wrong };
        let store = reader.store();
        let of = document.map_or(Vec::new(), |name| [name.as_bytes(), &[0]].concat());
        // An unreadable store is inspected again at the next change or sweep.
        let Ok(tips) = self.frontiers(store, &of) else { return wrong };
        let mut news = Vec::new();
        for (key, seq, hash) in tips {
            if self.ledger.holding(node).tips.get(&key) == Some(&(seq, hash)) {
                continue;
            }
            self.births(world, store, node, &key, seq, &mut wrong);
            match self.ledger.hold(node, &key, seq, hash) {
                Ok((first, last)) => {
                    self.arrived(world.now(), node, &key, first, last);
                    news.push((key, first, last));
                }
                Err(found) => wrong.push(found),
            }
        }
        let bare = news.iter().filter_map(|(key, first, last)| self.bare(node, key, *first, *last));
        wrong.extend(bare);
        wrong
    }

    /// Finds the first change in `first..=last` for which the node lacks a dependency.
    fn bare(&self, node: usize, key: &ChainKey, first: u64, last: u64) -> Option<Anomaly> {
        let run = self.ledger.run(key)?.iter().enumerate();
        let mut news = run.take(last as usize).skip(first.saturating_sub(1) as usize);
        // The ledger has no hashes for the initial changes; sweeps check those.
        let lacks =
            |on: &Hash| self.ledger.change(&key.0, on).is_some() && !self.ledger.holds(node, &key.0, on);
        let (place, _) = news.find(|(_, entry)| entry.dependencies.iter().any(lacks))?;
        Some(Anomaly::Bare { document: key.0.clone(), seq: place as u64 + 1 })
    }

    /// Adds a chain's new changes to the ledger, provided that their claimed author made them.
    fn births(
        &mut self,
        world: &World,
        store: &dyn StoreRead,
        node: usize,
        key: &ChainKey,
        seq: u64,
        wrong: &mut Vec<Anomaly>,
    ) {
        let known = self.ledger.run(key).map_or(0, Vec::len) as u64;
        if seq <= known || self.ledger.is_founding(key) {
            return;
        }
        let Some(author) = self.author_in(world, store, self.index_of(store, &key.0), key.1) else { return };
        // A clone has the same key as its original, but its changes are attributed to the clone.
        let is_here = world.node(node).key == world.node(author).key;
        let here = if is_here { node } else { author };
        for change in self.stored(store, key, known).unwrap_or_default() {
            if change.seq > seq {
                continue;
            }
            if is_here || self.made_by(world, author, key, &change) {
                wrong.extend(self.ledger.created(key, &change, here, world.now()));
            }
        }
        let born = self.ledger.run(key).map_or(0, Vec::len) as u64;
        if is_here && born < seq {
            wrong.push(Anomaly::Hollow { document: key.0.clone(), seq: born + 1 });
        }
    }

    /// Returns true if `author` made a change that was first observed at another node.
    ///
    /// A node commits a change before sending it, so an honest author has it in its store unless its process is down. A
    /// hostile author may have crafted it outside its replica.
    fn made_by(&self, world: &World, author: usize, key: &ChainKey, change: &chunk::Change) -> bool {
        if world.is_crafted(&change.hash) {
            return self.hostile.contains(&author);
        }
        world.nodes_of(world.node(author).key).any(|place| {
            world.node(place).reader().is_none_or(|reader| {
                let stored = self.stored(reader.store(), key, change.seq - 1);
                stored.is_ok_and(|stored| stored.iter().any(|one| one.hash == change.hash))
            })
        })
    }

    /// Returns true if the delta with this digest was already verified.
    pub fn has_verified(&self, digest: &Hash) -> bool {
        self.verified.borrow().contains(digest)
    }

    /// Records that the delta with this digest has a valid signature.
    pub fn note_verified(&self, digest: Hash) {
        self.verified.borrow_mut().insert(digest);
    }

    /// Returns the index of the node that owns an actor of the shared space.
    pub fn author(&mut self, world: &World, store: &dyn StoreRead, actor: Actor) -> Option<usize> {
        self.author_in(world, store, self.index_of_space(store, SHARED), actor)
    }

    fn author_in(
        &mut self,
        world: &World,
        store: &dyn StoreRead,
        space: SpaceIndex,
        actor: Actor,
    ) -> Option<usize> {
        if let Some(author) = self.authors.get(&actor) {
            return Some(*author);
        }
        let key = space.incarnation(starling_crdt::base::id::Actor(actor));
        let value = store.value(Table::Incarnations, &key).ok()??;
        let incarnation: starling_crdt::history::incarnation::Incarnation =
            record(&value, "incarnation").ok()?;
        let author = world.nodes_of(incarnation.author).next()?;
        self.authors.insert(actor, author);
        Some(author)
    }

    /// Forgets what a restarted node holds and returns it. Finding those changes again is not a late delivery.
    pub(crate) fn restarted(&mut self, node: usize) -> ledger::Holding {
        let before = self.ledger.forget(node);
        for (key, (seq, _)) in &before.tips {
            let delivered = self.delivered.entry(node).or_default().entry(key.clone()).or_default();
            *delivered = (*delivered).max(*seq);
        }
        before
    }

    /// Notes that a clone starts with the changes of its original, which are not deliveries to it.
    pub(crate) fn cloned(&mut self, original: usize, clone: usize) {
        let held = self.ledger.holding(original).tips.iter().map(|(key, (seq, _))| (key.clone(), *seq));
        self.delivered.insert(clone, held.collect());
        let first = self.ledger.originals.get(&original).copied().unwrap_or(original);
        self.ledger.originals.insert(clone, first);
    }

    fn arrived(&mut self, now: Time, node: usize, key: &ChainKey, first: u64, last: u64) {
        let is_honest = !self.hostile.contains(&node);
        if is_honest && self.ledger.revive(key, first, last) {
            self.revived = true;
        }
        let Some(run) = self.ledger.run(key) else { return };
        let delivered = self.delivered.get(&node).and_then(|runs| runs.get(key)).copied().unwrap_or(0);
        for (place, entry) in
            run.iter().enumerate().take(last as usize).skip(first.saturating_sub(1) as usize)
        {
            if let Some(goal) = self.goal.as_mut().filter(|goal| is_honest && goal.missing > 0)
                && entry.acknowledged.is_some_and(|at| at <= goal.since)
            {
                goal.missing -= 1;
                if goal.missing == 0 {
                    goal.reached = Some(now);
                }
            }
            if entry.author == node || (place as u64) < delivered {
                continue;
            }
            let took = now.saturating_sub(entry.born);
            self.delays.push(took);
            if took >= WAIT_MIN {
                let author = entry.author;
                let seq = place as u64 + 1;
                self.fresh.push(Wait { node, author, key: key.clone(), seq, took, at: now });
            }
        }
    }

    /// Returns the waits recorded since the last call. The longest are also kept in [`Oracle::waits`].
    pub fn fresh_waits(&mut self) -> Vec<Wait> {
        let fresh = std::mem::take(&mut self.fresh);
        self.waits.extend(fresh.iter().cloned());
        if self.waits.len() > 2 * WAITS_MAX {
            self.waits.sort_by_key(|wait| std::cmp::Reverse(wait.took));
            self.waits.truncate(WAITS_MAX);
        }
        fresh
    }
}
