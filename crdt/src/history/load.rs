//! Loads history from the store: deltas, their changes in causal order, and a document's index.

use std::collections::{BTreeMap, BTreeSet};

use super::{DocumentHistory, Misfit, Source};
use crate::base::id::{Actor, ChangeHash, DocumentName, SpaceId};
use crate::base::identity::Signature;
use crate::base::limits::DELTA_CHANGES_MAX;
use crate::history::chunk::ChangeChunk;
use crate::history::delta::{Delta, VerifiedDelta};
use crate::history::incarnation::VerifiedIncarnation;
use crate::store::tables::{DeltaRecord, FrontierRecord, SpaceIndex, delta_key, record, walk_prefix};
use crate::store::{KeyRange, StoreError, StoreRead, Table, after_prefix};

/// Deltas read in one scan. Each can have 1 MiB.
const SCANNED_DELTAS_MAX: usize = 16;

/// An admitted change, read from the store.
#[derive(Clone, Debug)]
pub struct StoredChange {
    /// Its header.
    pub chunk: ChangeChunk,
    /// Its bytes.
    pub bytes: Vec<u8>,
    /// The arrival number of its delta, which increases with each stored delta, then its own sequence number.
    arrival: (u64, u64),
}

impl StoredChange {
    /// The arrival number of its delta.
    pub(crate) fn arrival(&self) -> u64 {
        self.arrival.0
    }
}

fn corrupt(document: &DocumentName, what: &str) -> StoreError {
    StoreError::Corrupt(format!("document {document:?}: {what}"))
}

/// The frontier of one document.
///
/// # Errors
/// [`StoreError`] of the store.
pub fn frontier(
    store: &dyn StoreRead,
    space: SpaceIndex,
    document: &DocumentName,
) -> Result<BTreeMap<Actor, FrontierRecord>, StoreError> {
    let mut frontier = BTreeMap::new();
    let prefix = space.document_rows(document);
    let end = after_prefix(&prefix).unwrap_or_default();
    // A single read, so that all rows come from one commit.
    for (key, value) in store.rows(Table::Frontiers, KeyRange::between(&prefix, &end), usize::MAX)? {
        let actor = key.get(prefix.len()..).and_then(Actor::from_slice);
        let actor = actor.ok_or_else(|| corrupt(document, "a frontier key is malformed"))?;
        frontier.insert(actor, record(&value, "frontier record")?);
    }
    Ok(frontier)
}

/// Returns a document's admitted changes up to `frontier`, in causal order. `after_seqs` gives each actor's last sequence
/// number that the caller already has; the result starts after it. `caller_has` returns true for a dependency that the
/// caller already has.
///
/// A reader concurrent with the replica thread may see a change before its dependencies. That change is omitted, and
/// the next call returns it.
///
/// # Errors
/// [`StoreError`], also if a stored delta is damaged or one that the frontier covers is missing.
pub fn changes_up_to(
    store: &dyn StoreRead,
    space: SpaceIndex,
    document: &DocumentName,
    frontier: &BTreeMap<Actor, FrontierRecord>,
    after_seqs: &BTreeMap<Actor, u64>,
    caller_has: &dyn Fn(&ChangeHash) -> bool,
) -> Result<Vec<StoredChange>, StoreError> {
    read_changes(store, space, document, frontier, after_seqs, caller_has, &|change| change)
}

/// Like [`changes_up_to`], but returns only the headers, because all of a document's bytes may not fit in memory.
///
/// # Errors
/// As [`changes_up_to`].
pub fn chunks_up_to(
    store: &dyn StoreRead,
    space: SpaceIndex,
    document: &DocumentName,
    frontier: &BTreeMap<Actor, FrontierRecord>,
    after_seqs: &BTreeMap<Actor, u64>,
    caller_has: &dyn Fn(&ChangeHash) -> bool,
) -> Result<Vec<ChangeChunk>, StoreError> {
    let without_bytes = |change: StoredChange| StoredChange { bytes: Vec::new(), ..change };
    let changes = read_changes(store, space, document, frontier, after_seqs, caller_has, &without_bytes)?;
    Ok(changes.into_iter().map(|change| change.chunk).collect())
}

