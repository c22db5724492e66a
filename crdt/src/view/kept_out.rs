//! Queries for quarantined changes and stored fork proofs.
//!
//! Every result is bounded. The author of each listed change is verified by signature, except for this node's own edits
//! that are no longer in history. Explaining the rules and suggesting remedies is left to callers.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use super::{ReadFault, Reader};
use crate::chunk::ChangeChunk;
use crate::codec;
use crate::delta::Delta;
use crate::document::{PastChange, PoisonReason};
use crate::history::{Source, chunks_up_to, frontier, stored_delta};
use crate::id::{Actor, AuthorKey, ChangeHash, DocumentName, SpaceId};
use crate::incarnation::Incarnation;
use crate::proof::{ForkProof, ProvenFork};
use crate::store::retention::{Kind, OverdueRecord};
use crate::store::tables::OVERDUE;
use crate::store::tables::{
    EvictedRecord, ForkRecord, QuarantineRecord, SpaceIndex, delta_key, evicted_key, record, walk_prefix,
};
use crate::store::{KeyRange, Row, StoreError, StoreRead, Table, after_prefix};
use crate::time::WallTime;

/// Most changes listed per document. The rest are only counted.
const DOCUMENT_CHANGES_MAX: usize = 1_000;
/// Most changes per document whose descendants are counted. Each count walks the graph.
const DESCENDANT_COUNTS_MAX: usize = 64;
/// Most characters of values in the description of an overdue edit.
const VALUES_CHARS_MAX: usize = 4_096;
/// Proofs read at once: each takes up to two MiB.
const FORK_ROWS_MAX: usize = 16;

/// A quarantined change.
#[doc(alias = "quarantined")]
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeptOut {
    /// Its hash.
    pub change: ChangeHash,
    /// Human-readable reason.
    pub reason: String,
    /// Stable reason code. Absent if the change only depends on a quarantined one, or a store repair lost the code.
    pub code: Option<String>,
    /// Detection time, by this node's clock.
    pub since: Option<WallTime>,
    /// Its author, verified by signature.
    pub writer: KeptOutWriter,
    /// Its direct dependencies that are also quarantined.
    pub rests_on: Vec<ChangeHash>,
    /// Number of quarantined changes that descend from it; absent if not counted.
    pub holds_back: Option<u64>,
}

/// The authorship of a quarantined change.
#[doc(alias = "quarantined")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeptOutWriter {
    /// The author.
    pub author: AuthorKey,
    /// The actor.
    pub actor: Actor,
    /// Sequence number among the actor's changes to the document.
    pub seq: u64,
    /// Seconds since 1970, as the author claims.
    pub time_seconds: i64,
}

/// The quarantined changes of one document.
#[doc(alias = "quarantined")]
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeptOutDocument {
    /// The document.
    pub document: DocumentName,
    /// Changes that are at fault themselves, then their descendants, each in causal order. Edits that are no longer in
    /// history come last.
    pub changes: Vec<KeptOut>,
    /// Number of further changes that are not listed.
    pub more: u64,
}

/// A stored, proven fork.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeptFork {
    /// The verified fork.
    pub fork: ProvenFork,
    /// The one of the two changes that is in this node's history.
    pub held: Option<ChangeHash>,
    /// Detection time, by this node's clock.
    pub since: Option<WallTime>,
    /// The proof, for others to check.
    pub proof: ForkProof,
}

/// A pagination cursor for forks.
pub type ForkPlace = (DocumentName, Actor, u64);

/// Quarantine and fork counts of a space. Counting stops at [`KeptOutCounts::MOST`] changes and
/// [`KeptOutCounts::FORKS_MOST`] forks, so the true numbers may be higher.
#[doc(alias = "quarantined")]
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct KeptOutCounts {
    /// Changes in quarantine, except those that a removal or a fork put there.
    pub quarantined: u64,
    /// Those among them that this node could not build and others may show.
    pub diverged: u64,
    /// Proven forks.
    pub forks: u64,
}

