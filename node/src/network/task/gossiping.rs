//! Publishes, receives and forwards gossip, by gossipsub and by push.
//!
//! *Push* is Starling's own protocol, which sends to one neighbour at a time: by requests in version 0, and on a stream
//! in version 1. gossipsub *bypasses* (sends no messages to) neighbours with version 1. `topics` chooses the recipients
//! and their protocol, and `router` drops duplicates and decides which recipients of a push get only the message's ID.
//!
//! A received message is forwarded only after the driver has validated it and returned a *verdict*.

use std::time::Duration;

use libp2p::PeerId;
use libp2p::gossipsub::{self, IdentTopic, MessageAcceptance, MessageId, PublishError, TopicHash};
use libp2p::request_response::{self, Message, OutboundFailure};
use starling_crdt::id::{AuthorKey, Topic};
use starling_crdt::internal::router::{self, LinkStats, Packet, Routing, TreeId};
use starling_crdt::time::Moment;
use tokio::time::Instant;

use super::SwarmTask;
use crate::network::command::{MessageToken, Verdict};
use crate::network::directory::record_key;
use crate::network::event::Event;
use crate::network::gossip::push::{Carrier, StreamEvent, Version};
use crate::network::gossip::{accept, flooded, id_of, set_bypassed, topic_hash};
use crate::network::peer_id;
use crate::network::sync::framing::Frame;

