//! Keeps only the recent changes of a long history in memory, and finds older ones in the store on demand.
//!
//! Deltas are stored by actor and sequence number, but dependencies are hashes. So after 512 changes or 4 MiB, a *save*
//! writes two kinds of cache rows and then evicts, or *archives*, the older changes:
//! - a `Summary`, from which the history is loaded without reading the archived changes;
//! - the first four bytes of each change's hash, in sequence order per actor.
//!
//! For example, a new change depends on `9f3a01c4…`, which is not in memory. That prefix is the third in actor A's row
//! that starts at sequence number 513. So `recall` reads A's change 515 and adds it to the index under its full hash.
//!
//! A history with archived changes is *partial*; otherwise it is *whole*. Call `recall` for a change before querying a
//! partial history about it; the result then matches the whole history's. Before excluding changes, call `extend_to`
//! with a `Floor` that precedes them, so that all their descendants are in memory.
//!
//! The changes of a pruned history's base are never evicted.

mod search;

use std::collections::{BTreeMap, BTreeSet};

use minicbor::bytes::ByteSlice;
use minicbor::{Decode, Encode};

use super::{DocumentHistory, Node};
use crate::base::id::{Actor, ChangeHash, DocumentName};
use crate::history::chunk::ChangeChunk;
use crate::history::{Floor, Frontier, Growth, HistoryTotals, Source, Stream};
use crate::history::{Outline, seqs};
use crate::store::cache::{self, Cache};
use crate::store::catalog::Catalog;
use crate::store::tables::{FrontierRecord, SpaceIndex, Transaction};
use crate::store::{KeyRange, Row, StoreError, StoreRead, Table, after_prefix};

/// Bytes kept of each old hash. A match is confirmed by reading the change.
const PREFIX_BYTES: usize = 4;
/// Most hashes in one row.
const ROW_HASHES_MAX: usize = 4_096;
/// Capacity of each set of unknown hashes, `missed` and `absent`. A full set is cleared.
const MISSED_MAX: usize = 64;

/// A long history as of its last save.
#[derive(Encode, Decode)]
pub(crate) struct Summary {
    #[n(0)]
    tips: Vec<(ChangeHash, Node)>,
    /// Empty if any change is excluded. In that case only the `changes`, `bytes` and `ops` totals are valid.
    #[n(1)]
    heads: Vec<ChangeHash>,
    #[n(2)]
    pub(crate) held: HistoryTotals,
    #[n(3)]
    pub(crate) growth: Growth,
}

impl Summary {
    pub(crate) fn of(source: Source<'_>) -> Result<Option<Self>, StoreError> {
        let key = Cache::Summary.key(source.space, source.name, &[]);
        Ok(source.store.value(Table::Meta, &key)?.and_then(|value| cache::open(&key, &value)))
    }

    /// Visits the summaries of a space, except those of deleted documents that the catalog knows.
    pub(crate) fn each(
        store: &dyn StoreRead,
        space: SpaceIndex,
        mut visit: impl FnMut(DocumentName, Self) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let prefix = Cache::Summary.prefix(space);
        let (mut start, end) = (prefix.clone(), after_prefix(&prefix).unwrap_or_default());
        while let Some((key, value)) = store.rows(Table::Meta, KeyRange::between(&start, &end), 1)?.pop() {
            start = [key.as_slice(), &[0]].concat();
            let name = key[prefix.len()..].strip_suffix(&[0]);
            let Some(name) = name.and_then(|name| str::from_utf8(name).ok()?.parse::<DocumentName>().ok())
            else {
                continue;
            };
            // The documents in a run are all deleted. A zero byte ends the name in each key, so a 1 there skips past
            // the run's last document.
            if let Some(last) = Catalog(space).end_of_run(store, name.as_str())? {
                start = [prefix.as_slice(), last.as_bytes(), &[1]].concat();
            } else if let Some(summary) = cache::open(&key, &value) {
                visit(name, summary)?;
            }
        }
        Ok(())
    }

    /// The highest operation counter.
    pub(crate) fn max_op(&self) -> u64 {
        self.tips.iter().map(|(_, tip)| tip.max_op).max().unwrap_or(0)
    }
}

