//! Queries for quarantined changes and stored fork proofs.
//!
//! Every result is bounded. The author of each listed change is verified by signature, except for this node's own edits
//! that are no longer in history. Explaining the rules and suggesting remedies is left to callers.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use super::{Hidden, OverdueEdits, ReadFault, Reader, ShownEdits};
use crate::base::codec;
use crate::base::id::{Actor, AuthorKey, ChangeHash, DocumentName, SpaceId};
use crate::base::time::WallTime;
use crate::document::{PastChange, RejectionReason};
use crate::history::chunk::ChangeChunk;
use crate::history::delta::Delta;
use crate::history::incarnation::Incarnation;
use crate::history::proof::{ForkProof, ProvenFork};
use crate::history::{Source, chunks_up_to, frontier, stored_delta};
use crate::store::tables::{ForkRecord, OVERDUE, QuarantineRecord, SpaceIndex, delta_key, record};
use crate::store::{KeyRange, Row, StoreError, Table, after_prefix};

/// Most changes listed per document. The rest are only counted.
const DOCUMENT_CHANGES_MAX: usize = 1_000;
/// Most changes per document whose descendants are counted. Each count walks the graph.
const DESCENDANT_COUNTS_MAX: usize = 64;
/// Proofs read at once: each takes up to two MiB.
const FORK_ROWS_MAX: usize = 16;

/// A quarantined change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QuarantinedChange {
    /// Its hash.
    pub change: ChangeHash,
    /// Human-readable reason.
    pub reason: String,
    /// Stable reason code. Absent if the change only depends on a quarantined one, or a store repair lost the code.
    pub code: Option<String>,
    /// Detection time, by this node's clock.
    pub since: Option<WallTime>,
    /// Its author, verified by signature.
    pub writer: QuarantinedWriter,
    /// Its direct dependencies that are also quarantined.
    pub rests_on: Vec<ChangeHash>,
    /// Number of quarantined changes that descend from it; absent if not counted.
    pub holds_back: Option<u64>,
}

/// The authorship of a quarantined change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuarantinedWriter {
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
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QuarantinedDocument {
    /// The document.
    pub document: DocumentName,
    /// Changes that are at fault themselves, then their descendants, each in causal order. Edits that are no longer in
    /// history come last.
    pub changes: Vec<QuarantinedChange>,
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

/// Quarantine and fork counts of a space. Counting stops at [`QuarantineCounts::MOST`] changes and
/// [`QuarantineCounts::FORKS_MOST`] forks, so the true numbers may be higher.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct QuarantineCounts {
    /// Changes in quarantine, except those that a removal or a fork put there.
    pub quarantined: u64,
    /// Those among them that this node could not build and others may show.
    pub diverged: u64,
    /// Proven forks.
    pub forks: u64,
}

impl QuarantineCounts {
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
    pub fn quarantine_counts(&self, space: SpaceId) -> Result<QuarantineCounts, ReadFault> {
        let index = self.space(space)?.index;
        let all = index.all();
        let end = after_prefix(&all);
        let end = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let range = KeyRange { start: Bound::Included(&all), end };
        let forks = self.store().rows(Table::Forks, range, FORK_ROWS_MAX)?.len() as u64;
        let mut invalid = 0;
        let mut diverged = 0;
        Hidden::each_invalid(self.store(), index, |row| {
            invalid += 1;
            diverged += u64::from(row.code.as_deref().is_some_and(RejectionReason::code_diverges));
        })?;
        Ok(QuarantineCounts {
            quarantined: QuarantineCounts::MOST.min(invalid),
            diverged: QuarantineCounts::MOST.min(diverged),
            forks,
        })
    }

