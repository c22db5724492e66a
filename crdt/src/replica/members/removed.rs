//! Ends the connections to nodes that were removed, and are members of none of this node's spaces.
//!
//! Each side first pushes the proof of the removal, because two admins that revoke each other need both. The removed node
//! is not blocked, so a later grant reaches it, but both sides redial with a backoff. A proof can be as long as the
//! charter, so it is pushed on a later connection only if it may be news.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::base::backoff::Backoff;
use crate::base::id::AuthorKey;
use crate::base::time::Moment;
use crate::protocol::connect::RETRY_MAX;
use crate::replica::interface::output::Output;
use crate::replica::state::space::Space;
use crate::replica::state::spaces::Spaces;
use crate::replica::state::step::Step;
use crate::replica::sync::sessions::Connected;
use crate::replica::sync::sessions::peer::Peer;

/// Time that a removed node gets to push its proof, or the next page of it.
const PUSH_TIME: Duration = Duration::from_secs(5);
/// Time after which it is disconnected in any case.
const SYNC_TIME_MAX: Duration = Duration::from_secs(5 * 60);
const REDIAL: Backoff = Backoff::new(Duration::from_secs(2), RETRY_MAX);
/// Most peers whose exchanges are counted. Any other gets the proof on each connection.
const COUNTED_PEERS_MAX: usize = 4_096;

#[derive(Default)]
pub(crate) struct RemovedPeers {
    connected: BTreeMap<AuthorKey, Exchange>,
    /// For each peer, the connections that have ended after this node's proof.
    exchanges: BTreeMap<AuthorKey, u32>,
    /// Those of them that have had the proof since the last removal.
    informed: BTreeSet<AuthorKey>,
}

struct Exchange {
    check_at: Moment,
    deadline: Moment,
}

impl RemovedPeers {
    pub(crate) fn is_connected(&self, peer: AuthorKey) -> bool {
        self.connected.contains_key(&peer)
    }

    pub(crate) fn count_others(&self, peers: &Connected) -> usize {
        peers.len().saturating_sub(self.connected.len())
    }

    pub(crate) fn has_proof(&self, peer: AuthorKey) -> bool {
        self.informed.contains(&peer)
    }

    /// Takes the number of spaces of which a connected peer is a member.
    pub(crate) fn set_memberships(&mut self, now: Moment, spaces: &Spaces, peer: AuthorKey, count: usize) {
        if count == 0 && spaces.values().any(|space| space.charter.is_removed(peer)) {
            let exchange = Exchange { check_at: now + PUSH_TIME, deadline: now + SYNC_TIME_MAX };
            self.connected.entry(peer).or_insert(exchange);
        } else {
            self.connected.remove(&peer);
        }
    }

    pub(crate) fn on_removal(&mut self) {
        self.informed.clear();
    }

    /// Records a push of statements, after which the peer may send more from `next` on.
    pub(crate) fn on_push(&mut self, next: Moment, peer: AuthorKey) {
        if let Some(exchange) = self.connected.get_mut(&peer) {
            exchange.check_at = exchange.deadline.min(next + PUSH_TIME);
        }
    }

    /// Returns the pause before the next dial, if a removal of either side left the connection without a use.
    pub(crate) fn on_peer_down(
        &mut self,
        spaces: &Spaces,
        own: AuthorKey,
        key: AuthorKey,
        peer: &Peer,
    ) -> Option<Duration> {
        self.connected.remove(&key);
        let is_shared = |space: &Space| space.charter.is_member(own) && space.charter.is_member(key);
        let mut with_proof =
            spaces.values().filter(|space| removed_side(space, own, key).is_some()).peekable();
        if spaces.values().any(is_shared) || with_proof.peek().is_none() {
            self.exchanges.remove(&key);
            self.informed.remove(&key);
            return None;
        }
        if self.exchanges.len() >= COUNTED_PEERS_MAX && !self.exchanges.contains_key(&key) {
            return Some(RETRY_MAX);
        }
        if with_proof.all(|space| peer.has_pushed(space.id)) {
            self.informed.insert(key);
        }
        let count = self.exchanges.entry(key).or_default();
        *count = count.saturating_add(1);
        Some(REDIAL.delay(*count - 1))
    }

    /// Disconnects the peers whose exchange has ended.
    pub(crate) fn tick(&mut self, step: &mut Step<'_>, spaces: &Spaces, peers: &Connected) {
        let now = step.now.monotonic;
        for (key, exchange) in self.connected.iter_mut().filter(|(_, exchange)| exchange.check_at <= now) {
            let mut removed_from = spaces.values().filter(|space| space.charter.is_removed(*key));
            let has_proof =
                peers.get(key).is_some_and(|peer| removed_from.all(|space| peer.has_pushed(space.id)));
            if has_proof || now >= exchange.deadline {
                step.outputs.push(Output::Disconnect { peer: *key, reason: "revoked" });
            }
            exchange.check_at = now + PUSH_TIME;
        }
    }

    pub(crate) fn wakeup(&self) -> Option<Moment> {
        self.connected.values().map(|exchange| exchange.check_at).min()
    }
}

/// The key whose removal this node proves to a peer: the peer's, or its own if the peer is a member.
pub(crate) fn removed_side(space: &Space, own: AuthorKey, peer: AuthorKey) -> Option<AuthorKey> {
    let key = if space.charter.is_member(peer) { own } else { peer };
    space.charter.is_removed(key).then_some(key)
}