/// Hash prefixes of consecutive changes of one actor.
#[derive(Encode, Decode)]
struct PrefixRow<'a> {
    #[n(0)]
    actor: Actor,
    #[n(1)]
    first_seq: u64,
    #[b(2)]
    prefixes: &'a ByteSlice,
}

fn prefix_row_key(space: SpaceIndex, name: &DocumentName, actor: Actor, first_seq: u64) -> Vec<u8> {
    Cache::Hashes.key(space, name, &[actor.0.as_slice(), &first_seq.to_be_bytes()].concat())
}

/// The hashes' prefixes, sorted for binary search.
fn prefixes(hashes: &BTreeSet<ChangeHash>) -> Vec<u32> {
    hashes.iter().filter_map(|hash| hash.0.first_chunk().copied()).map(u32::from_be_bytes).collect()
}

/// Bookkeeping for the archived part of a history.
#[derive(Clone, Debug, Default)]
pub(super) struct Archive {
    /// Each actor's last archived sequence number.
    seqs: BTreeMap<Actor, u64>,
    changes: u64,
    bytes: u64,
    /// True if the prefix rows in the store belong to this history. Otherwise they are stale, and the next save deletes
    /// them.
    is_stored: bool,
    /// Cache rows that are not written to the store yet.
    unsaved: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Unknown hashes that were requested once, see [`DocumentHistory::missed_before`].
    missed: BTreeSet<ChangeHash>,
    /// Hashes that a search did not find since the last save, so that they are not searched for again.
    absent: BTreeSet<ChangeHash>,
}

impl Archive {
    pub(super) fn of_base(base: &Outline) -> Self {
        Self {
            seqs: seqs(&base.tips()),
            changes: base.held.changes,
            bytes: base.held.bytes,
            ..Self::default()
        }
    }
}

impl DocumentHistory {
    /// Restores the history as last saved. The flag is true if its heads are known.
    pub(in crate::history) fn saved(
        Summary { tips, heads, held, growth }: Summary,
        base: Option<&Outline>,
    ) -> (Self, bool) {
        let seqs = tips.iter().map(|(_, tip)| (tip.actor, tip.seq)).collect();
        let mut history = Self {
            view_heads: heads.iter().copied().collect(),
            changes: held.changes,
            change_bytes: held.bytes,
            ops: held.ops,
            shown: held,
            growth,
            archive: Archive {
                seqs,
                changes: held.changes,
                bytes: held.bytes,
                is_stored: true,
                ..Archive::default()
            },
            ..Self::default()
        };
        base.inspect(|base| history.index_base(base));
        tips.into_iter().for_each(|(hash, tip)| history.index_node(hash, tip));
        (history, !heads.is_empty())
    }

    pub(in crate::history) fn tips(&self) -> Frontier {
        let tips = self.actors().filter_map(|(actor, _)| Some((actor, self.tip(actor)?)));
        tips.map(|(actor, (seq, hash))| (actor, FrontierRecord { seq, hash })).collect()
    }

    /// Inserts the stored changes up to `tips`. Returns true if each actor's hash chain reaches its tip. If `may_archive`
    /// is set, old changes are evicted along the way to bound memory.
    pub(in crate::history) fn catch_up(
        &mut self,
        source: Source<'_>,
        tips: &Frontier,
        may_archive: bool,
    ) -> Result<bool, StoreError> {
        let mut stream = Stream::new(source, &self.tips(), tips)?;
        while let Some(group) = stream.next_group()? {
            for chunk in group.iter().map(|change| &change.chunk) {
                if self.tip(chunk.actor).is_some_and(|(_, previous)| !chunk.dependencies.contains(&previous))
                {
                    return Ok(false);
                }
                self.insert(chunk);
            }
            if may_archive && self.changes >= self.archive.changes + 8 * cache::interval() {
                self.archive(source.space, source.name);
            }
        }
        Ok(self.tips() == *tips)
    }

    pub(crate) fn is_whole(&self) -> bool {
        // A base counts as one change, however many nodes it has.
        (self.nodes.len() - self.pruned_nodes) as u64 + u64::from(self.is_pruned()) == self.changes
    }