/// Like [`changes_up_to`], mapping each change through `map_change` as it is read.
fn read_changes(
    store: &dyn StoreRead,
    space: SpaceIndex,
    document: &DocumentName,
    frontier: &BTreeMap<Actor, FrontierRecord>,
    after_seqs: &BTreeMap<Actor, u64>,
    caller_has: &dyn Fn(&ChangeHash) -> bool,
    map_change: &dyn Fn(StoredChange) -> StoredChange,
) -> Result<Vec<StoredChange>, StoreError> {
    let mut changes = Vec::new();
    for (actor, tip) in frontier {
        let mut next = after_seqs.get(actor).map_or(1, |seq| seq + 1);
        let mut each = |change| changes.push(map_change(change));
        while next <= tip.seq {
            next = delta_changes(Source { store, space, name: document }, *actor, next, *tip, &mut each)?;
            if next > tip.seq {
                break;
            }
            // The following deltas nearly always continue each other, so one scan replaces a search for each.
            let [start, end] =
                [next, tip.seq.saturating_add(1)].map(|seq| space.delta(document, *actor, seq));
            for (key, value) in
                store.rows(Table::Deltas, KeyRange::between(&start, &end), SCANNED_DELTAS_MAX)?
            {
                if delta_key(&key) == Some((*actor, next)) {
                    next = parse_changes(
                        document,
                        *actor,
                        (next, record(&value, "delta record")?),
                        next,
                        *tip,
                        &mut each,
                    )?;
                }
            }
        }
    }
    changes.sort_by_key(|change: &StoredChange| change.arrival);
    Ok(causal_order(changes, caller_has))
}

/// Sorts changes causally, otherwise preserving their order. Omits changes with a dependency that is not among them,
/// unless `caller_has` returns true for it. The input is nearly causal already: only the tail of a delta can have been
/// admitted after deltas that arrived later.
pub(super) fn causal_order(
    changes: Vec<StoredChange>,
    caller_has: &dyn Fn(&ChangeHash) -> bool,
) -> Vec<StoredChange> {
    let mut placed = BTreeSet::new();
    let mut waiting: BTreeMap<ChangeHash, Vec<StoredChange>> = BTreeMap::new();
    let mut ordered = Vec::with_capacity(changes.len());
    for change in changes {
        let mut ready = vec![change];
        while let Some(change) = ready.pop() {
            let lacks = |hash: &&ChangeHash| !placed.contains(*hash) && !caller_has(hash);
            match change.chunk.dependencies.iter().find(lacks).copied() {
                Some(missing) => waiting.entry(missing).or_default().push(change),
                None => {
                    placed.insert(change.chunk.hash);
                    let woken = waiting.remove(&change.chunk.hash).unwrap_or_default();
                    ready.extend(woken.into_iter().rev());
                    ordered.push(change);
                }
            }
        }
    }
    ordered
}

/// Reads an actor's changes from sequence number `next` to the end of the delta that contains it. Returns the following
/// sequence number.
pub(super) fn delta_changes(
    Source { store, space, name: document }: Source<'_>,
    actor: Actor,
    next: u64,
    tip: FrontierRecord,
    each: &mut dyn FnMut(StoredChange),
) -> Result<u64, StoreError> {
    let found = stored_delta(store, space, document, actor, next)?
        .ok_or_else(|| corrupt(document, "a delta listed in the frontier is missing"))?;
    parse_changes(document, actor, found, next, tip, each)
}

/// Like [`delta_changes`], for a delta that was already read.
fn parse_changes(
    document: &DocumentName,
    actor: Actor,
    (first_seq, delta): (u64, DeltaRecord),
    next: u64,
    tip: FrontierRecord,
    each: &mut dyn FnMut(StoredChange),
) -> Result<u64, StoreError> {
    let last = delta.last_admitted(first_seq).min(tip.seq);
    for (seq, bytes) in (first_seq..=last).zip(delta.changes) {
        if seq < next {
            continue;
        }
        let chunk =
            ChangeChunk::parse_stored(&bytes).map_err(|error| corrupt(document, &error.to_string()))?;
        if chunk.actor != actor || chunk.seq != seq || (seq == tip.seq && chunk.hash != tip.hash) {
            return Err(corrupt(document, "a delta does not match its frontier"));
        }
        each(StoredChange { chunk, bytes: bytes.into(), arrival: (delta.arrival, seq) });
    }
    Ok(last + 1)
}

