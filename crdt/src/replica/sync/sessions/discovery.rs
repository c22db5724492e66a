//! Finds the spaces that a peer shares with this node, without naming the others to it.
//!
//! A node greets a peer in the spaces of which it knows the peer to be a member. Hosts that approved their own joins do
//! not know that of each other, so a node also *probes*: it greets in other spaces, under tags that only a holder of the
//! space recognises. A node with few spaces always probes. One with many probes only peers that also have many, once
//! for each connection. A node that recognises a probe introduces itself in that space.
//!
//! An *introduction* is a push of the statements that prove this node's own join.

use std::collections::{BTreeMap, BTreeSet};

use super::Sessions;
use super::greetings::greetings_for;
use super::peer::Peer;
use crate::base::id::{AuthorKey, SpaceId};
use crate::base::limits::{SPACES_MAX, SPACES_PER_PEER_BASE};
use crate::protocol::sync::{Greeting, greeting_tag};
use crate::replica::state::space::Space;
use crate::replica::state::spaces::Spaces;

/// Most spaces of a node that probes every peer in every session.
pub(crate) const FEW_SPACES_MAX: usize = 8;

/// Ends the `Hello` of a node with more spaces than that.
const HAS_MANY: Greeting = Greeting { tag: *b"many-spaces\0\0\0\0\0", statements: [0; 8], items: 0 };

/// The peer's spaces, as far as one connection has revealed them.
#[derive(Default)]
pub(crate) struct Discovery {
    /// Number of spaces of which the peer is a member.
    pub(super) memberships: usize,
    /// The spaces that the peer has probed for.
    pub(super) named: BTreeSet<SpaceId>,
    /// Tags in its last `Hello` that no space had. One may be added later.
    unknown_tags: Vec<[u8; 16]>,
    has_many: bool,
    /// True if this node dialled the peer only because it is on the local network.
    is_stranger: bool,
    /// The spaces that this node has probed for, if both have many.
    pub(super) probed: BTreeSet<SpaceId>,
}

impl Discovery {
    /// An estimate of the number of spaces that the peer shares.
    pub(crate) fn shared(&self) -> usize {
        self.memberships.max(self.named.len())
    }

    /// Returns true if the peer shares more spaces than the limits for one peer allow for.
    pub(crate) fn is_hub(&self) -> bool {
        self.shared() > SPACES_PER_PEER_BASE
    }
}

impl Peer {
    /// Returns true if this node may name a space to the peer, although the peer is not a known member of it.
    pub(super) fn may_learn_of(&self, spaces: &Spaces, space: SpaceId) -> bool {
        // A peer that was dialled without being a member is a seed, or was found through one.
        let is_seed = spaces.len() <= FEW_SPACES_MAX && !self.member && !self.inbound;
        // Any host on the local network may dial in. It probes for its spaces, unless it has many.
        let is_only_space = spaces.len() == 1 && (!self.inbound || self.discovery.has_many);
        ((is_only_space || is_seed) && !self.discovery.is_stranger) || self.discovery.named.contains(&space)
    }

    /// Returns true unless the peer is known to have only other spaces.
    pub(super) fn may_hold(&self, key: AuthorKey, spaces: &Spaces, space: &Space) -> bool {
        spaces.len() <= FEW_SPACES_MAX
            || !self.member
            || self.discovery.has_many
            || self.discovery.named.contains(&space.id)
            || space.charter.is_member(key)
    }
}

/// The greetings of a received `Hello`, by tag.
pub(crate) type Tagged = BTreeMap<[u8; 16], Greeting>;

/// Indexes a `Hello`. It has up to four greetings for each space.
pub(crate) fn tagged(greetings: &[Greeting]) -> Tagged {
    greetings.iter().take(4 * SPACES_MAX + 1).map(|greeting| (greeting.tag, *greeting)).collect()
}

