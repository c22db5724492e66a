//! Computes which of a removed key's changes stay valid.
//!
//! It builds the frontier of a new removal, and finds the late changes beyond the frontiers of existing ones.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::id::{Actor, AuthorKey, DocumentName, StatementId};
use crate::charter::{Accepted, Charter, Warrant};
use crate::history::chunk::ChangeChunk;
use crate::history::incarnation::Incarnation;
use crate::history::{ItemKey, Source};
use crate::store::tables::{
    FrontierRecord, QuarantineRecord, REVOKED, SpaceIndex, frontier_key, named_key, record, walk_prefix,
};
use crate::store::{StoreError, StoreRead, Table};

type Tips = BTreeMap<Actor, FrontierRecord>;

/// The changes that a new removal accepts.
#[derive(Default)]
pub(super) struct Frontier {
    pub(super) entries: Vec<Accepted>,
    pub(super) changes: u64,
    pub(super) documents: u64,
}

/// One actor's changes to a document that a removal did not accept.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LateRun {
    /// The document.
    pub document: DocumentName,
    /// The author.
    pub author: AuthorKey,
    /// The actor.
    pub actor: Actor,
    /// The removal.
    pub removal: StatementId,
    /// The first late sequence number.
    pub first_seq: u64,
    /// Number of late changes, counted from the first, that stay in the document because a member built on them.
    pub kept: u64,
    /// Number of remaining late changes, which are in quarantine.
    pub quarantined: u64,
}

/// Builds the frontier for the new removals: the statements of `after` beyond its first `prior_len`.
///
/// An actor is affected if its author is in `removed` or a new removal limits its warrant. For each document that an
/// affected actor wrote, the frontier has the last visible change of every actor, so that it is causally closed.
/// An unaffected actor's entry only pins its changes. It is omitted if an earlier revocation has the same entry, or
/// every revocation would list all the hosts that were replaced before.
///
/// `reduced` is the charter without the statements that the plan rejects. A change that is in quarantine only because
/// of such a statement counts as visible.
pub(super) fn accepted(
    store: &dyn StoreRead,
    index: SpaceIndex,
    after: &Charter,
    reduced: Option<&Charter>,
    prior_len: usize,
    removed: &[AuthorKey],
) -> Result<Frontier, StoreError> {
    let mut affected = warrants(store, index, after)?;
    affected.retain(|_, (author, warrant)| {
        removed.binary_search(author).is_ok() || after.limits(warrant, prior_len)
    });
    let reduced_warrants =
        reduced.map(|reduced| warrants(store, index, reduced)).transpose()?.unwrap_or_default();
    // A change is accepted if it is not in quarantine, or is there for a revocation that `reduced` does not apply.
    let is_accepted = |name: &DocumentName, chunk: &ChangeChunk| {
        let Some(row) = store.value(Table::Quarantine, &index.quarantined(name, chunk.hash))? else {
            return Ok(true);
        };
        let Some((reduced, (_, warrant))) = reduced.zip(reduced_warrants.get(&chunk.actor)) else {
            return Ok(false);
        };
        let cutoff = reduced.cutoff(warrant, name, ItemKey::of(name, chunk.actor));
        Ok(record::<QuarantineRecord>(&row, "quarantine record")?.code.as_deref() == Some(REVOKED)
            && cutoff.is_none_or(|cutoff| chunk.seq <= cutoff.seq))
    };
    // Other hosts that were removed earlier can be affected again, but their changes are not counted.
    let keys =
        BTreeSet::from_iter(removed.iter().flat_map(|key| after.lineage(*key).into_iter().chain([*key])));
    let is_reported = |author: &AuthorKey| keys.contains(author) || after.is_member(*author);
    let mut frontier = Frontier::default();
    let pinned = after.pinned(prior_len);
    let mut with_quarantine = BTreeSet::new();
    walk_prefix(store, Table::Quarantine, &index.all(), |key, _| {
        with_quarantine.extend(named_key(key).map(|(name, _)| name.to_owned()));
        Ok(())
    })?;
    walk_documents(store, &index.all(), |name, tips| {
        if !tips.keys().any(|actor| affected.contains_key(actor)) {
            return Ok(());
        }
        let tips = match with_quarantine.contains(name.as_str()) {
            true => Source { store, space: index, name }.shorten(tips, |chunk| is_accepted(name, chunk))?,
            false => tips,
        };
        if tips.iter().any(|(actor, tip)| tip.seq > 0 && affected.contains_key(actor)) {
            let reported = tips
                .iter()
                .filter(|(actor, _)| affected.get(actor).is_some_and(|(author, _)| is_reported(author)));
            let changes: u64 = reported.map(|(_, tip)| tip.seq).sum();
            frontier.changes += changes;
            frontier.documents += u64::from(changes > 0);
            frontier.entries.extend(tips.iter().filter_map(|(actor, tip)| {
                let entry = Accepted::new(name, *actor, tip.seq, tip.hash);
                (affected.contains_key(actor) || !pinned.contains(&entry.identity())).then_some(entry)
            }));
        }
        Ok(())
    })?;
    Ok(frontier)
}

