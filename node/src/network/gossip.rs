//! Gossip: broadcast to the members of a space, by Starling's push protocol or by libp2p's gossipsub.
//!
//! This file configures gossipsub, which announces subscriptions and carries messages to neighbours before release 0.5.
//! Messages are anonymous, and the core validates each one before it is forwarded.
//!
//! A message's ID is the hash of its topic and payload. Oversized messages and messages on unsubscribed topics are
//! dropped before they are stored. Delivery is best effort; anti-entropy recovers losses.

pub(super) mod direct_only;
pub(super) mod push;
pub(super) mod routing;
pub(super) mod validation_quota;

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, RwLock};
use std::time::Duration;

use libp2p::PeerId;
use libp2p::gossipsub::{
    AllowAllSubscriptionFilter, Behaviour, ConfigBuilder, DataTransform, MaxCountSubscriptionFilter, Message,
    MessageAcceptance, MessageAuthenticity, MessageId, PeerScoreParams, PeerScoreThresholds, RawMessage,
    TopicHash, ValidationMode,
};
use sha2::{Digest, Sha256};
use starling_crdt::id::Topic;
use starling_crdt::internal::router::{self, DUPLICATE_CACHE_TIME, Mode, Priority, TreeId};
use starling_crdt::internal::unpoisoned;
use starling_crdt::limits::GOSSIP_BYTES_MAX;

use super::limits::{
    GOSSIP_CONTROL_BYTES_MAX, GOSSIP_CONTROL_IDS_MAX, GOSSIP_QUEUE_MESSAGES_MAX, TOPICS_MAX,
};
use super::members::Members;
use super::{NetworkError, Patience};

/// gossipsub applies this limit to its whole read buffer, which may hold up to 8 KiB of the next frame after a complete
/// one. The margin above the largest payload covers that and the frame's own fields.
const TRANSMIT_BYTES_MAX: usize = GOSSIP_BYTES_MAX + 16 * 1024;
/// Minimum message size for which IDONTWANT is sent to the other mesh peers on arrival, before validation. IDONTWANT
/// takes about 45 bytes, and the smallest message, a heartbeat, over 300. Without it, each node in a small fleet
/// receives every message from every neighbour.
const IDONTWANT_BYTES_MIN: usize = 128;
/// The score of a neighbour that is sent nothing by gossipsub. Its own messages are still accepted.
const BYPASSED_SCORE: f64 = -1.0;

/// gossipsub with the filters below.
pub(crate) type Gossip = Behaviour<SubscribedOnly, MaxCountSubscriptionFilter<AllowAllSubscriptionFilter>>;

/// Converts `topic` to gossipsub's topic hash.
pub(crate) fn topic_hash(topic: &Topic) -> TopicHash {
    TopicHash::from_raw(topic.to_string())
}

/// SHA-256 of the topic and payload. The ID must not come from a field that the sender chooses, or one message could
/// displace another in every cache.
pub(crate) fn id_of(topic: &TopicHash, payload: &[u8]) -> MessageId {
    let mut hash = Sha256::new();
    hash.update(topic.as_str());
    hash.update(payload);
    MessageId::new(hash.finalize().as_slice())
}

/// A message for the router that follows no tree, as one from an older neighbour.
pub(crate) fn flooded(topic: Topic, payload: &[u8]) -> router::Message {
    let hash = id_of(&topic_hash(&topic), payload).0;
    let id = router::MessageId(u64::from_be_bytes(std::array::from_fn(|at| hash[at])));
    router::Message {
        id,
        topic,
        tree: TreeId::default(),
        mode: Mode::Flood,
        payload: payload.into(),
        priority: Priority::Bulk,
    }
}

fn message_id(message: &Message) -> MessageId {
    id_of(&message.topic, &message.data)
}

/// The subscribed topics, shared with the inbound filter.
#[derive(Debug, Clone, Default)]
pub(crate) struct SubscribedTopics(Arc<RwLock<BTreeSet<TopicHash>>>);

impl SubscribedTopics {
    pub(crate) fn insert(&self, topic: TopicHash) {
        unpoisoned(self.0.write()).insert(topic);
    }

    pub(crate) fn remove(&self, topic: &TopicHash) {
        let mut topics = unpoisoned(self.0.write());
        topics.remove(topic);
    }

    fn contains(&self, topic: &TopicHash) -> bool {
        let topics = unpoisoned(self.0.read());
        topics.contains(topic)
    }
}

/// The first filter for inbound messages. Without it, gossipsub would cache any peer's messages on unsubscribed topics
/// for several heartbeats, without validation.
#[derive(Debug)]
pub(crate) struct SubscribedOnly(SubscribedTopics);

impl DataTransform for SubscribedOnly {
    fn inbound_transform(&self, message: RawMessage) -> Result<Message, io::Error> {
        if message.data.len() > GOSSIP_BYTES_MAX {
            return Err(io::Error::other("exceeds the gossip size limit"));
        }
        if !self.0.contains(&message.topic) {
            return Err(io::Error::other("on a topic this node does not follow"));
        }
        Ok(Message {
            source: message.source,
            data: message.data,
            sequence_number: message.sequence_number,
            topic: message.topic,
        })
    }

    fn outbound_transform(&self, _: &TopicHash, data: Vec<u8>) -> Result<Vec<u8>, io::Error> {
        Ok(data)
    }
}

