//! Verification of one document: its deltas and all rows derived from them.

mod base;
mod long;
mod value;

use std::collections::{BTreeMap, BTreeSet};

use super::authors::Authors;
use super::{Fault, Finding, Loss};
use crate::base::id::{Actor, AuthorKey, ChangeHash, DocumentName};
use crate::base::time::WallTime;
use crate::history::Source;
use crate::history::chunk::ChangeChunk;
use crate::history::delta::VerifiedDelta;
use crate::history::{DocumentHistory, Misfit};
use crate::protocol::admission::validate_stored_delta;
use crate::store::catalog::Catalog;
use crate::store::tables::{
    DeltaRecord, DocumentRecord, ForkRecord, FrontierRecord, MetaRecord, QuarantineRecord, delta_key,
    frontier_key, record, walk_prefix,
};
use crate::store::{StoreError, StoreRead, Table};

/// The result of checking one document.
#[derive(Default)]
pub(crate) struct Checked {
    pub(super) deltas: u64,
    pub(super) changes: u64,
    /// The highest arrival number of its deltas.
    pub(crate) arrival: u64,
    /// The record derived from its history; `None` if it has no changes.
    pub(crate) record: Option<DocumentRecord>,
    /// The findings, and the repairs for them.
    pub(crate) wrong: Fault,
}

/// A stored delta that passed verification.
struct ValidDelta {
    key: Vec<u8>,
    stored: DeltaRecord,
    delta: VerifiedDelta,
}

/// Author and time of the last change to arrive, for the document record.
struct Latest {
    author: AuthorKey,
    time: WallTime,
}

/// Verification state of one document.
pub(crate) struct DocumentCheck<'c> {
    space: &'c Authors,
    name: DocumentName,
    result: Checked,
    valid: Vec<ValidDelta>,
    history: DocumentHistory,
    latest: Option<Latest>,
}

impl<'c> DocumentCheck<'c> {
    /// `space` must include the document's authors.
    pub(crate) fn new(space: &'c Authors, name: DocumentName) -> Self {
        let document = Some((space.space, name.clone()));
        Self {
            space,
            name,
            result: Checked { wrong: Fault { document, ..Fault::default() }, ..Checked::default() },
            valid: Vec::new(),
            history: DocumentHistory::default(),
            latest: None,
        }
    }

    /// Checks the document. `meta` holds the store's counters.
    ///
    /// # Errors
    /// [`StoreError`] of the store. Damage is a finding, not an error.
    pub(crate) fn run(mut self, store: &dyn StoreRead, meta: MetaRecord) -> Result<Checked, StoreError> {
        // Try a streaming check first. If that gives no result, load all the deltas.
        if let Some(checked) = Self::new(self.space, self.name.clone()).stream(store, meta)? {
            return Ok(checked);
        }
        self.base(store)?;
        self.deltas(store, meta)?;
        self.admit();
        self.fix_admitted_counts();
        self.frontiers(store)?;
        self.quarantine(store)?;
        self.forks(store)?;
        self.record(store, meta)?;
        self.caches(store)?;
        self.value_row(store)?;
        self.result.changes = self.history.changes();
        Ok(self.result)
    }

    fn add_finding(&mut self, code: &'static str, what: impl Into<String>) {
        let space = Some(self.space.space);
        let document = Some(self.name.clone());
        self.result.wrong.findings.push(Finding { code, space, document, what: what.into(), mendable: true });
    }

    /// Verifies every stored delta and sets invalid ones aside.
    fn deltas(&mut self, store: &dyn StoreRead, meta: MetaRecord) -> Result<(), StoreError> {
        let prefix = self.space.index.document_rows(&self.name);
        let space = self.space;
        let name = self.name.clone();
        let mut valid = Vec::new();
        let mut bad = Vec::new();
        let mut row_count = 0;
        walk_prefix(store, Table::Deltas, &prefix, |key, value| {
            row_count += 1;
            match verify_delta_row(space, &name, key, value) {
                Ok(delta) => valid.push(delta),
                Err(what) => bad.push((key.to_vec(), value.to_vec(), what)),
            }
            Ok(())
        })?;
        self.result.deltas = row_count;
        for (key, value, what) in bad {
            self.add_finding("delta", what);
            self.result.wrong.repair.set_aside(Table::Deltas, &key, &value);
        }
        let last = valid.iter().map(|valid: &ValidDelta| valid.stored.arrival).max().unwrap_or(0);
        self.result.arrival = last;
        if last > meta.arrival {
            self.add_finding(
                "arrival",
                format!("a delta has arrival number {last}, beyond the store's counter"),
            );
            let counted = MetaRecord { arrival: last, ..meta };
            self.result.wrong.repair.put(Table::Meta, crate::store::tables::META_KEY.to_vec(), &counted);
        }
        self.valid = valid;
        Ok(())
    }

