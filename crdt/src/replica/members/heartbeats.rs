//! Sends and receives heartbeats, and passes changes of member state on to the connection policy and the shell.
//!
//! The failure detector itself is each space's [`crate::protocol::membership::Presence`].

use std::collections::BTreeSet;

use rand_chacha::ChaCha8Rng;

use super::peers::Peers;
use crate::base::address::Address;
use crate::base::id::{AuthorKey, SpaceId};
use crate::base::identity::Identity;
use crate::base::planted::is_planted;
use crate::base::time::Moment;
use crate::protocol::connect::AddressSource;
use crate::protocol::gossip::Frame;
use crate::protocol::gossip::router::Routing;
use crate::protocol::membership::{Departure, NodeFacts, Reason, StateChange, VerifiedHeartbeat};
use crate::replica::interface::options::Options;
use crate::replica::interface::output::{Metric, Output};
use crate::replica::state::spaces::Spaces;
use crate::replica::state::step::Step;
use crate::replica::sync::notices::Outbox;

/// Drives the failure detectors of all spaces. It has no access to documents or sync sessions.
pub(crate) struct Membership<'a> {
    pub(crate) identity: &'a Identity,
    pub(crate) options: &'a Options,
    pub(crate) spaces: &'a mut Spaces,
    pub(crate) peers: &'a mut Peers,
    pub(crate) notices: &'a mut Outbox,
    pub(crate) rng: &'a mut ChaCha8Rng,
    /// True after a failed commit: heartbeats must not claim that anything is durable.
    pub(crate) commit_uncertain: bool,
}

/// The result of handling a gossiped heartbeat.
pub(crate) enum HeartbeatOutcome {
    Ignored,
    /// The author is not a known member, so this node may be missing a join.
    FromNonMember,
    Accepted {
        author: AuthorKey,
        statements_differ: bool,
        /// The author's item fingerprint, if it is non-zero and differs from this node's.
        differing_fingerprint: Option<u64>,
    },
}

