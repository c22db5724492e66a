//! Simulated gossip: runs the node's own router over the modelled links.
//!
//! A message reaches only the neighbours that subscribe to its topic. A leaf forwards nothing, and its hub can withhold
//! a message from it. A packet that brings its receiver nothing new costs bytes but no event.
//!
//! The router keeps a broadcast tree for each publisher and topic. It sends a message in full over the tree's eager
//! links, and only its ID over the others. A control packet announces IDs (`have`), requests messages (`want`) and adds
//! or removes eager links.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use starling_crdt::base::id::{AuthorKey, Topic};
use starling_crdt::base::limits::INBOX_INPUTS_MAX;
use starling_crdt::base::time::Moment;
use starling_crdt::history::delta::VerifiedDelta;
use starling_crdt::protocol::gossip::router::{
    Control, LinkStats, Message, MessageId, Mode, Packet, Priority, Router, TreeId,
};
use starling_crdt::replica::{Input, MessageToken, Output, Verdict};

use super::World;
use super::event::{Event, Observation, Parcel};
use super::link::DeliveryGuarantee;
use super::queue::Time;

/// Bytes that framing adds to a message.
const FRAME_BYTES: usize = 60;

/// One copy of a message in the world's cache.
#[derive(Clone, Copy)]
pub(super) struct Header {
    pub(super) number: u32,
    tree: TreeId,
    mode: Mode,
}

/// A process's gossip state.
pub(super) struct Neighbourhood {
    pub(super) topics: BTreeSet<Topic>,
    pub(super) router: Router,
    /// Offset of the router's clock, so that nodes send their batches at different times.
    phase: Time,
    /// The earliest scheduled tick.
    tick_at: Option<Time>,
    awaiting_verdict: BTreeMap<u64, (Header, usize)>,
    tokens: u64,
    /// The leaves that are not sent a received message, by its token, until its verdict is released.
    withheld: BTreeMap<u64, Vec<AuthorKey>>,
}

impl Neighbourhood {
    pub(super) fn new(router: Router, phase: Time) -> Self {
        Self {
            topics: BTreeSet::new(),
            router,
            phase,
            tick_at: None,
            awaiting_verdict: BTreeMap::new(),
            tokens: 0,
            withheld: BTreeMap::new(),
        }
    }

    /// Records an output that affects the recipients of a received message.
    pub(super) fn note(&mut self, output: &Output) {
        if let Output::Withhold(token, leaves) = output {
            self.withheld.insert(token.0, leaves.clone());
        }
    }

    fn clock(&self, now: Time) -> Moment {
        Moment(now + self.phase)
    }

    fn has_seen(&self, now: Time, id: MessageId) -> bool {
        self.router.has_seen(self.clock(now), id)
    }
}

impl World {
    pub(super) fn subscribe(&mut self, node: usize, topic: Topic) {
        self.subscribers.entry(topic).or_default().insert(self.nodes[node].key);
        if let Some(process) = self.nodes[node].process.as_mut() {
            process.gossip.topics.insert(topic);
        }
    }

    /// The router's form of a message, unless it has expired. Its number serves as its ID.
    fn routed(&self, Header { number, tree, mode }: Header) -> Option<Message> {
        let cached = self.messages.get(number)?;
        Some(Message {
            id: MessageId(number.into()),
            topic: cached.topic,
            tree,
            mode,
            payload: cached.payload.clone(),
            // Send queues are not modelled.
            priority: Priority::Bulk,
        })
    }

    /// Publishes a message, unless the node has already seen it.
    pub(super) fn publish(
        &mut self,
        node: usize,
        topic: Topic,
        payload: Vec<u8>,
        mode: Mode,
        except: &[AuthorKey],
    ) {
        let key = self.nodes[node].key;
        let Some(process) = self.nodes[node].process.as_ref() else { return };
        let validator = if self.keys_differ { &process.validator } else { &self.fleet_validator };
        let number = self.messages.number(self.now, topic, payload, validator);
        let header = Header { number, tree: TreeId::of(key, topic), mode };
        if self.record_gossip(node, key, header) {
            self.forward(node, key, header, except);
        }
    }