impl KeptOutCounts {
    /// Cap on the count of changes.
    pub const MOST: u64 = 1_000;
    /// Cap on the count of forks. Counting them reads their proofs.
    pub const FORKS_MOST: u64 = FORK_ROWS_MAX as u64;
}

impl Reader {
    /// Counts a space's quarantined changes and forks.
    ///
    /// # Errors
    /// [`ReadFault`].
    #[doc(alias = "quarantined")]
    pub fn kept_out_counts(&self, space: SpaceId) -> Result<KeptOutCounts, ReadFault> {
        let all = self.space(space)?.index.all();
        let end = after_prefix(&all);
        let end = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let range = KeyRange { start: Bound::Included(&all), end };
        let rows_max = usize::try_from(KeptOutCounts::MOST).unwrap_or(usize::MAX);
        let mut quarantined = self.store().rows(Table::Quarantine, range, rows_max)?;
        quarantined.retain(|(_, row)| {
            !record::<QuarantineRecord>(row, "quarantine record").is_ok_and(|row| row.is_overruled())
        });
        let diverged = quarantined.iter().filter(|(_, value)| {
            // Unreadable rows are left for `verify` to report.
            record::<QuarantineRecord>(value, "quarantine record")
                .is_ok_and(|row| row.code.as_deref().is_some_and(PoisonReason::code_diverges))
        });
        let diverged = diverged.count() as u64;
        let forks = self.store().rows(Table::Forks, range, FORK_ROWS_MAX)?.len() as u64;
        Ok(KeptOutCounts { quarantined: quarantined.len() as u64, diverged, forks })
    }

    /// Lists the quarantined changes of the named document, or of the first document after `after` that has any. `None`
    /// at the end.
    ///
    /// # Errors
    /// [`ReadFault`], also if its history cannot be read.
    #[doc(alias = "quarantined")]
    pub fn kept_out(
        &self,
        space: SpaceId,
        document: Option<&DocumentName>,
        after: Option<&DocumentName>,
    ) -> Result<Option<KeptOutDocument>, ReadFault> {
        let index = self.space(space)?.index;
        let name = match document {
            Some(name) if after.is_none() => name.clone(),
            Some(_) => return Ok(None),
            None => match first_document(self.store(), index, after)? {
                Some(name) => name,
                None => return Ok(None),
            },
        };
        let mut rows: BTreeMap<ChangeHash, QuarantineRecord> = BTreeMap::new();
        let prefix = index.document_rows(&name);
        walk_prefix(self.store(), Table::Quarantine, &prefix, |key, value| {
            let hash = key.get(prefix.len()..).and_then(ChangeHash::from_slice);
            let hash = hash.ok_or_else(|| StoreError::Corrupt("a quarantine key is malformed".into()))?;
            rows.insert(hash, record(value, "quarantine record")?);
            Ok(())
        })?;
        let (mut changes, mut more) = (Vec::new(), 0_u64);
        walk_prefix(self.store(), Table::Meta, &evicted_key(&prefix), |_, value| {
            // Store repair does not cover these rows, so a damaged one is only counted.
            match record::<EvictedRecord>(value, "evicted edit") {
                Ok(edit) if rows.contains_key(&edit.change) => {}
                Ok(edit) if changes.len() < DOCUMENT_CHANGES_MAX => changes.push(evicted(edit)),
                _ => more += 1,
            }
            Ok(())
        })?;
        let edits = OverdueRecord::all(self.store(), index, &name)?;
        let listed = edits.len().min(DOCUMENT_CHANGES_MAX - changes.len());
        more += (edits.len() - listed) as u64;
        for edit in edits.into_iter().take(listed) {
            // A peer that has not installed the baseline may have sent the change back.
            rows.remove(&edit.change);
            changes.push(overdue(edit));
        }
        changes.sort_by_key(|kept| (kept.writer.time_seconds, kept.writer.seq));
        if rows.is_empty() {
            let has_any = more > 0 || !changes.is_empty();
            return Ok(has_any.then_some(KeptOutDocument { document: name, changes, more }));
        }
        let tips = frontier(self.store(), index, &name)?;
        let shown = Source { store: self.store(), space: index, name: &name }.shown(&tips)?;
        let shown = shown.into_iter().map(|(actor, tip)| (actor, tip.seq)).collect();
        let chunks = chunks_up_to(self.store(), index, &name, &tips, &shown, &|_| true)?;
        let mut found = self.describe_quarantined(space, &name, rows, &chunks)?;
        found.changes.extend(changes);
        found.more += more;
        Ok(Some(found))
    }

