//! Input dispatch: routes each local request and network event of a step to the component that handles it.

use super::Core;
use super::writing::increments::Work;
use crate::address::Address;
use crate::charter::IssueError;
use crate::document::{Annotation, OnClash};
use crate::gossip::ScreenedFrame;
use crate::id::{AuthorKey, SpaceId};
use crate::replica::authority::readmit::{readmit, readmit_all};
use crate::replica::interface::command::{Command, Subject, WaitRequest};
use crate::replica::interface::effect::{Effect, Refusal, Reply, Verdict};
use crate::replica::interface::event::{Action, Event};
use crate::replica::interface::input::{Input, LocalRequest, RequestTicket};
use crate::replica::retention::{Context, readmit_overdue};
use crate::replica::state::step::Step;
use crate::replica::sync::compare::CompareRequest;
use crate::replica::sync::sessions::InFlight;
use crate::replica::sync::waits::Surroundings;
use crate::store::StoreError;

impl Core {
    /// Handles one unit of work: an event, or a group of coalesced increments.
    pub(crate) fn work(&mut self, step: &mut Step<'_>, work: Work) {
        match work {
            Work::One(event) => step.attempt(|step| self.handle(step, event)),
            Work::Increments { requests, write, annotation } => {
                self.increments(step, &requests, *write, &annotation)
            }
        }
    }

    /// Handles one event.
    fn handle(&mut self, step: &mut Step<'_>, event: Event) -> Result<(), StoreError> {
        match event {
            Event::Input(input) => return self.handle_input(step, input),
            Event::Write { ticket, write, annotation } => self.write(step, ticket, &write, &annotation),
            Event::Transaction { ticket, writes, annotation } => {
                self.transact(step, ticket, &writes, &annotation, 0)
            }
            Event::GossipDropped(peer) => self.membership().report_progress(peer),
            Event::Snapshot(offer) => self.store_snapshot(step, Some(offer)),
            Event::Loaded(result) => self.loaded(step, result),
            Event::Command { ticket, space, command } => {
                if let Some(reply) = self.command(step, ticket, space, command).transpose() {
                    step.reply(ticket, reply);
                }
            }
        }
        Ok(())
    }

    fn handle_input(&mut self, step: &mut Step<'_>, input: Input) -> Result<(), StoreError> {
        if let Input::Gossip { from: peer, .. }
        | Input::Asked { peer, .. }
        | Input::Answered { peer, answer: Ok(_), .. } = &input
        {
            self.on_peer_message(step, *peer);
        }
        match input {
            Input::Local { ticket, request } => self.local(step, ticket, request),
            Input::GivenUp { ticket, .. } => {
                self.waits.cancel(ticket);
                self.comparisons.cancel(ticket);
            }
            Input::Gossip { from, token, space, frame } => {
                if let (ScreenedFrame::Beacon(heartbeat), Some(held)) =
                    (&frame, space.and_then(|id| self.spaces.get(&id)))
                {
                    let except = held.leaves.withheld_from(&held.presence, heartbeat);
                    step.actions.extend((!except.is_empty()).then(|| Action::Withhold(token, except)));
                }
                if matches!(
                    frame,
                    ScreenedFrame::Beacon(_) | ScreenedFrame::Statement(_) | ScreenedFrame::Entry(_)
                ) {
                    step.actions.push(Action::Urgent(token));
                }
                let outcome = self.gossip(step, from, space, frame);
                // The network expects exactly one verdict, even after an error.
                let verdict = outcome.as_ref().map_or(Verdict::Ignore, |verdict| *verdict);
                step.effects.push(Effect::Verdict { token, verdict });
                outcome?;
            }
            Input::Asked { peer, id, request } => return self.on_request(step, peer, id, request),
            Input::Answered { peer, id, answer } => return self.on_response(step, peer, id, answer),
            Input::PeerUp { peer, address, inbound } => self.peer_up(step, peer, address, inbound),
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
            Input::Listening { addresses } => self.membership().set_addresses(step.now.monotonic, addresses),
        }
        Ok(())
    }

