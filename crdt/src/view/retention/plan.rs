//! Plans the pruning or erasure of one document: which changes to drop, and which base replaces them.
//!
//! The plan saves overdue changes as edits. A deleted document may first become dormant. Plans can be made in the
//! background, so `Plan::is_current` checks one again before it is written.
//!
//! If two members create a name again while its deletion is being pruned, one creation can become overdue instead of
//! conflicting with the other.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::overdue::{self, Recorder};
use super::prefix::Prefix;
use super::rewrites::of_erased_base;
use super::{Baseline, Erasures, Requests};
use crate::base::id::{Actor, AuthorKey, DocumentName};
use crate::base::id::{ChangeHash, StatementId};
use crate::base::planted::is_planted;
use crate::base::time::WallTime;
use crate::document::{Base, Document, Json};
use crate::history::{Frontier, Outline, Source, Stream};
use crate::store::retention::{BlobId, ChangeId, DormantRecord, OverdueRecord};
use crate::store::tables::{FrontierRecord, OVERDUE, QuarantineRecord, REISSUED, REVOKED, record};
use crate::store::{StoreError, Table};

/// Number of the latest remaining changes that a plan remembers, to recognise the changes that follow them.
const RECENT_MAX: usize = 1_024;

/// The treatment of a deleted document that the ledger lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Deleted {
    /// It becomes dormant, unless it has been since an earlier generation of baselines.
    Keep {
        generation: u64,
    },
    /// It is dropped, unless it was created again on top of its deletion.
    DropUnused,
    Drop,
}

/// The inputs of an installation.
#[derive(Clone, Debug)]
pub(crate) struct Rules {
    pub(crate) baseline: Baseline,
    pub(crate) requests: Arc<Requests>,
    /// The erasures of the old kind, which the next three fields are about too.
    pub(crate) erasures: Arc<Erasures>,
    /// The erasures that this node has not applied to every document.
    pub(crate) pending: BTreeSet<StatementId>,
    pub(crate) cancelled: Arc<Erasures>,
    /// The cancelled erasures for which this node writes the values again, if the baseline has lost them.
    pub(crate) restored: BTreeSet<StatementId>,
    /// The keys that have been keepers under an expiry rule.
    pub(crate) expiring_keepers: BTreeSet<AuthorKey>,
    /// The height of the installed baseline.
    pub(crate) height: u64,
    /// A base below this height may be a rival's, so its height cannot be compared with another baseline's.
    pub(crate) ordered_from: u64,
    /// The erasures that the installed baseline's signer had not seen.
    pub(crate) unseen: BTreeSet<StatementId>,
    pub(crate) deleted: Deleted,
    /// False if an operator has dismissed the changes that removals hide, so that they need not be saved.
    pub(crate) saves_revoked: bool,
    pub(crate) time: WallTime,
}

#[derive(Debug)]
pub(crate) enum Plan {
    /// The document becomes dormant. `is_revived` if a later change builds on its deletion.
    Dormant {
        record: DormantRecord,
        is_revived: bool,
    },
    Prune(Box<DocumentPrune>),
}

/// Replaces the start of a history, and removes the changes that then no longer apply.
#[derive(Debug)]
pub(crate) struct DocumentPrune {
    /// The frontier and the base that the plan was made for.
    pub(super) frontier: Frontier,
    pub(super) old_parts: Vec<BlobId>,
    pub(crate) base: Option<Outline>,
    /// Each actor's last dropped change.
    pub(crate) dropped: Frontier,
    /// For each actor with overdue changes, the first of them.
    pub(crate) rejected: BTreeMap<Actor, u64>,
    /// The quarantined changes that are removed.
    pub(crate) unquarantined: Vec<ChangeHash>,
    pub(crate) overdue: Vec<OverdueRecord>,
    /// The value to write again after the history is dropped.
    pub(crate) value: Option<Json>,
    /// If the document keeps its heads, the number and the size of the dropped changes, including the old base.
    pub(crate) removed: Option<(u64, u64)>,
    /// True if an erasure of the document ends with it.
    pub(crate) is_erased: bool,
    pub(super) recent: VecDeque<ChangeHash>,
}

