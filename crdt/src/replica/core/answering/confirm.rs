//! Write confirmation handlers: answers confirmation requests, forwards acknowledgements and drives this node's own
//! waits.
//!
//! Neighbours send requests directly or with their changes, and other members gossip them. Each member named in a gossiped request signs an
//! acknowledgement, which returns along the request's path. Intermediate nodes can drop it but not forge it. The
//! requesting side's state is in [`crate::replica::sync::waits`].

use crate::base::id::{AuthorKey, ChangeHash, DocumentName, SpaceId};
use crate::base::planted::is_planted;
use crate::base::time::Moment;
use crate::history::Source;
use crate::protocol::gossip::Frame;
use crate::protocol::gossip::router::Routing;
use crate::protocol::rate_limit::{RateLimited, Usage};
use crate::protocol::sync::confirm::{
    Ack, Answer, ConfirmRequest, PushedAnswer, PushedRequest, REQUEST_DOCUMENTS_MAX, Signed,
};
use crate::protocol::sync::{DocumentHeads, Response};
use crate::replica::core::{Core, SyncParts};
use crate::replica::documents::loads::WriteError;
use crate::replica::interface::output::{LogEvent, Output, Reply, Verdict};
use crate::replica::interface::refusal::store_error;
use crate::replica::state::step::Step;
use crate::replica::sync::server::{busy, not_admitted};
use crate::replica::sync::waits::{Departure, Surroundings};
use crate::store::tables::document_record;
use crate::store::{StoreError, StoreRead, Table};

/// Retry delay returned while the last commit is uncertain. Each request triggers a probe of the store.
const UNCERTAIN_COMMIT_RETRY_MS: u32 = 100;
/// The charge to a member's budget for reading one document record.
const RECORD_BYTES: u64 = 64;

impl Core {
    /// Answers the request in a frame of `deltas` deltas, if its author is a neighbour. `from` may have relayed it.
    pub(crate) fn answer_pushed(
        &mut self,
        step: &mut Step<'_>,
        (from, id): (AuthorKey, SpaceId),
        request: &PushedRequest,
        deltas: usize,
    ) -> Result<(), StoreError> {
        let PushedRequest { author, documents, items, only, .. } = request;
        // A document that came with its delta costs little more.
        let usage = Usage::Confirm(documents.len().saturating_sub(deltas) as u64);
        if only.is_some_and(|only| only != self.identity.key().into())
            || !self.anti_entropy.peers().contains_key(author)
            || [from, *author].iter().any(|key| self.spaces.shared_with(*key, id).is_none())
            || self.peers.charge(step.now.monotonic, from, usage).is_err()
        {
            return Ok(());
        }
        let Response::Confirmed(mut held) = self.confirm(step, from, id, documents, Some(*items))? else {
            return Ok(());
        };
        if is_planted("confirm-orphans") {
            held[1..].fill(true);
        }
        let Some(space) = self.spaces.get(&id) else { return Ok(()) };
        let answer = PushedAnswer { author: self.identity.key(), request: request.digest(), held };
        step.outputs.push(Output::Publish {
            topic: space.topic,
            payload: Frame::Confirmed(answer).seal(space.key.current()),
            routing: Routing::URGENT,
            except: self.anti_entropy.peers().keys().copied().filter(|peer| peer != author).collect(),
        });
        Ok(())
    }

    pub(crate) fn receive_pushed_answer(
        &mut self,
        now: Moment,
        from: AuthorKey,
        id: SpaceId,
        answer: PushedAnswer,
    ) {
        if answer.author == from
            && self.spaces.shared_with(from, id).is_some()
            && self.waits.on_pushed_answer(now, &mut self.spaces, id, &answer)
        {
            self.sessions().sync_soon(now, from);
        }
    }

    /// Asks the neighbours about documents. Called once the step's changes are signed, so that a request can join them.
    pub(crate) fn request_confirmations(&mut self, step: &mut Step<'_>) {
        self.waits.push_requests(step, self.identity.key(), &self.spaces, &mut self.rng);
        let SyncParts { waits, mut sessions, .. } = self.sync_parts();
        waits.send_requests(step, &mut sessions);
    }

    pub(crate) fn receive_confirm_request(
        &mut self,
        now: Moment,
        from: AuthorKey,
        space: Option<SpaceId>,
        request: Signed<ConfirmRequest>,
    ) -> Verdict {
        let Some(space) = space.and_then(|space| self.spaces.get_mut(&space)) else { return Verdict::Ignore };
        let are_members = [from, request.author()].iter().all(|key| space.presence.member(*key).is_some());
        if !are_members || !space.routes.learn(now, from, &request) {
            return Verdict::Ignore;
        }
        if request.everyone == Some(true) || request.targets.contains(&self.identity.key().into()) {
            space.routes.answer_later(request);
        }
        Verdict::Accept
    }

