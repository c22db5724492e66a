//! Admission of received deltas: checks the author's rights, the quota, sequence numbers and dependencies, and adds the
//! changes to history one by one. A delta that lacks a dependency waits for it as an orphan.
//!
//! A late change is stored in quarantine, because a member may have built on it.

use std::collections::VecDeque;

use super::NOT_ALLOWED;
use crate::base::id::{Actor, AuthorKey, ChangeHash, SpaceId};
use crate::base::planted::is_planted;
use crate::charter::MissingTips;
use crate::history::chunk::Share;
use crate::history::delta::VerifiedDelta;
use crate::history::incarnation::VerifiedIncarnation;
use crate::history::{ItemKey, Misfit};
use crate::protocol::admission::Waiting;
use crate::protocol::rate_limit::Offence;
use crate::replica::authority::forks;
use crate::replica::core::Core;
use crate::replica::documents::arrival::{Arrival, DeltaOutcome};
use crate::replica::interface::output::Metric;
use crate::replica::interface::refusal::store_error;
use crate::replica::retention;
use crate::replica::state::space::{Space, Writer};
use crate::replica::state::step::Step;
use crate::store::StoreError;

impl Core {
    /// Admits a verified delta and the orphans that waited for it.
    pub(super) fn admit(
        &mut self,
        step: &mut Step<'_>,
        from: AuthorKey,
        arrival: Arrival,
        delta: VerifiedDelta,
        attached: Option<VerifiedIncarnation>,
    ) -> Result<DeltaOutcome, StoreError> {
        let space = delta.delta().space;
        let document = delta.delta().document.clone();
        let mut queue = VecDeque::new();
        let first = self.admit_one(step, from, arrival, delta, attached, &mut queue)?;
        // This terminates: each retried orphan is either removed or held for a different missing dependency.
        while let Some(change) = queue.pop_front() {
            for orphan in self.documents.wake_change(space, &document, change) {
                self.admit_one(step, orphan.from, Arrival::Other, orphan.delta, None, &mut queue)?;
            }
        }
        Ok(first)
    }

    /// Retries the orphans that waited for a statement.
    pub(crate) fn wake_statement(
        &mut self,
        step: &mut Step<'_>,
        space: SpaceId,
        statement: crate::base::id::StatementId,
    ) -> Result<(), StoreError> {
        for orphan in self.documents.wake_statement(space, statement) {
            self.admit(step, orphan.from, Arrival::Other, orphan.delta, None)?;
        }
        Ok(())
    }

    /// Admits the stored deltas whose dependencies have arrived.
    pub(crate) fn admit_unblocked(&mut self, step: &mut Step<'_>) -> Result<(), StoreError> {
        while let Some(delta) = self.documents.take_unblocked() {
            // A forked actor is pinned to the branch that a revocation accepted, and its other branch is evicted.
            // Skip such an actor, or the stored tail of the evicted branch would displace the pinned one again.
            let sent = delta.delta();
            if self
                .spaces
                .get(&sent.space)
                .is_none_or(|space| space.pin(&sent.document, sent.actor).is_none())
            {
                self.admit(step, delta.author(), Arrival::Other, delta, None)?;
            }
        }
        Ok(())
    }