/// The remainder of a document after its prefix.
pub(super) enum Rest {
    /// The changes that apply to this base, or to an empty document.
    On(Option<Box<Base>>),
    /// All changes but these.
    Without(BTreeSet<ChangeHash>),
    Nothing,
}

impl Rules {
    /// Plans the installation of the baseline in one document. `None` if it changes nothing.
    pub(crate) fn install(&self, source: Source<'_>) -> Result<Option<Plan>, StoreError> {
        let name = source.name;
        let listed = self.baseline.manifest.get(source.name);
        let outline = source.outline()?;
        let mut frontier = source.frontier()?;
        let erasure = self.erasures.last(name);
        let is_void = outline.as_ref().is_some_and(|base| base.erasure != erasure);
        // `verify --repair` of release 0.2.0 removes a base's actors from the frontier. Installation restores them.
        let damaged = outline.as_ref().filter(|base| !base.is_in(&frontier));
        for (actor, tip) in damaged.iter().flat_map(|base| base.tips()) {
            frontier.entry(actor).or_insert(tip);
        }
        // An outline that names a cancelled erasure is written again, or no later erasure would find the base.
        let seen = outline.as_ref().and_then(|base| base.erasure);
        let names_cancelled = self.cancelled.ids().any(|id| Some(id) == seen);
        let is_void = is_void && !names_cancelled;
        let is_same =
            damaged.is_none() && !names_cancelled && outline.as_ref().map(|base| &base.parts) == listed;
        let prefix = self.select(source, outline.as_ref(), &frontier)?;
        let is_erased = self.requests.naming(name).any(|request| request.is_answered);
        // A dormant document without such changes was pruned by a withdrawn baseline, so it stops being dormant.
        if is_same
            && !is_erased
            && prefix.changes == 0
            && !has_rejected_change(source, &frontier)?
            && DormantRecord::of(source.store, source.space, name)?.is_none()
        {
            return Ok(None);
        }
        let old = source.base()?;
        // If the old base has changes that the new ledger lacks, it gets an overdue record.
        let is_replaced = old.as_ref().is_some_and(|old| !self.lists_all(name, &old.heads));
        let was_erased = self.cancelled.lists_any(name, &frontier) && !is_replaced;
        // A keeper that has dropped the old base for a cancelled erasure can no longer give a revived document a new one.
        let is_beyond_repair =
            was_erased && prefix.changes == 0 && prefix.is_built_on() && self.deleted != Deleted::DropUnused;
        if listed.is_none()
            && prefix.is_deleted()
            && !is_replaced
            && !is_beyond_repair
            && let Some(plan) = self.dormant(source, &prefix)?
        {
            return Ok(Some(plan));
        }
        let base =
            listed.map(|parts| source.read_base(parts)?.ok_or_else(|| source.damaged_base())).transpose()?;
        let first = old.as_ref().map_or(prefix.first, |old| old.first.or(old.heads.first().copied()));
        let has_other_start = base.as_ref().is_some_and(|base| base.first != first);
        let mut prune =
            self.prune(source, (old.as_ref(), frontier), &prefix, Rest::On(base.map(Box::new)))?;
        prune.removed = prune.removed.filter(|_| damaged.is_none());
        prune.is_erased = is_erased;
        if was_erased {
            // The erasure's new value may include these edits.
            prune.overdue.iter_mut().for_each(|edit| edit.is_automatic = None);
            if prune.base.is_none() && !prefix.is_empty() && (!prefix.is_deleted() || is_beyond_repair) {
                self.keep_cancelled_value(source, &prefix, &mut prune)?;
            }
            if has_other_start {
                self.list_copied_edits_as_value(source, &mut prune)?;
            }
        }
        // A merged ledger lists the changes of a base from before an erasure, although no new base has them.
        let lost = old.filter(|old| is_replaced || (is_void && self.escapes_erasure(old)));
        let save = if is_void { of_erased_base } else { overdue::of_withdrawn_base };
        prune.overdue.extend(lost.and_then(|old| save(&old, self.time, &self.erasures)));
        Ok(Some(Plan::Prune(Box::new(prune))))
    }

