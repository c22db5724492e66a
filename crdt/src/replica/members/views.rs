//! Exchanges membership views with neighbours and notifies them of fetched changes, so that both spread quickly after a
//! partition heals or a node restarts.
//!
//! The receiver of a view merges it, and replies with the heartbeats that it has newer versions of.

mod introductions;
pub(crate) mod schedule;

use rand_chacha::ChaCha8Rng;

use super::heartbeats::Membership;
use crate::base::id::{AuthorKey, SpaceId};
use crate::base::time::Moment;
use crate::protocol::connect::AddressSource;
use crate::protocol::membership::{RelayedHeartbeat, State, StateChange, View};
use crate::protocol::sync::{NOTICE_ITEMS_MAX, Request};
use crate::replica::state::space::Space;
use crate::replica::state::step::Step;
use crate::replica::sync::notices::Outbox;

/// A neighbour with this many queued notices gets no introduction. Between hubs, one for each space would delay the rest.
const INTRODUCTION_BACKLOG_MAX: usize = 16;

impl Membership<'_> {
    pub(crate) fn send_membership_views(&mut self, step: &Step<'_>) {
        self.spaces.each_awake(|space| {
            for peer in space.views.introductions().take_due(step.now.monotonic) {
                introduce(step.now.monotonic, space, peer, self.notices, self.rng);
            }
            if let Some(neighbours) = space.views.take_fetched(step.now.monotonic) {
                let all = neighbours.into_iter().chain(space.leaves.keys());
                for peer in all.filter(|peer| space.charter.is_member(*peer)) {
                    self.notices.push(peer, Request::Fetched(space.id, space.progress()));
                }
            }
            let due = space.views.take_due(step.now.monotonic, self.rng, &space.presence);
            let due = due.filter(|_| !self.peers.policy().is_leaf());
            if let Some(peer) = due.filter(|peer| space.charter.is_member(*peer)) {
                self.notices.push(peer, Request::View { space: space.id, view: space.presence.view() });
            }
        });
    }

    /// Tells a neighbour the progress of the spaces that it shares, so that it syncs if it lacks changes.
    pub(crate) fn report_progress(&mut self, peer: AuthorKey) {
        for space in self.spaces.values().filter(|space| space.charter.is_member(peer)) {
            self.notices.push(peer, Request::Fetched(space.id, space.progress()));
        }
    }

    /// Records that a neighbour has accepted this node as a member. A leaf sends no membership view by which
    /// the neighbour could notice a missed heartbeat, so it sends one on each connection.
    pub(crate) fn on_accepted(&mut self, now: Moment, space: SpaceId, peer: AuthorKey) {
        if let Some(held) = self.spaces.get_mut(&space) {
            held.views.introductions().ask(now, &held.presence, peer);
        }
        if let Some(held) = self.spaces.get_mut(&space).filter(|held| !held.leaves.contains(peer))
            && held.views.on_greeting(now, peer)
            && self.peers.policy().is_leaf()
        {
            held.presence.schedule_heartbeat(now, self.rng);
        }
    }

    pub(crate) fn receive_membership_view(
        &mut self,
        step: &mut Step<'_>,
        space: SpaceId,
        peer: AuthorKey,
        view: &View,
    ) {
        let Some(space_state) = self.spaces.get_mut(&space) else { return };
        if view.is_request_by(peer) {
            let found = space_state.presence.requested(step.now.monotonic, view);
            let is_complete = !space_state.presence.expects_requested(view);
            self.send_heartbeats(space, peer, &found);
            if is_complete {
                self.notices.push(peer, heartbeats(space, &[]));
            }
            return;
        }
        if self.peers.policy().is_leaf() {
            return self.adopt_view(step, space, peer, view);
        }
        if space_state.leaves.contains(peer) {
            // It asks for liveness.
            return self
                .notices
                .push(peer, Request::View { space, view: space_state.presence.view().into_reply() });
        }
        let merged = space_state.presence.merge(step.now.monotonic, peer, view);
        self.send_heartbeats(space, peer, &merged.newer);
        if let Some(view) = merged.reply {
            self.notices.push(peer, Request::View { space, view });
        }
        self.apply_corrections(step, space, peer, merged.changes);
    }

    /// Queues the heartbeats that a neighbour lacks, in place of any that are still queued.
    fn send_heartbeats(&mut self, space: SpaceId, peer: AuthorKey, newer: &[RelayedHeartbeat]) {
        self.notices.drop_heartbeats(peer, space);
        for page in newer.chunks(NOTICE_ITEMS_MAX) {
            self.notices.push(peer, heartbeats(space, page));
        }
    }

    pub(crate) fn receive_relayed_heartbeats(
        &mut self,
        step: &mut Step<'_>,
        space: SpaceId,
        peer: AuthorKey,
        relayed: Vec<RelayedHeartbeat>,
    ) {
        let Some(space_state) = self.spaces.get_mut(&space) else { return };
        let now = step.now.monotonic;
        let mut changes = Vec::new();
        if relayed.is_empty() {
            space_state.views.introductions().on_answered(peer);
        }
        pass_on(space_state, peer, &relayed, self.notices);
        for heartbeat in relayed {
            let author = heartbeat.heartbeat.author;
            changes.extend(space_state.presence.on_relayed_heartbeat(now, peer, heartbeat));
            if let Some(latest) = space_state.presence.member(author).and_then(|seen| seen.heartbeat.as_ref())
            {
                self.peers.on_discovered(
                    now,
                    self.rng,
                    author,
                    &latest.facts.addresses,
                    AddressSource::Heartbeat,
                );
            }
        }
        self.apply_corrections(step, space, peer, changes);
    }

    fn apply_corrections(
        &mut self,
        step: &mut Step<'_>,
        space: SpaceId,
        by: AuthorKey,
        changes: Vec<StateChange>,
    ) {
        // Suspicions spread in this node's next heartbeat instead.
        if changes.iter().any(|change| change.to != State::Suspect)
            && let Some(space_state) = self.spaces.get_mut(&space)
        {
            space_state.views.spread(step.now.monotonic, by);
        }
        self.member_changes(step, space, changes);
    }
}