/// Removes the peers in `except`, which is sorted.
fn withhold(recipients: &mut Vec<AuthorKey>, except: &[AuthorKey]) {
    recipients.retain(|peer| except.binary_search(peer).is_err());
}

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

    /// Updates the subscriptions and the topics registered for peer discovery, if the spaces, members or neighbours
    /// have changed.
    pub(super) fn choose_topics(&mut self) {
        let Some((old, new)) = self.topics.choose() else { return };
        let protocols = self.swarm.behaviour_mut();
        for topic in old.subscribed.difference(&new.subscribed) {
            self.subscribed.remove(&topic_hash(topic));
            protocols.gossip.inner.unsubscribe(&IdentTopic::new(topic.to_string()));
        }
        for topic in new.subscribed.difference(&old.subscribed) {
            self.subscribed.insert(topic_hash(topic));
            if let Err(error) = protocols.gossip.inner.subscribe(&IdentTopic::new(topic.to_string())) {
                tracing::warn!(event = "subscribe_failed", %topic, ?error, "cannot subscribe to a gossip topic");
            }
        }
        for topic in old.listed.difference(&new.listed) {
            self.agenda.remove_topic(topic);
            protocols.directory.0.stop_providing(&record_key(topic));
        }
        new.listed.difference(&old.listed).for_each(|topic| self.agenda.add_topic(*topic, Instant::now()));
        if new.unserved > old.unserved && old.unserved == 0 {
            tracing::warn!(
                event = "too_many_topics",
                "too many gossip topics; in some spaces, the writes of members on a release before 0.3.0 arrive by anti-entropy only"
            );
        }
    }

    pub(super) fn set_push_version(&mut self, peer: AuthorKey, version: Version) {
        self.topics.set_version(peer, version);
        set_bypassed(
            &mut self.swarm.behaviour_mut().gossip.inner,
            &peer_id::peer_id(&peer),
            version == Version::V1,
        );
    }

    pub(super) fn publish(&mut self, topic: Topic, payload: Vec<u8>, routing: Routing, except: &[AuthorKey]) {
        let mut route = self.topics.route(&topic, None);
        withhold(&mut route.pushed_to, except);
        let is_pushed = !route.pushed_to.is_empty();
        if !is_pushed && !route.uses_gossipsub {
            return self.counters.published_to_nobody.increment();
        }
        let Routing { mode, priority } = routing;
        let message =
            router::Message { tree: TreeId::of(self.own, topic), mode, priority, ..flooded(topic, &payload) };
        if !self.router.receive(self.now(), self.own, &message) {
            return self.counters.published_again.increment();
        }
        self.router.forward(self.now(), message, &route.pushed_to);
        self.send_routed();
        let published = match route.uses_gossipsub {
            true => self.swarm.behaviour_mut().gossip.inner.publish(topic_hash(&topic), payload).map(drop),
            false => Err(PublishError::NoPeersSubscribedToTopic),
        };
        let counters = &self.counters;
        match published {
            Ok(()) => counters.published.increment(),
            Err(PublishError::NoPeersSubscribedToTopic) if is_pushed => counters.published.increment(),
            // Missing subscribers and duplicates are normal in a small fleet.
            Err(PublishError::NoPeersSubscribedToTopic) => counters.published_to_nobody.increment(),
            Err(PublishError::Duplicate) => counters.published_again.increment(),
            // Also reported as `SlowPeer`. Anti-entropy delivers the change.
            Err(PublishError::AllQueuesFull(_)) => counters.publish_no_room.increment(),
            Err(error) => {
                tracing::error!(event = "publish_failed", %error, "gossipsub refused a payload within its limits")
            }
        }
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
            self.pushes.send_next(self.swarm.behaviour_mut(), peer, self.topics.version(&peer));
        }
    }

    fn finish_push(&mut self, peer: AuthorKey, carrier: Carrier) {
        let dropped = self.pushes.finish(peer, carrier);
        self.pushes.send_next(self.swarm.behaviour_mut(), peer, self.topics.version(&peer));
        if dropped > 0 {
            self.slow_peer(peer, dropped);
        }
    }

    fn slow_peer(&mut self, peer: AuthorKey, messages: usize) {
        self.counters.slow_peers.increment();
        self.outbox.send_best_effort(Event::SlowPeer { peer, messages });
    }

    pub(super) fn apply_verdict(&mut self, message: &MessageToken, verdict: Verdict) {
        let MessageToken { from, message, is_pushed, withheld_from } = message;
        let router::Message { topic, payload, .. } = message;
        let id = || id_of(&topic_hash(topic), payload);
        self.pending_gossip.release(from, topic);
        let acceptance = match verdict {
            Verdict::Accept => MessageAcceptance::Accept,
            Verdict::Ignore => MessageAcceptance::Ignore,
            Verdict::Reject => MessageAcceptance::Reject,
        };
        if !is_pushed && !self.report_validation(&id(), &peer_id::peer_id(from), acceptance) {
            self.counters.verdicts_late.increment();
        }
        if verdict != Verdict::Accept {
            return;
        }
        let mut route = self.topics.route(topic, Some(*from));
        withhold(&mut route.pushed_to, withheld_from);
        // A leaf does not carry gossip from one of its hubs to another. Its hubs are the peers that it dialled, and
        // `relays` has an address only for those.
        let is_hub = |peer: &AuthorKey| self.relays.address(&peer_id::peer_id(peer)).is_some();
        if self.link.is_leaf && is_hub(from) {
            route.pushed_to.retain(|peer| !is_hub(peer));
            route.uses_gossipsub = false;
        }
        self.router.forward(self.now(), message.clone(), &route.pushed_to);
        self.send_routed();
        if *is_pushed && route.uses_gossipsub {
            let published =
                self.swarm.behaviour_mut().gossip.inner.publish(topic_hash(topic), payload.to_vec());
            // A copy has arrived by gossipsub meanwhile, and waits for this verdict.
            if matches!(published, Err(PublishError::Duplicate)) {
                self.report_validation(&id(), &peer_id::peer_id(from), MessageAcceptance::Accept);
            }
        }
    }

    fn report_validation(&mut self, id: &MessageId, from: &PeerId, acceptance: MessageAcceptance) -> bool {
        let gossip = &mut self.swarm.behaviour_mut().gossip.inner;
        match acceptance {
            MessageAcceptance::Accept => accept(gossip, &self.queue.members, id, from),
            refusal => gossip.report_message_validation_result(id, from, refusal),
        }
    }

    pub(super) fn handle_gossip_event(&mut self, event: gossipsub::Event) {
        match event {
            gossipsub::Event::Message { propagation_source: from, message_id: id, message } => {
                let Some((author, topic)) =
                    peer_id::author_key(&from).zip(message.topic.as_str().parse().ok())
                else {
                    self.report_validation(&id, &from, MessageAcceptance::Reject);
                    return;
                };
                if !self.deliver(author, flooded(topic, &message.data), false) {
                    self.report_validation(&id, &from, MessageAcceptance::Ignore);
                }
            }
            gossipsub::Event::Subscribed { peer_id, topic } => {
                self.subscription_changed(&peer_id, &topic, true)
            }
            gossipsub::Event::Unsubscribed { peer_id, topic } => {
                self.subscription_changed(&peer_id, &topic, false)
            }
            gossipsub::Event::SlowPeer { peer_id, failed_messages } => {
                if let Some(peer) = peer_id::author_key(&peer_id) {
                    self.slow_peer(peer, failed_messages.priority + failed_messages.non_priority);
                }
            }
            gossipsub::Event::GossipsubNotSupported { peer_id } => {
                tracing::debug!(event = "no_gossipsub", peer = %peer_id, "a peer does not speak gossipsub");
            }
        }
    }

    fn subscription_changed(&mut self, peer: &PeerId, topic: &TopicHash, is_subscribed: bool) {
        if let (Some(peer), Ok(topic)) = (peer_id::author_key(peer), topic.as_str().parse()) {
            self.topics.set_subscribed(&peer, topic, is_subscribed);
            let event =
                if is_subscribed { Event::Follows { peer, topic } } else { Event::Unfollows { peer, topic } };
            self.outbox.send_best_effort(event);
        }
    }

    pub(super) fn handle_push_event(&mut self, event: request_response::Event<Frame, Frame>) {
        let (peer, request) = match event {
            request_response::Event::Message {
                peer,
                message: Message::Request { request, channel, .. },
                ..
            } => {
                // An error means that the peer has disconnected.
                self.swarm.behaviour_mut().push.inner.send_response(channel, Frame::new(Vec::new())).ok();
                if let (Some(from), Frame::Whole(body, _reservation)) = (peer_id::author_key(&peer), request)
                {
                    self.receive_push(from, Version::V0, &body);
                }
                return;
            }
            request_response::Event::Message {
                peer, message: Message::Response { request_id, .. }, ..
            } => (peer, request_id),
            request_response::Event::OutboundFailure { peer, request_id, error, .. } => {
                if let Some(key) = peer_id::author_key(&peer)
                    .filter(|_| matches!(error, OutboundFailure::UnsupportedProtocols))
                {
                    self.topics.set_takes_pushes(key, false);
                }
                (peer, request_id)
            }
            request_response::Event::InboundFailure { .. } | request_response::Event::ResponseSent { .. } => {
                return;
            }
        };
        if let Some(peer) = peer_id::author_key(&peer) {
            self.finish_push(peer, Carrier::Request(request));
        }
    }

    pub(super) fn handle_stream_event(&mut self, peer: &PeerId, event: StreamEvent) {
        let Some(peer) = peer_id::author_key(peer) else { return };
        match event {
            StreamEvent::Received(batch) => self.receive_push(peer, Version::V1, &batch),
            StreamEvent::Sent => self.finish_push(peer, Carrier::Stream),
            StreamEvent::Failed => {
                self.slow_peer(peer, 1);
                self.finish_push(peer, Carrier::Stream);
            }
        }
    }

    fn receive_push(&mut self, from: AuthorKey, version: Version, batch: &[u8]) {
        if batch.is_empty() {
            self.transfers.on_keepalive(from, Instant::now());
        }
        for packet in version.decode(batch) {
            match packet {
                Packet::Control(control) => self.router.on_control(self.now(), from, &control),
                Packet::Message(message) if self.topics.holds(&message.topic) => {
                    _ = self.deliver(from, message, true)
                }
                Packet::Message(_) => {}
            }
        }
        self.send_routed();
    }

    /// Delivers a message to the driver, unless it is a duplicate. Returns false if the driver's queue or the peer's share
    /// is full.
    fn deliver(&mut self, from: AuthorKey, message: router::Message, is_pushed: bool) -> bool {
        if !self.router.receive(self.now(), from, &message) {
            return true;
        }
        let topic = message.topic;
        let payload = message.payload.to_vec();
        let message = MessageToken { from, message, is_pushed, withheld_from: Vec::new() };
        let is_delivered = self.pending_gossip.has_capacity(&from, &topic)
            && self.outbox.offer(Event::Gossip { topic, from, message, payload });
        if is_delivered {
            self.pending_gossip.add(from, topic);
            self.counters.gossip_delivered.increment();
        } else {
            self.counters.gossip_no_room.increment();
        }
        is_delivered
    }
}
