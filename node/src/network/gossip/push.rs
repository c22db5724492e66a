//! The send queues of the push protocol, which carries gossip to one neighbour at a time.
//!
//! Each neighbour has a bounded queue and at most one batch in flight, so messages keep their order and a burst is
//! batched. Delivery is best effort. Dropped messages are reported when the batch in flight ends, so that the neighbour
//! can be told to sync.

mod stream;
mod wire;

use std::collections::{BTreeMap, VecDeque};

use libp2p::StreamProtocol;
use libp2p::request_response::{Behaviour, OutboundRequestId};
use starling_crdt::id::{AuthorKey, Topic};
use starling_crdt::internal::router::Packet;
use tokio::time::Instant;

use crate::network::behaviour::Protocols;
use crate::network::limits::{
    PUSH_BATCH_BYTES, PUSH_QUEUE_BYTES_MAX, PUSH_SLOW, PUSH_SLOW_BACKLOG_BYTES_MAX,
};
use crate::network::peer_id;
use crate::network::sync::framing::{Frame, FrameCodec};
pub(crate) use stream::{PushStreams, STREAM_PROTOCOL, StreamEvent};
pub(crate) use wire::Version;

pub(crate) const PUSH_PROTOCOL: StreamProtocol = StreamProtocol::new("/starling/push/0");

/// The carrier of a batch in flight.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Carrier {
    Request(OutboundRequestId),
    Stream,
}

#[derive(Default)]
struct Queue {
    packets: VecDeque<Packet>,
    bytes: usize,
    /// The batch, and when it was sent.
    in_flight: Option<(Carrier, Instant)>,
    /// Packets dropped since the last report.
    dropped: usize,
}

/// Estimated size of a queued packet.
fn bytes_of(packet: &Packet) -> usize {
    size_of::<Packet>()
        + match packet {
            Packet::Message(message) => message.payload.len(),
            Packet::Control(control) => 16 * (control.have.len() + control.want.len() + control.eager.len()),
        }
}

fn topic_of(packet: &Packet) -> Option<Topic> {
    if let Packet::Message(message) = packet { Some(message.topic) } else { None }
}

impl Queue {
    /// Queues a packet, unless the queue is full.
    fn add(&mut self, packet: Packet) {
        if self.bytes < PUSH_QUEUE_BYTES_MAX {
            self.bytes += bytes_of(&packet);
            self.packets.push_back(packet);
        } else {
            self.dropped += 1;
        }
    }

    /// Drops the packets of each topic whose backlog is too long for a slow link. Control packets count as one topic.
    fn drop_bursts(&mut self) {
        let mut backlogs = BTreeMap::<Option<Topic>, usize>::new();
        for packet in &self.packets {
            *backlogs.entry(topic_of(packet)).or_default() += bytes_of(packet);
        }
        backlogs.retain(|_, bytes| *bytes <= PUSH_SLOW_BACKLOG_BYTES_MAX);
        let before = self.packets.len();
        self.packets.retain(|packet| backlogs.contains_key(&topic_of(packet)));
        self.dropped += before - self.packets.len();
        self.bytes = backlogs.values().sum();
    }

    fn take_batch(&mut self, version: Version) -> Vec<u8> {
        let mut batch = Vec::new();
        while batch.len() < PUSH_BATCH_BYTES
            && let Some(packet) = self.packets.pop_front()
        {
            self.bytes -= bytes_of(&packet);
            version.encode(packet, &mut batch);
        }
        batch
    }
}

/// Sends an empty request, outside the queue. See [`crate::network::liveness::transfer_progress`].
pub(crate) fn send_keepalive(link: &mut Behaviour<FrameCodec>, peer: &AuthorKey) {
    let target = peer_id::peer_id(peer);
    if link.is_connected(&target) {
        link.send_request(&target, Frame::new(Vec::new()));
    }
}

/// The queues of the neighbours that have something to be sent.
#[derive(Default)]
pub(crate) struct Pushes {
    queues: BTreeMap<AuthorKey, Queue>,
}

impl Pushes {
    pub(crate) fn add(&mut self, peer: AuthorKey, packet: Packet) {
        self.queues.entry(peer).or_default().add(packet);
    }

    /// Ends the batch in flight. Returns the number of packets dropped meanwhile.
    pub(crate) fn finish(&mut self, peer: AuthorKey, carrier: Carrier) -> usize {
        let Some(queue) = self.queues.get_mut(&peer) else { return 0 };
        let Some((_, sent_at)) = queue.in_flight.take_if(|(sent_by, _)| *sent_by == carrier) else {
            return 0;
        };
        if sent_at.elapsed() > PUSH_SLOW {
            queue.drop_bursts();
        }
        std::mem::take(&mut queue.dropped)
    }

    /// Sends the next batch, unless one is in flight.
    pub(crate) fn send_next(&mut self, protocols: &mut Protocols, peer: AuthorKey, version: Version) {
        let Some(queue) = self.queues.get_mut(&peer).filter(|queue| queue.in_flight.is_none()) else {
            return;
        };
        let target = peer_id::peer_id(&peer);
        // A request to a peer that is not connected would dial it.
        if queue.packets.is_empty() || !protocols.push.inner.is_connected(&target) {
            return self.forget(&peer);
        }
        let carrier = match protocols.push_streams.inner.as_mut().filter(|_| version == Version::V1) {
            Some(streams) => {
                streams.send(target, queue.take_batch(Version::V1));
                Carrier::Stream
            }
            None => {
                let request = Frame::new(queue.take_batch(Version::V0));
                Carrier::Request(protocols.push.inner.send_request(&target, request))
            }
        };
        queue.in_flight = Some((carrier, Instant::now()));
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
    use super::*;
    use crate::network::gossip::flooded;

    fn packet(topic: u8) -> Packet {
        Packet::Message(flooded(Topic([topic; 32]), &[7; 1_000]))
    }

    fn take(queue: &mut Queue, version: Version) -> Vec<Packet> {
        version.decode(&queue.take_batch(version)).collect()
    }

    #[test]
    fn a_full_queue_drains_in_order() {
        for version in [Version::V0, Version::V1] {
            let mut queue = Queue::default();
            let packets = (0..=u8::MAX).cycle().map(packet);
            packets.clone().take(5_000).for_each(|packet| queue.add(packet));
            let count = 5_000 - queue.dropped;
            assert_eq!(count, PUSH_QUEUE_BYTES_MAX.div_ceil(bytes_of(&packet(0))));
            let batches =
                std::iter::repeat_with(|| take(&mut queue, version)).take_while(|batch| !batch.is_empty());
            assert!(batches.flatten().eq(packets.take(count)));
            assert_eq!(queue.bytes, 0);
        }
    }

    #[test]
    fn a_truncated_batch_yields_its_whole_messages() {
        let mut queue = Queue::default();
        (0..3).for_each(|topic| queue.add(packet(topic)));
        let batch = queue.take_batch(Version::V0);
        for end in 0..3_000 {
            assert_eq!(Version::V0.decode(&batch[..end]).count(), end / 1_036);
        }
    }

    #[test]
    fn a_slow_link_loses_only_the_topic_with_a_burst() {
        let mut queue = Queue::default();
        (0..100).for_each(|number| queue.add(packet(u8::from(number % 50 == 0))));
        queue.drop_bursts();
        assert_eq!(queue.dropped, 98);
        assert_eq!(take(&mut queue, Version::V1), [packet(1), packet(1)]);
        assert_eq!(queue.bytes, 0);
    }
}
