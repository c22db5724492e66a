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
use libp2p::request_response::{Behaviour, OutboundRequestId};
use starling_crdt::id::AuthorKey;
use starling_crdt::internal::router::Packet;
use tokio::time::Instant;

use crate::network::behaviour::Protocols;
use crate::network::peer_id;
use crate::network::sync::framing::{Frame, FrameCodec};
use queue::Queue;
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
struct Sender {
    queue: Queue,
    in_flight: Option<Carrier>,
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
    queues: BTreeMap<AuthorKey, Sender>,
}

impl Pushes {
    pub(crate) fn add(&mut self, peer: AuthorKey, packet: Packet) {
        self.queues.entry(peer).or_default().queue.add(packet, Instant::now());
    }

    /// Ends the batch in flight. Returns the number of packets dropped meanwhile.
    pub(crate) fn finish(&mut self, peer: AuthorKey, carrier: Carrier) -> usize {
        let Some(sender) = self.queues.get_mut(&peer).filter(|sender| sender.in_flight == Some(carrier))
        else {
            return 0;
        };
        sender.in_flight = None;
        sender.queue.drop_bursts(Instant::now())
    }

    /// Sends the next batch, unless one is in flight.
    pub(crate) fn send_next(&mut self, protocols: &mut Protocols, peer: AuthorKey, version: Version) {
        let Some(Sender { queue, in_flight: in_flight @ None }) = self.queues.get_mut(&peer) else {
            return;
        };
        let target = peer_id::peer_id(&peer);
        // A request to a peer that is not connected would dial it.
        if queue.is_empty() || !protocols.push.inner.is_connected(&target) {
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
        *in_flight = Some(carrier);
    }

    pub(crate) fn forget(&mut self, peer: &AuthorKey) {
        self.queues.remove(peer);
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.queues.is_empty()
    }
}