    /// Publishes a message, bypassing deduplication. Only hostile nodes do this.
    pub(super) fn publish_again(&mut self, node: usize, topic: Topic, payload: Vec<u8>) {
        let number = self.messages.number(self.now, topic, payload, &self.fleet_validator);
        let message = Header { number, tree: TreeId::default(), mode: Mode::Flood };
        let Some(process) = self.nodes[node].process.as_ref() else { return };
        for connection in Vec::from_iter(process.links.values().copied()) {
            self.send_parcel(
                node,
                connection,
                Parcel::Gossip { message, again: true },
                DeliveryGuarantee::Once,
            );
        }
    }

    /// Tells a node's router of a message. Returns false for a duplicate.
    fn record_gossip(&mut self, node: usize, from: AuthorKey, header: Header) -> bool {
        let Some((message, process)) = self.routed(header).zip(self.nodes[node].process.as_mut()) else {
            return false;
        };
        let is_new = process.gossip.router.receive(process.gossip.clock(self.now), from, &message);
        self.send_routed(node);
        is_new
    }

    /// Routes a message to the neighbours that have subscribed to its topic. `except` is sorted.
    fn forward(&mut self, node: usize, source: AuthorKey, header: Header, except: &[AuthorKey]) {
        let Some((message, process)) = self.routed(header).zip(self.nodes[node].process.as_mut()) else {
            return;
        };
        let Some(audience) = self.subscribers.get(&message.topic) else { return };
        // A hub has a thousand connections, and most of its topics have three subscribers.
        let mut recipients: Vec<AuthorKey> = if audience.len() < process.links.len() {
            audience.iter().filter(|key| process.links.contains_key(key)).copied().collect()
        } else {
            process.links.keys().filter(|key| audience.contains(key)).copied().collect()
        };
        recipients.retain(|key| *key != source && except.binary_search(key).is_err());
        process.gossip.router.forward(process.gossip.clock(self.now), message, &recipients);
        self.send_routed(node);
    }

    /// Sends the output of a node's router, and schedules its next tick.
    pub(super) fn send_routed(&mut self, node: usize) {
        let Some(process) = self.nodes[node].process.as_mut() else { return };
        let gossip = &mut process.gossip;
        if let Some(due) = gossip.router.next_tick().map(|due| (due.0 - gossip.phase).max(self.now))
            && gossip.tick_at.is_none_or(|scheduled| due < scheduled)
        {
            gossip.tick_at = Some(due);
            self.queue.schedule(due, Event::GossipTick { node, process: process.number });
        }
        for (peer, packet) in gossip.router.take_output() {
            let Some(connection) = self.standing(node, peer) else { continue };
            match packet {
                Packet::Message(message) => self.send_gossip(node, connection, &message),
                Packet::Control(control) => self.send_control(node, connection, control),
            }
        }
    }

    pub(super) fn gossip_tick(&mut self, node: usize, number: u64) {
        let is_paused = self.nodes[node].paused;
        let Some(process) = self.nodes[node].process_if(number) else { return };
        let gossip = &mut process.gossip;
        if gossip.tick_at.take_if(|scheduled| *scheduled <= self.now).is_some() && !is_paused {
            let stats = |peer| {
                let connection = self.connections.get(*process.links.get(&peer)?)?;
                let (outbound, other) = connection.way_from(node);
                let way = &connection.ways[1 - outbound];
                let is_cut = !self.reach.cutting(other, node).is_empty();
                let received = if is_cut { 0 } else { way.transmitted(self.now) };
                Some(LinkStats { received, round_trip: Duration::from_micros(2 * way.latency_min?) })
            };
            gossip.router.tick(gossip.clock(self.now), |peer| stats(peer).unwrap_or_default());
            self.send_routed(node);
        }
    }