    /// Lists the quarantined changes of the named document, or of the first document after `after` that has any. `None`
    /// at the end.
    ///
    /// # Errors
    /// [`ReadFault`], also if its history cannot be read.
    pub fn quarantined(
        &self,
        space: SpaceId,
        document: Option<&DocumentName>,
        after: Option<&DocumentName>,
    ) -> Result<Option<QuarantinedDocument>, ReadFault> {
        let index = self.space(space)?.index;
        let name = match document {
            Some(name) if after.is_none() => name.clone(),
            Some(_) => return Ok(None),
            None => match Hidden::next_document(self.store(), index, "", after)? {
                Some(name) => name,
                None => return Ok(None),
            },
        };
        let all = Hidden::all(Source { store: self.store(), space: index, name: &name })?;
        // Only an edit that is no longer in history has its author in its record. It is overdue, or was dropped with a
        // fork's branch.
        let (dropped, held): (Vec<_>, Vec<_>) = all.into_iter().partition(|hidden| hidden.author.is_some());
        let rows = BTreeMap::from_iter(held.into_iter().map(|hidden| (hidden.change, hidden.row)));
        // The edits are listed even if their document cannot be built.
        let present = dropped
            .iter()
            .any(|hidden| hidden.edit.is_some())
            .then(|| self.present(space, &name).ok())
            .flatten();
        let more = dropped.len().saturating_sub(DOCUMENT_CHANGES_MAX) as u64;
        let listed = Vec::from_iter(dropped.into_iter().take(DOCUMENT_CHANGES_MAX));
        let records = Vec::from_iter(listed.iter().filter_map(|hidden| hidden.edit.clone()));
        let edits = OverdueEdits::new(&records, &ShownEdits::default()).describe(present.as_ref());
        let mut changes =
            Vec::from_iter(listed.into_iter().filter_map(|hidden| describe_dropped(hidden, &edits)));
        // The sort is stable, so overdue edits stay in causal order.
        changes.sort_by_key(|kept| {
            (kept.code.as_deref() != Some(OVERDUE)).then_some((kept.writer.time_seconds, kept.writer.seq))
        });
        if rows.is_empty() {
            let has_any = more > 0 || !changes.is_empty();
            return Ok(has_any.then_some(QuarantinedDocument { document: name, changes, more }));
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
    ) -> Result<QuarantinedDocument, ReadFault> {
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
        // The signature check does not use `step`, the depth in the graph.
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
            changes.push(QuarantinedChange {
                change: chunk.hash,
                reason: row.reason,
                code: row.code,
                since: row.since,
                writer: QuarantinedWriter {
                    author: *author,
                    actor: chunk.actor,
                    seq: chunk.seq,
                    time_seconds: chunk.time,
                },
                rests_on: chunk.dependencies.iter().filter(|hash| kept.contains(*hash)).copied().collect(),
                holds_back: counted.then(|| descendant_count(&dependents, chunk.hash)),
            });
        }
        Ok(QuarantinedDocument { document: name.clone(), changes, more: rows.len() as u64 })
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

/// Describes an edit that is no longer in history.
fn describe_dropped(
    Hidden { change, row, author, edit, .. }: Hidden,
    edits: &BTreeMap<ChangeHash, String>,
) -> Option<QuarantinedChange> {
    let QuarantineRecord { mut reason, code, since, .. } = row;
    let text =
        edits.get(&change).map_or("its values were erased, so it can only be dismissed", String::as_str);
    reason.extend(edit.map(|_| format!(": {text}")));
    Some(QuarantinedChange {
        change,
        reason,
        code,
        since,
        writer: author?,
        rests_on: Vec::new(),
        holds_back: None,
    })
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
    let mut seen = BTreeSet::new();
    let mut walk = vec![from];
    while let Some(hash) = walk.pop() {
        let next = dependents.get(&hash).into_iter().flatten();
        walk.extend(next.filter(|hash| seen.insert(**hash)).copied());
    }
    seen.len() as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::StoreId;
    use crate::store::tables::{REVOKED, SpaceRecord};
    use crate::store::{MemoryStore, Store, WriteBatch};

    #[test]
    fn changes_that_other_nodes_may_show_are_counted_apart_and_few_proofs_are_read() {
        let space = SpaceId([1; 32]);
        let index = SpaceIndex(0);
        let name = DocumentName::new("d").expect("a sound name");
        let mut rows = WriteBatch::default();
        let known = SpaceRecord { index, genesis: Vec::new(), epoch_key: [0; 32], ticket: None };
        rows.put(Table::Spaces, space.0.to_vec(), codec::encode(&known));
        let reasons = [RejectionReason::NoRoom, RejectionReason::Crash, RejectionReason::TooDeep];
        for (number, reason) in (0..).zip(reasons) {
            let code = Some(reason.code().to_owned());
            let row = QuarantineRecord { reason: reason.to_string(), code, since: None, rules: None };
            let key = index.quarantined(&name, ChangeHash([number; 32]));
            rows.put(Table::Quarantine, key, codec::encode(&row));
        }
        let late = QuarantineRecord { code: Some(REVOKED.into()), ..QuarantineRecord::of_descendant(None) };
        for number in 0..QuarantineCounts::MOST {
            let earlier = DocumentName::new(format!("a{number}")).expect("a sound name");
            rows.put(
                Table::Quarantine,
                index.quarantined(&earlier, ChangeHash([0; 32])),
                codec::encode(&late),
            );
        }
        for number in 0..100 {
            rows.put(Table::Forks, index.delta(&name, Actor([number; 16]), 1), Vec::new());
        }
        let mut store = MemoryStore::new(StoreId([1; 16]));
        store.commit(&rows).expect("memory");
        let counts = Reader::new(store.reader(), 0).quarantine_counts(space).expect("memory");
        assert_eq!((counts.quarantined, counts.diverged, counts.forks), (3, 2, QuarantineCounts::FORKS_MOST));
    }
}
