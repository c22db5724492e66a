//! Input dispatch: routes each local request and network event of a step to the component that handles it.

use std::time::Duration;

use super::Core;
use super::writing::increments::Work;
use crate::base::address::Address;
use crate::base::id::{AuthorKey, SpaceId};
use crate::charter::{IssueError, Ticket, VerifiedStatement};
use crate::document::OnClash;
use crate::protocol::gossip::ValidatedFrame;
use crate::replica::authority::readmit::{readmit, readmit_all};
use crate::replica::interface::input::{Input, RequestTicket};
use crate::replica::interface::output::{Output, Reply, Verdict};
use crate::replica::interface::recovery::AwaitedSync;
use crate::replica::interface::refusal::Refusal;
use crate::replica::interface::request::{LocalRequest, WaitRequest};
use crate::replica::retention::{Context, readmit_overdue};
use crate::replica::state::step::Step;
use crate::replica::sync::compare::CompareRequest;
use crate::replica::sync::sessions::InFlight;
use crate::replica::sync::waits::Surroundings;
use crate::store::StoreError;

impl Core {
    /// Handles one unit of work: an input, or a group of coalesced increments.
    pub(crate) fn work(&mut self, step: &mut Step<'_>, work: Work) {
        match work {
            Work::One(input) => step.attempt(|step| self.handle(step, input)),
            Work::Increments { requests, sum } => self.increments(step, &requests, &sum),
        }
    }

    /// Handles one input.
    fn handle(&mut self, step: &mut Step<'_>, input: Input) -> Result<(), StoreError> {
        if let Input::Gossip { from: peer, .. }
        | Input::Request { peer, .. }
        | Input::Response { peer, answer: Ok(_), .. } = &input
        {
            self.on_peer_message(step, *peer);
        }
        match input {
            Input::Local { ticket, request } => {
                if let Some(reply) = self.local(step, ticket, request).transpose() {
                    step.reply(ticket, reply);
                }
            }
            Input::Cancelled { ticket, .. } => {
                self.waits.cancel(ticket);
                self.comparisons.cancel(ticket);
            }
            Input::Gossip { from, token, space, frame } => {
                if let (ValidatedFrame::Heartbeat(heartbeat), Some(held)) =
                    (&frame, space.and_then(|id| self.spaces.get(&id)))
                {
                    let except = held.leaves.withheld_from(&held.presence, heartbeat);
                    step.outputs.extend((!except.is_empty()).then(|| Output::Withhold(token, except)));
                }
                if matches!(
                    frame,
                    ValidatedFrame::Heartbeat(_) | ValidatedFrame::Statement(_) | ValidatedFrame::Entry(_)
                ) {
                    step.outputs.push(Output::Urgent(token));
                }
                let outcome = self.gossip(step, from, space, frame);
                // The network expects exactly one verdict, even after an error.
                let verdict = outcome.as_ref().map_or(Verdict::Ignore, |verdict| *verdict);
                step.outputs.push(Output::Verdict { token, verdict });
                outcome?;
            }
            Input::GossipDropped(peer) => self.membership().report_progress(peer),
            Input::Request { peer, id, request } => return self.on_request(step, peer, id, request),
            Input::Response { peer, id, answer } => return self.on_response(step, peer, id, answer),
            Input::PeerUp { peer, address, inbound } => self.peer_up(step, peer, address, inbound),
            Input::Identified { peer, version } => self.identified(step, peer, version),
            Input::Dialled { target, peer } => {
                // A first sync may be waiting for a seed.
                self.spaces.wake_all();
                self.peers.on_dialled(step.now, &mut self.rng, peer, target);
            }
            Input::PeerDown { peer } => self.peer_down(step, peer),
            Input::DialFailed { target } => {
                self.peers.on_dial_failed(step.now.monotonic, &mut self.rng, &target)
            }
            Input::Discovered { peer, addresses, source } => {
                self.peers.on_discovered(step.now.monotonic, &mut self.rng, peer, &addresses, source)
            }
            Input::Offence { peer, offence, code } => self.peers.offend(step, peer, offence, code),
            Input::RoundTrip { peer, time } => self.anti_entropy.note_round_trip(peer, time),
            Input::Built { space, document, poison } => {
                return self.on_slow_build_finished(step, space, &document, &poison);
            }
            Input::Loaded(result) => self.loaded(step, result),
            Input::Snapshot(offer) => self.store_snapshot(step, Some(offer)),
            Input::Listening { addresses } => self.membership().set_addresses(step.now.monotonic, addresses),
        }
        Ok(())
    }

