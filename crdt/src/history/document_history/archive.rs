//! Keeps only the recent changes of a long history in memory, and finds older ones in the store on demand.
//!
//! A history with excluded changes is always whole. Before a partial one is asked about a change, that change must be
//! recalled; the answer is then the one the whole history would give.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use super::{DocumentHistory, Node};
use crate::chunk::ChangeChunk;
use crate::history::{Held, chunks_up_to, is_disputed, stored_delta};
use crate::id::{Actor, ChangeHash, DocumentName};
use crate::store::cache::{self, Cache};
use crate::store::tables::{FrontierRecord, SpaceIndex, Transaction, walk_prefix};
use crate::store::{StoreError, StoreRead, Table};

/// Bytes kept of each old hash. A match is confirmed by reading the change.
const PREFIX_BYTES: usize = 8;
/// Most hashes in one row.
const RUN_MAX: usize = 4_096;

#[derive(Encode, Decode)]
struct Summary {
    #[n(0)]
    tips: Vec<(ChangeHash, Node)>,
    #[n(1)]
    heads: Vec<ChangeHash>,
    #[n(2)]
    held: Held,
}

/// Hash prefixes of consecutive changes of one actor.
#[derive(Clone, Debug, Encode, Decode)]
struct Run {
    #[n(0)]
    actor: Actor,
    #[n(1)]
    first_seq: u64,
    #[n(2)]
    prefixes: ByteVec,
}

/// What the store's cache holds of a history.
#[derive(Clone, Debug, Default)]
pub(super) struct Archive {
    /// Each actor's last saved sequence number.
    seqs: BTreeMap<Actor, u64>,
    changes: u64,
    /// Read when an unknown hash is first asked for.
    runs: Option<Vec<Run>>,
}

impl Archive {
    pub(super) fn approximate_bytes(&self) -> usize {
        self.runs.as_ref().map_or(0, |_| self.changes as usize * PREFIX_BYTES)
    }

    /// None unless the rows cover every saved change.
    fn read_runs(
        &self,
        store: &dyn StoreRead,
        space: SpaceIndex,
        name: &DocumentName,
    ) -> Result<Option<Vec<Run>>, StoreError> {
        let rows = Cache::Hashes.rows(store, space, name)?;
        let runs: Vec<Run> = rows.into_iter().filter_map(|(key, value)| cache::open(&key, &value)).collect();
        let mut covered = BTreeMap::new();
        for run in &runs {
            let last = covered.entry(run.actor).or_insert(0);
            if run.first_seq == *last + 1 {
                *last += (run.prefixes.len() / PREFIX_BYTES) as u64;
            }
        }
        Ok((covered == self.seqs).then_some(runs))
    }
}

/// The totals of each long history in a space, as of its last save.
pub(crate) fn saved_totals(
    store: &dyn StoreRead,
    space: SpaceIndex,
) -> Result<Vec<(DocumentName, Held)>, StoreError> {
    let (prefix, mut found) = (Cache::Summary.prefix(space), Vec::new());
    walk_prefix(store, Table::Meta, &prefix, |key, value| {
        let name =
            key[prefix.len()..].strip_suffix(&[0]).and_then(|name| str::from_utf8(name).ok()?.parse().ok());
        found.extend(name.zip(cache::open(key, value).map(|summary: Summary| summary.held)));
        Ok(())
    })?;
    Ok(found)
}

impl DocumentHistory {
    /// The history as it was last saved.
    pub(in crate::history) fn saved(
        store: &dyn StoreRead,
        space: SpaceIndex,
        name: &DocumentName,
    ) -> Result<Option<Self>, StoreError> {
        let key = Cache::Summary.key(space, name, &[]);
        let summary = store.value(Table::Meta, &key)?.and_then(|value| cache::open(&key, &value));
        Ok(summary.map(|Summary { tips, heads, held }| {
            let seqs = tips.iter().map(|(_, tip)| (tip.actor, tip.seq)).collect();
            let mut history = Self {
                view_heads: heads.into_iter().collect(),
                changes: held.changes,
                change_bytes: held.bytes,
                ops: held.ops,
                shown: held,
                archive: Archive { seqs, changes: held.changes, runs: None },
                ..Self::default()
            };
            tips.into_iter().for_each(|(hash, tip)| history.remember(hash, tip));
            history
        }))
    }

    /// Takes in the stored changes after the summary. Returns whether the history then ends at exactly these tips.
    pub(in crate::history) fn catch_up(
        &mut self,
        store: &dyn StoreRead,
        (space, name): (SpaceIndex, &DocumentName),
        tips: &BTreeMap<Actor, FrontierRecord>,
    ) -> Result<bool, StoreError> {
        let mut chunks = chunks_up_to(store, space, name, tips, &self.archive.seqs, &|_| true)?;
        if !self.recall(store, (space, name), &chunks, &[])? {
            return Ok(false);
        }
        // Arrival order is nearly causal, so a second pass is rare.
        let mut left = usize::MAX;
        while chunks.len() < std::mem::replace(&mut left, chunks.len()) {
            chunks.retain(|chunk| self.check(chunk).map(|()| self.insert(chunk)).is_err());
            chunks.sort_by_key(|chunk| chunk.start_op);
        }
        Ok(self.actors().count() == tips.len()
            && tips.iter().all(|(actor, tip)| self.tip(*actor) == Some((tip.seq, tip.hash))))
    }

