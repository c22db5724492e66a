//! Document review: quarantines or restores changes according to the charter's removals and the proven forks.
//!
//! A removal accepts the changes that its issuer had seen. An actor's *cutoff* is its last accepted sequence number in
//! a document, and its changes after that are *late*. A late change stays in history and is replicated like any other,
//! because a member may turn out to have built on it. A review only adds or removes its quarantine row.
//!
//! For example, with a cutoff of 5, changes 6 and 7 are quarantined. If a member's change that depends on 6 then
//! arrives, 6 returns to the view and 7 stays in quarantine.
//!
//! A document is reviewed before this node writes to it (invariant 15), at the end of a step that admitted a late
//! change, and by the *sweep*, a background scan of the space after its removals change.

mod evaluate;
mod findings;
pub(crate) mod state;
mod sweep;

use std::collections::BTreeMap;
use std::sync::Arc;

use self::evaluate::Exclusions;
use crate::document::RULES;
use crate::id::{ChangeHash, DocumentName, SpaceId, StatementId};
use crate::replica::core::{Core, store_error};
use crate::replica::effect::{Counted, Note, Refusal};
use crate::replica::space::Space;
use crate::replica::step::{Step, Touch};
use crate::store::tables::{FORKED, QuarantineRecord, REISSUED, REVOKED, SpaceIndex, record, walk_prefix};
use crate::store::{StoreError, StoreRead, Table};
use crate::time::Moment;

/// Maximum number of quarantined changes logged per review of a document. `starling quarantine` lists them all.
const LOGGED_MAX: usize = 8;

/// Maximum number of documents that a sweep reviews per step. Each may need its history loaded and verified.
const PAGE_DOCUMENTS: usize = 64;
/// A sweep starts no further review in a step once it has covered this many changes.
const PAGE_CHANGES: u64 = 2_000;

/// The reason a valid change is excluded from the view.
#[derive(Clone, Copy)]
pub(crate) enum Exclusion {
    /// This removal does not accept the change, and no change in the view depends on it.
    Revoked(StatementId),
    /// The change is on a cut branch or depends on one.
    Forked,
    /// Like `Forked`, and its edit has been written again.
    Reissued,
}

impl Exclusion {
    fn row(self) -> QuarantineRecord {
        let (code, reason) = match self {
            Self::Forked => {
                (FORKED, "it lies on a forked branch, or depends on a change that does".to_owned())
            }
            Self::Reissued => (REISSUED, "cut off by a fork and written again".to_owned()),
            Self::Revoked(removal) => {
                (REVOKED, format!("statement {removal:.12} ended its author's right and did not accept it"))
            }
        };
        QuarantineRecord { reason, code: Some(code.into()), since: None, rules: Some(RULES) }
    }
}

impl Core {
    /// Reviews a document if it is marked or a sweep is pending.
    pub(crate) fn review_if_due(
        &mut self,
        step: &mut Step<'_>,
        id: SpaceId,
        document: &DocumentName,
    ) -> Result<(), Refusal> {
        let is_marked = !step.unreviewed.is_empty() && step.unreviewed.remove(&(id, document.clone()));
        if is_marked || self.space(id)?.review.wakeup(self.now).is_some() {
            self.review(step, id, document).inspect_err(|_| {
                step.unreviewed.extend(is_marked.then(|| (id, document.clone())));
            })?;
        }
        Ok(())
    }

    /// Marks a document for review at the end of this step, if the space has removals or the document has a fork.
    pub(crate) fn mark_for_review(&self, step: &mut Step<'_>, id: SpaceId, document: &DocumentName) {
        if self
            .spaces
            .get(&id)
            .is_some_and(|space| space.charter.revision() > 0 || space.forks.affects(document))
        {
            step.unreviewed.insert((id, document.clone()));
        }
    }

    pub(crate) fn review_marked(&mut self, step: &mut Step<'_>) -> Result<(), Refusal> {
        while let Some((id, document)) = step.unreviewed.pop_first() {
            if self.spaces.contains_key(&id) {
                self.review(step, id, &document)?;
            }
        }
        Ok(())
    }

    pub(crate) fn sweep_wakeup(&self) -> Option<Moment> {
        let due = self.spaces.awake().filter_map(|space| space.review.wakeup(self.now)).min();
        due.map(|due| self.anti_entropy.after_backoff(due))
    }

    pub(crate) fn sweep_tick(&mut self, step: &mut Step<'_>) {
        let now = step.now.monotonic;
        if self.sweep_wakeup().is_none_or(|due| due > now) {
            return;
        }
        let is_due = |space: &&Space| space.review.wakeup(now).is_some_and(|due| due <= now);
        let due = self.spaces.awake().find(is_due).map(|space| space.id);
        let Some(space) = due.and_then(|id| self.spaces.get_mut(&id)) else { return };
        let scanned = if space.review.queue.is_empty() { space.scan(&step.transaction) } else { Ok(()) };
        let id = space.id;
        if let Err(error) = scanned.and(self.review_queued(step, id)) {
            step.note(Note::StoreFault { error });
            self.spaces.entry(id).and_modify(|space| space.review.retry_later(now));
        }
    }

    fn review_queued(&mut self, step: &mut Step<'_>, id: SpaceId) -> Result<(), StoreError> {
        let mut changes = 0;
        for _ in 0..PAGE_DOCUMENTS {
            let space = self.spaces.get_mut(&id).filter(|_| changes < PAGE_CHANGES);
            let Some(document) = space.and_then(|space| space.review.queue.pop_first()) else { break };
            if !self.has_history(step, id, &document)? {
                // The document is queued again once it has loaded.
                continue;
            }
            self.review(step, id, &document).map_err(store_error)?;
            if let Some(space) = self.spaces.get_mut(&id).filter(|space| space.forks.affects(&document)) {
                // A restart may have interrupted its recovery, or a new pin may require the other branch.
                space.forks.schedule_recovery(self.now, &document, []);
            }
            changes += self.loaded_history(id, &document).map_or(0, |history| history.changes());
        }
        Ok(())
    }

