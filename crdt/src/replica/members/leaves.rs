//! Reduces heartbeat traffic to leaves, which do not track which members are up.
//!
//! A leaf adds a *mark* to its sync greetings: a digest of its [`Roster`](crate::protocol::membership::Roster). The hub
//! then withholds the heartbeats that would not change the roster, and sends its own roster if the digests differ. A
//! second digest covers the members that have left the space.

pub(crate) mod messages;

use std::collections::BTreeMap;
use std::time::Duration;

use crate::base::id::AuthorKey;
use crate::base::time::Moment;
use crate::protocol::membership::{Fingerprints, Heartbeat, Presence, interval_for};

/// Interval at which a hub's own heartbeats reach its leaves if they report no change.
const UNCHANGED_SPACING: Duration = Duration::from_secs(10 * 60);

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