    fn describe_quarantined(
        &self,
        space: SpaceId,
        name: &DocumentName,
        mut rows: BTreeMap<ChangeHash, QuarantineRecord>,
        chunks: &[ChangeChunk],
    ) -> Result<KeptOutDocument, ReadFault> {
        let kept: BTreeSet<ChangeHash> = rows.keys().copied().collect();
        let dependents = dependents(chunks, &kept);
        let mut listed: Vec<&ChangeChunk> =
            chunks.iter().filter(|chunk| kept.contains(&chunk.hash)).collect();
        // The sort is stable, so both groups stay in causal order.
        listed.sort_by_key(|chunk| rows.get(&chunk.hash).is_none_or(|row| row.code.is_none()));
        // Always list the newest change that a removal or a fork excluded, because readmitting it restores the others.
        let newest = listed
            .iter()
            .rposition(|chunk| rows.get(&chunk.hash).is_some_and(QuarantineRecord::is_overruled));
        if let Some(newest) = newest.filter(|newest| *newest >= DOCUMENT_CHANGES_MAX) {
            listed.swap(DOCUMENT_CHANGES_MAX - 1, newest);
        }
        listed.truncate(DOCUMENT_CHANGES_MAX);
        let past = listed.iter().map(|chunk| PastChange {
            hash: chunk.hash,
            actor: chunk.actor,
            seq: chunk.seq,
            time_seconds: chunk.time,
            step: 0,
            deletes: chunk.deletes(),
        });
        let authors = self.witness(space)?.authors(name, past)?;
        let mut changes = Vec::with_capacity(listed.len());
        for chunk in listed {
            let (Some(row), Some(author)) = (rows.remove(&chunk.hash), authors.get(&chunk.hash)) else {
                continue;
            };
            let counted = row.code.is_some() && changes.len() < DESCENDANT_COUNTS_MAX;
            changes.push(KeptOut {
                change: chunk.hash,
                reason: row.reason,
                code: row.code,
                since: row.since,
                writer: KeptOutWriter {
                    author: *author,
                    actor: chunk.actor,
                    seq: chunk.seq,
                    time_seconds: chunk.time,
                },
                rests_on: chunk.dependencies.iter().filter(|hash| kept.contains(*hash)).copied().collect(),
                holds_back: counted.then(|| descendant_count(&dependents, chunk.hash)),
            });
        }
        Ok(KeptOutDocument { document: name.clone(), changes, more: rows.len() as u64 })
    }

    /// Returns a page of proven forks after the cursor `after`, ordered by document and actor, and the next cursor.
    /// `document` restricts it to one document.
    ///
    /// # Errors
    /// [`ReadFault`], also if a stored proof is invalid.
    pub fn forks(
        &self,
        space: SpaceId,
        document: Option<&DocumentName>,
        after: Option<&ForkPlace>,
    ) -> Result<(Vec<KeptFork>, Option<ForkPlace>), ReadFault> {
        let index = self.space(space)?.index;
        let all = document.map_or_else(|| index.all(), |name| index.document_rows(name));
        let end = after_prefix(&all);
        let end = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let after = after.map(|(name, actor, seq)| index.delta(name, *actor, *seq));
        let start = after.as_deref().filter(|after| *after >= all.as_slice());
        let start = start.map_or(Bound::Included(all.as_slice()), Bound::Excluded);
        let rows = self.store().rows(Table::Forks, KeyRange { start, end }, FORK_ROWS_MAX)?;
        let full = rows.len() == FORK_ROWS_MAX;
        let forks: Vec<KeptFork> =
            rows.iter().map(|row| self.fork(index, row)).collect::<Result<_, ReadFault>>()?;
        let next = forks
            .last()
            .filter(|_| full)
            .map(|kept| (kept.fork.document.clone(), kept.fork.actor, kept.fork.seq));
        Ok((forks, next))
    }