    /// Acknowledges the requests received in the previous step. Called before any input is handled, so that an
    /// acknowledgement describes committed state whichever step sends it.
    pub(crate) fn acknowledge_requests(&mut self, step: &mut Step<'_>) {
        for (id, to, request) in self.waits.questions().take_confirmed() {
            let may_confirm = !self.commit_uncertain && self.waits.is_staying(id);
            let Some(space) = self.spaces.get(&id).filter(|_| may_confirm) else { continue };
            let answer =
                Answer { is_included: true, statements: space.charter.fingerprint(), neighbours: Vec::new() };
            self.send_ack(
                id,
                Ack { answer: Some(answer), ..Ack::new(to, request, vec![false], space.progress()) },
            );
        }
        let asked = self.spaces.awake().filter(|space| space.routes.has_unanswered());
        for id in Vec::from_iter(asked.map(|space| space.id)) {
            let Some(space) = self.spaces.get_mut(&id) else { continue };
            for request in space.routes.take_unanswered() {
                if let Err(error) = self.acknowledge(step, id, &request) {
                    step.note(LogEvent::StoreFault { error });
                }
            }
        }
    }

    fn acknowledge(
        &mut self,
        step: &mut Step<'_>,
        id: SpaceId,
        request: &Signed<ConfirmRequest>,
    ) -> Result<(), StoreError> {
        let to = request.author();
        let Response::Confirmed(mut held) = self.confirm(step, to, id, &request.documents, request.items)?
        else {
            return Ok(());
        };
        let Some(space) = self.spaces.get_mut(&id) else { return Ok(()) };
        let Some(via) = space.routes.next_hop(to) else { return Ok(()) };
        let progress = space.progress();
        let now = step.now.monotonic;
        if request.items.is_some() && space.views.introductions().ask(now, &space.presence, via) {
            held[0] = false;
        }
        let is_staying = self.waits.is_staying(id);
        let answer = is_staying
            .then(|| self.waits.questions().answer(now, space, self.anti_entropy.peers(), request))
            .flatten();
        let own = self.identity.key();
        let handover = is_staying
            .then(|| self.waits.handovers().answer(step, space, own, self.arrival, request))
            .flatten();
        let has_overdue = request
            .fetch
            .as_ref()
            .map(|fetch| space.retention.overdue_edits(fetch.document.as_ref()).next().is_some());
        let mut is_equal = None;
        if let Some(asked) = request.versions.as_ref().filter(|_| is_staying) {
            let may_read =
                |rows| self.peers.charge(now, to, Usage::HistoryRead(rows as u64 * RECORD_BYTES)).is_ok();
            let own = asked.documents.digest(
                &step.transaction,
                space.index,
                space.charter.fingerprint(),
                may_read,
            )?;
            is_equal = own.map(|own| own == asked.digest);
        }
        let invalid_prune = space.retention.own_invalid_prune(&space.charter, own);
        // Unequal items are normal while members write. A question's check starts a sync if it needs one.
        if is_equal == Some(false) || held.iter().skip(usize::from(answer.is_some())).any(|holds| !holds) {
            self.sessions().sync_soon(now, via);
        }
        self.send_ack(
            id,
            Ack {
                answer,
                is_equal,
                invalid_prune,
                has_overdue,
                handover,
                ..Ack::new(to, request.digest(), held, progress)
            },
        );
        Ok(())
    }

    fn send_ack(&mut self, id: SpaceId, mut ack: Ack) {
        let Some(space) = self.spaces.get(&id) else { return };
        ack.baseline = ack.answer.as_ref().and_then(|_| space.retention.settled_baseline());
        if let Some(via) = space.routes.next_hop(ack.to) {
            self.notices.push_ack(via, id, Signed::sign(&self.identity, id, ack).into_envelope(), 0);
        }
    }

    pub(crate) fn receive_acks(&mut self, now: Moment, id: SpaceId, acks: Vec<(Signed<Ack>, u8)>) {
        for (ack, hops) in acks {
            let Some(space) = self.spaces.get_mut(&id).filter(|space| space.charter.is_member(ack.author()))
            else {
                continue;
            };
            if ack.to == self.identity.key() {
                if ack.author() != ack.to {
                    if let Some(prune) = ack.invalid_prune {
                        space.retention.on_invalid_prune(&space.charter, ack.author(), prune);
                    }
                    self.waits.on_ack(now, space, &ack);
                }
            } else if let Some((via, hops)) = space.routes.next_hop(ack.to).zip(hops.checked_add(1)) {
                self.notices.push_ack(via, id, ack.into_envelope(), hops);
            }
        }
    }

    /// Fixes the targets of new waits, and gossips the confirmation request that is due, if any.
    pub(crate) fn poll_members(&mut self, step: &mut Step<'_>) {
        self.waits.set_targets(step, &self.spaces, &mut self.rng, self.arrival);
        if let Some((space, overdue)) =
            self.waits.poll_members(step, &self.identity, &self.spaces, self.anti_entropy.peers())
        {
            self.membership().on_unanswered(step, space, overdue);
        }
    }