    /// Handles a local request. Returns `None` if its handler replies, in this step or a later one.
    fn local(
        &mut self,
        step: &mut Step<'_>,
        ticket: RequestTicket,
        request: LocalRequest,
    ) -> Result<Option<Reply>, Refusal> {
        let now = step.now.monotonic;
        let later = |()| None;
        let done = |()| Some(Reply::Done);
        match request {
            LocalRequest::CreateSpace { name, nonce, epoch_key } => {
                self.create_space(step, name, nonce, epoch_key).map(Some)
            }
            LocalRequest::Join { ticket, awaited } => self.join_and_await(step, ticket, awaited).map(Some),
            LocalRequest::Bootstrap { ticket, statements, awaited } => {
                let space = ticket.genesis.space_id();
                self.join_and_await(step, ticket, awaited)?;
                self.submit(step, space, statements).map(done)
            }
            LocalRequest::LeaveSpace { space, confirm: None } => {
                self.leave_space(step, space).map(|()| Some(Reply::Left(Vec::new())))
            }
            LocalRequest::LeaveSpace { space, confirm: Some(timeout) } => {
                self.waits.start_leaving(now, ticket, self.spaces.require(space)?, timeout).map(later)
            }
            LocalRequest::Drain { space, timeout } => self.drain(step, ticket, space, timeout).map(later),
            request @ LocalRequest::Invite { .. } => self.invite(step, request).map(Some),
            LocalRequest::Submit { space, statements } => {
                self.check_and_submit(step, space, statements).map(done)
            }
            LocalRequest::Issue { space, drafts } => {
                let signed: Result<Vec<_>, _> =
                    drafts.into_iter().map(|draft| draft.sign(&self.identity)).collect();
                self.check_and_submit(step, space, signed.map_err(IssueError::from)?).map(done)
            }
            LocalRequest::Write(request) => {
                self.write(step, ticket, *request, 0);
                Ok(None)
            }
            LocalRequest::PutEntry { space, put } => {
                self.check_write_permission(space, &put.name)?;
                self.entries.put(step, &self.identity, self.spaces.require(space)?, put).map(done)
            }
            LocalRequest::SaveEntries { space } => {
                let saved = self.entries.save(step.now, self.spaces.require(space)?);
                step.outputs.push(Output::SavedEntries(space, saved));
                Ok(Some(Reply::Done))
            }
            LocalRequest::RestoreEntries { space, saved } => {
                self.entries.restore(step.now, &self.spaces, space, saved);
                Ok(Some(Reply::Done))
            }
            LocalRequest::Quarantine { space, document, poison } => {
                self.quarantine(step, space, &document, &poison).map(done)
            }
            LocalRequest::Readmit { space, document, change } => {
                readmit(&mut self.document_writer(space)?, step, &document, change).map(done)
            }
            LocalRequest::ReadmitAll { space, document, changes } => {
                readmit_all(&mut self.document_writer(space)?, step, &document, &changes).map(done)
            }
            LocalRequest::ReadmitForced { space, document, changes } => {
                let writer = &mut self.document_writer(space)?;
                readmit_overdue(writer, step, &document, &changes, OnClash::Overwrite)?;
                Ok(Some(Reply::Done))
            }
            LocalRequest::Settle { space, document, afresh } => {
                crate::replica::retention::settle(&mut self.document_writer(space)?, step, &document, &afresh)
                    .map(done)
            }
            LocalRequest::DiscardOverdue { space, document, change } => {
                let held = self.spaces.require_mut(space)?;
                Ok(held.retention.discard_overdue(held.index, step, &document, change).map(done)?)
            }
            LocalRequest::Wait { space, wait } => self.start_wait(step, ticket, space, wait).map(later),
            LocalRequest::Compare { space, document, peer, timeout } => {
                let (comparisons, context) = self.comparing(step);
                let request = CompareRequest { space, document, peer, timeout };
                comparisons.start(step, &context, ticket, request).map(later)
            }
            LocalRequest::AwaitSync { space, awaited } => {
                self.spaces.require_mut(space)?.freshness.begin(now, awaited);
                Ok(Some(Reply::Done))
            }
            LocalRequest::AssumeSynced { space } => {
                self.spaces.require_mut(space)?.freshness.declare_current();
                Ok(Some(Reply::Done))
            }
            LocalRequest::Check { space, check } => {
                self.spaces.require_mut(space)?.freshness.guard.request(now, ticket, check).map(later)
            }
            LocalRequest::AddPeer { address } => self.peers.add_peer(step, address).map(Some),
            LocalRequest::RemovePeer { addresses } => {
                self.spaces.wake_all();
                self.peers.remove_peer(step, &addresses).map(Some)
            }
            LocalRequest::Block { peer, duration } => self.peers.block(step, peer, duration).map(Some),
            LocalRequest::Unblock { peer } => {
                self.peers.unblock(step, peer);
                Ok(Some(Reply::Done))
            }
            LocalRequest::Compact => self.compaction.request(step, self.arrival, ticket).map(later),
            LocalRequest::Repair { damage, kept } => self.repair_store(step, &damage, &kept).map(Some),
            LocalRequest::Status => Ok(Some(Reply::Status(Box::new(self.status(now))))),
            LocalRequest::Peers => Ok(Some(Reply::Peers(self.reporter().peer_reports(now)))),
            LocalRequest::Members { space } => {
                Ok(Some(Reply::Members(self.reporter().member_reports(now, space)?)))
            }
            LocalRequest::FormerMembers { space } => {
                Ok(Some(Reply::Members(self.reporter().former_members(&step.transaction, now, space)?)))
            }
            LocalRequest::Charter { space, selection } => {
                Ok(Some(Reply::Charter(self.reporter().select(now, space, selection)?)))
            }
            LocalRequest::Recovery { space } => {
                Ok(Some(Reply::Recovery(space, Box::new(self.reporter().recovery(now, space)?))))
            }
            LocalRequest::Retention { space } => {
                let held = self.space(space)?;
                Ok(Some(Reply::Retention(space, Box::new(held.retention.status(Context::of(held), now)))))
            }
        }
    }

