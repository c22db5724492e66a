//! Quotas for gossip messages awaiting validation, by forwarding peer and topic.
//!
//! Each peer has a fixed quota, plus a reserve for topics on which it has few pending messages. A peer that floods one
//! space can therefore still deliver writes in a quiet one.

use std::collections::BTreeMap;

use starling_crdt::base::id::{AuthorKey, Topic};

use crate::network::limits::{
    GOSSIP_PENDING_PER_PEER_MAX, GOSSIP_PENDING_QUIET_TOPIC_MAX, GOSSIP_PENDING_RESERVED,
};

/// Counts of messages awaiting a verdict.
#[derive(Debug, Default)]
pub(crate) struct PendingGossip(BTreeMap<AuthorKey, BTreeMap<Topic, usize>>);

impl PendingGossip {
    /// Returns true if `peer` has quota for another message on `topic`.
    pub(crate) fn has_capacity(&self, peer: &AuthorKey, topic: &Topic) -> bool {
        let Some(waiting) = self.0.get(peer) else { return true };
        let is_quiet_topic = waiting.get(topic).is_none_or(|count| *count < GOSSIP_PENDING_QUIET_TOPIC_MAX);
        let reserved = if is_quiet_topic { GOSSIP_PENDING_RESERVED } else { 0 };
        waiting.values().sum::<usize>() < GOSSIP_PENDING_PER_PEER_MAX + reserved
    }

    /// Counts a message that awaits a verdict.
    pub(crate) fn add(&mut self, peer: AuthorKey, topic: Topic) {
        *self.0.entry(peer).or_default().entry(topic).or_default() += 1;
    }

    /// Releases a message's quota after its verdict. The peer may have disconnected.
    pub(crate) fn release(&mut self, peer: &AuthorKey, topic: &Topic) {
        let Some(waiting) = self.0.get_mut(peer) else { return };
        if let Some(count) = waiting.get_mut(topic) {
            *count -= 1;
            if *count == 0 {
                waiting.remove(topic);
            }
        }
    }

    /// Clears the counts of a disconnected peer.
    pub(crate) fn forget(&mut self, peer: &AuthorKey) {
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
    fn flood(pending_gossip: &mut PendingGossip, topic: Topic) -> usize {
        let mut count = 0;
        while pending_gossip.has_capacity(&PEER, &topic) {
            pending_gossip.add(PEER, topic);
            count += 1;
        }
        count
    }

    #[test]
    fn a_flooded_topic_leaves_quota_for_a_quiet_one() {
        let mut pending_gossip = PendingGossip::default();
        assert_eq!(flood(&mut pending_gossip, FLOODED), GOSSIP_PENDING_PER_PEER_MAX);
        assert_eq!(flood(&mut pending_gossip, QUIET), GOSSIP_PENDING_QUIET_TOPIC_MAX);
        pending_gossip.release(&PEER, &QUIET);
        assert!(pending_gossip.has_capacity(&PEER, &QUIET) && !pending_gossip.has_capacity(&PEER, &FLOODED));
        assert!(
            pending_gossip.has_capacity(&AuthorKey([2; 32]), &FLOODED),
            "others have shares of their own"
        );
    }

    #[test]
    fn all_topics_of_a_peer_stay_within_its_share() {
        let mut pending_gossip = PendingGossip::default();
        let all: usize = (0..100).map(|topic| flood(&mut pending_gossip, Topic([topic; 32]))).sum();
        assert_eq!(all, GOSSIP_PENDING_PER_PEER_MAX + GOSSIP_PENDING_RESERVED);
        pending_gossip.forget(&PEER);
        pending_gossip.release(&PEER, &FLOODED);
        assert!(pending_gossip.0.is_empty() && pending_gossip.has_capacity(&PEER, &FLOODED));
    }
}
