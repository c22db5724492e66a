//! Fork proofs: stores and spreads them, so that every node cuts an equivocating actor at the same sequence number
//! (invariant 6).
//!
//! - An actor's *cut* is the sequence number of its earliest proven fork in a document. Its changes from there on are
//!   quarantined on both branches, along with their descendants.
//! - A *pin* is the actor's last change that a revocation accepted, if that is at or after the cut. The branch that
//!   leads to the pin stays in the view.
//! - *Recovery* re-issues this node's own edits that depended on a cut change (`reissue`), then drops a local branch
//!   that lost to a pin (`evict`).
//!
//! For example, an actor signs changes 1, 2, 3a, 4a and also 3b, 4b. The cut is 3, so every node shows only 1 and 2. If
//! a revocation accepted 4b, that is the pin: 3b and 4b are shown, and a node that has 3a and 4a evicts them.
//!
//! A new proof is sent to every connected member. A member that missed it receives it after sending a change that the
//! proof cuts. Anti-entropy ensures that this happens: this node's items omit cut changes, so it requests them.

pub(crate) mod authorship;
mod evict;
mod reissue;
mod replay;
pub(crate) mod state;

use std::collections::BTreeSet;

use self::state::StoredProof;
use crate::codec;
use crate::delta::VerifiedDelta;
use crate::document::Fit;
use crate::exchange::notice::Notice;
use crate::id::{Actor, AuthorKey, DocumentName, SpaceId};
use crate::limits::PROOF_BYTES_WITHOUT_ROOM_MAX;
use crate::proof::{ForkProof, ProvenFork, VerifiedFork};
use crate::replica::core::{Core, store_error};
use crate::replica::effect::{Counted, Note, Refusal};
use crate::replica::step::Step;
use crate::store::tables::{ForkRecord, record, walk_prefix};
use crate::store::{StoreError, StoreRead, Table};
use crate::time::Moment;

impl Core {
    /// Stores a proof, unless the actor is already cut at or before `seq` or the quota is exceeded. Returns true if it
    /// was stored.
    pub(crate) fn store_proof(
        &mut self,
        step: &mut Step<'_>,
        id: SpaceId,
        author: AuthorKey,
        (document, actor, seq): (&DocumentName, Actor, u64),
        proof: &ForkRecord,
    ) -> Result<bool, StoreError> {
        let Some(space) = self.spaces.get_mut(&id) else { return Ok(false) };
        let cut = space.forks.cut(document, actor);
        if cut.is_some_and(|cut| cut <= seq) {
            return Ok(false);
        }
        let (mut replaced, mut replaced_bytes) = (Vec::new(), 0);
        walk_prefix(
            &step.transaction,
            Table::Forks,
            &space.index.actor_rows(document, actor),
            |key, row| {
                replaced.push(key.to_vec());
                replaced_bytes += row.len() as u64;
                Ok(())
            },
        )?;
        let proof = codec::encode(&StoredProof {
            first: &proof.first,
            second: &proof.second,
            since: proof.since,
            cuts: Some(true),
        });
        let bytes = (space.proof_bytes + proof.len() as u64).saturating_sub(replaced_bytes);
        // A proof can be much larger than the change it contradicts, so proofs are limited to the unused quota.
        let bytes_left = self.options.space_bytes_max.map(|limit| limit.saturating_sub(space.quota_bytes()));
        if bytes > PROOF_BYTES_WITHOUT_ROOM_MAX && bytes_left.is_some_and(|bytes_left| bytes > bytes_left) {
            step.count(Counted::Refused("proofs_full"), 1);
            return Ok(false);
        }
        replaced.into_iter().for_each(|key| step.transaction.remove(Table::Forks, key));
        step.transaction.put_bytes(Table::Forks, space.index.delta(document, actor, seq), proof);
        space.proof_bytes = bytes;
        space.forks.set_cut(document.clone(), actor, seq);
        space.forks.newly_forked.insert(document.clone());
        self.anti_entropy.peers().keys().for_each(|peer| space.forks.queue_proof(*peer, document, actor));
        step.count(Counted::Forks, 1);
        step.note(Note::Fork { space: id, document: document.clone(), author, seq });
        self.mark_for_review(step, id, document);
        Ok(true)
    }