    /// Finishes completed or expired waits, and sends the requests of inclusion checks for the rest.
    pub(crate) fn wait_tick(&mut self, step: &mut Step<'_>) {
        for (space, turn) in self.waits.take_liveness_requests(step.now.monotonic) {
            self.membership().request_liveness(space, turn);
        }
        self.waits.follow_overdue(step, &self.spaces, &mut self.documents);
        self.waits.set_targets(step, &self.spaces, &mut self.rng, self.arrival);
        loop {
            let node = Surroundings {
                own: self.identity.key(),
                name: &self.options.name,
                peers: self.anti_entropy.peers(),
                policy: self.peers.policy(),
            };
            let Some(Departure { ticket, space, holders }) = self.waits.finish(step, &mut self.spaces, node)
            else {
                break;
            };
            let left = self.leave_space(step, space);
            step.reply(ticket, left.map(|()| Reply::Left(holders)));
        }
        let SyncParts { waits, mut sessions, .. } = self.sync_parts();
        waits.run_checks(step, &mut sessions);
    }

    /// Reports which of the requested changes are durable here. The first flag is for the whole space (`items`), and
    /// one follows for each document.
    ///
    /// Changes admitted in this step count, because the response is sent after the commit. After a failed commit the
    /// store may show data that is not durable, so the response is "busy".
    pub(crate) fn confirm(
        &mut self,
        step: &mut Step<'_>,
        peer: AuthorKey,
        id: SpaceId,
        documents: &[DocumentHeads],
        items: Option<u64>,
    ) -> Result<Response, StoreError> {
        if self.commit_uncertain {
            step.wants_probe = true;
            return Ok(Response::Busy { retry_after_ms: UNCERTAIN_COMMIT_RETRY_MS });
        }
        let Some(space) = self.spaces.get(&id) else { return Ok(not_admitted()) };
        // The requester may delete its own copy after a confirmation.
        if !self.waits.is_staying(id) {
            return Ok(Response::Confirmed(vec![false; 1 + documents.len().min(REQUEST_DOCUMENTS_MAX)]));
        }
        let mut held = vec![items.is_none_or(|items| items == space.items.fingerprint())];
        for DocumentHeads { document, heads } in documents.iter().take(REQUEST_DOCUMENTS_MAX) {
            match self.holds(step, peer, id, document, heads)? {
                Ok(holds) => held.push(holds && self.fits_base(step, id, document, heads)?),
                Err(over) => return Ok(busy(over)),
            }
        }
        Ok(Response::Confirmed(held))
    }

    /// Returns false if stored changes need history that was pruned here, so that the next prune drops them. Only a
    /// build tells, which every received change gets soon anyway.
    fn fits_base(
        &mut self,
        step: &mut Step<'_>,
        id: SpaceId,
        name: &DocumentName,
        heads: &[ChangeHash],
    ) -> Result<bool, StoreError> {
        let Some(space) = self.spaces.get(&id).filter(|space| space.retention.is_enabled()) else {
            return Ok(true);
        };
        let index = space.index;
        // The outline is the row that describes a document's base. Without one, its history is complete.
        if (Source { store: &step.transaction, space: index, name }).outline()?.is_none() {
            return Ok(true);
        }
        if !self.has_history(step, id, name)? || self.loads.is_loading(&(index, name.clone())) {
            return Ok(false);
        }
        match self.load(step, id, name) {
            Err(WriteError::Loading) => return Ok(false),
            loaded => loaded.map_err(|error| store_error(error.into_refusal()))?,
        }
        for head in heads {
            if step.transaction.value(Table::Quarantine, &index.quarantined(name, *head))?.is_some() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns true if the document contains `heads`. Loads the history, at the cost of the peer's budget, only if the
    /// cache and the document record cannot decide.
    fn holds(
        &mut self,
        step: &Step<'_>,
        peer: AuthorKey,
        id: SpaceId,
        document: &DocumentName,
        heads: &[ChangeHash],
    ) -> Result<Result<bool, RateLimited>, StoreError> {
        let Some(space) = self.spaces.get(&id) else { return Ok(Ok(false)) };
        if self.documents.history(&(space.index, document.clone())).is_none() {
            let known = step.transaction.value(Table::Documents, &space.index.document(document.as_str()))?;
            let Some(known) = known else { return Ok(Ok(heads.is_empty())) };
            let known = document_record(document, &known)?;
            if heads.iter().all(|head| known.heads.binary_search(head).is_ok()) {
                return Ok(Ok(true));
            }
            let unread =
                Source { store: &step.transaction, space: space.index, name: document }.unsummarised()?;
            // The cost is the average size of a change times the number of changes that the load must read.
            let usage = Usage::HistoryRead(known.bytes.unwrap_or(0).div_ceil(known.changes.max(1)) * unread);
            if let Err(over) = self.peers.charge(step.now.monotonic, peer, usage) {
                return Ok(Err(over));
            }
        }
        if !self.has_history(step, id, document)? {
            return Ok(Ok(false));
        }
        self.load_history(step, id, document)?;
        // A request for an unknown hash has nearly always overtaken the gossip with that change. Older history is
        // therefore searched only if the request is repeated.
        if self.loaded_history(id, document).is_ok_and(|history| history.missed_before(heads)) {
            self.load_history_for(step, (id, document), &[], heads)?;
        }
        let history = self.loaded_history(id, document);
        Ok(Ok(history.is_ok_and(|history| heads.iter().all(|head| history.contains(head)))))
    }
}