    fn local(&mut self, step: &mut Step<'_>, ticket: RequestTicket, request: LocalRequest) {
        let now = step.now.monotonic;
        let reply = match request {
            LocalRequest::Write(write) => return self.write(step, ticket, &write, &Annotation::default()),
            LocalRequest::Wait { space, document, nodes, timeout } => {
                return self.start_wait(
                    step,
                    ticket,
                    space,
                    WaitRequest::new(Subject::of(document, None), nodes, timeout),
                );
            }
            LocalRequest::Compare { space, document, peer, timeout } => {
                let (comparisons, context) = self.comparing(step);
                let started = comparisons.start(
                    step,
                    &context,
                    ticket,
                    CompareRequest { space, document, peer, timeout },
                );
                return step.reply_if_refused(ticket, started);
            }
            LocalRequest::CreateSpace { name, nonce, epoch_key } => {
                self.create_space(step, name, nonce, epoch_key)
            }
            LocalRequest::Compact => {
                let started = self.compaction.request(step, self.arrival, ticket);
                return step.reply_if_refused(ticket, started);
            }
            LocalRequest::Mend { damage, kept } => self.repair_store(step, &damage, &kept),
            LocalRequest::Join { ticket } => self.join(step, ticket),
            LocalRequest::LeaveSpace { space, confirm: None } => {
                self.leave_space(step, space).map(|()| Reply::Left(Vec::new()))
            }
            LocalRequest::LeaveSpace { space, confirm: Some(timeout) } => {
                let space = self.spaces.require(space);
                let started = space.and_then(|space| self.waits.start_leaving(now, ticket, space, timeout));
                return step.reply_if_refused(ticket, started);
            }
            request @ LocalRequest::Invite { .. } => self.invite(step, request),
            LocalRequest::Quarantine { space, document, poison } => {
                self.quarantine(step, space, &document, &poison).map(|()| Reply::Done)
            }
            LocalRequest::AddPeer { address } => self.peers.add_peer(step, address),
            LocalRequest::RemovePeer { addresses } => {
                self.spaces.wake_all();
                self.peers.remove_peer(step, &addresses)
            }
            LocalRequest::Block { peer, duration } => self.peers.block(step, peer, duration),
            LocalRequest::Unblock { peer } => {
                self.peers.unblock(step, peer);
                Ok(Reply::Done)
            }
            LocalRequest::Status => Ok(Reply::Status(Box::new(self.status(now)))),
            LocalRequest::Members { space } => self.reporter().member_reports(now, space).map(Reply::Members),
            LocalRequest::Peers => Ok(Reply::Peers(self.reporter().peer_reports(now))),
        };
        step.reply(ticket, reply);
    }

    fn start_wait(
        &mut self,
        step: &mut Step<'_>,
        ticket: RequestTicket,
        space: SpaceId,
        request: WaitRequest,
    ) {
        let started = self.spaces.require(space).and_then(|space| {
            let node = Surroundings {
                own: self.identity.key(),
                peers: self.anti_entropy.peers(),
                policy: self.peers.policy(),
            };
            self.waits.start(step, space, &mut self.documents, node, ticket, request)
        });
        step.reply_if_refused(ticket, started);
    }

