//! Signs a step's local changes, stores and publishes deltas, and writes the records of changed documents.

use std::time::Duration;

use minicbor::bytes::ByteVec;

use crate::base::id::{ChangeHash, DocumentName, SpaceId};
use crate::base::limits::{DELTA_BYTES_MAX, DELTA_CHANGES_MAX};
use crate::base::planted::is_planted;
use crate::history::delta::{Delta, VerifiedDelta};
use crate::history::incarnation::{Incarnation, VerifiedIncarnation};
use crate::history::{ItemKey, stored_delta};
use crate::protocol::gossip::ValidatedDelta;
use crate::protocol::gossip::outgoing::Outgoing;
use crate::replica::authority::review::review;
use crate::replica::core::Core;
use crate::replica::documents::arrival::{Arrival, DeltaOutcome};
use crate::replica::interface::output::{DocumentChange, LogEvent, Output};
use crate::replica::interface::refusal::Refusal;
use crate::replica::state::space::Space;
use crate::replica::state::step::{Step, Touch, UnsignedChanges};
use crate::store::tables::{DeltaRecord, DocumentRecord, FrontierRecord, SpaceIndex, document_record};
use crate::store::{StoreRead, Table};
use crate::view::value_row::ValueRow;

/// Time for which a new incarnation is attached to its deltas, so that every online member receives it at least once.
const INCARNATION_INLINE: Duration = Duration::from_secs(60);

/// Extends an actor's last stored delta if its tail was waiting for a dependency. Returns the row's first sequence
/// number and the extended row, or `None` if `new` needs a row of its own.
///
/// `known` is the actor's last admitted sequence number. `new` holds the changes after it, and may repeat the tail. For
/// example, the row holds changes 1 to 4, of which 1 and 2 are admitted. With `new` = 3 to 5, it becomes 1 to 5.
///
/// The row keeps its arrival number, because changes that depend on its prefix arrived later and must be served after
/// it.
fn extend_pending_delta(
    known: u64,
    step: &Step<'_>,
    space: SpaceIndex,
    sent: &Delta,
    new: &[ByteVec],
) -> Option<(u64, DeltaRecord)> {
    let last = stored_delta(&step.transaction, space, &sent.document, sent.actor, known);
    let (first_seq, mut last) = last.ok().flatten().filter(|(_, last)| last.pending_bytes() > 0)?;
    let held = usize::try_from(known + 1 - first_seq).ok()?;
    let unadmitted_tail = last.changes.get(held..)?;
    if !unadmitted_tail.starts_with(new) {
        // If the author equivocated, keep both rows: together they are the proof.
        if !new.starts_with(unadmitted_tail) {
            return None;
        }
        last.changes.truncate(held);
        last.changes.extend_from_slice(new);
        last.signature = sent.signature.0;
    }
    let bytes: usize = last.changes.iter().map(|change| change.len()).sum();
    let fits = last.changes.len() <= DELTA_CHANGES_MAX && bytes <= DELTA_BYTES_MAX;
    fits.then_some((first_seq, last))
}

impl Space {
    /// Gossips deltas of one actor after the commit.
    fn publish(&self, step: &mut Step<'_>, deltas: Vec<VerifiedDelta>, incarnation: Option<Incarnation>) {
        if !self.withholds_gossip() {
            let outgoing = Outgoing {
                space: self.id,
                topic: self.topic,
                key: self.key.current().clone(),
                release_min: self.charter.release_min(),
                incarnation,
                deltas,
                requests: Vec::new(),
            };
            outgoing.append_to(&mut step.outgoing);
        }
    }
}

impl Core {
    /// Signs, stores and publishes a document's pending local changes.
    pub(crate) fn sign_pending(
        &mut self,
        step: &mut Step<'_>,
        space: SpaceId,
        document: &DocumentName,
    ) -> Result<(), Refusal> {
        match step.unsigned.remove_entry(&(space, document.clone())) {
            Some((document_id, batch)) => {
                let delta = self.signed(document_id, batch)?;
                self.store_and_publish(step, vec![delta])
            }
            None => Ok(()),
        }
    }

    fn signed(
        &self,
        document_id: (SpaceId, DocumentName),
        batch: UnsignedChanges,
    ) -> Result<VerifiedDelta, Refusal> {
        let (space, document) = document_id;
        VerifiedDelta::sign_parsed(&self.identity, space, document, batch.actor, batch.changes)
            .map_err(|_| Refusal::bug("this node's own changes form a valid delta"))
    }