    /// Loads every change after `floor` into memory.
    pub(crate) fn extend_to(&mut self, source: Source<'_>, floor: Floor) -> Result<(), StoreError> {
        // Also load the floor's own tips: they become heads if the changes after them are excluded.
        let below = floor.tips.iter().map(|(actor, tip)| {
            (*actor, FrontierRecord { seq: tip.seq - u64::from(!self.contains(&tip.hash)), ..*tip })
        });
        let mut stream = Stream::new(source, &below.collect(), &source.frontier()?)?;
        while let Some(group) = stream.next_group()? {
            group.iter().for_each(|change| self.index_node(change.chunk.hash, Node::of(&change.chunk)));
        }
        self.floor = Some(Box::new(floor));
        Ok(())
    }

    pub(crate) fn floor(&self) -> Option<&Floor> {
        self.floor.as_deref()
    }

    /// Saves the history if a save is due, and evicts its old changes. All its changes must be in the transaction. No
    /// save is due while the document has pending changes or a fork proof.
    pub(crate) fn save(
        &mut self,
        transaction: &mut Transaction<'_>,
        space: SpaceIndex,
        name: &DocumentName,
    ) -> Result<(), StoreError> {
        let is_due = self.changes >= self.archive.changes + self.save_interval()
            || self.change_bytes >= self.archive.bytes + cache::INTERVAL_BYTES;
        if is_due
            && self.pending.is_empty()
            && !(Source { store: transaction, space, name }).has_rows(Table::Forks)?
        {
            self.archive(space, name);
        }
        if !self.archive.unsaved.is_empty() && !self.archive.is_stored {
            for (key, _) in Cache::Hashes.rows(transaction, space, name)? {
                transaction.remove(Table::Meta, key);
            }
            self.archive.is_stored = true;
        }
        for (key, value) in std::mem::take(&mut self.archive.unsaved) {
            transaction.put_bytes(Table::Meta, key, value);
        }
        Ok(())
    }

    /// The cost of a save grows with the number of actors, so thousands of actors lengthen the interval. The cap keeps
    /// loading the unsaved changes fast.
    fn save_interval(&self) -> u64 {
        (self.archive.seqs.len() as u64 / 4).clamp(cache::interval(), 4 * cache::interval())
    }

    /// Queues prefix rows for the changes since the last save and a new summary, and evicts old changes from memory.
    fn archive(&mut self, space: SpaceIndex, name: &DocumentName) {
        let seqs: BTreeMap<Actor, u64> = self.actors().collect();
        let mut kept_from = BTreeMap::new();
        let mut rows = Vec::<Row>::new();
        for (&actor, &last) in &seqs {
            let saved = self.archive.seqs.get(&actor).copied().unwrap_or(0);
            let prefixes: Vec<u8> = self
                .chain_after(actor, saved)
                .flat_map(|hash| hash.0.into_iter().take(PREFIX_BYTES))
                .collect();
            for (prefixes, first_seq) in
                prefixes.chunks(ROW_HASHES_MAX * PREFIX_BYTES).zip((saved + 1..).step_by(ROW_HASHES_MAX))
            {
                let prefix_row = PrefixRow { actor, first_seq, prefixes: prefixes.into() };
                rows.push(cache::seal(prefix_row_key(space, name, actor, first_seq), &prefix_row));
            }
            // Keep each actor's last few changes in memory, because concurrent changes mostly depend on recent ones.
            kept_from.insert(actor, saved.max(last.saturating_sub(cache::interval() / 8)));
        }
        self.by_actor = BTreeMap::new();
        self.bytes = 0;
        self.floor = None;
        for (hash, node) in std::mem::take(&mut self.nodes) {
            let is_in_base = self.pruned.get(&node.actor).is_some_and(|last| node.seq <= *last);
            if node.seq >= kept_from[&node.actor] || is_in_base || self.view_heads.contains(&hash) {
                self.index_node(hash, node);
            }
        }
        let tips = self.nodes.iter().filter(|(_, node)| node.seq == seqs[&node.actor]);
        let summary = Summary {
            tips: tips.map(|(hash, tip)| (*hash, tip.clone())).collect(),
            heads: if self.excluded.is_empty() { self.view_heads() } else { Vec::new() },
            held: HistoryTotals {
                changes: self.changes,
                bytes: self.change_bytes,
                ops: self.ops,
                ..self.shown
            },
            growth: self.growth,
        };
        rows.push(cache::seal(Cache::Summary.key(space, name, &[]), &summary));
        self.archive.unsaved.extend(rows);
        self.archive.seqs = seqs;
        self.archive.changes = self.changes;
        self.archive.bytes = self.change_bytes;
        self.archive.absent.clear();
    }