    fn join_and_await(
        &mut self,
        step: &mut Step<'_>,
        ticket: Box<Ticket>,
        awaited: Option<AwaitedSync>,
    ) -> Result<Reply, Refusal> {
        let space = ticket.genesis.space_id();
        let reply = self.join(step, ticket)?;
        if let Some(awaited) = awaited {
            self.spaces.require_mut(space)?.freshness.begin(self.now, awaited);
        }
        Ok(reply)
    }

    fn drain(
        &mut self,
        step: &mut Step<'_>,
        ticket: RequestTicket,
        space: SpaceId,
        timeout: Duration,
    ) -> Result<(), Refusal> {
        if self.waits.start_draining(self.now, ticket, self.spaces.require(space)?, timeout)? {
            self.peers.reset_backoff(self.now);
        }
        self.membership().begin_drain(step, space);
        Ok(())
    }

    /// Submits statements, unless an erasure has outdated their plan.
    fn check_and_submit(
        &mut self,
        step: &mut Step<'_>,
        space: SpaceId,
        statements: Vec<VerifiedStatement>,
    ) -> Result<(), Refusal> {
        let held = self.space(space)?;
        held.retention.check_erasures(&held.charter, &held.items, self.identity.key(), &statements)?;
        self.spaces.require_mut(space)?.retention.check_revocations(&statements)?;
        self.submit(step, space, statements)
    }