    pub(super) fn select(
        &self,
        source: Source<'_>,
        outline: Option<&Outline>,
        frontier: &Frontier,
    ) -> Result<Prefix, StoreError> {
        let erased = self.erasures.erased_changes(source, frontier)?;
        Prefix::select(source, outline, frontier, |change, _| {
            self.baseline.ledger.contains(source.name, (&change.chunk).into())
                || erased.contains(&change.chunk)
                || self.requests.was_hidden(source.name, (&change.chunk).into())
        })
    }

    fn dormant(&self, source: Source<'_>, prefix: &Prefix) -> Result<Option<Plan>, StoreError> {
        let since = DormantRecord::of(source.store, source.space, source.name)?;
        let is_revived = prefix.is_built_on();
        // An erasure decides itself when the document's writers can no longer build on the deletion.
        let is_erasing = self.requests.naming(source.name).map(|request| !request.is_answered).max();
        let generation = match self.deleted {
            Deleted::Keep { .. } if is_erasing == Some(false) => None,
            // A document that was created afresh would show the values from before its deletion.
            Deleted::Keep { generation } if is_revived || prefix.later.is_empty() => {
                let is_recent = since.is_none_or(|since| since.generation >= generation);
                (is_recent || is_erasing.is_some()).then_some(generation)
            }
            Deleted::DropUnused if is_revived => since.map(|since| since.generation),
            Deleted::Keep { .. } | Deleted::DropUnused | Deleted::Drop => None,
        };
        Ok(generation.map(|generation| Plan::Dormant {
            record: DormantRecord { generation, tips: prefix.tips.clone() },
            is_revived,
        }))
    }

    pub(super) fn prune(
        &self,
        source: Source<'_>,
        (old, frontier): (Option<&Base>, Frontier),
        prefix: &Prefix,
        rest: Rest,
    ) -> Result<DocumentPrune, StoreError> {
        // `invalid` holds the remaining changes that no longer apply. `None` stands for all of them.
        let (invalid, base) = match rest {
            Rest::On(base) if frontier == prefix.tips => (Some(BTreeSet::new()), base),
            Rest::On(base) => {
                let replayed = source.replay_on(
                    base.as_ref().map(|base| &base.snapshot),
                    [&prefix.tips, &frontier],
                    &[],
                )?;
                (Some(replayed.poison.iter().map(|poison| poison.hash).collect()), base)
            }
            Rest::Without(changes) => (Some(changes), None),
            Rest::Nothing => (None, None),
        };
        let parts = self.baseline.manifest.get(source.name).cloned().unwrap_or_default();
        let base =
            base.map(|base| Outline { erasure: self.erasures.last(source.name), ..base.outline(parts) });
        let mut kept = prefix.tips.clone();
        let mut rejected = BTreeMap::new();
        let mut later = Vec::new();
        let mut recent = VecDeque::new();
        let mut stream = Stream::new(source, &prefix.tips, &frontier)?;
        while let Some(group) = stream.next_group()? {
            for chunk in group.into_iter().map(|change| change.chunk) {
                if invalid.as_ref().is_some_and(|invalid| !invalid.contains(&chunk.hash)) {
                    kept.insert(chunk.actor, FrontierRecord { seq: chunk.seq, hash: chunk.hash });
                    recent.push_front(chunk.hash);
                    recent.truncate(RECENT_MAX);
                } else if *rejected.entry(chunk.actor).or_insert(chunk.seq) == chunk.seq {
                    later.push(chunk.dependencies);
                }
            }
        }

        let overdue = match rejected.is_empty() || is_planted("drop-overdue-silently") {
            true => Vec::new(),
            false => self.save(source, old, [&kept, &frontier], &later)?,
        };
        let unquarantined = removed_from_quarantine(source, [&prefix.tips, &kept, &frontier])?;
        let keeps_heads = rejected.is_empty()
            && !source.has_rows(Table::Quarantine)?
            && base.as_ref().is_some_and(|base| base.heads == prefix.heads());
        // A base counts as one change.
        let (old_changes, old_bytes) = old.map_or((0, 0), |old| (1, old.snapshot.held.bytes));
        Ok(DocumentPrune {
            old_parts: source.base_parts()?,
            dropped: prefix.tips.clone(),
            removed: keeps_heads.then_some((prefix.changes + old_changes, prefix.bytes + old_bytes)),
            frontier,
            base,
            rejected,
            unquarantined,
            overdue,
            value: None,
            is_erased: false,
            recent,
        })
    }

