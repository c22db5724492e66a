//! Computes what a keeper prunes. Each document stays whole, is dropped, or has its old changes replaced by a base.
//!
//! A prune covers the changes that arrived before the keeper's mark, and adds them to the ledger. It can also merge a rival.
//!
//! A base can be larger than the history that it replaces, as for a small document that was rewritten only once.
//!
//! To *fold* a prefix is to replay it into a new base. `Prefix::later` has the dependencies of each actor's next shown
//! change.

mod erase;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(crate) use self::erase::{Cut, Erasing};
use super::baseline::{PART_BYTES, PARTS_MAX};
use super::prefix::Prefix;
use super::{Baseline, Blobs, DocumentKey, Erasures, Ledger, Manifest, Names, NewShares, Page, overdue};
use crate::base::codec;
use crate::base::id::{AuthorKey, DocumentName};
use crate::base::planted::is_planted;
use crate::base::time::WallTime;
use crate::charter::RetentionPolicy;
use crate::document::{Base, Snapshot, Unscrubbed};
use crate::history::{Frontier, Outline, Source};
use crate::store::retention::{BlobId, ChangeId, OverdueRecord};
use crate::store::tables::SpaceIndex;
use crate::store::{StoreError, StoreRead, Table};

/// The inputs of one prune.
#[derive(Clone, Debug)]
pub(crate) struct Prune {
    /// The new baseline's height: one more than that of the installed baseline or the rival, whichever is higher.
    pub(crate) height: u64,
    pub(crate) time: WallTime,
    /// The arrival number of the last delta before the mark. 0 prunes nothing new.
    pub(crate) arrival: u64,
    pub(crate) installed: Arc<Ledger>,
    /// The changes that the new ledger lists in any case, so that no document may keep them.
    pub(crate) required: Arc<Ledger>,
    /// The baseline to merge.
    pub(crate) rival: Option<Baseline>,
    /// The keepers that signed the installed baseline and the rival.
    pub(crate) signers: [AuthorKey; 2],
    /// The members that have not confirmed the mark. They may still write as an actor from before it.
    pub(crate) unconfirmed: BTreeSet<AuthorKey>,
    pub(crate) erasures: Arc<Erasures>,
    pub(crate) policy: RetentionPolicy,
    pub(crate) erasing: Option<Erasing>,
}

/// The results for one page of documents.
#[derive(Debug, Default)]
pub(crate) struct PrunePage {
    pub(crate) ledger: Ledger,
    pub(crate) manifest: Manifest,
    pub(crate) blobs: Blobs,
    /// The bases that lost a merge.
    pub(crate) overdue: Vec<(DocumentName, OverdueRecord)>,
    pub(crate) shares: NewShares,
    /// The documents whose erasure needs another round.
    pub(crate) unfinished: BTreeMap<DocumentKey, Unscrubbed>,
}

/// The outcome for one document.
enum Outcome {
    /// It has this base, or none, and no further change is pruned.
    Listed(Option<Vec<BlobId>>),
    /// It is deleted, so these changes are pruned and no base replaces them.
    Dropped(Prefix),
    /// These changes are pruned, and this encoded base replaces them.
    Folded(Prefix, Vec<u8>),
}

impl Prune {
    /// Returns true if it may add changes to the ledger that no keeper has pruned yet.
    pub(crate) fn prunes_more(&self) -> bool {
        self.arrival > 0 || self.erasing.is_some()
    }

    pub(crate) fn page(
        &self,
        store: &dyn StoreRead,
        space: SpaceIndex,
        page: &Page,
    ) -> Result<(PrunePage, Page), StoreError> {
        let mut out = PrunePage::default();
        let rival = self.rival.clone().unwrap_or_default();
        let next = page.next((store, space), Names::All(&rival.manifest), |source| {
            let outline = source.outline()?;
            let erased = self.erase(source, outline.as_ref(), &mut out.unfinished)?;
            let outcome =
                match erased.map_or_else(|| self.document(source, outline.as_ref(), &mut out.overdue), Ok) {
                    // One damaged document must not stop pruning. `verify` reports it.
                    Err(StoreError::Corrupt(_)) if self.rival.is_none() => {
                        Outcome::Listed(outline.map(|base| base.parts))
                    }
                    outcome => outcome?,
                };
            // `writes` estimates the cost in row writes, which bounds the page. A base counts one more for every 2 KiB.
            let (prefix, parts, writes) = match outcome {
                Outcome::Listed(parts) => (Prefix::default(), parts, 0),
                Outcome::Dropped(prefix) => (prefix, None, 0),
                Outcome::Folded(prefix, base) => {
                    let parts = Vec::from_iter(base.chunks(PART_BYTES).map(BlobId::of));
                    out.blobs.extend(parts.iter().copied().zip(base.chunks(PART_BYTES).map(<[u8]>::to_vec)));
                    (prefix, Some(parts), 1 + base.len() as u64 / 2_048)
                }
            };
            out.ledger.merge(&prefix.ledger);
            out.shares.add_prefix(source, &prefix, &self.installed)?;
            out.manifest.extend(parts.map(|parts| (source.name.clone(), parts)));
            Ok(writes)
        })?;
        Ok((out, next))
    }

