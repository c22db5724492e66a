//! The messages between a leaf and its hub: the mark in its greeting, and the views that it is sent.

use crate::base::codec::Signable;
use crate::base::id::{AuthorKey, SpaceId};
use crate::protocol::membership::{Roster, View};
use crate::protocol::sync::{Greeting, Request};
use crate::replica::members::heartbeats::Membership;
use crate::replica::state::space::Space;
use crate::replica::state::step::Step;
use crate::replica::sync::sessions::discovery::Tagged;

fn mark_tag(tag: [u8; 16]) -> [u8; 16] {
    let hash = Signable::new("starling/metered").bytes(&tag).hash();
    std::array::from_fn(|at| hash[at])
}

/// The extra greeting by which the leaf `own` marks the greeting with this `tag`.
pub(crate) fn mark(tag: [u8; 16], space: &Space, own: AuthorKey) -> Greeting {
    Greeting {
        tag: mark_tag(tag),
        statements: space.presence.departures_digest(),
        items: space.presence.roster_digest(own),
    }
}

impl Membership<'_> {
    /// Handles the mark of a leaf's greeting, if it has one.
    pub(crate) fn on_mark(&mut self, space: SpaceId, peer: AuthorKey, greeting: &Greeting, all: &Tagged) {
        let Some(theirs) = all.get(&mark_tag(greeting.tag)) else { return };
        let Some(held) = self.spaces.get_mut(&space).filter(|held| held.charter.is_member(peer)) else {
            return;
        };
        let sent = held.leaves.neighbours.entry(peer).or_default();
        // With different charters the rosters differ anyway. The peer greets again once it has the statements.
        if self.peers.policy().is_leaf() || greeting.statements != held.charter.fingerprint() {
            return;
        }
        let roster = [held.presence.roster_digest(peer), theirs.items];
        if roster[0] != roster[1] && sent.roster.replace(roster) != Some(roster) {
            self.notices.push(peer, Request::Roster(space, held.presence.roster()));
        }
        let departures = [held.presence.departures_digest(), theirs.statements];
        if departures[0] != departures[1] && sent.departures.replace(departures) != Some(departures) {
            self.notices.push(peer, Request::View { space, view: held.presence.view().into_reply() });
        }
    }

    pub(crate) fn receive_roster(&mut self, space: SpaceId, hub: AuthorKey, roster: &Roster) {
        if let Some(view) = self.spaces.get(&space).and_then(|held| held.presence.request_differing(roster)) {
            self.notices.push(hub, Request::View { space, view });
        }
    }

    /// Asks a hub which members are up. The hubs take turns, because one may be silent.
    pub(crate) fn request_liveness(&mut self, space: SpaceId, turn: usize) {
        let Some(held) = self.spaces.get(&space) else { return };
        let members = held.presence.members().map(|(key, _)| key);
        let hubs = members.filter(|key| held.presence.is_connected(*key) && !held.leaves.contains(*key));
        let hubs = Vec::from_iter(hubs);
        if let Some(at) = turn.checked_rem(hubs.len()) {
            self.notices.push(hubs[at], Request::View { space, view: held.presence.request_liveness() });
        }
    }

    /// Handles a hub's membership view on a leaf.
    pub(in crate::replica::members) fn adopt_view(
        &mut self,
        step: &mut Step<'_>,
        space: SpaceId,
        hub: AuthorKey,
        view: &View,
    ) {
        let Some(held) = self.spaces.get_mut(&space) else { return };
        let changes = held.presence.adopt_liveness(step.now.monotonic, hub, view);
        if let Some(view) = held.presence.request_departures(view) {
            self.notices.push(hub, Request::View { space, view });
        }
        self.member_changes(step, space, changes);
    }
}