impl Sessions<'_> {
    /// Keeps this node from naming any space to a peer that has not probed for it.
    pub(crate) fn mark_stranger(&mut self, key: AuthorKey) {
        self.state.peers.entry(key).and_modify(|peer| peer.discovery.is_stranger = true);
    }

    /// Finds the spaces in a peer's `Hello`. It takes at most one hash for each space that this node holds.
    pub(crate) fn recognise(&self, key: AuthorKey, tagged: &Tagged) -> BTreeMap<SpaceId, Greeting> {
        let own = self.own_key();
        let mut found = BTreeMap::new();
        let expected = tagged.len() - usize::from(tagged.contains_key(&HAS_MANY.tag));
        // Most greetings are for spaces of which the peer is a known member.
        for is_member in [true, false] {
            if found.len() < expected {
                let spaces = self.spaces().values().filter(|space| space.charter.is_member(key) == is_member);
                found.extend(
                    spaces.filter_map(|space| {
                        Some((space.id, *tagged.get(&greeting_tag(space.id, key, own))?))
                    }),
                );
            }
        }
        found
    }

    /// Records the probes in a peer's request, and schedules a session if they call for an introduction.
    pub(crate) fn on_hello(&mut self, key: AuthorKey, tagged: &Tagged, found: &BTreeMap<SpaceId, Greeting>) {
        let spaces = self.spaces();
        let Some(Peer { discovery, lacking, introduced, .. }) = self.state.peers.get_mut(&key) else {
            return;
        };
        lacking.retain(|space| !found.contains_key(space));
        let before = discovery.named.len();
        discovery.named.extend(found.keys().filter(|space| spaces.shared_with(key, **space).is_none()));
        let known = BTreeSet::from_iter(found.values().map(|greeting| greeting.tag).chain([HAS_MANY.tag]));
        discovery.unknown_tags =
            tagged.keys().filter(|tag| !known.contains(*tag)).take(SPACES_PER_PEER_BASE).copied().collect();
        let has_many = tagged.contains_key(&HAS_MANY.tag);
        let must_probe = !std::mem::replace(&mut discovery.has_many, has_many) && has_many;
        let awaits_introduction = || {
            introduced.is_empty()
                && spaces
                    .values()
                    .any(|space| !space.charter.is_member(key) && space.charter.has_bootstrap_secret())
        };
        // A session is needed to probe a peer that turns out to have many spaces, or to answer a new probe. A node with
        // one space needs it only if it has yet to introduce itself.
        if (must_probe && (spaces.len() > FEW_SPACES_MAX || (spaces.len() == 1 && awaits_introduction())))
            || (discovery.named.len() > before && (spaces.len() > 1 || awaits_introduction()))
        {
            self.sync_soon(self.context.now, key);
        }
    }

    /// Returns the peers that may hold a space. It matches the space against their earlier probes, since it may be new.
    pub(crate) fn possible_holders(&mut self, id: SpaceId) -> Vec<AuthorKey> {
        let spaces = self.spaces();
        let own = self.own_key();
        let Some(space) = spaces.get(&id) else { return Vec::new() };
        let holders = self.state.peers.iter_mut().filter_map(|(key, peer)| {
            let Discovery { unknown_tags, named, .. } = &mut peer.discovery;
            if !unknown_tags.is_empty() && unknown_tags.contains(&greeting_tag(id, *key, own)) {
                named.insert(id);
            }
            peer.may_hold(*key, spaces, space).then_some(*key)
        });
        holders.collect()
    }

    /// Builds the greetings that open a session.
    pub(super) fn hello(&mut self, key: AuthorKey) -> Vec<Greeting> {
        let spaces = self.spaces();
        let own = self.own_key();
        let is_leaf = self.state.is_leaf;
        let Some(Peer { discovery, .. }) =
            self.state.peers.get_mut(&key).filter(|_| spaces.len() > FEW_SPACES_MAX)
        else {
            return greetings_for(own, key, spaces.values(), is_leaf);
        };
        let greeted = spaces.values().filter(|space| {
            space.charter.is_member(key)
                || discovery.named.contains(&space.id)
                || (discovery.has_many && space.charter.is_member(own) && discovery.probed.insert(space.id))
        });
        let mut greetings = greetings_for(own, key, greeted, is_leaf);
        greetings.push(HAS_MANY);
        greetings
    }
}