    pub(super) fn start_wait(
        &mut self,
        step: &mut Step<'_>,
        ticket: RequestTicket,
        space: SpaceId,
        request: WaitRequest,
    ) -> Result<(), Refusal> {
        let node = Surroundings {
            own: self.identity.key(),
            name: &self.options.name,
            peers: self.anti_entropy.peers(),
            policy: self.peers.policy(),
        };
        self.waits.start(step, self.spaces.require(space)?, &mut self.documents, node, ticket, request)
    }

    pub(super) fn peer_up(&mut self, step: &mut Step<'_>, peer: AuthorKey, address: Address, inbound: bool) {
        self.peers.on_peer_up(step.now, &mut self.rng, peer, inbound);
        if peer == self.identity.key() {
            return step.outputs.push(Output::Disconnect { peer, reason: "this_node" });
        }
        let now = step.now.monotonic;
        // The peer may be due a gossip key.
        self.spaces.wake_all();
        self.notices.open(peer);
        self.server.on_peer_up(now, peer);
        self.peers.on_route(now, &mut self.rng, peer, &address, inbound);
        self.anti_entropy.connect(now, peer, address, inbound);
        if self.peers.policy().is_trying(peer) {
            self.sessions().mark_stranger(peer);
        }
        if self.peers.removed.has_proof(peer) {
            self.sessions().skip_removal_proofs(peer);
        }
        self.set_memberships(peer, self.spaces.of_member(peer).count());
    }

    /// Records the number of spaces of which a connected peer is a member.
    pub(crate) fn set_memberships(&mut self, peer: AuthorKey, count: usize) {
        self.sessions().set_memberships(peer, count);
        self.notices.set_spaces(peer, count);
        self.peers.removed.set_memberships(self.now, &self.spaces, peer, count);
    }

    pub(super) fn peer_down(&mut self, step: &mut Step<'_>, peer: AuthorKey) {
        let now = step.now.monotonic;
        self.peers.on_peer_down(now, &mut self.rng, peer);
        if let Some(state) = self.anti_entropy.peers().get(&peer)
            && let Some(pause) =
                self.peers.removed.on_peer_down(&self.spaces, self.identity.key(), peer, state)
        {
            self.peers.pause_dials(now, peer, pause);
        }
        self.server.on_peer_down(peer);
        self.waits.on_peer_down(peer);
        self.entries.on_peer_down(peer);
        self.spaces.values_mut().for_each(|space| space.retention.on_peer_down(peer));
        self.notices.close(peer);
        self.anti_entropy.record_loss(step, peer);
        for in_flight in self.anti_entropy.disconnect(peer) {
            // Retry the request in case the peer reconnects immediately.
            if let InFlight::Compare(pending) = in_flight {
                self.comparisons.retry(now, pending);
            }
        }
        self.membership().on_peer_down(step, peer);
    }

    /// Records a message from a peer. The first one on a connection updates membership.
    fn on_peer_message(&mut self, step: &mut Step<'_>, peer: AuthorKey) {
        if self.anti_entropy.note_message(peer) {
            self.membership().on_first_message(step, peer);
        }
    }

    /// Notifies the failure detector that a peer's `Hello` named this space.
    pub(crate) fn record_greeting(&mut self, step: &mut Step<'_>, space: SpaceId, peer: AuthorKey) {
        if let Some(since) = self.anti_entropy.peers().get(&peer).map(|known| known.since) {
            self.membership().on_greeting(step, space, peer, since);
        }
    }
}