    /// Creates an actor for changes that build on only part of the view. The regular actor's changes must build on all
    /// of it.
    pub(crate) fn single_use_actor(&mut self, id: SpaceId) -> Result<VerifiedIncarnation, Refusal> {
        let tips = self.space(id)?.charter.tips_for(self.identity.key());
        Ok(VerifiedIncarnation::sign(&self.identity, id, (self.nonces)(), tips))
    }

    /// Signs a change by a single-use actor, admits it like a remote change and publishes it.
    pub(crate) fn write_single_use(
        &mut self,
        step: &mut Step<'_>,
        document: DocumentName,
        incarnation: &VerifiedIncarnation,
        change: Vec<u8>,
    ) -> Result<(), Refusal> {
        let id = incarnation.space();
        let actor = incarnation.actor();
        let delta = VerifiedDelta::sign(&self.identity, id, document, actor, vec![change]);
        let delta = delta.map_err(|_| Refusal::Internal)?;
        let validated = ValidatedDelta::Verified(delta.clone(), Some(incarnation.clone()));
        if self.receive_delta(step, id, self.identity.key(), Arrival::Other, validated)?
            != DeltaOutcome::Whole
        {
            return Err(Refusal::Internal);
        }
        self.space(id)?.publish(step, vec![delta], Some(incarnation.certificate().clone()));
        Ok(())
    }

    /// Stores and publishes deltas of one actor.
    fn store_and_publish(&mut self, step: &mut Step<'_>, deltas: Vec<VerifiedDelta>) -> Result<(), Refusal> {
        let Some(sent) = deltas.first().map(VerifiedDelta::delta) else { return Ok(()) };
        for delta in &deltas {
            self.store_delta(step, sent.space, delta, delta.last_seq(), delta.last_hash());
        }
        if self.anti_entropy.peers().is_empty() {
            // No peer is connected. Peers that connect later fetch the delta by anti-entropy.
            return Ok(());
        }
        let written = deltas.iter().map(|delta| ItemKey::of(&delta.delta().document, sent.actor));
        self.sessions().offer_during_listing(sent.space, written);
        let space = self.space(sent.space)?;
        let recent = space.own.as_ref().filter(|own| {
            own.incarnation.actor() == sent.actor
                && step.now.monotonic.since(own.created_at) < INCARNATION_INLINE
        });
        let incarnation = recent.map(|own| own.incarnation.certificate().clone());
        space.publish(step, deltas, incarnation);
        Ok(())
    }

    /// Stores a delta and raises its actor's frontier to `seq`. Returns the row's first sequence number and the size in
    /// bytes of its changes that are not admitted yet.
    pub(crate) fn store_delta(
        &mut self,
        step: &mut Step<'_>,
        space: SpaceId,
        delta: &VerifiedDelta,
        seq: u64,
        hash: ChangeHash,
    ) -> Option<(u64, u64)> {
        let space = self.spaces.get_mut(&space)?;
        self.arrival += 1;
        self.anti_entropy.record_arrival(step.now.monotonic, self.arrival);
        if delta.author() == self.identity.key() {
            self.waits.on_own_write(space.id);
        }
        self.compaction.note_delta_stored(step.now.monotonic);
        let sent = delta.delta();
        let document = &sent.document;
        let held = space.items.item(ItemKey::of(document, sent.actor));
        // Skip changes that are already in history, or an author could fill the disk by signing a large change
        // repeatedly.
        let known = held.map(|item| item.tip.seq).filter(|known| *known < seq).unwrap_or(0);
        let next = sent.first_seq.max(known + 1);
        let repeated = usize::try_from(next - sent.first_seq).unwrap_or(usize::MAX);
        let new = sent.changes.get(repeated..).unwrap_or_default();
        let is_own = space.own.as_ref().is_some_and(|own| own.incarnation.actor() == sent.actor);
        let history = if is_own { None } else { self.documents.history(&(space.index, document.clone())) };
        let waits = history.is_some_and(|history| history.waits(sent.actor));
        let last = if waits { extend_pending_delta(known, step, space.index, sent, new) } else { None };
        let (first_seq, mut stored) = last.unwrap_or_else(|| {
            let changes = new.to_vec();
            let signature = sent.signature.0;
            (next, DeltaRecord { arrival: self.arrival, changes, signature, admitted: 0 })
        });
        stored.admitted = seq + 1 - first_seq;
        let is_lost = is_planted("lose-last-record") && self.arrival.is_multiple_of(16);
        if !is_lost {
            let key = space.index.delta(document, sent.actor, first_seq);
            step.transaction.put(Table::Deltas, key, &stored);
        }
        let tip = FrontierRecord { seq, hash };
        step.transaction.put(Table::Frontiers, space.index.actor_rows(document, sent.actor), &tip);
        if !(is_own && is_planted("summary-without-own")) {
            space.items.raise(document, sent.actor, tip);
        }
        Some((first_seq, stored.pending_bytes()))
    }