    fn document(
        &self,
        source: Source<'_>,
        outline: Option<&Outline>,
        overdue: &mut Vec<(DocumentName, OverdueRecord)>,
    ) -> Result<Outcome, StoreError> {
        let frontier = source.frontier()?;
        let own_parts = outline.map(|base| base.parts.clone());
        let theirs = self.rival.as_ref().and_then(|rival| rival.manifest.get(source.name));
        overdue.extend(
            self.lost_deletion(source, own_parts.as_ref())?.map(|record| (source.name.clone(), record)),
        );
        if let Some(theirs) = theirs.filter(|theirs| own_parts.as_ref() != Some(*theirs))
            && self.prefers_rival(source, &frontier, theirs, overdue)?
        {
            return Ok(Outcome::Listed(Some(theirs.clone())));
        }
        let (prefix, is_required) = self.select(source, outline, &frontier)?;
        if prefix.is_deleted() && (prefix.later.is_empty() || (is_required && !prefix.is_built_on())) {
            return Ok(Outcome::Dropped(prefix));
        }
        if let Some(rival) = self.rival.as_ref().filter(|_| theirs.is_none() && !prefix.is_deleted())
            && head_ids(&prefix, source.base()?.as_ref())
                .iter()
                .all(|id| rival.ledger.contains(source.name, *id))
        {
            // The other keeper pruned a deletion that this one has not seen.
            return Ok(Outcome::Dropped(prefix));
        }
        // A single change has no history. A document that was deleted after the mark is dropped by the next prune.
        let is_worthwhile = prefix.changes > u64::from(outline.is_none())
            && source.record()?.is_some_and(|record| !record.deleted);
        let mut base = if is_required || is_worthwhile {
            self.fold(source, &prefix, &frontier, is_required)?
        } else {
            None
        };
        // The old base would undo the valid changes that the ledger lists.
        let needs_new_base = is_required && theirs.is_none();
        if base.is_none() && needs_new_base {
            base = self.fold(source, &valid_part(source, outline, &prefix)?, &frontier, true)?;
        }
        Ok(match base {
            Some(base) => Outcome::Folded(prefix, base),
            None if needs_new_base && prefix.is_deleted() => Outcome::Dropped(prefix),
            None if is_required => {
                if theirs.is_some_and(|theirs| own_parts.as_ref() != Some(theirs)) {
                    let lost = source.base()?.filter(|own| !self.rival_includes(own));
                    overdue.extend(lost.and_then(|own| self.save(&own)));
                }
                Outcome::Listed(theirs.cloned().or(own_parts))
            }
            None => Outcome::Listed(own_parts),
        })
    }

    /// Selects the changes to prune. The flag is true if the ledger requires some of them.
    fn select(
        &self,
        source: Source<'_>,
        outline: Option<&Outline>,
        frontier: &Frontier,
    ) -> Result<(Prefix, bool), StoreError> {
        // A fork can still exclude any change, so only an erasure shortens such a history.
        let arrival = if source.has_rows(Table::Forks)? { 0 } else { self.arrival };
        let mut is_required = false;
        let mut is_closed = true;
        // `follows` is true if the change is shown and all its dependencies are in the prefix.
        let prefix = Prefix::select(source, outline, frontier, |change, follows| {
            let is_listed = self.required.contains(source.name, (&change.chunk).into());
            is_required = is_required || is_listed;
            is_closed = is_closed && (follows || !is_listed);
            is_listed || (follows && change.arrival() <= arrival)
        })?;
        if is_closed {
            return Ok((prefix, is_required));
        }
        // A required change is quarantined here, or its author used its serial number twice.
        let is_wanted = |change: &crate::history::StoredChange, follows| {
            follows || self.required.contains(source.name, (&change.chunk).into())
        };
        Ok((Prefix::select(source, outline, frontier, is_wanted)?, true))
    }

    /// Encodes the base for a prefix. `None` if it is too large, or a change is invalid or would become overdue.
    fn fold(
        &self,
        source: Source<'_>,
        prefix: &Prefix,
        frontier: &Frontier,
        is_required: bool,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let old = source.base()?;
        let later = if is_planted("prune-past-later-changes") { &[][..] } else { &prefix.later };
        let replayed = source.replay_on(
            old.as_ref().map(|old| &old.snapshot),
            [&source.pruned()?, &prefix.tips],
            later,
        )?;
        if !replayed.poison.is_empty() {
            return Ok(None);
        }
        self.encode(source, (old, replayed.snapshot), prefix, frontier, !is_required && !later.is_empty())
    }

