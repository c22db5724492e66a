//! Quotas for gossip messages awaiting validation, by forwarding peer and topic.
//!
//! Each peer has a fixed quota, plus a reserve for topics on which it has few pending messages. A peer that floods one
//! space can therefore still deliver writes in a quiet one.

use std::collections::BTreeMap;

use starling_crdt::id::{AuthorKey, Topic};

use super::limits::{GOSSIP_UNJUDGED_LITTLE, GOSSIP_UNJUDGED_PER_PEER_MAX, GOSSIP_UNJUDGED_RESERVED};

/// Counts of messages awaiting a verdict.
#[derive(Debug, Default)]
pub(super) struct Unjudged(BTreeMap<AuthorKey, BTreeMap<Topic, usize>>);

impl Unjudged {
    /// Returns true if `peer` has quota for another message on `topic`.
    pub(super) fn has_room(&self, peer: &AuthorKey, topic: &Topic) -> bool {
        let Some(waiting) = self.0.get(peer) else { return true };
        let is_little = waiting.get(topic).is_none_or(|count| *count < GOSSIP_UNJUDGED_LITTLE);
        let reserved = if is_little { GOSSIP_UNJUDGED_RESERVED } else { 0 };
        waiting.values().sum::<usize>() < GOSSIP_UNJUDGED_PER_PEER_MAX + reserved
    }

    /// Counts a message that awaits a verdict.
    pub(super) fn add(&mut self, peer: AuthorKey, topic: Topic) {
        *self.0.entry(peer).or_default().entry(topic).or_default() += 1;
    }

    /// Releases a message's quota after its verdict. The peer may have disconnected.
    pub(super) fn judged(&mut self, peer: &AuthorKey, topic: &Topic) {
        let Some(waiting) = self.0.get_mut(peer) else { return };
        if let Some(count) = waiting.get_mut(topic) {
            *count -= 1;
            if *count == 0 {
                waiting.remove(topic);
            }
        }
    }

    /// Clears the counts of a disconnected peer.
    pub(super) fn forget(&mut self, peer: &AuthorKey) {
        self.0.remove(peer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: AuthorKey = AuthorKey([1; 32]);
    const FLOODED: Topic = Topic([1; 32]);
    const QUIET: Topic = Topic([2; 32]);

    /// Adds messages until the quota is full, and returns their number.
    fn flood(unjudged: &mut Unjudged, topic: Topic) -> usize {
        let mut count = 0;
        while unjudged.has_room(&PEER, &topic) {
            unjudged.add(PEER, topic);
            count += 1;
        }
        count
    }

    #[test]
    fn what_a_peer_floods_leaves_room_for_what_it_writes_elsewhere() {
        let mut unjudged = Unjudged::default();
        assert_eq!(flood(&mut unjudged, FLOODED), GOSSIP_UNJUDGED_PER_PEER_MAX);
        assert_eq!(flood(&mut unjudged, QUIET), GOSSIP_UNJUDGED_LITTLE);
        unjudged.judged(&PEER, &QUIET);
        assert!(unjudged.has_room(&PEER, &QUIET) && !unjudged.has_room(&PEER, &FLOODED));
        assert!(unjudged.has_room(&AuthorKey([2; 32]), &FLOODED), "others have shares of their own");
    }

    #[test]
    fn all_topics_of_a_peer_stay_within_its_share() {
        let mut unjudged = Unjudged::default();
        let all: usize = (0..100).map(|topic| flood(&mut unjudged, Topic([topic; 32]))).sum();
        assert_eq!(all, GOSSIP_UNJUDGED_PER_PEER_MAX + GOSSIP_UNJUDGED_RESERVED);
        unjudged.forget(&PEER);
        unjudged.judged(&PEER, &FLOODED);
        assert!(unjudged.0.is_empty() && unjudged.has_room(&PEER, &FLOODED));
    }
}