    /// Ends the step: signs all pending local changes and writes the record of every changed document.
    pub(crate) fn finish(&mut self, step: &mut Step<'_>) -> Result<(), Refusal> {
        while let Some((space, document)) = step.unreviewed.pop_first() {
            if let Ok(mut writer) = self.document_writer(space) {
                review(&mut writer, step, &document)?;
            }
        }
        // Sign all deltas back to back, so that the signing code and data stay in the CPU cache.
        let unsigned = std::mem::take(&mut step.unsigned);
        let signed = unsigned.into_iter().map(|(document_id, batch)| self.signed(document_id, batch));
        let mut signed = signed.collect::<Result<Vec<_>, _>>()?.into_iter().peekable();
        let writer = |delta: &VerifiedDelta| (delta.delta().space, delta.delta().actor);
        while let Some(first) = signed.peek().map(writer) {
            let deltas = std::iter::from_fn(|| signed.next_if(|delta| writer(delta) == first));
            self.store_and_publish(step, deltas.collect())?;
        }
        for ((space, document), touch) in std::mem::take(&mut step.touched) {
            self.write_record(step, space, &document, touch)?;
            self.save_caches(step, &(self.space(space)?.index, document));
        }
        step.drop_transient_removals();
        self.documents.note_cold(std::mem::take(&mut step.cold));
        Ok(())
    }

    /// Rewrites a document's record from its history.
    pub(crate) fn write_record(
        &mut self,
        step: &mut Step<'_>,
        space_id: SpaceId,
        document: &DocumentName,
        touch: Touch,
    ) -> Result<(), Refusal> {
        let history = self.loaded_history(space_id, document)?;
        let heads = history.view_heads();
        let known = DocumentRecord {
            // A document without visible changes counts as deleted.
            deleted: history.deleted() || heads.is_empty(),
            heads,
            changes: history.changes(),
            commit: step.commit,
            author: touch.author,
            time: touch.time,
            bytes: Some(history.change_bytes()),
            pending: history.pending_bytes(),
        };
        let cached = self.document_key(space_id, document)?;
        self.documents.measure_history(&cached);
        self.put_record(step, space_id, document, Some(known))
    }

    /// Replaces a document's record with one of the current commit, and notifies watchers. `None` removes the record.
    pub(crate) fn put_record(
        &mut self,
        step: &mut Step<'_>,
        space_id: SpaceId,
        document: &DocumentName,
        known: Option<DocumentRecord>,
    ) -> Result<(), Refusal> {
        let position = self.position(step.commit);
        let space = self.spaces.get_mut(&space_id).ok_or(Refusal::UnknownSpace(space_id))?;
        let key = space.index.document(document.as_str());
        let old = step.transaction.value(Table::Documents, &key)?;
        if known.as_ref().is_some_and(|known| old.is_none() || known.deleted) {
            step.cold.push((space.index, document.clone()));
        }
        // A corrupt record is reported and overwritten, since it is derived from history.
        let old = old.and_then(|value| match document_record(document, &value) {
            Ok(old) => Some(old),
            Err(error) => {
                step.outputs.push(Output::LogEvent(LogEvent::StoreFault { error }));
                None
            }
        });
        if let Some(old) = &old {
            step.transaction.remove(Table::Changed, space.index.changed(old.commit, document));
        }
        space.replace_record(step, document, old.as_ref(), known.as_ref());
        match known.as_ref().filter(|known| !known.deleted) {
            Some(known) if old.is_none() && ValueRow::is_tiny(known) => {}
            Some(_) => self.documents.values().note(step.now.monotonic, space.index, step.commit),
            None => step.transaction.remove(Table::Meta, ValueRow::key(space.index, document)),
        }
        let latest = known.as_ref().or(old.as_ref());
        step.outputs.push(Output::Changed(DocumentChange {
            space: space_id,
            document: document.clone(),
            heads: known.as_ref().map_or_else(Vec::new, |known| known.heads.clone()),
            author: latest.map_or_else(|| self.identity.key(), |latest| latest.author),
            position,
            deleted: known.as_ref().is_none_or(|known| known.deleted),
        }));
        if known.is_some() {
            step.transaction.put(Table::Changed, space.index.changed(step.commit, document), &());
        }
        Ok(())
    }
}