    /// Sends a message over a connection if the receiver subscribes to its topic.
    fn send_gossip(&mut self, node: usize, connection: u64, message: &Message) {
        let Some((_, other)) = self.connections.way_from(node, connection) else { return };
        let Some(there) = self.nodes[other].process.as_ref() else { return };
        if !there.gossip.topics.contains(&message.topic) {
            return;
        }
        let header = Header { number: message.id.0 as u32, tree: message.tree, mode: message.mode };
        // A duplicate on a tree must still be delivered, because it can make the receiver prune the link. A leaf never
        // prunes.
        if (message.mode != Mode::Tree || self.is_leaf(other)) && there.gossip.has_seen(self.now, message.id)
        {
            let is_data = self.messages.get(header.number).is_some_and(|message| message.is_data);
            return self.traffic.count_gossip((message.payload.len() + FRAME_BYTES) as u64, is_data, false);
        }
        self.send_parcel(
            node,
            connection,
            Parcel::Gossip { message: header, again: false },
            DeliveryGuarantee::Once,
        );
    }

    fn send_control(&mut self, node: usize, connection: u64, control: Control) {
        let Some((_, other)) = self.connections.way_from(node, connection) else { return };
        let Some(there) = self.nodes[other].process.as_ref() else { return };
        let is_known = control.have.iter().all(|id| there.gossip.has_seen(self.now, *id));
        if is_known && control.want.is_empty() && control.eager.is_empty() {
            self.control_arrives(node, other, &control);
            self.traffic.count_control(self.bytes_of(&Parcel::Control(Box::new(control))) as u64);
        } else {
            self.send_parcel(node, connection, Parcel::Control(Box::new(control)), DeliveryGuarantee::Once);
        }
    }

    pub(super) fn control_arrives(&mut self, from: usize, node: usize, control: &Control) {
        let from = self.nodes[from].key;
        let Some(process) = self.nodes[node].process.as_mut() else { return };
        process.gossip.router.on_control(process.gossip.clock(self.now), from, control);
        self.send_routed(node);
    }

    /// Validates an arriving gossip frame and queues it for the replica.
    pub(super) fn gossip_arrives(&mut self, from: usize, node: usize, header: Header, again: bool) {
        let from_key = self.nodes[from].key;
        let receiver = self.messages.get(header.number).zip(self.nodes[node].process.as_ref());
        if !receiver.is_some_and(|(message, process)| process.gossip.topics.contains(&message.topic)) {
            return;
        }
        let is_new = self.record_gossip(node, from_key, header);
        let Some((message, process)) =
            self.messages.get(header.number).zip(self.nodes[node].process.as_mut())
        else {
            return;
        };
        self.traffic.count_gossip((message.payload.len() + FRAME_BYTES) as u64, message.is_data, is_new);
        if !(is_new || again) || process.inbox.len() >= INBOX_INPUTS_MAX {
            return;
        }
        let validated = if self.keys_differ {
            process.validator.validate_gossip(message.topic, &message.payload)
        } else {
            message.validated_by(&process.validator)
        };
        process.gossip.tokens += 1;
        let token = process.gossip.tokens;
        process.gossip.awaiting_verdict.insert(token, (header, from));
        self.deliver(node, Input::gossip(from_key, MessageToken(token), validated), 1);
    }

    /// Handles the core's verdict on a message, and forwards the message if it was accepted.
    pub(super) fn handle_verdict(&mut self, node: usize, token: MessageToken, verdict: Verdict) {
        let Some(process) = self.nodes[node].process.as_mut() else { return };
        let except = process.gossip.withheld.remove(&token.0).unwrap_or_default();
        let Some((header, from)) = process.gossip.awaiting_verdict.remove(&token.0) else { return };
        if verdict != Verdict::Reject
            && self.messages.get(header.number).is_some_and(|message| message.is_data)
        {
            self.observe(Observation::Taken { node, from, message: header.number, verdict });
        }
        if verdict == Verdict::Accept && !self.reach.is_leaf(node) {
            self.forward(node, self.nodes[from].key, header, &except);
        }
    }

    /// Returns the first delta in a message, unless the message has expired.
    pub fn delta_of(&self, message: u32) -> Option<&VerifiedDelta> {
        self.deltas_of(message).next()
    }

    pub(crate) fn deltas_of(&self, message: u32) -> impl Iterator<Item = &VerifiedDelta> {
        self.messages.get(message).into_iter().flat_map(|message| message.deltas())
    }
}
