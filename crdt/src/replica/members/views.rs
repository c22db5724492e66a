//! Exchanges membership views with neighbours and notifies them of fetched changes, so that both spread quickly after a
//! partition heals or a node restarts.
//!
//! A *membership view* is one node's list of member states, unrelated to a document's view. Its receiver merges it, and
//! replies with the heartbeats that it has newer versions of.

pub(crate) mod schedule;

use super::heartbeats::Membership;
use crate::connect::AddressSource;
use crate::exchange::notice::{NOTICE_ITEMS_MAX, Notice};
use crate::id::{AuthorKey, SpaceId};
use crate::presence::{Hearsay, State, StateChange, View};
use crate::replica::state::step::Step;
use crate::time::Moment;

impl Membership<'_> {
    pub(crate) fn send_membership_views(&mut self, step: &Step<'_>) {
        self.spaces.each_awake(|space| {
            if let Some(neighbours) = space.views.take_fetched(step.now.monotonic) {
                let all = neighbours.into_iter().chain(space.leaves.keys());
                for peer in all.filter(|peer| space.charter.is_member(*peer)) {
                    self.notices.push(peer, Notice::Fetched(space.id, space.progress()));
                }
            }
            let due = space.views.take_due(step.now.monotonic, self.rng, &space.presence);
            let due = due.filter(|_| !self.peers.policy().is_leaf());
            if let Some(peer) = due.filter(|peer| space.charter.is_member(*peer)) {
                self.notices.push(peer, Notice::View { space: space.id, view: space.presence.view() });
            }
        });
    }

    /// Tells a neighbour the progress of the spaces that it shares, so that it syncs if it lacks changes.
    pub(crate) fn report_progress(&mut self, peer: AuthorKey) {
        for space in self.spaces.values().filter(|space| space.charter.is_member(peer)) {
            self.notices.push(peer, Notice::Fetched(space.id, space.progress()));
        }
    }

    /// Records that a neighbour has accepted this node as a member. A leaf sends no membership view by which
    /// the neighbour could notice a missed heartbeat, so it sends one on each connection.
    pub(crate) fn on_accepted(&mut self, now: Moment, space: SpaceId, peer: AuthorKey) {
        if let Some(held) = self.spaces.get_mut(&space).filter(|held| !held.leaves.contains(peer))
            && held.views.on_greeting(now, peer)
            && self.peers.policy().is_leaf()
        {
            held.presence.speak_soon(now, self.rng);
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
        if self.peers.policy().is_leaf() {
            return self.adopt_view(step, space, peer, view);
        }
        if space_state.leaves.contains(peer) {
            return self.answer_leaf(step.now.monotonic, space, peer, view);
        }
        let merged = space_state.presence.merge(step.now.monotonic, peer, view);
        self.send_heartbeats(space, peer, &merged.newer);
        if let Some(view) = merged.reply {
            self.notices.push(peer, Notice::View { space, view });
        }
        self.apply_corrections(step, space, peer, merged.changes);
    }

    /// Queues the heartbeats that a neighbour lacks, in place of any that are still queued.
    pub(super) fn send_heartbeats(&mut self, space: SpaceId, peer: AuthorKey, newer: &[Hearsay]) {
        self.notices.drop_heartbeats(peer, space);
        for page in newer.chunks(NOTICE_ITEMS_MAX) {
            let heartbeats = page.iter().map(|Hearsay { beacon, age, liveness }| {
                (beacon.to_bytes().into(), u64::try_from(age.as_millis()).unwrap_or(u64::MAX), *liveness)
            });
            self.notices.push(peer, Notice::Heartbeats { space, heartbeats: heartbeats.collect() });
        }
    }

    pub(crate) fn receive_relayed_heartbeats(
        &mut self,
        step: &mut Step<'_>,
        space: SpaceId,
        peer: AuthorKey,
        relayed: Vec<Hearsay>,
    ) {
        let Some(space_state) = self.spaces.get_mut(&space) else { return };
        let now = step.now.monotonic;
        let mut changes = Vec::new();
        for heartbeat in relayed {
            let author = heartbeat.beacon.author;
            changes.extend(space_state.presence.on_relayed_heartbeat(now, peer, heartbeat));
            if let Some(latest) = space_state.presence.member(author).and_then(|seen| seen.beacon.as_ref()) {
                self.peers.on_discovered(
                    now,
                    self.rng,
                    author,
                    &latest.facts.addresses,
                    AddressSource::Beacon,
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