    /// Rebuilds history from the changes recorded as admitted, in arrival order. A change that precedes its
    /// dependencies waits for them.
    fn admit(&mut self) {
        self.valid.sort_by_key(|valid| valid.stored.arrival);
        let mut waiting: BTreeMap<ChangeHash, Vec<(ChangeChunk, AuthorKey)>> = BTreeMap::new();
        let mut misfits = Vec::new();
        for valid in &self.valid {
            let admitted = usize::try_from(valid.stored.admitted).unwrap_or(usize::MAX);
            for chunk in valid.delta.chunks().iter().take(admitted) {
                let mut ready = vec![(chunk.clone(), valid.delta.author())];
                while let Some((chunk, author)) = ready.pop() {
                    match self.history.check(&chunk) {
                        Ok(()) => {
                            self.history.insert(&chunk);
                            let time = WallTime(chunk.time.saturating_mul(1_000));
                            self.latest = Some(Latest { author, time });
                            ready.extend(waiting.remove(&chunk.hash).unwrap_or_default());
                        }
                        Err(Misfit::Known) => {}
                        Err(Misfit::Missing(missing)) => {
                            let first = missing.first().copied().unwrap_or(chunk.hash);
                            waiting.entry(first).or_default().push((chunk, author));
                        }
                        Err(misfit) => {
                            misfits.push(format!("change {} of {}: {misfit}", chunk.seq, chunk.actor))
                        }
                    }
                }
            }
        }
        let orphaned: usize = waiting.values().map(Vec::len).sum();
        if orphaned > 0 {
            self.add_finding("dependency", format!("{orphaned} changes depend on missing changes"));
        }
        misfits.into_iter().for_each(|what| self.add_finding("misfit", what));
    }

    /// Lowers each delta's `admitted` count to the number of its changes that are in history.
    fn fix_admitted_counts(&mut self) {
        for valid in &mut self.valid {
            let leading = valid.delta.chunks().iter().take_while(|chunk| self.history.contains(&chunk.hash));
            let admitted = leading.count() as u64;
            if admitted < valid.stored.admitted {
                valid.stored.admitted = admitted;
                self.result.wrong.repair.put(Table::Deltas, valid.key.clone(), &valid.stored);
            }
        }
    }

    fn frontiers(&mut self, store: &dyn StoreRead) -> Result<(), StoreError> {
        let prefix = self.space.index.document_rows(&self.name);
        let mut rows = BTreeMap::new();
        walk_prefix(store, Table::Frontiers, &prefix, |key, value| {
            if let Some((_, actor)) = frontier_key(key) {
                rows.insert(actor, record::<FrontierRecord>(value, "frontier record").ok());
            }
            Ok(())
        })?;
        let mut actors: BTreeSet<Actor> = rows.keys().copied().collect();
        actors.extend(self.valid.iter().map(|valid| valid.delta.delta().actor));
        actors.extend(self.history.actors().map(|(actor, _)| actor));
        for actor in actors {
            let tip = self.history.tip(actor).map(|(seq, hash)| FrontierRecord { seq, hash });
            let stored_tip = rows.get(&actor);
            if stored_tip.copied() != tip.map(Some) {
                self.frontier(actor, stored_tip.copied(), tip);
            }
        }
        Ok(())
    }

    /// Reports and repairs a frontier that does not match the actor's changes. `stored_tip` is `None` if the row is
    /// missing, and `Some(None)` if it is unreadable.
    fn frontier(
        &mut self,
        actor: Actor,
        stored_tip: Option<Option<FrontierRecord>>,
        tip: Option<FrontierRecord>,
    ) {
        let reached = tip.map_or(0, |tip| tip.seq);
        let what = match stored_tip {
            None => format!("actor {actor} has {reached} changes and no frontier"),
            Some(None) => format!("the frontier of actor {actor} cannot be read"),
            Some(Some(stored_tip)) => {
                format!("the frontier of actor {actor} says {}, its changes end at {reached}", stored_tip.seq)
            }
        };
        self.add_finding("frontier", what);
        if let Some(Some(stored_tip)) =
            stored_tip.filter(|stored_tip| stored_tip.is_some_and(|stored_tip| stored_tip.seq > reached))
        {
            let author = self.space.incarnation(actor).map(|incarnation| incarnation.author());
            let (first, last) = (reached + 1, stored_tip.seq);
            let space = self.space.space;
            let document = self.name.clone();
            self.result.wrong.losses.push(Loss { space, document, actor, author, first, last });
        }
        let key = self.space.index.actor_rows(&self.name, actor);
        match tip {
            Some(tip) => self.result.wrong.repair.put(Table::Frontiers, key, &tip),
            None => self.result.wrong.repair.batch.remove(Table::Frontiers, key),
        }
    }

