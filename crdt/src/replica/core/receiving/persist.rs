//! The last stage of the receive path: stores admitted deltas and fork proofs, and buffers orphans.

use crate::base::codec;
use crate::base::id::{Actor, AuthorKey, ChangeHash, DocumentName, SpaceId};
use crate::base::planted::is_planted;
use crate::base::time::WallTime;
use crate::history::delta::VerifiedDelta;
use crate::history::incarnation::VerifiedIncarnation;
use crate::history::proof::{ProvenFork, VerifiedFork};
use crate::history::stored_delta;
use crate::protocol::admission::{Orphan, Waiting};
use crate::replica::core::Core;
use crate::replica::documents::arrival::DeltaOutcome;
use crate::replica::interface::output::Metric;
use crate::replica::state::step::{Step, Touch};
use crate::store::tables::{ForkRecord, FrontierRecord, QuarantineRecord};
use crate::store::{StoreError, Table};

impl Core {
    /// Stores a delta of which at least one change was admitted.
    ///
    /// `last_seq` and `last_hash` identify the last admitted change, and `out_of_view` lists those that depend on a
    /// quarantined one. `unstored` is the actor's incarnation, if the store lacks it.
    #[expect(clippy::too_many_arguments, reason = "one place writes all that an admission means")]
    pub(super) fn store_admitted(
        &mut self,
        step: &mut Step<'_>,
        space_id: SpaceId,
        delta: &VerifiedDelta,
        unstored: Option<VerifiedIncarnation>,
        last_seq: u64,
        last_hash: ChangeHash,
        out_of_view: &[ChangeHash],
    ) {
        let sent = delta.delta();
        if let Some(incarnation) = unstored {
            if let Some(space) = self.spaces.get_mut(&space_id) {
                let key = space.index.incarnation(incarnation.actor());
                step.transaction.put(Table::Incarnations, key, incarnation.certificate());
                space.writer_stored(incarnation.actor());
            }
            self.validator.learn_incarnation(incarnation);
        }
        // The cutoff is the actor's last change that a removal accepted. A review decides whether later changes, and
        // those that depend on quarantined ones, are shown.
        let cutoff =
            self.spaces.get_mut(&space_id).map(|space| space.cutoff_before_storing(&step.transaction, sent));
        let stored = self.store_delta(step, space_id, delta, last_seq, last_hash);
        if let (Some((first_seq, pending)), Ok(history)) =
            (stored, self.loaded_history(space_id, &sent.document))
        {
            history.set_pending((sent.actor, first_seq), pending);
        }
        if let Some(space) = self.spaces.get(&space_id) {
            for hash in out_of_view {
                let row = QuarantineRecord::of_descendant(Some(step.now.wall));
                let key = space.index.quarantined(&sent.document, *hash);
                step.transaction.put(Table::Quarantine, key, &row);
            }
            step.count(Metric::Quarantined, out_of_view.len() as u64);
        }
        let is_within_cutoff =
            matches!(cutoff, Some(Ok(cutoff)) if cutoff.is_none_or(|cutoff| last_seq <= cutoff.seq));
        if let Some(space) = self.spaces.get(&space_id)
            && (!is_within_cutoff
                || !out_of_view.is_empty()
                || space.retention.may_have_rival_rewrite(&space.charter, &sent.document))
        {
            space.mark_for_review(step, &sent.document);
        }
        let last = delta.chunks().iter().find(|chunk| chunk.seq == last_seq);
        let time = last.map_or(0, |chunk| chunk.time);
        let touch = Touch { author: delta.author(), time: WallTime(time.saturating_mul(1_000)) };
        step.touch(space_id, &sent.document, touch);
        let is_validated = delta.is_valid_creation()
            && self.loaded_history(space_id, &sent.document).is_ok_and(|history| history.changes() == 1);
        if !is_validated && let Ok(document) = self.document_key(space_id, &sent.document) {
            self.documents.validation_queue().note_changed(step.now.monotonic, step.commit, document);
        }
    }

    pub(super) fn hold(
        &mut self,
        step: &mut Step<'_>,
        waiting: Waiting,
        from: AuthorKey,
        delta: VerifiedDelta,
    ) -> DeltaOutcome {
        step.count(Metric::Orphaned, 1);
        step.source_peers.insert(from);
        if is_planted("drop-orphan-silently") {
            // The frontier includes the dropped delta, so it is never requested again.
            let sent = delta.delta();
            if let Some(space) = self.spaces.get_mut(&sent.space) {
                let tip = FrontierRecord { seq: delta.last_seq(), hash: delta.last_hash() };
                space.items.raise(&sent.document, sent.actor, tip);
            }
            return DeltaOutcome::Whole;
        }
        let dropped = self.documents.hold(waiting, Orphan { delta, from });
        step.count(Metric::OrphansDropped, dropped as u64);
        DeltaOutcome::Waiting
    }

    /// Stores both conflicting deltas as proof that their author equivocated. Only an actor's earliest fork in a
    /// document is needed. Returns true if the proof is new.
    pub(super) fn store_fork(
        &mut self,
        step: &mut Step<'_>,
        space_id: SpaceId,
        document: &DocumentName,
        actor: Actor,
        second: &VerifiedDelta,
        known: ChangeHash,
    ) -> Result<bool, StoreError> {
        let Some(space) = self.spaces.get(&space_id) else { return Ok(false) };
        let Some(seq) =
            self.documents.history(&(space.index, document.clone())).and_then(|h| h.seq_of(&known))
        else {
            return Ok(false);
        };
        if space.forks.cut(document, actor).is_some_and(|cut| cut <= seq) {
            return Ok(false);
        }
        let first = stored_delta(&step.transaction, space.index, document, actor, seq)?;
        let Some((first_seq, first)) = first else { return Ok(false) };
        let proof = ForkRecord {
            first: codec::encode(&first.into_delta(space_id, document.clone(), actor, first_seq)),
            second: codec::encode(second.delta()),
            since: Some(step.now.wall),
        };
        let Some(space) = self.spaces.get_mut(&space_id) else { return Ok(false) };
        let quota = self.options.space_bytes_max;
        let connected = self.anti_entropy.peers().keys().copied();
        space.store_proof(step, second.author(), (document, actor, seq), &proof, quota, connected)
    }

    /// Handles a fork proof received from a member.
    pub(crate) fn receive_proof(
        &mut self,
        step: &mut Step<'_>,
        verified: VerifiedFork,
    ) -> Result<(), StoreError> {
        let VerifiedFork { fork, incarnation, deltas: [first, second] } = verified;
        let ProvenFork { space: id, document, author, actor, seq, .. } = fork;
        if !self.writer(step, id, actor, Some(&incarnation))?.is_ok_and(|writer| writer.may_write(&document))
        {
            return Ok(());
        }
        if let Some(space) = self.spaces.get(&id)
            && (space.retention.predates_erasure(&space.charter, &document, &incarnation)
                || seq <= space.retention.last_pruned(space.index, &step.transaction, &document, actor)?)
        {
            return Ok(());
        }
        self.load_history(step, id, &document)?;
        let proof = ForkRecord { first, second, since: Some(step.now.wall) };
        let quota = self.options.space_bytes_max;
        let connected = self.anti_entropy.peers().keys().copied();
        if let Some(space) = self.spaces.get_mut(&id)
            && space.store_proof(step, author, (&document, actor, seq), &proof, quota, connected)?
        {
            step.transaction.put(
                Table::Incarnations,
                space.index.incarnation(actor),
                incarnation.certificate(),
            );
        }
        Ok(())
    }
}