    fn admit_one(
        &mut self,
        step: &mut Step<'_>,
        from: AuthorKey,
        arrival: Arrival,
        delta: VerifiedDelta,
        attached: Option<VerifiedIncarnation>,
        woken: &mut VecDeque<ChangeHash>,
    ) -> Result<DeltaOutcome, StoreError> {
        let sent = delta.delta();
        let space = sent.space;
        let document = sent.document.clone();
        let actor = sent.actor;
        let writer = match self.writer(step, space, actor, attached.as_ref())? {
            Ok(writer) => writer,
            Err(Some(waiting)) => {
                // The incarnation is stored only once its author is known to be a member. Cache it for the retry.
                if let Some(attached) = attached {
                    self.validator.learn_incarnation(attached);
                }
                return Ok(self.hold(step, waiting, from, delta));
            }
            Err(None) => return Ok(DeltaOutcome::Unknown),
        };
        if !writer.may_write(&document) && !is_planted("accept-foreign-actor") {
            self.peers.refuse(step, from, Some(Offence::NotAllowed), NOT_ALLOWED);
            return Ok(DeltaOutcome::Refused(NOT_ALLOWED));
        }
        let mut documents = self.document_writer(space).map_err(store_error)?;
        let delta =
            match retention::without_pruned(&mut documents, step, from, delta, writer.unstored.as_ref())? {
                Ok(delta) => delta,
                Err(outcome) => return Ok(outcome),
            };
        if !self.has_history(step, space, &document)? {
            return Ok(DeltaOutcome::Deferred);
        }
        let item = ItemKey::of(&document, actor);
        if self.quota_refusal(space).is_some()
            && !self.spaces.get(&space).is_some_and(|held| held.retention.awaits_new_value(&held.items, item))
        {
            return self.check_over_quota(step, from, &delta);
        }
        let is_unneeded = self.needs_no_late_changes(step, &delta)?;
        if is_unneeded
            && let Some(held) = self.spaces.get_mut(&space)
            && held.is_late(&step.transaction, delta.delta())?
        {
            step.count(Metric::Refused("late_full"), 1);
            return Ok(DeltaOutcome::AuthorsFault);
        }
        self.load_history_for(step, (space, &document), delta.chunks(), &[])?;
        if let Some(first @ (chunk, _)) = delta.changes().next()
            && self.loaded_history(space, &document).is_ok_and(|history| history.fits_on_base(chunk))
            && from != self.identity.key()
            && let Some(held) = self.spaces.get(&space)
            && !held.retention.admits_on_base(
                held.index,
                &step.transaction,
                &document,
                first,
                from,
                arrival,
            )?
        {
            step.count(Metric::Refused("other_baseline"), 1);
            return Ok(DeltaOutcome::Waiting);
        }
        let Admission { admitted, out_of_view, has_admitted_prefix, stopped_by } =
            self.admit_changes(space, &delta);
        if let Some((last_seq, last_hash)) = admitted.last().copied() {
            step.source_peers.insert(from);
            self.store_admitted(step, space, &delta, writer.unstored, last_seq, last_hash, &out_of_view);
            step.count(Metric::Admitted, admitted.len() as u64);
            let seqs = last_seq + 1 - admitted.len() as u64..=last_seq;
            let shares = Share::sum(delta.chunks().iter().filter(|chunk| seqs.contains(&chunk.seq)));
            if let Some(space) = self.spaces.get_mut(&space).filter(|_| shares != 0) {
                retention::add_shares(space, step, (actor, delta.author()), &document, shares);
            }
            self.spaces
                .entry(space)
                .and_modify(|space| space.presence.on_delivered(delta.author(), from, admitted.len() as u64));
            woken.extend(admitted.iter().map(|(_, hash)| *hash));
            retention::note_reissues(self.spaces.require_mut(space).map_err(store_error)?, step, &delta)?;
        }
        forks::note_forked_delta(&mut self.document_writer(space).map_err(store_error)?, step, from, &delta);
        match stopped_by {
            None => Ok(DeltaOutcome::Whole),
            Some(Misfit::Missing(missing)) => {
                let first = missing.first().copied().unwrap_or(ChangeHash([0; 32]));
                if is_unneeded {
                    // The dependency may be a late change that was rejected.
                    self.sessions().resync_document(step.now.monotonic, space, &document);
                }
                Ok(self.hold(step, Waiting::Change(first), from, delta))
            }
            Some(misfit) => self.misfit(step, from, &delta, has_admitted_prefix, misfit),
        }
    }

