//! The bounded queue of gossip for one neighbour. Urgent packets overtake bulk data, and each priority keeps its order.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use starling_crdt::base::id::Topic;
use starling_crdt::protocol::gossip::router::{Packet, Priority};
use tokio::time::Instant;

use super::wire;
use crate::network::limits::{
    PUSH_BULK_DELAY_MAX, PUSH_QUEUE_BYTES_MAX, PUSH_SLOW_BACKLOG_BYTES_MAX, PUSH_STREAM_BATCH_BYTES,
    PUSH_URGENT_DELAY_MAX,
};

#[derive(Default)]
pub(super) struct Queue {
    urgent: Backlog,
    bulk: Backlog,
    /// Packets that found no room since the last report.
    dropped: usize,
}

impl Queue {
    /// Queues a packet, unless the backlog of its priority is full.
    pub(super) fn add(&mut self, packet: Packet, now: Instant) {
        let is_urgent = match &packet {
            Packet::Message(message) => message.priority == Priority::Urgent,
            Packet::Control(control) => !control.want.is_empty() || !control.eager.is_empty(),
        };
        let backlog = if is_urgent { &mut self.urgent } else { &mut self.bulk };
        if backlog.bytes < PUSH_QUEUE_BYTES_MAX {
            backlog.bytes += bytes_of(&packet);
            backlog.packets.push_back((now, packet));
        } else {
            self.dropped += 1;
        }
    }

    /// Drops the bursts that have waited too long. Returns the number of all packets dropped since the last call.
    pub(super) fn drop_bursts(&mut self, now: Instant) -> usize {
        self.urgent.drop_bursts(now, PUSH_URGENT_DELAY_MAX)
            + self.bulk.drop_bursts(now, PUSH_BULK_DELAY_MAX)
            + std::mem::take(&mut self.dropped)
    }

    /// Encodes the next batch. Its last quarter is for bulk data, so that urgent packets cannot starve that.
    pub(super) fn take_batch(&mut self) -> Vec<u8> {
        let size = PUSH_STREAM_BATCH_BYTES;
        let mut batch = Vec::new();
        self.urgent.fill(&mut batch, size - size / 4);
        self.bulk.fill(&mut batch, size);
        batch
    }

    pub(super) fn is_empty(&self) -> bool {
        self.urgent.packets.is_empty() && self.bulk.packets.is_empty()
    }
}

/// The packets of one priority, each with the time at which it was queued.
#[derive(Default)]
struct Backlog {
    packets: VecDeque<(Instant, Packet)>,
    bytes: usize,
}

impl Backlog {
    /// Drops each topic with a long backlog, if a packet has waited for `delay_max`. Control packets count as one topic.
    fn drop_bursts(&mut self, now: Instant, delay_max: Duration) -> usize {
        if self.packets.front().is_none_or(|(queued_at, _)| now < *queued_at + delay_max) {
            return 0;
        }
        let mut backlogs = BTreeMap::<Option<Topic>, usize>::new();
        for (_, packet) in &self.packets {
            *backlogs.entry(topic_of(packet)).or_default() += bytes_of(packet);
        }
        backlogs.retain(|_, bytes| *bytes <= PUSH_SLOW_BACKLOG_BYTES_MAX);
        let before = self.packets.len();
        self.packets.retain(|(_, packet)| backlogs.contains_key(&topic_of(packet)));
        self.bytes = backlogs.values().sum();
        before - self.packets.len()
    }

    fn fill(&mut self, batch: &mut Vec<u8>, size: usize) {
        while batch.len() < size
            && let Some((_, packet)) = self.packets.pop_front()
        {
            self.bytes -= bytes_of(&packet);
            wire::encode(packet, batch);
        }
    }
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

#[cfg(test)]
mod tests {
    use starling_crdt::protocol::gossip::router::Message;

    use super::*;
    use crate::network::gossip::flooded;

    fn packet(topic: u8) -> Packet {
        Packet::Message(flooded(Topic([topic; 32]), &[7; 1_000]))
    }

    fn take(queue: &mut Queue) -> Vec<Packet> {
        wire::decode(&queue.take_batch()).collect()
    }

    #[test]
    fn a_full_queue_drains_in_order() {
        let mut queue = Queue::default();
        let packets = (0..=u8::MAX).cycle().map(packet);
        packets.clone().take(5_000).for_each(|packet| queue.add(packet, Instant::now()));
        let count = 5_000 - queue.dropped;
        assert_eq!(count, PUSH_QUEUE_BYTES_MAX.div_ceil(bytes_of(&packet(0))));
        let batches = std::iter::repeat_with(|| take(&mut queue)).take_while(|batch| !batch.is_empty());
        assert!(batches.flatten().eq(packets.take(count)));
        assert_eq!(queue.bulk.bytes, 0);
    }

    #[test]
    fn a_slow_link_loses_only_the_topic_with_a_burst() {
        let mut queue = Queue::default();
        (0..100).for_each(|number| queue.add(packet(u8::from(number % 50 == 0)), Instant::now()));
        assert_eq!(queue.drop_bursts(Instant::now() + PUSH_BULK_DELAY_MAX), 98);
        assert_eq!(take(&mut queue), [packet(1), packet(1)]);
        assert_eq!(queue.bulk.bytes, 0);
    }

    fn urgent() -> Packet {
        Packet::Message(Message { priority: Priority::Urgent, ..flooded(Topic([9; 32]), &[7; 1_000]) })
    }

    #[test]
    fn urgent_packets_overtake_a_full_queue_and_outlast_its_burst() {
        let mut queue = Queue::default();
        let now = Instant::now();
        (0..5_000).for_each(|_| queue.add(packet(0), now));
        (0..100).for_each(|_| queue.add(urgent(), now));
        let batch = take(&mut queue);
        assert_eq!(batch.first(), Some(&packet(9)));
        assert_eq!(batch.last(), Some(&packet(0)), "bulk data keeps a share");
        let waiting = queue.urgent.packets.len();
        queue.drop_bursts(now + PUSH_BULK_DELAY_MAX);
        assert!(queue.bulk.packets.is_empty());
        assert_eq!(queue.drop_bursts(now + PUSH_URGENT_DELAY_MAX), waiting);
    }

    #[test]
    fn urgent_packets_are_bounded_too() {
        let mut queue = Queue::default();
        (0..5_000).for_each(|_| queue.add(urgent(), Instant::now()));
        assert_eq!(queue.urgent.packets.len(), PUSH_QUEUE_BYTES_MAX.div_ceil(bytes_of(&urgent())));
    }
}
