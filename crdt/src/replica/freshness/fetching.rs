//! Tells leaves that this node has just started, and may still be fetching what it missed from other non-leaves.
//!
//! Its claim is that of a current node meanwhile, so that restarted nodes do not wait for each other. This is another
//! extra greeting, which only a leaf's readiness check heeds.

use std::collections::BTreeSet;

use super::check::CONNECT_TIME;
use crate::base::codec::Signable;
use crate::base::id::AuthorKey;
use crate::base::time::Moment;
use crate::protocol::sync::Greeting;
use crate::replica::interface::check::{ALONE_TIME, CATCH_UP_TIME_MAX};
use crate::replica::state::space::Space;
use crate::replica::sync::sessions::Connected;
use crate::replica::sync::sessions::discovery::Tagged;

#[derive(Default)]
pub(super) struct Fetching {
    started: Moment,
    /// The last time at which a connected non-leaf had not finished a sync.
    owed_at: Moment,
    /// The non-leaves that have finished one.
    synced: BTreeSet<AuthorKey>,
}

impl Fetching {
    pub(super) fn new(now: Moment) -> Self {
        Self { started: now, owed_at: now, synced: BTreeSet::new() }
    }

    fn is_over(&self, now: Moment) -> bool {
        now.since(self.started) >= CATCH_UP_TIME_MAX
    }

    pub(super) fn on_synced(&mut self, now: Moment, peer: AuthorKey) {
        if !self.is_over(now) {
            self.synced.insert(peer);
        }
    }
}

fn is_owed(space: &Space, peers: &Connected) -> bool {
    let is_source = |key: &AuthorKey| {
        peers.get(key).is_some_and(|peer| !peer.lacking.contains(&space.id)) && !space.leaves.contains(*key)
    };
    let members = space.presence.members().filter(|(_, seen)| !seen.has_left_space());
    members.map(|(key, _)| key).filter(is_source).any(|key| !space.freshness.fetching.synced.contains(&key))
}

pub(super) fn tick(now: Moment, space: &mut Space, peers: &Connected) {
    if !space.freshness.fetching.is_over(now) && is_owed(space, peers) {
        space.freshness.fetching.owed_at = now;
    }
}

/// The extra greeting for `peer`, beside the one with this `tag`.
pub(crate) fn greeting(
    now: Moment,
    space: &Space,
    peers: &Connected,
    peer: AuthorKey,
    tag: [u8; 16],
) -> Option<Greeting> {
    let fetching = &space.freshness.fetching;
    let timeouts = if fetching.synced.is_empty() { ALONE_TIME } else { CONNECT_TIME };
    let may_connect = || {
        now.since(fetching.owed_at) < timeouts
            && space.presence.members().any(|(key, seen)| !peers.contains_key(&key) && !seen.has_left_space())
    };
    let is_fetching =
        space.leaves.contains(peer) && !fetching.is_over(now) && (is_owed(space, peers) || may_connect());
    is_fetching.then(|| Greeting { tag: fetching_tag(tag), statements: [0; 8], items: 0 })
}

/// Returns true if a peer says so for the space with this greeting `tag`.
pub(crate) fn is_fetching(greetings: &Tagged, tag: [u8; 16]) -> bool {
    greetings.contains_key(&fetching_tag(tag))
}

fn fetching_tag(tag: [u8; 16]) -> [u8; 16] {
    let hash = Signable::new("starling/fetching").bytes(&tag).hash();
    std::array::from_fn(|at| hash[at])
}