    /// Returns true if the baseline has an edit that was saved earlier, or a re-issue of it.
    pub(crate) fn is_applied(&self, name: &DocumentName, edit: &OverdueRecord) -> bool {
        self.is_repeated(name, edit)
            || (!edit.is_replaced_base && self.baseline.ledger.contains(name, edit.id))
            || edit.withdrawn_heads.as_ref().is_some_and(|heads| self.lists_all(name, heads))
    }

    pub(super) fn lists_all(&self, name: &DocumentName, changes: &[ChangeId]) -> bool {
        changes.iter().all(|id| self.baseline.ledger.contains(name, *id))
    }

    /// Returns true if the edit of a change that no longer applies was written again elsewhere, or is an undo that another
    /// node has made too.
    fn is_repeated(&self, name: &DocumentName, edit: &OverdueRecord) -> bool {
        let undo = edit.saved_edit().and_then(|edit| edit.id.undo_hash(&edit.annotation()));
        [edit.change, edit.original()].into_iter().chain(undo).any(|change| {
            self.baseline.ledger.has_repeated(name, change) || self.erasures.has_repeated(name, change)
        })
    }

    /// Saves the changes between two frontiers as edits. `later` holds the dependencies of each actor's first.
    fn save(
        &self,
        source: Source<'_>,
        old: Option<&Base>,
        [kept, frontier]: [&Frontier; 2],
        later: &[Vec<ChangeHash>],
    ) -> Result<Vec<OverdueRecord>, StoreError> {
        let document = match kept.is_empty() {
            true => Some(Document::new()),
            false => Document::restore(
                &source.replay_on(old.map(|old| &old.snapshot), [&source.pruned()?, kept], later)?.snapshot,
            ),
        };
        let document = document.ok_or_else(|| source.damaged_base())?;
        let mut recorder = Recorder::new(document, self, source.name, old);
        let mut stream = Stream::new(source, kept, frontier)?;
        let mut saved = Vec::new();
        let corrupt = |error| StoreError::Corrupt(format!("document {:?}: {error}", source.name));
        while let Some(group) = stream.next_group()? {
            recorder.apply(&group).map_err(corrupt)?;
            for chunk in group.iter().map(|change| &change.chunk) {
                let edit = recorder.record(chunk, overdue::author(source, old, chunk.actor)?);
                let edit = edit.map_err(corrupt)?.filter(|edit| !self.is_repeated(source.name, edit));
                saved.extend(match quarantine_code(source, chunk.hash)?.as_deref() {
                    // The edit has been written again, or its author saves it.
                    Some(REISSUED | OVERDUE) => None,

                    Some(REVOKED) if !self.saves_revoked => None,
                    // The change was hidden, so only a person may decide to write it again.
                    Some(_) => edit.map(|edit| OverdueRecord { is_automatic: None, ..edit }),
                    None => edit,
                });
            }
        }
        Ok(saved)
    }
}