/// The stored delta that admitted change `seq` of `actor`, with its first sequence number.
///
/// # Errors
/// [`StoreError`], also if the delta is damaged.
pub fn stored_delta(
    store: &dyn StoreRead,
    space: SpaceIndex,
    document: &DocumentName,
    actor: Actor,
    seq: u64,
) -> Result<Option<(u64, DeltaRecord)>, StoreError> {
    // Search backwards from `seq`. Deltas overlap only if their author signed a sequence number more than once, so the
    // first row read nearly always matches.
    let earliest = seq.saturating_sub(DELTA_CHANGES_MAX as u64);
    let start = space.delta(document, actor, earliest);
    let mut range_end = space.delta(document, actor, seq.saturating_add(1));
    loop {
        let range = KeyRange::between(&start, &range_end);
        let Some((key, value)) = store.last_row(Table::Deltas, range)? else {
            return Ok(None);
        };
        let (_, first_seq) = delta_key(&key).ok_or_else(|| corrupt(document, "a delta key is malformed"))?;
        let delta: DeltaRecord = record(&value, "delta record")?;
        if seq <= delta.last_admitted(first_seq) {
            return Ok(Some((first_seq, delta)));
        }
        range_end = key;
    }
}

/// A stored delta whose last changes are not admitted yet.
pub struct Pending {
    /// The delta.
    pub delta: VerifiedDelta,
    /// A missing dependency of its first unadmitted change; `None` if all have arrived.
    pub missing: Option<ChangeHash>,
}

impl DeltaRecord {
    /// Converts the record to a delta in wire format.
    pub fn into_delta(self, space: SpaceId, document: DocumentName, actor: Actor, first_seq: u64) -> Delta {
        Delta {
            space,
            document,
            actor,
            first_seq,
            changes: self.changes,
            signature: Signature(self.signature),
        }
    }
}

/// Records the pending `bytes` of a partly admitted delta, and returns the delta if the rest may still be admitted.
pub(super) fn waiting(history: &mut DocumentHistory, delta: VerifiedDelta, bytes: u64) -> Option<Pending> {
    history.set_pending((delta.delta().actor, delta.delta().first_seq), bytes);
    // The first unadmitted change decides. If it does not fit, it never will.
    let mut checked = delta.chunks().iter().map(|chunk| history.check(chunk));
    match checked.find(|checked| *checked != Err(Misfit::Known))? {
        // A change that contradicts history is processed again, to produce the fork proof.
        Ok(()) | Err(Misfit::Fork { .. }) => Some(Pending { delta, missing: None }),
        Err(Misfit::Missing(missing)) => Some(Pending { delta, missing: missing.first().copied() }),
        Err(_) => None,
    }
}

/// The signatures that a load verifies.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Signatures {
    All,
    /// Those of partly admitted deltas, and each actor's last. That one covers the actor's earlier changes, because
    /// [`DocumentHistory::check`] requires each change to name the hash of the one before.
    Last,
}

/// Loads a document's index, with quarantined changes excluded, and its partly admitted deltas. Stored deltas are
/// verified again, so that a damaged page cannot forge history. `incarnation` looks up an actor's certificate.
pub(super) fn load_whole(
    source @ Source { store, space, name: document }: Source<'_>,
    id: SpaceId,
    incarnation: &dyn Fn(Actor) -> Result<Option<VerifiedIncarnation>, StoreError>,
    signatures: Signatures,
) -> Result<(DocumentHistory, Vec<Pending>), StoreError> {
    let tips = source.frontier()?;
    // The outline of a pruned document's base lists the pruned changes that stored ones may depend on.
    let base = if tips.is_empty() { None } else { source.outline()? };
    let mut history = DocumentHistory::starting_from(base.as_ref());
    let pruned = history.actors().collect();
    for chunk in chunks_up_to(store, space, document, &tips, &pruned, &|hash| history.contains(hash))? {
        history.check(&chunk).map_err(|misfit| corrupt(document, &misfit.to_string()))?;
        history.insert(&chunk);
    }
    // The changes after an altered one lack a dependency and were omitted, so their signature says nothing about it.
    let reached = BTreeMap::from_iter(history.actors());
    let are_chains_whole = tips.iter().all(|(actor, tip)| reached.get(actor) == Some(&tip.seq));
    let mut pending = Vec::new();
    walk_prefix(store, Table::Deltas, &space.document_rows(document), |key, value| {
        let (actor, first_seq) =
            delta_key(key).ok_or_else(|| corrupt(document, "a delta key is malformed"))?;
        let stored: DeltaRecord = record(value, "delta record")?;
        let is_covered = stored.admitted == stored.changes.len() as u64
            && tips.get(&actor).is_some_and(|tip| stored.last_admitted(first_seq) < tip.seq);
        if is_covered && are_chains_whole && signatures == Signatures::Last {
            return Ok(());
        }
        verify_delta(id, document, (actor, first_seq), stored, incarnation, &mut |delta, bytes| {
            pending.extend(waiting(&mut history, delta, bytes));
        })
    })?;
    history.exclude(quarantined(source)?);
    Ok((history, pending))
}