    /// Returns `None` if the reply follows later.
    fn command(
        &mut self,
        step: &mut Step<'_>,
        ticket: RequestTicket,
        space: SpaceId,
        command: Command,
    ) -> Result<Option<Reply>, Refusal> {
        match command {
            Command::Wait(request) => {
                self.start_wait(step, ticket, space, request);
                return Ok(None);
            }
            Command::Drain(timeout) => {
                if self.waits.start_draining(self.now, ticket, self.spaces.require(space)?, timeout)? {
                    self.peers.reset_backoff(self.now);
                }
                self.membership().begin_drain(step, space);
                return Ok(None);
            }
            Command::Submit(statements) => {
                let held = self.space(space)?;
                held.retention.check_erasures(
                    &held.charter,
                    &held.items,
                    self.identity.key(),
                    &statements,
                )?;
                self.spaces.require_mut(space)?.retention.check_revocations(&statements)?;
                self.submit(step, space, statements)?;
            }
            Command::Join(ticket, _) | Command::Bootstrap { ticket, .. }
                if ticket.genesis.space_id() != space =>
            {
                return Err(Refusal::UnknownSpace(space));
            }
            Command::Join(ticket, awaited) => {
                let reply = self.join(step, ticket)?;
                self.spaces.require_mut(space)?.freshness.begin(self.now, awaited);
                return Ok(Some(reply));
            }
            Command::Bootstrap { ticket, statements, awaited } => {
                self.join(step, ticket)?;
                if let Some(awaited) = awaited {
                    self.spaces.require_mut(space)?.freshness.begin(self.now, awaited);
                }
                self.submit(step, space, statements)?;
            }
            Command::Issue(drafts) => {
                let signed: Result<Vec<_>, _> =
                    drafts.into_iter().map(|draft| draft.sign(&self.identity)).collect();
                self.command(step, ticket, space, Command::Submit(signed.map_err(IssueError::from)?))?;
            }
            Command::Readmit { document, change } => {
                readmit(&mut self.document_writer(space)?, step, &document, change)?
            }
            Command::ReadmitAll { document, changes } => {
                readmit_all(&mut self.document_writer(space)?, step, &document, &changes)?
            }
            Command::ReadmitForced { document, changes } => {
                readmit_overdue(
                    &mut self.document_writer(space)?,
                    step,
                    &document,
                    &changes,
                    OnClash::Overwrite,
                )?;
            }
            Command::DiscardOverdue { document, change } => {
                let held = self.spaces.require_mut(space)?;
                held.retention.discard_overdue(held.index, step, &document, change)?
            }
            Command::AwaitSync(awaited) => self.spaces.require_mut(space)?.freshness.begin(self.now, awaited),
            Command::Check(request) => {
                self.spaces.require_mut(space)?.freshness.guard.request(self.now, ticket, request)?;
                return Ok(None);
            }
            Command::AssumeSynced => self.spaces.require_mut(space)?.freshness.declare_current(),
            Command::Recovery => {
                step.actions.push(Action::Recovery(space, self.reporter().recovery(self.now, space)?))
            }
            Command::Charter(selection) => step
                .actions
                .push(Action::Charter(ticket, self.reporter().select(self.now, space, selection)?)),
            Command::Retention => {
                let held = self.space(space)?;
                let status = held.retention.status(Context::of(held), self.now);
                step.actions.push(Action::Retention(space, Box::new(status)));
            }
            Command::PutEntry(put) => {
                self.check_write_permission(space, &put.name)?;
                self.entries.put(step, &self.identity, self.spaces.require(space)?, put)?;
            }
            Command::SaveEntries => {
                let saved = self.entries.save(step.now, self.spaces.require(space)?);
                step.actions.push(Action::SavedEntries(space, saved));
            }
            Command::RestoreEntries(saved) => self.entries.restore(step.now, &self.spaces, space, saved),
            Command::FormerMembers => {
                return self
                    .reporter()
                    .former_members(&step.transaction, self.now, space)
                    .map(Reply::Members)
                    .map(Some);
            }
        }
        Ok(Some(Reply::Done))
    }

    fn peer_up(&mut self, step: &mut Step<'_>, peer: AuthorKey, address: Address, inbound: bool) {
        self.peers.on_peer_up(step.now, &mut self.rng, peer, inbound);
        if peer == self.identity.key() {
            return step.effects.push(Effect::Disconnect { peer, reason: "this_node" });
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
        self.set_memberships(peer, self.spaces.of_member(peer).count());
    }

    /// Records the number of spaces of which a connected peer is a member.
    pub(crate) fn set_memberships(&mut self, peer: AuthorKey, count: usize) {
        self.sessions().set_memberships(peer, count);
        self.notices.set_spaces(peer, count);
    }

    fn peer_down(&mut self, step: &mut Step<'_>, peer: AuthorKey) {
        let now = step.now.monotonic;
        self.peers.on_peer_down(now, &mut self.rng, peer);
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