    /// Checks that each quarantine row is readable and names a change in history, and that its descendants have rows.
    fn quarantine(&mut self, store: &dyn StoreRead) -> Result<(), StoreError> {
        let prefix = self.space.index.document_rows(&self.name);
        let mut hashes = BTreeSet::new();
        let mut damaged = Vec::new();
        walk_prefix(store, Table::Quarantine, &prefix, |key, value| {
            let hash = key.get(prefix.len()..).and_then(ChangeHash::from_slice);
            let known = hash.filter(|hash| self.history.contains(hash));
            let readable = record::<QuarantineRecord>(value, "quarantine record").is_ok();
            match known.filter(|_| readable) {
                Some(hash) => drop(hashes.insert(hash)),
                None => damaged.push((known, key.to_vec(), value.to_vec())),
            }
            Ok(())
        })?;
        for (known, key, value) in damaged {
            match known {
                Some(hash) => {
                    self.add_finding(
                        "quarantine",
                        format!("the reason of the quarantined change {hash} cannot be read"),
                    );
                    hashes.insert(hash);
                    let reason = "its reason was lost with a damaged row".to_owned();
                    let row = QuarantineRecord { reason, code: None, since: None, rules: None };
                    self.result.wrong.repair.put(Table::Quarantine, key, &row);
                }
                None => {
                    self.add_finding("quarantine", "a quarantined change is missing from history");
                    self.result.wrong.repair.set_aside(Table::Quarantine, &key, &value);
                }
            }
        }
        for hash in self.history.exclude(hashes.clone()) {
            if !hashes.contains(&hash) {
                self.add_finding(
                    "quarantine",
                    format!("change {hash} is visible but depends on a quarantined change"),
                );
                let row = QuarantineRecord::of_descendant(None);
                let key = self.space.index.quarantined(&self.name, hash);
                self.result.wrong.repair.put(Table::Quarantine, key, &row);
            }
        }
        Ok(())
    }

    fn forks(&mut self, store: &dyn StoreRead) -> Result<(), StoreError> {
        let mut damaged = Vec::new();
        walk_prefix(store, Table::Forks, &self.space.index.document_rows(&self.name), |key, value| {
            let proof = record::<ForkRecord>(value, "fork record").ok();
            if !proof.is_some_and(|proof| is_valid_proof(self.space, &self.name, key, &proof)) {
                damaged.push((key.to_vec(), value.to_vec()));
            }
            Ok(())
        })?;
        for (key, value) in damaged {
            self.add_finding("fork", "a fork proof is invalid");
            self.result.wrong.repair.set_aside(Table::Forks, &key, &value);
        }
        Ok(())
    }

