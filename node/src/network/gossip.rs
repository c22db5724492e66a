//! Gossip: broadcast to the members of a space, by Starling's push protocol.
//!
//! Messages are anonymous, and the core validates each one before it is forwarded. Oversized messages and messages on
//! topics that this node does not hold are dropped. Delivery is best effort; anti-entropy recovers losses.

pub(super) mod direct_only;
pub(super) mod push;
pub(super) mod routing;
pub(super) mod validation_quota;

use sha2::{Digest, Sha256};
use starling_crdt::base::id::Topic;
use starling_crdt::protocol::gossip::router::{Message, MessageId, Mode, Priority, TreeId};

/// The start of the SHA-256 of the topic, in hexadecimal, and the payload. The ID must not come from a field that the
/// sender chooses, or one message could displace another in every cache.
fn id_of(topic: Topic, payload: &[u8]) -> MessageId {
    let hash = Sha256::new().chain_update(topic.to_string()).chain_update(payload).finalize();
    MessageId(u64::from_be_bytes(std::array::from_fn(|at| hash[at])))
}

/// A message for the router that follows no tree.
pub(crate) fn flooded(topic: Topic, payload: &[u8]) -> Message {
    Message {
        id: id_of(topic, payload),
        topic,
        tree: TreeId::default(),
        mode: Mode::Flood,
        payload: payload.into(),
        priority: Priority::Bulk,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_identifier_covers_topic_and_payload() {
        let id = id_of(Topic([1; 32]), b"a");
        assert_eq!(id, id_of(Topic([1; 32]), b"a"));
        assert_ne!(id, id_of(Topic([1; 32]), b"b"));
        assert_ne!(id, id_of(Topic([2; 32]), b"a"));
    }
}