fn heartbeats(space: SpaceId, page: &[RelayedHeartbeat]) -> Request {
    let heartbeats = page.iter().map(|RelayedHeartbeat { heartbeat, age, liveness }| {
        (heartbeat.to_bytes().into(), u64::try_from(age.as_millis()).unwrap_or(u64::MAX), *liveness)
    });
    Request::Heartbeats { space, heartbeats: heartbeats.collect() }
}

fn has_room(notices: &Outbox, peer: AuthorKey) -> bool {
    notices.queued(peer).is_some_and(|queued| queued < INTRODUCTION_BACKLOG_MAX)
}

/// Sends a neighbour this node's first heartbeat, and asks it for those that this node lacks.
fn introduce(now: Moment, space: &mut Space, peer: AuthorKey, notices: &mut Outbox, rng: &mut ChaCha8Rng) {
    if space.presence.member(peer).is_none() || !has_room(notices, peer) {
        return space.views.introductions().give_up(peer);
    }
    if let Some(own) = space.presence.introduction(now)
        && space.views.introductions().introduce_to(peer)
    {
        notices.push(peer, heartbeats(space.id, &[own]));
        // No membership view will now show that the more distant members lack it.
        space.presence.schedule_heartbeat(now, rng);
    }
    if let Some(view) = space.presence.request_unknown() {
        notices.push(peer, Request::View { space: space.id, view });
    }
}

/// Forwards news of names, versions and departures to the leaves, from which gossip will now withhold them. The other
/// neighbours get only the sender's own introduction.
fn pass_on(space: &Space, sender: AuthorKey, relayed: &[RelayedHeartbeat], notices: &mut Outbox) {
    let is_news = |it: &&RelayedHeartbeat| {
        let known = space.presence.member(it.heartbeat.author).filter(|_| it.heartbeat.space == space.id);
        known.is_some_and(|known| known.counter() < it.heartbeat.counter)
            && space.presence.changes_roster(&it.heartbeat)
    };
    let news = Vec::from_iter(relayed.iter().filter(is_news).cloned());
    if news.is_empty() {
        return;
    }
    let is_introduction = matches!(&news[..], [only] if only.heartbeat.author == sender);
    for peer in space.leaves.keys().chain(space.views.neighbours().filter(|_| is_introduction)) {
        if peer != sender && space.charter.is_member(peer) && has_room(notices, peer) {
            notices.push(peer, heartbeats(space.id, &news));
        }
    }
}