/// Returns true if a change arrived after the base that rejects it. Its author has saved the edit, and may never write
/// it again, so no later change to the document can be relied on to remove it.
fn has_rejected_change(source: Source<'_>, frontier: &Frontier) -> Result<bool, StoreError> {
    if source.has_rows(Table::Quarantine)? {
        let shown = source.shown(frontier)?;
        for actor in frontier.keys() {
            if let Some(first) = source.chunk(*actor, shown.get(actor).map_or(1, |tip| tip.seq + 1))?
                && quarantine_code(source, first.hash)?.is_some_and(|code| code == OVERDUE)
            {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

fn quarantine_code(source: Source<'_>, change: ChangeHash) -> Result<Option<String>, StoreError> {
    let row = source.store.value(Table::Quarantine, &source.space.quarantined(source.name, change))?;
    Ok(row.and_then(|row| record::<QuarantineRecord>(&row, "quarantine record").ok()?.code))
}

/// The quarantined changes that are not between the first two frontiers, and those that only the old base rejected,
/// with their descendants.
fn removed_from_quarantine(
    source: Source<'_>,
    [dropped, kept, frontier]: [&Frontier; 3],
) -> Result<Vec<ChangeHash>, StoreError> {
    let seq = |tips: &Frontier, actor| tips.get(&actor).map_or(0, |tip| tip.seq);
    let mut stream = Stream::new(source, &source.shown(frontier)?, frontier)?;
    let mut removed = Vec::new();
    let mut remaining = BTreeSet::new();
    while let Some(group) = stream.next_group()? {
        for chunk in group.into_iter().map(|change| change.chunk) {
            let is_kept = chunk.seq > seq(dropped, chunk.actor) && chunk.seq <= seq(kept, chunk.actor);
            if is_kept
                && (quarantine_code(source, chunk.hash)?.is_some_and(|code| code != OVERDUE)
                    || chunk.dependencies.iter().any(|hash| remaining.contains(hash)))
            {
                remaining.insert(chunk.hash);
            } else {
                removed.push(chunk.hash);
            }
        }
    }
    Ok(removed)
}

impl Plan {
    /// Estimates the number of row writes.
    pub(crate) fn writes(&self) -> u64 {
        match self {
            Self::Dormant { .. } => 2,
            Self::Prune(prune) => {
                4 + 2 * prune.dropped.len() as u64
                    + prune.overdue.len() as u64
                    + prune.removed.map_or(4, |(changes, _)| changes)
            }
        }
    }

    /// Returns true if the plan still holds for the document, which may have changed since it was made.
    pub(crate) fn is_current(&self, source: Source<'_>, rules: &Rules) -> Result<bool, StoreError> {
        let frontier = source.frontier()?;
        let prune = match self {
            Self::Dormant { record, .. } => return Ok(frontier == record.tips),
            Self::Prune(prune) => prune,
        };
        if source.base_parts()? != prune.old_parts
            || source.has_rows(Table::Quarantine)? && prune.removed.is_some()
        {
            return Ok(false);
        }
        let Some(base) =
            prune.base.as_ref().filter(|_| prune.removed.is_some() && frontier != prune.frontier)
        else {
            return Ok(frontier == prune.frontier);
        };
        if !source.starts_with(&frontier, &prune.frontier)? {
            return Ok(false);
        }
        // A new change applies if it follows a remaining change or the whole base, and names nothing that is dropped.
        let mut remaining = BTreeSet::from_iter(prune.recent.iter().copied());
        remaining.extend(
            prune
                .frontier
                .iter()
                .filter(|(actor, tip)| prune.dropped.get(actor) != Some(tip))
                .map(|(_, tip)| tip.hash),
        );
        let mut stream = Stream::new(source, &prune.frontier, &frontier)?;
        while let Some(group) = stream.next_group()? {
            for chunk in group.into_iter().map(|change| change.chunk) {
                let dependencies = &chunk.dependencies;
                let follows = dependencies.iter().any(|hash| remaining.contains(hash))
                    || base.heads.iter().all(|head| dependencies.contains(head));
                if !follows
                    || !dependencies.iter().all(|hash| remaining.contains(hash) || base.contains(hash))
                    || rules.baseline.ledger.contains(source.name, (&chunk).into())
                {
                    return Ok(false);
                }
                remaining.insert(chunk.hash);
            }
        }
        Ok(true)
    }
}
