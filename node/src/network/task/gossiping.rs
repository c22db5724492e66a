//! Publishes, receives and forwards gossip.
//!
//! `Topics` chooses the recipients, and the core's `Router` drops duplicates and decides which recipients get only the
//! message's ID.
//!
//! A received message is forwarded only after the driver has validated it and returned a verdict.

use std::time::Duration;

use libp2p::PeerId;
use libp2p::request_response::{self, Message};
use starling_crdt::base::id::{AuthorKey, Topic};
use starling_crdt::base::time::Moment;
use starling_crdt::protocol::gossip::router::{self, LinkStats, Packet, Routing, TreeId};
use tokio::time::Instant;

use super::SwarmTask;
use crate::network::command::{MessageToken, Verdict};
use crate::network::directory::record_key;
use crate::network::event::Event;
use crate::network::gossip::flooded;
use crate::network::gossip::push::{StreamEvent, decode, decode_v0};
use crate::network::peer_id;
use crate::network::sync::framing::Frame;

impl SwarmTask {
    /// Takes the driver's latest list of members.
    pub(super) fn take_topic_members(&mut self) {
        let updates = self.queue.members.take_by_topic();
        if let Some(members) = updates.lists {
            self.topics.set_members(members);
        }
        for ((topic, key), is_member) in updates.keys {
            self.topics.set_member(topic, key, is_member);
        }
    }

    /// Updates the topics registered for peer discovery, if the spaces, members or neighbours have changed.
    pub(super) fn choose_topics(&mut self) {
        let Some((old, new)) = self.topics.choose() else { return };
        for topic in old.difference(new) {
            self.agenda.remove_topic(topic);
            self.swarm.behaviour_mut().directory.0.stop_providing(&record_key(topic));
        }
        new.difference(&old).for_each(|topic| self.agenda.add_topic(*topic, Instant::now()));
    }

    /// The recipients of a published or forwarded message, without those in `except`, which is sorted.
    fn recipients(&self, topic: &Topic, except: &[AuthorKey]) -> Vec<AuthorKey> {
        self.topics.recipients(topic).filter(|peer| except.binary_search(peer).is_err()).collect()
    }

    pub(super) fn publish(&mut self, topic: Topic, payload: &[u8], routing: Routing, except: &[AuthorKey]) {
        let recipients = self.recipients(&topic, except);
        if recipients.is_empty() {
            return self.counters.published_to_nobody.increment();
        }
        let Routing { mode, priority } = routing;
        let message =
            router::Message { tree: TreeId::of(self.own, topic), mode, priority, ..flooded(topic, payload) };
        if !self.router.receive(self.now(), self.own, &message) {
            return self.counters.published_again.increment();
        }
        self.router.forward(self.now(), message, &recipients);
        self.send_routed();
        self.counters.published.increment();
    }

    fn now(&self) -> Moment {
        Moment(0) + self.started.elapsed()
    }

    pub(super) fn router_due(&self) -> Option<Instant> {
        Some(self.started + Duration::from_micros(self.router.next_tick()?.0))
    }

    pub(super) fn tick_router(&mut self) {
        self.router.tick(self.now(), |peer| {
            let links =
                self.connections_by_peer.get(&peer).into_iter().flatten().filter(|link| !link.relayed);
            LinkStats {
                received: links.clone().map(|link| link.bytes.received()).sum(),
                round_trip: links.filter_map(|link| link.round_trip_min).min().unwrap_or_default(),
            }
        });
        self.send_routed();
    }

    fn send_routed(&mut self) {
        for (peer, packet) in self.router.take_output() {
            self.pushes.add(peer, packet);
            self.push_next(peer);
        }
    }

    /// Sends a peer its next batch, unless one is in flight.
    pub(super) fn push_next(&mut self, peer: AuthorKey) {
        let target = peer_id::peer_id(&peer);
        let streams = &mut self.swarm.behaviour_mut().push_streams;
        if !streams.is_connected(&target) {
            self.pushes.forget(&peer);
        } else if let Some(batch) = self.pushes.take_batch(peer) {
            streams.inner.send(target, batch);
        }
    }

