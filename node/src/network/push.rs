//! Pushes gossip to one neighbour at a time, for the spaces that `topics` keeps off gossipsub.
//!
//! Each neighbour has a bounded queue and at most one request in flight, so messages keep their order and a burst is
//! batched. A request is a series of topics, lengths and payloads, and its response is empty. Delivery is best effort.
//! Dropped messages are reported when the request in flight ends, so that the neighbour can be told to sync.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use libp2p::StreamProtocol;
use libp2p::request_response::{Behaviour, OutboundRequestId};
use starling_crdt::id::{AuthorKey, Topic};
use starling_crdt::limits::GOSSIP_BYTES_MAX;
use tokio::time::Instant;

use super::exchange::{Frame, FrameCodec};
use super::gossip::DUPLICATE_CACHE_TIME;
use super::limits::{
    PUSH_BATCH_BYTES, PUSH_QUEUE_BYTES_MAX, PUSH_SEEN_MAX, PUSH_SLOW, PUSH_SLOW_BACKLOG_BYTES_MAX,
};
use super::peer;

pub(super) const PUSH_PROTOCOL: StreamProtocol = StreamProtocol::new("/starling/push/0");

/// Bytes of a message's topic and length.
const HEADER_BYTES: usize = 36;

#[derive(Default)]
struct Queue {
    messages: VecDeque<(Topic, Arc<[u8]>)>,
    bytes: usize,
    /// The request, and when it was sent.
    in_flight: Option<(OutboundRequestId, Instant)>,
    /// Messages dropped since the last report.
    dropped: usize,
}

impl Queue {
    /// Queues a message, unless the queue is full.
    fn add(&mut self, topic: Topic, payload: &Arc<[u8]>) {
        if self.bytes < PUSH_QUEUE_BYTES_MAX {
            self.bytes += HEADER_BYTES + payload.len();
            self.messages.push_back((topic, payload.clone()));
        } else {
            self.dropped += 1;
        }
    }

    /// Drops the messages of each topic whose backlog is too long for a slow link.
    fn drop_bursts(&mut self) {
        let mut backlogs = BTreeMap::<Topic, usize>::new();
        for (topic, payload) in &self.messages {
            *backlogs.entry(*topic).or_default() += HEADER_BYTES + payload.len();
        }
        backlogs.retain(|_, bytes| *bytes <= PUSH_SLOW_BACKLOG_BYTES_MAX);
        let before = self.messages.len();
        self.messages.retain(|(topic, _)| backlogs.contains_key(topic));
        self.dropped += before - self.messages.len();
        self.bytes = backlogs.values().sum();
    }

    fn take_batch(&mut self) -> Vec<u8> {
        let mut body = Vec::new();
        while body.len() < PUSH_BATCH_BYTES
            && let Some((topic, payload)) = self.messages.pop_front()
        {
            // A payload has at most `GOSSIP_BYTES_MAX` bytes.
            let length = u32::try_from(payload.len()).unwrap_or(u32::MAX).to_be_bytes();
            [&topic.0[..], &length, &payload].into_iter().for_each(|part| body.extend_from_slice(part));
        }
        self.bytes -= body.len();
        body
    }
}

/// The messages in a request, up to the first that is malformed or too long.
pub(super) fn messages(mut body: &[u8]) -> impl Iterator<Item = (Topic, &[u8])> {
    std::iter::from_fn(move || {
        let (topic, rest) = body.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let length =
            usize::try_from(u32::from_be_bytes(*length)).ok().filter(|length| *length <= GOSSIP_BYTES_MAX)?;
        let payload;
        (payload, body) = rest.split_at_checked(length)?;
        Some((Topic(*topic), payload))
    })
}

/// Sends an empty request, outside the queue. See [`super::transfers`].
pub(super) fn send_keepalive(link: &mut Behaviour<FrameCodec>, peer: &AuthorKey) {
    let target = peer::peer_id(peer);
    if link.is_connected(&target) {
        link.send_request(&target, Frame::new(Vec::new()));
    }
}

/// The queues of the neighbours that have something to be sent, and the duplicate cache.
#[derive(Default)]
pub(super) struct Pushes {
    queues: BTreeMap<AuthorKey, Queue>,
    seen: BTreeSet<Vec<u8>>,
    seen_at: VecDeque<(Instant, Vec<u8>)>,
}