    fn fork(&self, index: SpaceIndex, (key, value): &Row) -> Result<KeptFork, ReadFault> {
        let corrupt = |what: String| StoreError::Corrupt(format!("a stored proof of a fork: {what}"));
        let row: ForkRecord = record(value, "fork record")?;
        let delta: Delta = codec::decode(&row.first, "delta").map_err(|error| corrupt(error.to_string()))?;
        let certificate = self.store().value(Table::Incarnations, &index.incarnation(delta.actor))?;
        let certificate = certificate.ok_or_else(|| corrupt("its author's certificate is missing".into()))?;
        let incarnation: Incarnation = record(&certificate, "incarnation")?;
        let proof = ForkProof::new(incarnation, row.first, row.second);
        let fork = proof.verify().map_err(|fault| corrupt(fault.to_string()))?;
        // Use the key's sequence number, because pagination continues from the key.
        let seq = delta_key(key).map_or(fork.seq, |(_, seq)| seq);
        let held = stored_delta(self.store(), index, &fork.document, fork.actor, fork.seq)?;
        let held = held.and_then(|(first, delta)| {
            let place = usize::try_from(fork.seq.checked_sub(first)?).ok()?;
            ChangeChunk::parse_stored(delta.changes.get(place)?).ok().map(|chunk| chunk.hash)
        });
        let held = held.filter(|hash| fork.changes.iter().any(|change| change.hash == *hash));
        Ok(KeptFork { fork: ProvenFork { seq, ..fork }, held, since: row.since, proof })
    }
}

/// The first document after another that has quarantined or evicted changes.
fn first_document(
    store: &dyn StoreRead,
    index: SpaceIndex,
    after: Option<&DocumentName>,
) -> Result<Option<DocumentName>, StoreError> {
    let (all, past) = (index.all(), after.and_then(|name| after_prefix(&index.document_rows(name))));
    let start = past.as_deref().unwrap_or(&all);
    let held = first_name(store, Table::Quarantine, &all, start)?;
    let dropped = first_name(store, Table::Meta, &evicted_key(&all), &evicted_key(start))?;
    Ok(held.into_iter().chain(dropped).chain(first_overdue(store, index, "", after)?).min())
}

/// The first document under `prefix` and after `after` that has overdue edits.
pub(super) fn first_overdue(
    store: &dyn StoreRead,
    index: SpaceIndex,
    prefix: &str,
    after: Option<&DocumentName>,
) -> Result<Option<DocumentName>, StoreError> {
    let first = Kind::Overdue.key(index, prefix.as_bytes());
    let past = after.and_then(|name| after_prefix(&OverdueRecord::prefix(index, name))).unwrap_or_default();
    let name = first_name(store, Table::Meta, &Kind::Overdue.key(index, &[]), &first.max(past))?;
    Ok(name.filter(|name| name.as_str().starts_with(prefix)))
}

/// The document name that follows the prefix `all` in the first key from `start` on.
fn first_name(
    store: &dyn StoreRead,
    table: Table,
    all: &[u8],
    start: &[u8],
) -> Result<Option<DocumentName>, StoreError> {
    let end = after_prefix(all);
    let end = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    let start = Bound::Included(start);
    let first = store.rows(table, KeyRange { start, end }, 1)?;
    let Some((key, _)) = first.first() else { return Ok(None) };
    let name = key.get(all.len()..).and_then(|rest| rest.split(|byte| *byte == 0).next());
    let name =
        name.and_then(|name| std::str::from_utf8(name).ok()).and_then(|name| DocumentName::new(name).ok());
    name.map(Some).ok_or_else(|| StoreError::Corrupt("a quarantine key is malformed".into()))
}