    fn finish_push(&mut self, peer: AuthorKey) {
        let dropped = self.pushes.finish(peer);
        self.push_next(peer);
        if dropped > 0 {
            self.slow_peer(peer, dropped);
        }
    }

    fn slow_peer(&mut self, peer: AuthorKey, messages: usize) {
        self.counters.slow_peers.increment();
        self.outbox.send_best_effort(Event::SlowPeer { peer, messages });
    }

    pub(super) fn apply_verdict(&mut self, token: MessageToken, verdict: Verdict) {
        let MessageToken { from, message, withheld_from } = token;
        self.pending_gossip.release(&from, &message.topic);
        if verdict != Verdict::Accept {
            return;
        }
        let mut recipients = self.recipients(&message.topic, &withheld_from);
        recipients.retain(|peer| *peer != from);
        // A leaf does not carry gossip from one of its hubs to another. Its hubs are the peers that it dialled, and
        // `relays` has an address only for those.
        let is_hub = |peer: &AuthorKey| self.relays.address(&peer_id::peer_id(peer)).is_some();
        if self.link.is_leaf && is_hub(&from) {
            recipients.retain(|peer| !is_hub(peer));
        }
        self.router.forward(self.now(), message, &recipients);
        self.send_routed();
    }

    /// Only for 0.8.0: receives the batches that it sends as requests.
    pub(super) fn handle_push_event(&mut self, event: request_response::Event<Frame, Frame>) {
        let request_response::Event::Message {
            peer, message: Message::Request { request, channel, .. }, ..
        } = event
        else {
            return;
        };
        // An error means that the peer has disconnected.
        self.swarm.behaviour_mut().push.inner.send_response(channel, Frame::new(Vec::new())).ok();
        let (Some(from), Frame::Whole(batch, _reservation)) = (peer_id::author_key(&peer), request) else {
            return;
        };
        if batch.is_empty() {
            self.transfers.on_keepalive(from, Instant::now());
        }
        self.receive_packets(from, decode_v0(&batch));
    }

    pub(super) fn handle_stream_event(&mut self, peer: &PeerId, event: StreamEvent) {
        let Some(peer) = peer_id::author_key(peer) else { return };
        match event {
            StreamEvent::Received(batch) if batch.is_empty() => {
                self.transfers.on_keepalive(peer, Instant::now())
            }
            StreamEvent::Received(batch) => self.receive_packets(peer, decode(&batch)),
            StreamEvent::Sent => self.finish_push(peer),
            StreamEvent::Failed => {
                self.slow_peer(peer, 1);
                self.finish_push(peer);
            }
        }
    }

    fn receive_packets(&mut self, from: AuthorKey, packets: impl Iterator<Item = Packet>) {
        for packet in packets {
            match packet {
                Packet::Control(control) => self.router.on_control(self.now(), from, &control),
                Packet::Message(message) if self.topics.holds(&message.topic) => self.deliver(from, message),
                Packet::Message(_) => {}
            }
        }
        self.send_routed();
    }

    /// Delivers a message to the driver, unless it is a duplicate, or the driver's queue or the peer's share is full.
    fn deliver(&mut self, from: AuthorKey, message: router::Message) {
        if !self.router.receive(self.now(), from, &message) {
            return;
        }
        let topic = message.topic;
        let payload = message.payload.to_vec();
        let message = MessageToken { from, message, withheld_from: Vec::new() };
        let is_delivered = self.pending_gossip.has_capacity(&from, &topic)
            && self.outbox.offer(Event::Gossip { topic, from, message, payload });
        if is_delivered {
            self.pending_gossip.add(from, topic);
            self.counters.gossip_delivered.increment();
        } else {
            self.counters.gossip_no_room.increment();
        }
    }
}