    /// Encodes a prefix's snapshot as the successor of the `old` base. `None` if it is too large, or if the check of the
    /// later changes rejects one.
    fn encode(
        &self,
        source: Source<'_>,
        (old, snapshot): (Option<Base>, Snapshot),
        prefix: &Prefix,
        frontier: &Frontier,
        checks_later: bool,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let mut authors = BTreeMap::new();
        for actor in prefix.tips.keys() {
            authors.insert(*actor, overdue::author(source, old.as_ref(), *actor)?);
        }
        // The base must remember each actor that has later changes, or may still make some.
        let snapshot = snapshot.into_base(|actor| {
            frontier.get(actor) != prefix.tips.get(actor)
                || authors.get(actor).is_some_and(|key| self.unconfirmed.contains(key))
        });
        let tips = snapshot.floor().tips;
        authors.retain(|actor, _| tips.contains_key(actor));
        if checks_later {
            let rest = source.replay_on(Some(&snapshot), [&prefix.tips, &source.shown(frontier)?], &[])?;
            if !rest.poison.is_empty() {
                return Ok(None);
            }
        }
        let heads = head_ids(prefix, old.as_ref());
        let first = old.map_or(prefix.first, |old| old.first.or(old.heads.first().copied()));
        let base = Base { name: source.name.clone(), snapshot, authors, heads, first, height: self.height };
        let bytes = codec::encode(&base);
        Ok((bytes.len() <= PARTS_MAX * PART_BYTES && base.validate().is_some()).then_some(bytes))
    }

    /// Returns true if the rival's base must replace this node's. If neither includes the other and this node cannot
    /// extend its own, the shallower one is saved as an overdue edit.
    fn prefers_rival(
        &self,
        source: Source<'_>,
        frontier: &Frontier,
        parts: &[BlobId],
        overdue: &mut Vec<(DocumentName, OverdueRecord)>,
    ) -> Result<bool, StoreError> {
        let Some(theirs) = source.read_base(parts)?.filter(|base| base.validate().is_some()) else {
            return Ok(false);
        };
        let is_held = |id: &ChangeId| {
            self.installed.contains(source.name, *id)
                || frontier.get(&id.actor).is_some_and(|tip| id.seq <= tip.seq)
        };
        if theirs.heads.iter().all(is_held) {
            return Ok(false);
        }
        let Some(own) = source.base()?.filter(|own| !self.rival_includes(own)) else {
            return Ok(true);
        };
        let rank = |base: &Base| (base.snapshot.depth(), base.snapshot.floor().heads.into_iter().max());
        let is_preferred = rank(&theirs) > rank(&own);
        overdue.extend(self.save(if is_preferred { &own } else { &theirs }));
        Ok(is_preferred)
    }

    /// The record of a deletion that one of two rivals pruned, while the other pruned an edit that keeps the document.
    fn lost_deletion(
        &self,
        source: Source<'_>,
        own: Option<&Vec<BlobId>>,
    ) -> Result<Option<OverdueRecord>, StoreError> {
        // Under an expiry rule, the deletion cannot be told from an expiry.
        let Some(rival) = self.rival.as_ref().filter(|_| self.policy.expiry_prefix(source.name).is_none())
        else {
            return Ok(None);
        };
        let (parts, deleting, keeper) = match (own, rival.manifest.get(source.name)) {
            (None, Some(theirs)) => (theirs, &self.installed, self.signers[0]),
            (Some(own), None) => (own, &rival.ledger, self.signers[1]),
            _ => return Ok(None),
        };
        let is_pruned = |id: &ChangeId| deleting.contains(source.name, *id);
        let kept = source.read_base(parts)?.filter(|base| {
            base.first.iter().any(is_pruned) && !base.heads.iter().all(is_pruned) && base.validate().is_some()
        });
        Ok(kept.and_then(|base| overdue::of_lost_deletion(&base, keeper, self.time, &self.erasures)))
    }

    fn rival_includes(&self, base: &Base) -> bool {
        self.rival
            .as_ref()
            .is_some_and(|rival| base.heads.iter().all(|id| rival.ledger.contains(&base.name, *id)))
    }

    /// The record of a base that lost a merge.
    fn save(&self, base: &Base) -> Option<(DocumentName, OverdueRecord)> {
        let record = overdue::of_base(base, self.time, &self.erasures)?;
        (!is_planted("merge-rivals-silently")).then(|| (base.name.clone(), record))
    }
}

/// A prefix without the changes that do not apply to the document's base.
fn valid_part(source: Source<'_>, outline: Option<&Outline>, prefix: &Prefix) -> Result<Prefix, StoreError> {
    let old = source.base()?;
    let replayed =
        source.replay_on(old.as_ref().map(|old| &old.snapshot), [&source.pruned()?, &prefix.tips], &[])?;
    let invalid = BTreeSet::from_iter(replayed.poison.iter().map(|poison| poison.hash));
    let mut valid =
        Prefix::select(source, outline, &prefix.tips, |change, _| !invalid.contains(&change.chunk.hash))?;
    valid.later.clone_from(&prefix.later);
    Ok(valid)
}

/// The heads of a prefix, each of which is a stored change or a head of the old base.
fn head_ids(prefix: &Prefix, old: Option<&Base>) -> Vec<ChangeId> {
    let heads = prefix.heads();
    let actors = prefix.tips.iter().filter(|(_, tip)| heads.contains(&tip.hash)).map(|(actor, _)| actor);
    let id =
        |actor| prefix.last.get(actor).or_else(|| old?.heads.iter().find(|id| id.actor == *actor)).copied();
    actors.filter_map(id).collect()
}