/// Describes an overdue edit by the new values of the places that it changed.
fn overdue(edit: OverdueRecord) -> KeptOut {
    let values = edit.to.map_or_else(
        || "it deletes the document".to_owned(),
        |to| match to.char_indices().nth(VALUES_CHARS_MAX) {
            Some((end, _)) => format!("it wrote {} (truncated)", &to[..end]),
            None if to.is_empty() => "its values were erased, so it can only be dismissed".to_owned(),
            None if to == "{}" => "it removed values".to_owned(),
            None => format!("it wrote {to}"),
        },
    );
    let cause = match edit.is_replaced_base {
        true if edit.is_missed.is_some() => {
            "the node that finished an erasure lacked the latest version, so check the present value"
        }
        true => "another keeper's version of the document replaced this one",
        false => "the history that it needs was pruned or erased",
    };
    KeptOut {
        change: edit.change,
        reason: format!("{cause}: {values}"),
        code: Some(OVERDUE.into()),
        since: Some(edit.since),
        writer: KeptOutWriter {
            author: edit.author,
            actor: edit.id.actor,
            seq: edit.id.seq,
            time_seconds: edit.time_seconds,
        },
        rests_on: Vec::new(),
        holds_back: None,
    }
}

fn evicted(edit: EvictedRecord) -> KeptOut {
    let EvictedRecord { change, row, author, actor, seq, time_seconds } = edit;
    KeptOut {
        change,
        reason: row.reason,
        code: row.code,
        since: row.since,
        writer: KeptOutWriter { author, actor, seq, time_seconds },
        rests_on: Vec::new(),
        holds_back: None,
    }
}

/// Maps each quarantined change to its direct quarantined dependents.
fn dependents(chunks: &[ChangeChunk], kept: &BTreeSet<ChangeHash>) -> BTreeMap<ChangeHash, Vec<ChangeHash>> {
    let mut dependents: BTreeMap<ChangeHash, Vec<ChangeHash>> = BTreeMap::new();
    for chunk in chunks.iter().filter(|chunk| kept.contains(&chunk.hash)) {
        for below in chunk.dependencies.iter().filter(|below| kept.contains(*below)) {
            dependents.entry(*below).or_default().push(chunk.hash);
        }
    }
    dependents
}

/// Number of descendants of `from`.
fn descendant_count(dependents: &BTreeMap<ChangeHash, Vec<ChangeHash>>, from: ChangeHash) -> u64 {
    let (mut seen, mut walk) = (BTreeSet::new(), vec![from]);
    while let Some(hash) = walk.pop() {
        let next = dependents.get(&hash).into_iter().flatten();
        walk.extend(next.filter(|hash| seen.insert(**hash)).copied());
    }
    seen.len() as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::StoreId;
    use crate::store::tables::SpaceRecord;
    use crate::store::{MemoryStore, Store, WriteBatch};

    #[test]
    fn changes_that_other_nodes_may_show_are_counted_apart_and_few_proofs_are_read() {
        let (space, index) = (SpaceId([1; 32]), SpaceIndex(0));
        let name = DocumentName::new("d").expect("a sound name");
        let mut rows = WriteBatch::default();
        let known = SpaceRecord { index, genesis: Vec::new(), epoch_key: [0; 32], ticket: None };
        rows.put(Table::Spaces, space.0.to_vec(), codec::encode(&known));
        let reasons = [PoisonReason::NoRoom, PoisonReason::Crash, PoisonReason::TooDeep];
        for (number, reason) in (0..).zip(reasons) {
            let code = Some(reason.code().to_owned());
            let row = QuarantineRecord { reason: reason.to_string(), code, since: None, rules: None };
            let key = index.quarantined(&name, ChangeHash([number; 32]));
            rows.put(Table::Quarantine, key, codec::encode(&row));
        }
        for number in 0..100 {
            rows.put(Table::Forks, index.delta(&name, Actor([number; 16]), 1), Vec::new());
        }
        let mut store = MemoryStore::new(StoreId([1; 16]));
        store.commit(&rows).expect("memory");
        let counts = Reader::new(store.reader(), 0).kept_out_counts(space).expect("memory");
        assert_eq!((counts.quarantined, counts.diverged, counts.forks), (3, 2, KeptOutCounts::FORKS_MOST));
    }
}