    /// Checks the document's record and its change feed entry.
    fn record(&mut self, store: &dyn StoreRead, meta: MetaRecord) -> Result<(), StoreError> {
        let index = self.space.index;
        let key = index.document(self.name.as_str());
        let row = store.value(Table::Documents, &key)?;
        let old = row.as_deref().map(|row| record::<DocumentRecord>(row, "document record"));
        let heads = self.history.view_heads();
        // Commit, author and time cannot be checked against history, so keep the old record's if it is readable.
        let known = match (&old, &self.latest) {
            (Some(Ok(old)), _) => Some((old.commit.min(meta.commit), old.author, old.time)),
            (_, Some(latest)) => Some((meta.commit, latest.author, latest.time)),
            _ => {
                let base = Source { store, space: index, name: &self.name }.outline().ok().flatten();
                base.and_then(|base| {
                    Some((
                        meta.commit,
                        base.last_author()?,
                        WallTime(base.time_seconds.saturating_mul(1_000)),
                    ))
                })
            }
        };
        let changes = self.history.changes();
        let pending: u64 = self.valid.iter().map(|valid| valid.stored.pending_bytes()).sum();
        let expected = known.filter(|_| changes > 0).map(|(commit, author, time)| {
            let deleted = self.history.deleted() || heads.is_empty();
            let bytes = Some(self.history.change_bytes());
            let pending = (pending > 0).then_some(pending);
            DocumentRecord { heads, deleted, changes, commit, author, time, bytes, pending }
        });
        let is_correct = match (&old, &expected) {
            (Some(Ok(old)), Some(expected)) => old == expected,
            (None, None) => true,
            _ => false,
        };
        if !is_correct {
            // Byte counts that an earlier release omitted are filled in without a finding.
            if !matches!((&old, &expected), (Some(Ok(old)), Some(expected)) if matches_except_byte_counts(old, expected))
            {
                self.add_finding("document", record_fault(&old, expected.as_ref()));
            }
            self.result.wrong.repair.batch.remove(Table::Meta, Catalog(index).totals_key());
            match &expected {
                Some(expected) => self.result.wrong.repair.put(Table::Documents, key, expected),
                None => self.result.wrong.repair.batch.remove(Table::Documents, key),
            }
        }
        if let Some(expected) = &expected {
            let place = index.changed(expected.commit, &self.name);
            if store.value(Table::Changed, &place)?.is_none() {
                self.add_finding("order", "the document is missing from the change index");
                self.result.wrong.repair.put(Table::Changed, place, &());
            }
        }
        self.result.record = expected;
        Ok(())
    }
}

/// Returns true if `old` is correct apart from missing byte counts.
fn matches_except_byte_counts(old: &DocumentRecord, expected: &DocumentRecord) -> bool {
    let bytes = old.bytes.or(expected.bytes);
    let pending = old.pending.or(expected.pending);
    DocumentRecord { bytes, pending, ..old.clone() } == *expected
}

fn record_fault(
    old: &Option<Result<DocumentRecord, StoreError>>,
    expected: Option<&DocumentRecord>,
) -> String {
    match (old, expected) {
        (None, _) => "the document has changes and no record".to_owned(),
        (Some(Err(error)), _) => format!("its record cannot be read: {error}"),
        (Some(Ok(_)), None) => "the document has a record and no change".to_owned(),
        (Some(Ok(old)), Some(expected)) => format!(
            "its record lists {} changes and {} heads, but its history has {} and {}",
            old.changes,
            old.heads.len(),
            expected.changes,
            expected.heads.len()
        ),
    }
}

/// Decodes and verifies one delta row. The error describes the fault.
fn verify_delta_row(
    space: &Authors,
    name: &DocumentName,
    key: &[u8],
    value: &[u8],
) -> Result<ValidDelta, String> {
    let (actor, first_seq) = delta_key(key).ok_or("a delta key is malformed")?;
    let place = format!("the delta of actor {actor} from change {first_seq}");
    let stored: DeltaRecord =
        record(value, "delta record").map_err(|error| format!("{place} cannot be read: {error}"))?;
    let incarnation = space.incarnation(actor).ok_or_else(|| format!("{place} has no incarnation"))?;
    let delta = stored.clone().into_delta(space.space, name.clone(), actor, first_seq);
    let delta = validate_stored_delta(delta, incarnation).map_err(|error| format!("{place}: {error}"))?;
    if stored.admitted > delta.chunks().len() as u64 {
        return Err(format!("{place} records more accepted changes than it contains"));
    }
    if !space.may_write(actor, name) {
        return Err(format!("{place} is by an author without write permission"));
    }
    Ok(ValidDelta { key: key.to_vec(), stored, delta })
}

/// Returns true if both deltas are validly signed and differ at the key's sequence number.
fn is_valid_proof(space: &Authors, name: &DocumentName, key: &[u8], proof: &ForkRecord) -> bool {
    let Some((actor, seq)) = delta_key(key) else { return false };
    let Some(incarnation) = space.incarnation(actor) else { return false };
    let change_at = |bytes: &[u8]| {
        let delta = crate::protocol::admission::decode_delta(bytes).ok()?;
        let delta = VerifiedDelta::verify_stored(delta, incarnation).ok()?;
        let of_here = delta.delta().document == *name;
        let at = |chunk: &&ChangeChunk| chunk.seq == seq;
        of_here.then(|| delta.chunks().iter().find(at).map(|chunk| chunk.hash)).flatten()
    };
    match (change_at(&proof.first), change_at(&proof.second)) {
        (Some(first), Some(second)) => first != second,
        _ => false,
    }
}
