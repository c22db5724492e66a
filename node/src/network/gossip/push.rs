//! The send queues of the push protocol, which carries gossip to one neighbour at a time.
//!
//! Each neighbour has a bounded queue and at most one batch in flight, so a burst is
//! batched. Delivery is best effort. Dropped messages are reported when the batch in flight ends, so that the neighbour
//! can be told to sync.

mod queue;
mod stream;
mod wire;

use std::collections::BTreeMap;

use libp2p::StreamProtocol;
use starling_crdt::base::id::AuthorKey;
use starling_crdt::protocol::gossip::router::Packet;
use tokio::time::Instant;

use queue::Queue;
pub(crate) use stream::{PushStreams, StreamEvent};
pub(crate) use wire::{decode, decode_v0};

/// Only for 0.8.0: it sends its keepalives as requests of this protocol, and its gossip too until identify completes.
/// It sends no gossip to a peer that does not announce the protocol. This node only receives on it.
pub(crate) const PUSH_PROTOCOL: StreamProtocol = StreamProtocol::new("/starling/push/0");

#[derive(Default)]
struct Sender {
    queue: Queue,
    is_in_flight: bool,
    owes_keepalive: bool,
}

/// The queues of the neighbours that have something to be sent.
#[derive(Default)]
pub(crate) struct Pushes {
    queues: BTreeMap<AuthorKey, Sender>,
}

impl Pushes {
    pub(crate) fn add(&mut self, peer: AuthorKey, packet: Packet) {
        self.queues.entry(peer).or_default().queue.add(packet, Instant::now());
    }

    /// Makes the next batch an empty one. See [`crate::network::liveness::transfer_progress`].
    pub(crate) fn add_keepalive(&mut self, peer: AuthorKey) {
        self.queues.entry(peer).or_default().owes_keepalive = true;
    }

    /// Ends the batch in flight. Returns the number of packets dropped meanwhile.
    pub(crate) fn finish(&mut self, peer: AuthorKey) -> usize {
        let Some(sender) = self.queues.get_mut(&peer).filter(|sender| sender.is_in_flight) else {
            return 0;
        };
        sender.is_in_flight = false;
        sender.queue.drop_bursts(Instant::now())
    }

    /// Takes the next batch, unless one is in flight. It is then in flight until [`Self::finish`].
    pub(crate) fn take_batch(&mut self, peer: AuthorKey) -> Option<Vec<u8>> {
        let sender = self.queues.get_mut(&peer).filter(|sender| !sender.is_in_flight)?;
        let is_keepalive = std::mem::take(&mut sender.owes_keepalive);
        if !is_keepalive && sender.queue.is_empty() {
            self.forget(&peer);
            return None;
        }
        sender.is_in_flight = true;
        Some(if is_keepalive { Vec::new() } else { sender.queue.take_batch() })
    }

    pub(crate) fn forget(&mut self, peer: &AuthorKey) {
        self.queues.remove(peer);
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.queues.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use starling_crdt::base::id::Topic;

    use super::*;
    use crate::network::gossip::flooded;

    #[test]
    fn a_keepalive_follows_the_batch_in_flight_and_overtakes_the_queue() {
        let peer = AuthorKey([1; 32]);
        let packet = Packet::Message(flooded(Topic([7; 32]), b"hi"));
        let mut pushes = Pushes::default();
        pushes.add(peer, packet.clone());
        let batch = pushes.take_batch(peer).expect("nothing is in flight");
        pushes.add(peer, packet);
        pushes.add_keepalive(peer);
        assert_eq!(pushes.take_batch(peer), None);
        for expected in [Some(Vec::new()), Some(batch), None] {
            pushes.finish(peer);
            assert_eq!(pushes.take_batch(peer), expected);
        }
        assert!(pushes.is_idle());
    }
}