    pub(crate) fn review(
        &mut self,
        step: &mut Step<'_>,
        id: SpaceId,
        document: &DocumentName,
    ) -> Result<(), Refusal> {
        self.load_for_review(step, id, document, &[])?;
        let is_forked = self.space(id)?.forks.affects(document);
        if is_forked {
            // Store pending local changes first: items must not get ahead of the store.
            self.sign_pending(step, id, document)?;
        }
        let space = self.spaces.get_mut(&id).ok_or(Refusal::UnknownSpace(id))?;
        let history = self.documents.history(&(space.index, document.clone())).ok_or(Refusal::Internal)?;
        let Exclusions { excluded, withheld, losers } =
            space.evaluate(&step.transaction, document, history, self.identity.key())?;
        if is_forked {
            space.items.replace(&Arc::new(document.clone()), &history.tips_without(&withheld));
            if !losers.is_empty() || excluded.keys().any(|hash| history.shows(hash)) {
                space.forks.schedule_recovery(self.now, document, losers);
            }
        }
        if !(excluded.is_empty() && history.excluded().is_empty()) {
            self.exclude(step, id, document, &excluded)?;
        }
        let space = self.spaces.require_mut(id)?;
        let history = self.documents.history(&(space.index, document.clone())).ok_or(Refusal::Internal)?;
        Ok(space.record_findings(&step.transaction, document, history, &excluded)?)
    }

    /// Sets the quarantine to `excluded`, the invalid changes and the descendants of both.
    fn exclude(
        &mut self,
        step: &mut Step<'_>,
        id: SpaceId,
        document: &DocumentName,
        excluded: &BTreeMap<ChangeHash, Exclusion>,
    ) -> Result<(), Refusal> {
        let index = self.space(id)?.index;
        let mut rows = quarantine_rows(&step.transaction, index, document)?;
        let is_invalid = |row: &QuarantineRecord| row.code.is_some() && !row.is_overruled();
        let invalid = rows.iter().filter(|(_, row)| is_invalid(row)).map(|(hash, _)| hash);
        let history = self.loaded_history(id, document)?;
        history.exclude_only(invalid.chain(excluded.keys()).copied());
        let is_changed = !rows.keys().eq(history.excluded());
        let mut logged = 0;
        for &change in history.excluded() {
            let old = rows.remove(&change);
            let mut row =
                excluded.get(&change).map_or_else(|| QuarantineRecord::of_what_rests(None), |why| why.row());
            row.since = old.as_ref().map_or(Some(step.now.wall), |old| old.since);
            // Keep a row that records a validation failure or the outcome of a re-issue.
            let stays = |old: &QuarantineRecord| {
                let is_newly_reissued = old.is_readmissible() && !row.is_readmissible();
                is_invalid(old) || *old == row || (old.is_forked() && row.is_forked() && !is_newly_reissued)
            };
            if !old.as_ref().is_some_and(stays) {
                step.transaction.put(Table::Quarantine, index.quarantined(document, change), &row);
            }
            if old.is_none() {
                step.count(Counted::Quarantined, 1);
                logged += 1;
            }
            if old.is_none() && logged <= LOGGED_MAX {
                step.note(Note::Quarantined {
                    space: id,
                    document: document.clone(),
                    change,
                    reason: row.reason,
                });
            }
        }
        for returned in rows.into_keys() {
            step.transaction.remove(Table::Quarantine, index.quarantined(document, returned));
            self.documents.validation_queue().note(
                step.now.monotonic,
                step.commit,
                (index, document.clone()),
            );
        }
        if is_changed { self.view_changed(step, id, document) } else { Ok(()) }
    }

    fn view_changed(
        &mut self,
        step: &mut Step<'_>,
        id: SpaceId,
        document: &DocumentName,
    ) -> Result<(), Refusal> {
        // The view is rebuilt from the store, so store pending local changes first.
        self.sign_pending(step, id, document)?;
        self.documents.invalidate_view(&self.document_key(id, document)?);
        let history = self.loaded_history(id, document)?;
        let shown = history.view_heads().last().and_then(|head| history.actor_of(head));
        // Watchers and listings should not credit an author whose change was just excluded.
        let shown = shown.and_then(|actor| self.stored_incarnation(step, id, actor).ok().flatten());
        let author = shown.map_or(self.identity.key(), |incarnation| incarnation.author());
        step.touch(id, document, Touch { author, time: step.now.wall });
        self.retire_excluded_actor(id, document)
    }
}

/// Reads a document's quarantine rows. A corrupt row is treated as a change that only depends on a quarantined one.
pub(crate) fn quarantine_rows(
    store: &dyn StoreRead,
    index: SpaceIndex,
    document: &DocumentName,
) -> Result<BTreeMap<ChangeHash, QuarantineRecord>, StoreError> {
    let (prefix, mut rows) = (index.document_rows(document), BTreeMap::new());
    walk_prefix(store, Table::Quarantine, &prefix, |key, row| {
        let row = record(row, "quarantine record").unwrap_or_else(|_| QuarantineRecord::of_what_rests(None));
        rows.extend(ChangeHash::from_slice(&key[prefix.len()..]).map(|hash| (hash, row)));
        Ok(())
    })?;
    Ok(rows)
}