impl Membership<'_> {
    /// Advances failure detection and sends the heartbeats that are due. Returns the spaces of those.
    pub(crate) fn tick(&mut self, step: &mut Step<'_>) -> Vec<SpaceId> {
        let mut sent = Vec::new();
        let now = step.now.monotonic;
        for space in Vec::from_iter(self.spaces.awake().map(|space| space.id)) {
            let Some(space_state) = self.spaces.for_tick(&space) else { continue };
            let changes = space_state.presence.tick(now);
            // A node sends no heartbeats until a member has approved its join, and then sends one immediately.
            let belongs = space_state.presence.is_own_member();
            if belongs {
                // Must match the fingerprint in `facts`.
                let documents = if self.commit_uncertain {
                    [0; 8]
                } else {
                    space_state.items.fingerprint().to_be_bytes()
                };
                space_state.presence.reset_backoff(
                    now,
                    self.rng,
                    (space_state.charter.fingerprint(), documents),
                );
            }
            let is_due = belongs && space_state.presence.heartbeat_due(now);
            for member in space_state.presence.take_gone_changes() {
                self.peers.want(now, self.spaces, member);
            }
            self.member_changes(step, space, changes);
            if is_due {
                self.send_heartbeat(step, space, None);
                sent.push(space);
            }
        }
        sent
    }

    /// Announces this node's departure in every space of which it is a member.
    pub(crate) fn leave_all(&mut self, step: &mut Step<'_>) {
        let own = self.identity.key();
        let joined = self.spaces.values().filter(|space| space.charter.is_member(own));
        for (space, departure) in Vec::from_iter(joined.map(|space| (space.id, space.presence.departure()))) {
            self.send_heartbeat(step, space, Some(departure));
        }
    }

    /// Tells the members that this node is stopping, so that those that stop too do not wait for it.
    pub(crate) fn begin_drain(&mut self, step: &mut Step<'_>, id: SpaceId) {
        if let Some(space) = self.spaces.get_mut(&id).filter(|space| space.presence.is_own_member()) {
            space.presence.begin_drain();
            self.send_heartbeat(step, id, Some(Departure::Temporary));
        }
    }

    /// Signs and gossips this node's heartbeat in a space.
    pub(crate) fn send_heartbeat(
        &mut self,
        step: &mut Step<'_>,
        space_id: SpaceId,
        departure: Option<Departure>,
    ) {
        let facts = self.facts(space_id, step.commit - 1);
        let Some((space, facts)) = self.spaces.get_mut(&space_id).zip(facts) else { return };
        // Probe the store after a failed commit, so that the next heartbeat can carry a fingerprint.
        step.wants_probe |= self.commit_uncertain;
        let heartbeat = if departure.is_some() {
            space.presence.sign_heartbeat(step.now, self.identity, facts, departure)
        } else {
            space.presence.heartbeat(step.now, self.rng, self.identity, facts)
        };
        let payload = Frame::Heartbeat(heartbeat.to_bytes().into()).seal(space.key.current());
        let except =
            space.leaves.own_withheld_from(step.now.monotonic, &heartbeat, space.presence.member_count());
        step.outputs.push(Output::Publish { topic: space.topic, payload, routing: Routing::URGENT, except });
    }

    fn facts(&self, space: SpaceId, commit: u64) -> Option<NodeFacts> {
        let space = self.spaces.get(&space)?;
        Some(NodeFacts {
            name: self.options.name.clone(),
            version: self.options.version.clone(),
            addresses: self.peers.announced_addresses(),
            statements: space.charter.fingerprint(),
            // Peers treat the fingerprint as confirmation that all items are durable here.
            documents: if self.commit_uncertain { [0; 8] } else { space.items.fingerprint().to_be_bytes() },
            document_count: space.totals.documents,
            change_count: space.progress().changes,
            commit,
        })
    }

    /// Handles a gossiped heartbeat.
    pub(crate) fn receive_heartbeat(
        &mut self,
        step: &mut Step<'_>,
        space_id: SpaceId,
        from: AuthorKey,
        heartbeat: VerifiedHeartbeat,
    ) -> HeartbeatOutcome {
        let Some(space) = self.spaces.get_mut(&space_id) else {
            return HeartbeatOutcome::Ignored;
        };
        let author = heartbeat.author;
        let now = step.now.monotonic;
        if author == self.identity.key() {
            space.presence.on_heartbeat(now, self.rng, heartbeat);
            return HeartbeatOutcome::Ignored;
        }
        match space.presence.member(author) {
            // Ignore a stale heartbeat. If its author sent it directly, publish the newer one that this node has, so
            // that the author raises its counter.
            Some(sighting) if !sighting.is_new_heartbeat(heartbeat.counter) => {
                if from == author {
                    // The author's clock, and with it the counter, may have been set back.
                    space.presence.on_clock(author, heartbeat.time, step.now.wall);
                }
                if from == author
                    && let Some(newer_heartbeat) = space.presence.correction(now, &heartbeat)
                {
                    let payload =
                        Frame::Heartbeat(newer_heartbeat.to_bytes().into()).seal(space.key.current());
                    step.publish(Routing::URGENT, space.topic, payload);
                }
                return HeartbeatOutcome::Ignored;
            }
            Some(_) => {}
            None => {
                // The author's join may not have reached this node yet.
                return HeartbeatOutcome::FromNonMember;
            }
        }
        if !space.presence.charge_heartbeat(now, author) {
            step.count(Metric::Refused("beacon_flood"), 1);
            return HeartbeatOutcome::Ignored;
        }
        let theirs = u64::from_be_bytes(heartbeat.facts.documents);
        // Zero means that the author has no items or had a failed commit. Neither calls for a sync from here.
        let documents_differ = theirs != 0 && theirs != space.items.fingerprint();
        let statements_differ = heartbeat.facts.statements != space.charter.fingerprint();
        let changes = space.presence.on_heartbeat(now, self.rng, heartbeat.clone());
        space.presence.on_clock(author, heartbeat.time, step.now.wall);
        if is_planted("trust-any-heartbeat") {
            space.presence.on_held(now, author, step.commit - 1);
        }
        if !statements_differ {
            space.presence.on_statements_held(author, heartbeat.facts.statements);
        }
        if !statements_differ && theirs == space.items.fingerprint() {
            space.presence.update_lag(author, |lag| lag.on_equal(now));
            if !heartbeat.leaving && space.retention.has_same_baseline(author) {
                space.presence.on_held(now, author, step.commit - 1);
            }
        }
        self.member_changes(step, space_id, changes);
        let source = AddressSource::Heartbeat;
        self.peers.on_discovered(now, self.rng, author, &heartbeat.facts.addresses, source);
        HeartbeatOutcome::Accepted {
            author,
            statements_differ,
            differing_fingerprint: documents_differ.then_some(theirs),
        }
    }

    /// Sets this node's addresses. A new relay is announced promptly, because it may be the only route to this node.
    pub(crate) fn set_addresses(&mut self, now: Moment, addresses: Vec<Address>) {
        if self.peers.set_listening(addresses) {
            self.spaces.values_mut().for_each(|space| space.presence.schedule_heartbeat(now, self.rng));
        }
    }

    /// Handles the first message on a connection. A connection alone does not mark the member alive: one that the peer
    /// rejects is also open briefly, and would make the member flap.
    pub(crate) fn on_first_message(&mut self, step: &mut Step<'_>, peer: AuthorKey) {
        for space in Vec::from_iter(self.spaces.of_member(peer).map(|space| space.id)) {
            self.presence_up(step, space, peer);
        }
    }

    /// Handles a greeting: the peer's `Hello` named this space, so the peer still has it.
    pub(crate) fn on_greeting(
        &mut self,
        step: &mut Step<'_>,
        space: SpaceId,
        peer: AuthorKey,
        connected_at: Moment,
    ) {
        let now = step.now.monotonic;
        let change = self
            .spaces
            .get_mut(&space)
            .and_then(|space_state| space_state.presence.on_greeting(now, peer, now.since(connected_at)));
        self.member_changes(step, space, change);
    }

    pub(crate) fn on_peer_down(&mut self, step: &mut Step<'_>, peer: AuthorKey) {
        for space in self.spaces.keys().copied().collect::<Vec<_>>() {
            self.spaces.entry(space).and_modify(|held| held.presence.forget_refusal(peer));
            self.presence_down(step, space, peer);
        }
    }

    /// Ends a peer's connection for one space.
    pub(crate) fn presence_down(&mut self, step: &mut Step<'_>, space: SpaceId, peer: AuthorKey) {
        let Some(space_state) = self.spaces.get_mut(&space) else { return };
        space_state.views.on_peer_down(peer);
        space_state.leaves.on_peer_down(peer);
        // Closing an unused connection changes no state. Often it only lost the race between TCP and QUIC.
        if space_state.presence.is_connected(peer) {
            let change = space_state.presence.on_peer_down(step.now.monotonic, self.rng, peer);
            self.member_changes(step, space, change);
        }
    }

    /// Handles members that have not acknowledged a confirmation request.
    pub(crate) fn on_unanswered(
        &mut self,
        step: &mut Step<'_>,
        space: SpaceId,
        members: BTreeSet<AuthorKey>,
    ) {
        for member in members {
            let change = self
                .spaces
                .get_mut(&space)
                .and_then(|space_state| space_state.presence.on_unanswered(step.now.monotonic, member));
            self.member_changes(step, space, change);
        }
    }

    pub(crate) fn presence_up(&mut self, step: &mut Step<'_>, space: SpaceId, peer: AuthorKey) {
        if let Some(space_state) = self.spaces.get_mut(&space) {
            let change = space_state.presence.on_peer_up(step.now.monotonic, peer);
            self.member_changes(step, space, change);
        }
    }

    pub(super) fn member_changes(
        &mut self,
        step: &mut Step<'_>,
        space: SpaceId,
        changes: impl IntoIterator<Item = StateChange>,
    ) {
        let now = step.now.monotonic;
        for change in changes {
            self.peers.want(now, self.spaces, change.author);
            if !self.peers.policy().follows(change.author) {
                continue;
            }
            // Unless a heartbeat caused the change, neighbours may disagree, so compare membership views.
            if !change.is_suspicion()
                && change.reason != Reason::Heard
                && let Some(space_state) = self.spaces.get_mut(&space)
            {
                space_state.views.check_soon(now, self.rng);
            }
            step.outputs.push(Output::MemberChanged { space, change });
        }
    }
}