    pub(crate) fn is_whole(&self) -> bool {
        self.nodes.len() as u64 == self.changes
    }

    /// Saves the history if that is due, and drops its old changes. All of them must be in the transaction.
    pub(crate) fn save(
        &mut self,
        transaction: &mut Transaction<'_>,
        space: SpaceIndex,
        name: &DocumentName,
    ) -> Result<(), StoreError> {
        if self.changes < self.archive.changes + cache::interval()
            || !self.excluded.is_empty()
            || !self.pending.is_empty()
            || is_disputed(transaction, space, name)?
        {
            return Ok(());
        }
        if self.archive.seqs.is_empty() {
            for (key, _) in Cache::Hashes.rows(transaction, space, name)? {
                transaction.remove(Table::Meta, key);
            }
        }
        let seqs: BTreeMap<Actor, u64> = self.actors().collect();
        let mut kept_from = BTreeMap::new();
        for (&actor, &last) in &seqs {
            let saved = self.archive.seqs.get(&actor).copied().unwrap_or(0);
            let hashes: Vec<ChangeHash> = self.run_after(actor, saved).collect();
            for (hashes, first_seq) in hashes.chunks(RUN_MAX).zip((saved + 1..).step_by(RUN_MAX)) {
                let prefixes: Vec<u8> =
                    hashes.iter().flat_map(|hash| &hash.0[..PREFIX_BYTES]).copied().collect();
                let run = Run { actor, first_seq, prefixes: prefixes.into() };
                let key =
                    Cache::Hashes.key(space, name, &[actor.0.as_slice(), &first_seq.to_be_bytes()].concat());
                let (key, value) = cache::seal(key, &run);
                transaction.put_bytes(Table::Meta, key, value);
                if let Some(runs) = &mut self.archive.runs {
                    runs.push(run);
                }
            }
            // Concurrent changes mostly depend on recent ones.
            kept_from.insert(actor, saved.max(last.saturating_sub(cache::interval() / 8)));
        }
        (self.by_actor, self.bytes) = (BTreeMap::new(), 0);
        for (hash, node) in std::mem::take(&mut self.nodes) {
            if node.seq >= kept_from[&node.actor] {
                self.remember(hash, node);
            }
        }
        let tips = self.nodes.iter().filter(|(_, node)| node.seq == seqs[&node.actor]);
        let tips = tips.map(|(hash, tip)| (*hash, tip.clone())).collect();
        let summary = Summary { tips, heads: self.view_heads(), held: self.shown };
        let (key, value) = cache::seal(Cache::Summary.key(space, name, &[]), &summary);
        transaction.put_bytes(Table::Meta, key, value);
        (self.archive.seqs, self.archive.changes) = (seqs, self.changes);
        Ok(())
    }

    /// Brings into memory what [`Self::check`] needs for these chunks, and the changes with these hashes. Returns false
    /// if the cache is incomplete; the whole history must then be loaded.
    pub(crate) fn recall(
        &mut self,
        store: &dyn StoreRead,
        (space, name): (SpaceIndex, &DocumentName),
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
        let mut places: Vec<(Actor, u64)> = old.iter().map(|chunk| (chunk.actor, chunk.seq)).collect();
        let wanted = new.iter().flat_map(|chunk| &chunk.dependencies).chain(hashes);
        let given: BTreeSet<ChangeHash> = chunks.iter().map(|chunk| chunk.hash).collect();
        let unknown = wanted.filter(|hash| !self.contains(hash) && !given.contains(hash));
        let mut unknown: Vec<u64> =
            unknown.filter_map(|hash| hash.0.first_chunk().copied()).map(u64::from_le_bytes).collect();
        if !unknown.is_empty() {
            unknown.sort_unstable();
            if self.archive.runs.is_none() {
                self.archive.runs = self.archive.read_runs(store, space, name)?;
            }
            let Some(runs) = &self.archive.runs else { return Ok(false) };
            for run in runs {
                let prefixes = run.prefixes.as_chunks::<PREFIX_BYTES>().0.iter().zip(run.first_seq..);
                let found = prefixes
                    .filter(|(prefix, _)| unknown.binary_search(&u64::from_le_bytes(**prefix)).is_ok());
                places.extend(found.map(|(_, seq)| (run.actor, seq)));
            }
        }
        for (actor, seq) in places {
            if self.by_actor.contains_key(&(actor, seq)) {
                continue;
            }
            let chunk = stored_delta(store, space, name, actor, seq)?.and_then(|(first_seq, delta)| {
                ChangeChunk::parse_stored(delta.changes.get(usize::try_from(seq - first_seq).ok()?)?).ok()
            });
            let Some(chunk) = chunk.filter(|chunk| (chunk.actor, chunk.seq) == (actor, seq)) else {
                return Ok(false);
            };
            self.remember(chunk.hash, Node::of(&chunk));
        }
        Ok(true)
    }
}
