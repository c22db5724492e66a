//! Fork handling: stores and spreads the proofs of forks, so that every node hides the same changes (invariant 6).
//!
//! - An actor's earliest proven fork in a document sets its cut. Its changes from there on are quarantined on both
//!   branches, along with their descendants.
//! - If a revocation accepted a change at or after the cut, the branch that leads to that pin stays in the view.
//! - Recovery re-issues this node's own edits that depended on a cut change (`reissue`), then drops a local branch that
//!   lost to a pin (`evict`).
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

use self::evict::evict;
use self::reissue::reissue;
pub(super) use self::reissue::reissue_readmitted;
use self::state::StoredProof;
use crate::base::codec;
use crate::base::id::{Actor, AuthorKey, DocumentName};
use crate::base::limits::PROOF_BYTES_OVER_QUOTA_MAX;
use crate::document::Fit;
use crate::history::delta::VerifiedDelta;
use crate::history::proof::ForkProof;
use crate::protocol::sync::Request;
use crate::replica::documents::writer::DocumentWriter;
use crate::replica::interface::output::{LogEvent, Metric};
use crate::replica::interface::refusal::{Refusal, store_error};
use crate::replica::state::space::Space;
use crate::replica::state::step::Step;
use crate::replica::sync::notices::Outbox;
use crate::store::tables::{ForkRecord, record, walk_prefix};
use crate::store::{StoreError, StoreRead, Table};

impl Space {
    /// Stores a proof, unless the actor is already cut at or before `seq` or the quota is exceeded. Returns true if it
    /// was stored. It is then queued for the `connected` peers.
    pub(crate) fn store_proof(
        &mut self,
        step: &mut Step<'_>,
        author: AuthorKey,
        (document, actor, seq): (&DocumentName, Actor, u64),
        proof: &ForkRecord,
        quota: Option<u64>,
        connected: impl Iterator<Item = AuthorKey>,
    ) -> Result<bool, StoreError> {
        let cut = self.forks.cut(document, actor);
        if cut.is_some_and(|cut| cut <= seq) {
            return Ok(false);
        }
        let mut replaced = Vec::new();
        let mut replaced_bytes = 0;
        walk_prefix(&step.transaction, Table::Forks, &self.index.actor_rows(document, actor), |key, row| {
            replaced.push(key.to_vec());
            replaced_bytes += row.len() as u64;
            Ok(())
        })?;
        let proof = codec::encode(&StoredProof {
            first: &proof.first,
            second: &proof.second,
            since: proof.since,
            cuts: Some(true),
        });
        let bytes = (self.proof_bytes + proof.len() as u64).saturating_sub(replaced_bytes);
        // A proof can be much larger than the change it contradicts, so proofs are limited to the unused quota.
        let bytes_left = quota.map(|limit| limit.saturating_sub(self.quota_bytes()));
        if bytes > PROOF_BYTES_OVER_QUOTA_MAX && bytes_left.is_some_and(|bytes_left| bytes > bytes_left) {
            step.count(Metric::Refused("proofs_full"), 1);
            return Ok(false);
        }
        replaced.into_iter().for_each(|key| step.transaction.remove(Table::Forks, key));
        step.transaction.put_bytes(Table::Forks, self.index.delta(document, actor, seq), proof);
        self.proof_bytes = bytes;
        self.forks.set_cut(document.clone(), actor, seq);
        self.forks.newly_forked.insert(document.clone());
        connected.for_each(|peer| self.forks.queue_proof(peer, document, actor));
        step.count(Metric::Forks, 1);
        step.note(LogEvent::Fork { space: self.id, document: document.clone(), author, seq });
        self.mark_for_review(step, document);
        Ok(true)
    }

    /// Queues at most one proof per peer, because a proof can be 2 MiB.
    pub(crate) fn send_proofs(&mut self, step: &Step<'_>, notices: &mut Outbox) -> Result<(), StoreError> {
        let mut due = Vec::new();
        self.forks.unsent.retain(|peer, unsent| {
            let may_send = self.charter.is_member(*peer)
                && !self.freshness.withholds()
                && !self.all_spaces.refused().contains(peer);
            let Some(queued) = notices.queued(*peer).filter(|_| may_send) else {
                return false;
            };
            if queued == 0 {
                due.extend(unsent.pop_first().map(|fork| (*peer, fork)));
            }
            !unsent.is_empty()
        });
        for (peer, (document, actor)) in due {
            if let Some(cut) = self.forks.cut(&document, actor)
                && let Some(row) =
                    step.transaction.value(Table::Forks, &self.index.delta(&document, actor, cut))?
                && let Some(incarnation) = self.incarnation(&step.transaction, actor)?
            {
                let ForkRecord { first, second, .. } = record(&row, "fork record")?;
                let proof = Box::new(ForkProof::new(incarnation.certificate().clone(), first, second));
                notices.push(peer, Request::Fork { space: self.id, proof });
            }
        }
        Ok(())
    }
}

/// Post-processes an admitted delta if its document has a proven fork: queues proofs for the sender, and schedules
/// recovery and review as needed.
pub(crate) fn note_forked_delta(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    from: AuthorKey,
    delta: &VerifiedDelta,
) {
    let own = writer.own_key();
    let document = &delta.delta().document;
    let actor = delta.delta().actor;
    if !writer.space().forks.affects(document) {
        return;
    }
    let Ok((space, history)) = writer.space_and_history(document) else { return };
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
        space.forks.schedule_recovery(step.now.monotonic, document, [actor]);
    }
    let has_reissue = delta.chunks().iter().any(|chunk| history.reissues().contains_key(&chunk.hash));
    if has_reissue && delta.author() != own {
        // One of this node's edits may be waiting for it.
        space.forks.schedule_recovery(step.now.monotonic, document, []);
    }
    if is_cut || has_reissue {
        space.mark_for_review(step, document);
    }
}

/// Works on the next document whose recovery is due. Returns it if the recovery is complete: the caller must then sync it
/// with every peer again.
pub(crate) fn recover_next(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
) -> Result<Option<DocumentName>, StoreError> {
    let now = step.now.monotonic;
    let Some((document, losers)) = writer.space_mut().forks.take_due(now) else { return Ok(None) };
    if writer.check_quota().is_err() {
        // The space is full. The next sweep finds the document again.
        writer.space_mut().review.retry_later(now);
        return Ok(None);
    }
    match recover(writer, step, &document, losers) {
        Ok(is_complete) => Ok(is_complete.then_some(document)),
        Err(refusal) => {
            writer.space_mut().review.retry_later(now);
            Err(store_error(refusal))
        }
    }
}

/// Returns true if the recovery is complete, and false if it is scheduled again.
///
/// `losers` are the actors whose local branch may have lost to a pin.
fn recover(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    document: &DocumentName,
    losers: BTreeSet<Actor>,
) -> Result<bool, Refusal> {
    let now = step.now.monotonic;
    let space = writer.space_mut();
    if space.freshness.is_awaited() {
        // This node may have re-issued the edits after its backup was made.
        space.forks.schedule_recovery(now, document, losers);
        return Ok(false);
    }
    // At first, an insertion waits for another author to re-issue its neighbouring elements (`Fit::Same`). After a
    // while it is written without them (`Fit::Shifted`).
    let keeps_order = space.forks.waits_for_order(now, document);
    if reissue(writer, step, document, if keeps_order { Fit::Same } else { Fit::Shifted })?.has_more {
        writer.space_mut().forks.schedule_recovery(now, document, losers);
        return Ok(false);
    }
    writer.space_mut().forks.stop_waiting(document);
    evict(writer, step, document, &losers)?;
    Ok(true)
}