    /// Returns true if quarantined late changes have used up their budget, which equals the quota, and no other change
    /// to the delta's document waits for a dependency.
    fn needs_no_late_changes(&mut self, step: &Step<'_>, delta: &VerifiedDelta) -> Result<bool, StoreError> {
        let sent = delta.delta();
        let budget = self.options.space_bytes_max.unwrap_or(u64::MAX);
        let is_full = |space: &&mut Space| space.review.findings.late_bytes() >= budget;
        let Some(space) = self.spaces.get_mut(&sent.space).filter(is_full) else { return Ok(false) };
        for waiting in self.documents.orphans().of_document(sent.space, &sent.document) {
            if !space.is_late(&step.transaction, waiting)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Handles a change that can never be admitted. `has_admitted_prefix` is true if earlier changes of the delta are in history.
    fn misfit(
        &mut self,
        step: &mut Step<'_>,
        from: AuthorKey,
        delta: &VerifiedDelta,
        has_admitted_prefix: bool,
        misfit: Misfit,
    ) -> Result<DeltaOutcome, StoreError> {
        let space = delta.delta().space;
        let document = &delta.delta().document;
        let actor = delta.delta().actor;
        match misfit {
            Misfit::Fork { known } => {
                if self.store_fork(step, space, document, actor, delta, known)? {
                    self.blame_author(step, delta.author(), Offence::Equivocation, "fork");
                }
                Ok(DeltaOutcome::AuthorsFault)
            }
            // The change lies on the other branch of a fork but does not prove it. The sender's change at `seq` does.
            Misfit::OtherRun { seq, .. } => {
                step.count(Metric::Refused("other_run"), 1);
                if self
                    .spaces
                    .get(&space)
                    .and_then(|held| held.forks.cut(document, actor))
                    .is_none_or(|cut| seq < cut)
                {
                    self.sessions().plan_fork_proof(step.now.monotonic, from, space, document, actor, seq);
                }
                Ok(DeltaOutcome::AuthorsFault)
            }
            misfit if has_admitted_prefix => {
                self.blame_author(step, delta.author(), Offence::SequenceViolation, misfit.code());
                Ok(DeltaOutcome::AuthorsFault)
            }
            misfit => {
                self.peers.refuse(step, from, Some(Offence::SequenceViolation), misfit.code());
                Ok(DeltaOutcome::Refused(misfit.code()))
            }
        }
    }

    /// Checks a delta that cannot be admitted because the space is over its quota.
    ///
    /// Fork proofs are still kept, since this may be the only node that sees both branches. Their size is bounded.
    fn check_over_quota(
        &mut self,
        step: &mut Step<'_>,
        from: AuthorKey,
        delta: &VerifiedDelta,
    ) -> Result<DeltaOutcome, StoreError> {
        if self.adjoins_history(delta) {
            let space = delta.delta().space;
            let document = &delta.delta().document;
            self.load_history_for(step, (space, document), delta.chunks(), &[])?;
            let Ok(history) = self.loaded_history(space, document) else { return Ok(DeltaOutcome::Unknown) };
            let known = delta.chunks().iter().take_while(|chunk| history.contains(&chunk.hash)).count();
            let next = delta.chunks().get(known).map(|chunk| history.check(chunk));
            match next {
                None => return Ok(DeltaOutcome::Whole),
                Some(Ok(()) | Err(Misfit::Missing(_))) => {}
                Some(Err(misfit)) => return self.misfit(step, from, delta, known > 0, misfit),
            }
        }
        let sent = delta.delta();
        let last =
            (ItemKey::of(&sent.document, sent.actor), delta.chunks().last().map_or(0, |chunk| chunk.seq));
        // Freshness checks must know that the quota has left this document stale.
        self.spaces.entry(sent.space).and_modify(|space| space.keep_out(step, from, last));
        step.count(Metric::Refused("space_full"), 1);
        Ok(DeltaOutcome::Deferred)
    }

    /// Returns true if the delta overlaps or directly follows its actor's stored changes. A delta that starts later
    /// cannot contradict them.
    fn adjoins_history(&self, delta: &VerifiedDelta) -> bool {
        let sent = delta.delta();
        let held = self.spaces.get(&sent.space);
        let item = held.and_then(|space| space.items.item(ItemKey::of(&sent.document, sent.actor)));
        item.is_some_and(|item| sent.first_seq <= item.tip.seq.saturating_add(1))
    }

    /// Charges a protocol violation to the delta's author, not to the peer that relayed it.
    fn blame_author(&mut self, step: &mut Step<'_>, author: AuthorKey, offence: Offence, code: &'static str) {
        step.count(Metric::Refused(code), 1);
        if author != self.identity.key() {
            self.peers.offend(step, author, offence, code);
        }
    }

    /// Inserts the delta's changes into the loaded history until one does not fit.
    fn admit_changes(&mut self, space: SpaceId, delta: &VerifiedDelta) -> Admission {
        let mut admission = Admission::default();
        let Ok(history) = self.loaded_history(space, &delta.delta().document) else {
            return admission;
        };
        for chunk in delta.chunks() {
            match history.check(chunk) {
                Ok(()) => {
                    admission.has_admitted_prefix = true;
                    let shown = history.insert(chunk);
                    admission.admitted.push((chunk.seq, chunk.hash));
                    if !shown {
                        admission.out_of_view.push(chunk.hash);
                    }
                }
                Err(Misfit::Known) => admission.has_admitted_prefix = true,
                Err(misfit) => {
                    admission.stopped_by = Some(misfit);
                    break;
                }
            }
        }
        admission
    }

    /// Returns an actor's rights. The inner error names the missing statement, or is `None` if the space or incarnation
    /// is unknown.
    pub(crate) fn writer(
        &mut self,
        step: &Step<'_>,
        space_id: SpaceId,
        actor: Actor,
        attached: Option<&VerifiedIncarnation>,
    ) -> Result<Result<Writer, Option<Waiting>>, StoreError> {
        let Some(space) = self.spaces.get_mut(&space_id) else {
            return Ok(Err(None));
        };
        if let Some(writer) = space.writer(actor) {
            return Ok(Ok(writer.clone()));
        }
        let incarnation = match attached {
            Some(attached) => Some(attached.clone()),
            None => match self.validator.incarnation(actor) {
                Some(known) => Some(known),
                None => space.incarnation(&step.transaction, actor)?,
            },
        };
        let Some(incarnation) = incarnation else { return Ok(Err(None)) };
        match space.charter.rights_at(incarnation.author(), incarnation.tips()) {
            Ok(rights) => {
                let stored = space.incarnation(&step.transaction, actor)?.is_some();
                let writer = Writer { rights, unstored: (!stored).then_some(incarnation) };
                space.remember_writer(actor, writer.clone());
                Ok(Ok(writer))
            }
            Err(MissingTips { missing, .. }) => {
                Ok(Err(missing.first().map(|tip| Waiting::Statement(space_id, *tip))))
            }
        }
    }
}

/// The result of inserting a delta's changes into history.
#[derive(Default)]
struct Admission {
    admitted: Vec<(u64, ChangeHash)>,
    out_of_view: Vec<ChangeHash>,
    /// True if at least one of the delta's changes is in history, possibly from earlier.
    has_admitted_prefix: bool,
    stopped_by: Option<Misfit>,
}