/// Builds the gossipsub behaviour.
///
/// The mesh size is 6 (5 to 12), so two to seven nodes form a full mesh and 500 nodes are four hops apart. A mesh below
/// its lower bound grafts a new subscriber immediately, so two new nodes need not wait for a gossipsub heartbeat. A
/// publisher sends to every subscribed neighbour, in the mesh or not. No timer delays a publish or a forward.
pub(crate) fn gossip(subscribed: SubscribedTopics, timeouts: Patience) -> Result<Gossip, NetworkError> {
    let fail = |reason: String| NetworkError::Build { part: "gossipsub", reason };
    let config = ConfigBuilder::default()
        .validation_mode(ValidationMode::Anonymous)
        .validate_messages()
        .message_id_fn(message_id)
        .max_transmit_size(TRANSMIT_BYTES_MAX)
        .duplicate_cache_time(DUPLICATE_CACHE_TIME)
        .heartbeat_initial_delay(Duration::from_millis(100))
        .heartbeat_interval(Duration::from_secs(1))
        .mesh_n(6)
        .mesh_n_low(5)
        .mesh_n_high(12)
        .mesh_outbound_min(2)
        .flood_publish(true)
        // A message stays queued for a slow peer for as long as the connection timeout.
        .forward_queue_duration(timeouts.silence_max)
        .publish_queue_duration(timeouts.silence_max)
        .idontwant_message_size_threshold(IDONTWANT_BYTES_MIN)
        .connection_handler_queue_len(GOSSIP_QUEUE_MESSAGES_MAX)
        .max_control_messages_sent(GOSSIP_CONTROL_IDS_MAX)
        .max_control_message_size(GOSSIP_CONTROL_BYTES_MAX)
        .build()
        .map_err(|error| fail(error.to_string()))?;
    let filter = MaxCountSubscriptionFilter {
        filter: AllowAllSubscriptionFilter {},
        max_subscribed_topics: TOPICS_MAX,
        max_subscriptions_per_request: TOPICS_MAX,
    };
    let mut gossip = Behaviour::new_with_subscription_filter_and_transform(
        MessageAuthenticity::Anonymous,
        config,
        filter,
        SubscribedOnly(subscribed),
    )
    .map_err(|error| fail(error.to_owned()))?;
    // Only `set_bypassed` affects a score.
    let weights = PeerScoreParams {
        app_specific_weight: 1.0,
        ip_colocation_factor_weight: 0.0,
        behaviour_penalty_weight: 0.0,
        slow_peer_weight: 0.0,
        retain_score: Duration::ZERO,
        ..PeerScoreParams::default()
    };
    let thresholds = PeerScoreThresholds {
        gossip_threshold: 0.0,
        publish_threshold: 0.0,
        opportunistic_graft_threshold: 0.0,
        ..PeerScoreThresholds::default()
    };
    gossip.with_peer_score(weights, thresholds).map_err(fail)?;
    Ok(gossip)
}

/// Sets whether gossipsub sends a neighbour no messages. A score is its only way to leave out a subscriber.
pub(crate) fn set_bypassed(gossip: &mut Gossip, peer: &PeerId, is_bypassed: bool) {
    gossip.set_application_score(peer, if is_bypassed { BYPASSED_SCORE } else { 0.0 });
}

/// Accepts a message and forwards it to the mesh and to every connected member that is not bypassed. Returns false if
/// it has expired.
///
/// The mesh alone would leave out most of a hub's leaves. Members are explicit peers only during this call, because
/// gossipsub redials permanent explicit peers, never offers them missed messages, and logs a warning for each of their
/// grafts.
pub(crate) fn accept(gossip: &mut Gossip, members: &Members, id: &MessageId, from: &PeerId) -> bool {
    let connected = gossip
        .peer_protocol()
        .map(|(peer, _)| *peer)
        .filter(|peer| gossip.peer_score(peer).is_none_or(|score| score >= 0.0));
    let explicit: Vec<PeerId> = connected.filter(|peer| members.contains(peer)).collect();
    explicit.iter().for_each(|peer| gossip.add_explicit_peer(peer));
    let in_time = gossip.report_message_validation_result(id, from, MessageAcceptance::Accept);
    explicit.iter().for_each(|peer| gossip.remove_explicit_peer(peer));
    in_time
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(topic: u8, data: &[u8]) -> Message {
        let topic = topic_hash(&Topic([topic; 32]));
        Message { source: None, data: data.to_vec(), sequence_number: None, topic }
    }

    #[test]
    fn the_identifier_covers_topic_and_payload() {
        let id = message_id(&message(1, b"a"));
        assert_eq!(id, message_id(&message(1, b"a")));
        assert_ne!(id, message_id(&message(1, b"b")));
        assert_ne!(id, message_id(&message(2, b"a")));
        assert_eq!(id.0.len(), 32);
    }

    #[test]
    fn the_filter_drops_unsubscribed_and_oversized_messages() {
        let subscribed = SubscribedTopics::default();
        let gate = SubscribedOnly(subscribed.clone());
        let topic = topic_hash(&Topic([1; 32]));
        let raw = |bytes: usize| RawMessage {
            source: None,
            data: vec![0; bytes],
            sequence_number: None,
            topic: topic.clone(),
            signature: None,
            key: None,
            validated: false,
        };
        assert!(gate.inbound_transform(raw(1)).is_err());
        subscribed.insert(topic.clone());
        assert!(gate.inbound_transform(raw(GOSSIP_BYTES_MAX)).is_ok());
        assert!(gate.inbound_transform(raw(GOSSIP_BYTES_MAX + 1)).is_err());
        subscribed.remove(&topic);
        assert!(gate.inbound_transform(raw(1)).is_err());
    }
}
