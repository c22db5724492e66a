//! Reduces heartbeat traffic to leaves, which do not track which members are up.
//!
//! A leaf adds a *mark* to its sync greetings: a digest of its [`Roster`](crate::protocol::membership::Roster). The hub
//! then withholds the heartbeats that would not change the roster, and sends its own roster if the digests differ. A
//! second digest covers the members that have left the space.

use std::collections::BTreeMap;
use std::time::Duration;

use super::heartbeats::Membership;
use crate::base::codec::Signable;
use crate::base::id::{AuthorKey, SpaceId};
use crate::base::time::Moment;
use crate::protocol::membership::{Fingerprints, Heartbeat, Presence, Roster, View, interval_for};
use crate::protocol::sync::Greeting;
use crate::protocol::sync::Request;
use crate::replica::state::space::Space;
use crate::replica::state::step::Step;
use crate::replica::sync::sessions::discovery::Tagged;

/// Interval at which a hub's own heartbeats reach its leaves if they report no change.
const UNCHANGED_SPACING: Duration = Duration::from_secs(10 * 60);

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

/// The connected leaves of one space.
#[derive(Default)]
pub(crate) struct LeafNeighbours {
    neighbours: BTreeMap<AuthorKey, Corrected>,
    /// The time and fingerprints of the last heartbeat of this node that they were sent.
    last_sent: Option<(Moment, Fingerprints)>,
}

/// Both nodes' digests at the time when a leaf was last sent a correction, which is not repeated.
#[derive(Default)]
struct Corrected {
    roster: Option<[u64; 2]>,
    departures: Option<[[u8; 8]; 2]>,
}

impl LeafNeighbours {
    pub(crate) fn contains(&self, peer: AuthorKey) -> bool {
        self.neighbours.contains_key(&peer)
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = AuthorKey> {
        self.neighbours.keys().copied()
    }

    pub(super) fn on_peer_down(&mut self, peer: AuthorKey) {
        self.neighbours.remove(&peer);
    }

    /// The neighbours that a heartbeat is not about. One that it reports lost must refute that, and one whose key signed
    /// it has a duplicate.
    fn unconcerned(&self, heartbeat: &Heartbeat) -> Vec<AuthorKey> {
        let is_named =
            |key: AuthorKey| heartbeat.author == key || heartbeat.lost.iter().any(|lost| lost.author == key);
        self.keys().filter(|key| !is_named(*key)).collect()
    }

    /// The neighbours that are not sent another member's heartbeat. Call it before the heartbeat is applied.
    pub(crate) fn withheld_from(&self, presence: &Presence, heartbeat: &Heartbeat) -> Vec<AuthorKey> {
        if self.neighbours.is_empty() || presence.changes_roster(heartbeat) {
            return Vec::new();
        }
        self.unconcerned(heartbeat)
    }

    /// The neighbours that are not sent this node's own heartbeat. A hub sends one whenever any of its connections
    /// breaks.
    pub(super) fn own_withheld_from(
        &mut self,
        now: Moment,
        heartbeat: &Heartbeat,
        members: usize,
    ) -> Vec<AuthorKey> {
        let holdings = (heartbeat.facts.statements, heartbeat.facts.documents);
        let is_due = self.last_sent.is_none_or(|(at, sent)| {
            now.since(at) >= if sent == holdings { UNCHANGED_SPACING } else { interval_for(members) / 2 }
        });
        if is_due || heartbeat.leaving {
            self.last_sent = Some((now, holdings));
            return Vec::new();
        }
        self.unconcerned(heartbeat)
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
    pub(super) fn adopt_view(&mut self, step: &mut Step<'_>, space: SpaceId, hub: AuthorKey, view: &View) {
        let Some(held) = self.spaces.get_mut(&space) else { return };
        let changes = held.presence.adopt_liveness(step.now.monotonic, hub, view);
        if let Some(view) = held.presence.request_departures(view) {
            self.notices.push(hub, Request::View { space, view });
        }
        self.member_changes(step, space, changes);
    }
}