impl Pushes {
    /// Records the ID of a message that is pushed to or by this node. Returns false if it was recently.
    pub(super) fn is_new(&mut self, id: &[u8], now: Instant) -> bool {
        while let Some((at, oldest)) = self.seen_at.front()
            && (self.seen.len() >= PUSH_SEEN_MAX || now.duration_since(*at) >= DUPLICATE_CACHE_TIME)
        {
            self.seen.remove(oldest);
            self.seen_at.pop_front();
        }
        let is_new = self.seen.insert(id.to_vec());
        self.seen_at.extend(is_new.then(|| (now, id.to_vec())));
        is_new
    }

    /// Sends or queues a message.
    pub(super) fn send(
        &mut self,
        link: &mut Behaviour<FrameCodec>,
        peer: AuthorKey,
        topic: Topic,
        payload: &Arc<[u8]>,
    ) {
        let queue = self.queues.entry(peer).or_default();
        queue.add(topic, payload);
        if queue.in_flight.is_none() {
            self.send_next(link, peer);
        }
    }

    /// Handles the response to a request, or its failure. Returns the number of messages dropped meanwhile.
    pub(super) fn finish(
        &mut self,
        link: &mut Behaviour<FrameCodec>,
        peer: AuthorKey,
        request: OutboundRequestId,
    ) -> usize {
        let Some(queue) = self.queues.get_mut(&peer) else { return 0 };
        let Some((_, sent_at)) = queue.in_flight.filter(|(id, _)| *id == request) else { return 0 };
        if sent_at.elapsed() > PUSH_SLOW {
            queue.drop_bursts();
        }
        let dropped = std::mem::take(&mut queue.dropped);
        self.send_next(link, peer);
        dropped
    }

    fn send_next(&mut self, link: &mut Behaviour<FrameCodec>, peer: AuthorKey) {
        let target = peer::peer_id(&peer);
        // A request to a peer that is not connected would dial it.
        match self
            .queues
            .get_mut(&peer)
            .filter(|queue| !queue.messages.is_empty() && link.is_connected(&target))
        {
            Some(queue) => {
                queue.in_flight =
                    Some((link.send_request(&target, Frame::new(queue.take_batch())), Instant::now()))
            }
            None => self.forget(&peer),
        }
    }

    pub(super) fn forget(&mut self, peer: &AuthorKey) {
        self.queues.remove(peer);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.queues.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_drains_in_order_and_a_truncated_batch_yields_its_whole_messages() {
        let (mut queue, payload) = (Queue::default(), Arc::from([7; 1_000]));
        (0..=u8::MAX).cycle().take(5_000).for_each(|number| queue.add(Topic([number; 32]), &payload));
        let count = 5_000 - queue.dropped;
        assert_eq!(count, PUSH_QUEUE_BYTES_MAX.div_ceil(1_036));
        let first = queue.take_batch();
        assert!(
            messages(&first).zip(0..).all(|(message, number)| message == (Topic([number; 32]), &payload[..]))
        );
        for end in 0..3_000 {
            assert_eq!(messages(&first[..end]).count(), end / 1_036);
        }
        let rest =
            std::iter::repeat_with(|| messages(&queue.take_batch()).count()).take_while(|count| *count > 0);
        assert_eq!(messages(&first).count() + rest.sum::<usize>(), count);
        assert_eq!(queue.bytes, 0);
    }

    #[test]
    fn a_slow_link_loses_only_the_topic_with_a_burst() {
        let (mut queue, payload) = (Queue::default(), Arc::from([7; 1_000]));
        (0..100).for_each(|number| queue.add(Topic([u8::from(number % 50 == 0); 32]), &payload));
        queue.drop_bursts();
        assert_eq!(queue.dropped, 98);
        assert_eq!(Vec::from_iter(messages(&queue.take_batch()).map(|(topic, _)| topic.0[0])), [1, 1]);
        assert_eq!(queue.bytes, 0);
    }

    #[test]
    fn the_duplicate_cache_expires_and_is_bounded() {
        let (mut pushes, now) = (Pushes::default(), Instant::now());
        assert!(pushes.is_new(b"a", now) && !pushes.is_new(b"a", now));
        assert!(pushes.is_new(b"a", now + DUPLICATE_CACHE_TIME));
        (0..2 * PUSH_SEEN_MAX).for_each(|number| _ = pushes.is_new(&number.to_be_bytes(), now));
        assert_eq!((pushes.seen.len(), pushes.seen_at.len()), (PUSH_SEEN_MAX, PUSH_SEEN_MAX));
    }
}