pub(super) fn quarantined(
    Source { store, space, name: document }: Source<'_>,
) -> Result<Vec<ChangeHash>, StoreError> {
    let prefix = space.document_rows(document);
    let mut quarantined = Vec::new();
    walk_prefix(store, Table::Quarantine, &prefix, |key, _| {
        let hash = key.get(prefix.len()..).and_then(ChangeHash::from_slice);
        quarantined.push(hash.ok_or_else(|| corrupt(document, "a quarantine key is malformed"))?);
        Ok(())
    })?;
    Ok(quarantined)
}

/// Verifies one stored delta. If it is only partly admitted, passes it to `unfinished` with its pending bytes.
pub(super) fn verify_delta(
    id: SpaceId,
    document: &DocumentName,
    (actor, first_seq): (Actor, u64),
    stored: DeltaRecord,
    incarnation: &dyn Fn(Actor) -> Result<Option<VerifiedIncarnation>, StoreError>,
    unfinished: &mut dyn FnMut(VerifiedDelta, u64),
) -> Result<(), StoreError> {
    let certificate = incarnation(actor)?.ok_or_else(|| corrupt(document, "an incarnation is missing"))?;
    let whole = stored.admitted == stored.changes.len() as u64;
    let pending = stored.pending_bytes();
    let delta = stored.into_delta(id, document.clone(), actor, first_seq);
    let delta = VerifiedDelta::verify_stored(delta, &certificate)
        .map_err(|fault| corrupt(document, &fault.to_string()))?;
    if !whole {
        unfinished(delta, pending);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(number: u64) -> ChangeHash {
        let mut hash = [0; 32];
        hash[..8].copy_from_slice(&number.to_be_bytes());
        ChangeHash(hash)
    }

    fn change(number: u64, dependencies: &[u64]) -> StoredChange {
        let chunk = ChangeChunk {
            hash: hash(number),
            dependencies: dependencies.iter().map(|number| hash(*number)).collect(),
            actor: Actor([1; 16]),
            seq: 1,
            start_op: 1,
            ops: 1,
            time: 0,
            message: None,
            other_actors: Vec::new(),
            name_bytes: 0,
            bytes: 100,
        };
        StoredChange { chunk, bytes: Vec::new(), arrival: (number, 0) }
    }

    fn order(changes: Vec<StoredChange>, caller_has: &[u64]) -> Vec<u64> {
        let caller_has: Vec<ChangeHash> = caller_has.iter().map(|number| hash(*number)).collect();
        let ordered = causal_order(changes, &|hash| caller_has.contains(hash));
        let number = |change: &StoredChange| {
            u64::from_be_bytes(*change.chunk.hash.0.first_chunk::<8>().expect("32 bytes"))
        };
        ordered.iter().map(number).collect()
    }

    #[test]
    fn a_causal_order_stays_as_it_is() {
        assert_eq!(order(vec![change(3, &[]), change(1, &[3]), change(2, &[1, 3])], &[]), [3, 1, 2]);
    }

    #[test]
    fn an_early_change_waits_for_all_its_dependencies() {
        let changes =
            vec![change(4, &[1, 2]), change(5, &[4]), change(3, &[2]), change(1, &[]), change(2, &[1])];
        let ordered = order(changes, &[]);
        assert_eq!(ordered.len(), 5);
        let place = |number| ordered.iter().position(|found| *found == number).unwrap();
        for (later, earlier) in [(4, 1), (4, 2), (5, 4), (3, 2), (2, 1)] {
            assert!(place(later) > place(earlier), "{ordered:?}");
        }
    }

    #[test]
    fn changes_with_missing_dependencies_are_omitted() {
        let changes = || vec![change(1, &[]), change(2, &[9]), change(3, &[2]), change(4, &[1])];
        assert_eq!(order(changes(), &[]), [1, 4]);
        assert_eq!(order(changes(), &[9]), [1, 2, 3, 4]);
    }

    #[test]
    fn a_long_chain_in_reverse_is_ordered() {
        let count = 20_000;
        let changes =
            (1..=count).rev().map(|n| change(n, if n == 1 { vec![] } else { vec![n - 1] }.as_slice()));
        let ordered = order(changes.collect(), &[]);
        assert_eq!(ordered, (1..=count).collect::<Vec<u64>>());
    }
}