    /// Returns true if all these hashes are in memory, or the first missing one was requested before. A request for an
    /// unknown hash has nearly always overtaken the gossip that carries the change, so only a repeated request
    /// justifies a search.
    pub(crate) fn missed_before(&mut self, hashes: &[ChangeHash]) -> bool {
        let first = hashes.iter().find(|hash| !self.contains(hash));
        let is_repeated = first.is_none_or(|hash| self.archive.missed.contains(hash));
        if !is_repeated && !self.is_whole() {
            if self.archive.missed.len() >= MISSED_MAX {
                self.archive.missed.clear();
            }
            self.archive.missed.extend(first);
        }
        is_repeated
    }

    /// Loads the archived changes with these `hashes`, and those that [`Self::check`] needs for `chunks`. Returns false
    /// if the cache is incomplete; the history must then be read without it.
    ///
    /// A chunk whose sequence number is archived needs the stored change with that number, to tell a duplicate from a
    /// fork. Any other chunk needs its dependencies. Hashes are looked up in the newest prefix rows first, then in all.
    pub(crate) fn recall(
        &mut self,
        source: Source<'_>,
        chunks: &[ChangeChunk],
        hashes: &[ChangeHash],
    ) -> Result<bool, StoreError> {
        if self.is_whole() {
            return Ok(true);
        }
        let is_saved = |chunk: &&ChangeChunk| {
            self.archive.seqs.get(&chunk.actor).is_some_and(|saved| chunk.seq <= *saved)
        };
        let (old, new): (Vec<_>, Vec<_>) = chunks.iter().partition(is_saved);
        let chunk_hashes: BTreeSet<ChangeHash> = chunks.iter().map(|chunk| chunk.hash).collect();
        let wanted = new
            .iter()
            .flat_map(|chunk| &chunk.dependencies)
            .chain(hashes)
            .filter(|hash| !chunk_hashes.contains(hash));
        let unknown = |history: &Self| -> BTreeSet<ChangeHash> {
            let is_unknown =
                |hash: &&ChangeHash| !history.contains(hash) && !history.archive.absent.contains(hash);
            wanted.clone().filter(is_unknown).copied().collect()
        };
        let mut locations: Vec<(Actor, u64)> = old.iter().map(|chunk| (chunk.actor, chunk.seq)).collect();
        let is_early = hashes.is_empty() && chunks.first().is_some_and(|chunk| self.is_early(chunk));
        if !is_early {
            locations.extend(self.find_recent(source, &prefixes(&unknown(self)))?);
        }
        if !self.fetch(source, locations)? {
            return Ok(false);
        }
        let missing_prefixes = prefixes(&unknown(self));
        if missing_prefixes.is_empty() || is_early {
            return Ok(true);
        }
        let Some(locations) =
            self.find_archived(source, |prefix| missing_prefixes.binary_search(&prefix).is_ok())?
        else {
            return Ok(false);
        };
        if !self.fetch(source, locations)? {
            return Ok(false);
        }
        let absent = unknown(self);
        if self.archive.absent.len() >= MISSED_MAX {
            self.archive.absent.clear();
        }
        self.archive.absent.extend(absent.into_iter().take(MISSED_MAX));
        Ok(true)
    }

    /// Returns true if the change certainly depends on one that has not arrived, because it skips a sequence number or
    /// an operation counter. It will be an orphan, so searching the archive is pointless.
    fn is_early(&self, chunk: &ChangeChunk) -> bool {
        chunk.seq > self.tip(chunk.actor).map_or(0, |(seq, _)| seq) + 1 || chunk.start_op > self.max_op + 1
    }

    /// Loads changes into memory by actor and sequence number. Returns true if all could be read.
    fn fetch(&mut self, source: Source<'_>, locations: Vec<(Actor, u64)>) -> Result<bool, StoreError> {
        for (actor, seq) in locations {
            if !self.by_actor.contains_key(&(actor, seq)) {
                let Some(chunk) = source.chunk(actor, seq)? else { return Ok(false) };
                self.index_node(chunk.hash, Node::of(&chunk));
            }
        }
        Ok(true)
    }
}