/// Calls `each` with every actor's late changes, in one document or in all, in order of document name.
///
/// # Errors
/// [`StoreError`] if the store cannot be read.
pub fn late_runs(
    store: &dyn StoreRead,
    index: SpaceIndex,
    charter: &Charter,
    document: Option<&DocumentName>,
    mut each: impl FnMut(LateRun),
) -> Result<(), StoreError> {
    // The revision is zero until the first removal.
    if charter.revision() == 0 {
        return Ok(());
    }
    let mut limited = warrants(store, index, charter)?;
    // With a `prior_len` of 0, every removal in the charter counts.
    limited.retain(|_, (_, warrant)| charter.limits(warrant, 0));
    walk_documents(
        store,
        &document.map_or_else(|| index.all(), |name| index.document_rows(name)),
        |name, tips| {
            for (&actor, tip) in &tips {
                let Some((author, warrant)) = limited.get(&actor) else { continue };
                let cutoff = charter.cutoff(warrant, name, ItemKey::of(name, actor));
                let Some(mut cutoff) = cutoff.filter(|cutoff| cutoff.seq < tip.seq) else { continue };
                let source = Source { store, space: index, name };
                // No removal excludes a pruned change.
                cutoff.seq = cutoff.seq.max(source.last_pruned(actor)?);
                if cutoff.seq >= tip.seq {
                    continue;
                }
                let shown = source.shown(&Tips::from([(actor, *tip)]))?;
                let kept = shown.get(&actor).map_or(0, |shown| shown.seq.saturating_sub(cutoff.seq));
                each(LateRun {
                    document: name.clone(),
                    author: *author,
                    actor,
                    removal: cutoff.removal,
                    first_seq: cutoff.seq + 1,
                    kept,
                    quarantined: tip.seq - cutoff.seq - kept,
                });
            }
            Ok(())
        },
    )
}

/// Returns the author and warrant of every stored actor whose cited statements are in effect in `charter`.
fn warrants(
    store: &dyn StoreRead,
    index: SpaceIndex,
    charter: &Charter,
) -> Result<BTreeMap<Actor, (AuthorKey, Warrant)>, StoreError> {
    let mut warrants = BTreeMap::new();
    walk_prefix(store, Table::Incarnations, &index.all(), |_, row| {
        let incarnation: Incarnation = record(row, "incarnation")?;
        if let Ok(warrant) = charter.warrant(incarnation.author, &incarnation.tips) {
            warrants.insert(incarnation.claimed_actor(), (incarnation.author, warrant));
        }
        Ok(())
    })?;
    Ok(warrants)
}

/// Calls `each` with the name and stored frontier of every document under the key `prefix`.
pub(super) fn walk_documents(
    store: &dyn StoreRead,
    prefix: &[u8],
    mut each: impl FnMut(&DocumentName, Tips) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let mut current: Option<(DocumentName, Tips)> = None;
    walk_prefix(store, Table::Frontiers, prefix, |key, row| {
        let (name, actor) =
            frontier_key(key).ok_or_else(|| StoreError::Corrupt("a frontier key is malformed".into()))?;
        if let Some((done, tips)) = current.take_if(|(current, _)| *current != name) {
            each(&done, tips)?;
        }
        current.get_or_insert((name, Tips::new())).1.insert(actor, record(row, "frontier record")?);
        Ok(())
    })?;
    current.map_or(Ok(()), |(name, tips)| each(&name, tips))
}