    /// Handles a proof received from a member.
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
            && (space.predates_erasure(&document, &incarnation)
                || seq <= space.last_pruned(&step.transaction, &document, actor)?)
        {
            return Ok(());
        }
        self.load_history(step, id, &document)?;
        let proof = ForkRecord { first, second, since: Some(step.now.wall) };
        if self.store_proof(step, id, author, (&document, actor, seq), &proof)?
            && let Some(space) = self.spaces.get(&id)
        {
            step.transaction.put(
                Table::Incarnations,
                space.index.incarnation(actor),
                incarnation.certificate(),
            );
        }
        Ok(())
    }

    /// Post-processes an admitted delta if its document has a proven fork: queues proofs for the sender, and schedules
    /// recovery and review as needed.
    pub(crate) fn note_forked_delta(&mut self, step: &mut Step<'_>, from: AuthorKey, delta: &VerifiedDelta) {
        let (id, document, actor) = (delta.delta().space, &delta.delta().document, delta.delta().actor);
        let Some(space) = self.spaces.get_mut(&id).filter(|space| space.forks.affects(document)) else {
            return;
        };
        let Some(history) = self.documents.history(&(space.index, document.clone())) else { return };
        let is_cut = space.forks.cut(document, actor).is_some_and(|cut| cut <= delta.last_seq());
        if is_cut || !history.shows(&delta.last_hash()) {
            space
                .forks
                .cuts(document)
                .into_iter()
                .for_each(|(actor, _)| space.forks.queue_proof(from, document, actor));
        }
        // Until the pinned change arrives, a longer rival branch is more likely to be the pinned one.
        let tip = history.tip(actor).map_or(0, |(seq, _)| seq);
        let is_rival =
            delta.chunks().iter().any(|chunk| history.check(chunk).is_err_and(|misfit| misfit.is_fork()));
        if is_rival && tip < delta.last_seq() && space.pin(document, actor).is_some_and(|pin| tip < pin.seq) {
            space.forks.schedule_recovery(self.now, document, [actor]);
        }
        let has_reissue = delta.chunks().iter().any(|chunk| history.reissues().contains_key(&chunk.hash));
        if has_reissue && delta.author() != self.identity.key() {
            // One of this node's edits may be waiting for it.
            space.forks.schedule_recovery(self.now, document, []);
        }
        if is_cut || has_reissue {
            self.mark_for_review(step, id, document);
        }
    }

    pub(crate) fn forks_wakeup(&self) -> Option<Moment> {
        self.spaces
            .awake()
            .filter_map(|space| space.forks.wakeup())
            .min()
            .map(|due| self.anti_entropy.after_backoff(due))
    }

    /// Sends pending proofs, and recovers at most one document per space.
    pub(crate) fn forks_tick(&mut self, step: &mut Step<'_>) -> Result<(), StoreError> {
        let now = self.now;
        let forked: Vec<_> =
            self.spaces.awake().filter(|space| !space.forks.is_empty()).map(|space| space.id).collect();
        for id in forked {
            self.send_proofs(step, id)?;
            let Some(space) = self.spaces.get_mut(&id) else { continue };
            let due =
                if self.anti_entropy.after_backoff(now) <= now { space.forks.take_due(now) } else { None };
            for document in std::mem::take(&mut space.forks.newly_forked) {
                self.sessions().resync_document(now, id, &document);
            }
            let Some((document, losers)) = due else { continue };
            if self.quota_refusal(id).is_some() {
                // The space is full. The next sweep finds the document again.
                self.spaces.entry(id).and_modify(|space| space.review.retry_later(now));
                continue;
            }
            let recovered = self.recover(step, id, &document, losers);
            if let Err(refusal) = recovered {
                self.spaces.entry(id).and_modify(|space| space.review.retry_later(now));
                return Err(store_error(refusal));
            }
        }
        Ok(())
    }

    fn recover(
        &mut self,
        step: &mut Step<'_>,
        id: SpaceId,
        document: &DocumentName,
        losers: BTreeSet<Actor>,
    ) -> Result<(), Refusal> {
        let now = self.now;
        let space = self.spaces.require_mut(id)?;
        if space.first_sync.is_awaited() {
            // This node may have re-issued the edits after its backup was made.
            space.forks.schedule_recovery(now, document, losers);
            return Ok(());
        }
        let keeps_order = space.forks.waits_for_order(now, document);
        if self.reissue(step, id, document, if keeps_order { Fit::Same } else { Fit::Shifted })?.has_more {
            self.spaces.require_mut(id)?.forks.schedule_recovery(now, document, losers);
            return Ok(());
        }
        self.spaces.require_mut(id)?.forks.stop_waiting(document);
        self.evict(step, id, document, &losers)?;
        self.sessions().resync_document(now, id, document);
        Ok(())
    }

    /// Queues at most one proof per peer, because a proof can be 2 MiB.
    fn send_proofs(&mut self, step: &Step<'_>, id: SpaceId) -> Result<(), StoreError> {
        let Some(space) = self.spaces.get_mut(&id) else { return Ok(()) };
        let mut due = Vec::new();
        space.forks.unsent.retain(|peer, unsent| {
            let may_send = space.charter.is_member(*peer) && !space.first_sync.withholds();
            let Some(queued) = self.notices.queued(*peer).filter(|_| may_send) else {
                return false;
            };
            if queued == 0 {
                due.extend(unsent.pop_first().map(|fork| (*peer, fork)));
            }
            !unsent.is_empty()
        });
        for (peer, (document, actor)) in due {
            if let Some(cut) = space.forks.cut(&document, actor)
                && let Some(row) =
                    step.transaction.value(Table::Forks, &space.index.delta(&document, actor, cut))?
                && let Some(incarnation) = space.incarnation(&step.transaction, actor)?
            {
                let ForkRecord { first, second, .. } = record(&row, "fork record")?;
                let proof = Box::new(ForkProof::new(incarnation.certificate().clone(), first, second));
                self.notices.push(peer, Notice::Fork { space: id, proof });
            }
        }
        Ok(())
    }
}
