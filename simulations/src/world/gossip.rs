//! A model of gossipsub.
//!
//! It covers:
//!
//! - a mesh of degree 6 (5 to 12) among connected nodes, maintained by a heartbeat every second;
//! - publishing to every connected neighbour, and forwarding to all of them once the core accepts a message;
//! - deduplication of messages already seen;
//! - lazy gossip: a node offers the messages of its last three heartbeats to up to six neighbours outside its mesh,
//!   which request those they lack.
//!
//! A message and its offers reach only the neighbours that subscribe to its topic. A leaf is in no mesh, gets no offers
//! and forwards nothing, and its hub can withhold a message from it.
//!
//! It omits scoring, peer exchange, opportunistic grafting, backoff after a prune, and the bytes of grafts and prunes.
//! Grafts and prunes take effect at both ends immediately. An offer of messages that the receiver already has costs
//! bytes but no event.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use starling_crdt::delta::VerifiedDelta;
use starling_crdt::id::{AuthorKey, Topic};
use starling_crdt::limits::INBOX_INPUTS_MAX;
use starling_crdt::replica::{self, Action, MessageToken, Verdict};

use super::World;
use super::chance::Purpose;
use super::event::{Event, Observation, Parcel};
use super::link::Carriage;
use super::queue::{SECOND, Time};

/// Interval of gossipsub's heartbeat.
pub(super) const HEARTBEAT: Time = SECOND;
const MESH: usize = 6;
const MESH_LOW: usize = 5;
const MESH_HIGH: usize = 12;
const LAZY: usize = 6;
/// Time for which a message is offered to neighbours.
const OFFERED_FOR: Time = 3 * HEARTBEAT;
/// Bytes of one message id in an offer or a request.
const ID_BYTES: u64 = 34;
/// Bytes that framing adds to a message.
const FRAME_BYTES: usize = 60;

/// A process's gossipsub state.
#[derive(Default)]
pub(super) struct Neighbourhood {
    pub(super) topics: BTreeSet<Topic>,
    /// Node indexes of the mesh neighbours. They get no lazy offers.
    mesh: BTreeSet<usize>,
    recent: VecDeque<(u32, Time)>,
    /// Offset of this process's heartbeats within the interval. `beats` is true while one is scheduled.
    phase: Time,
    beats: bool,
    awaiting_verdict: BTreeMap<u64, (u32, usize)>,
    tokens: u64,
    /// The leaves that are not sent a received message, by its token, until its verdict is released.
    withheld: BTreeMap<u64, Vec<AuthorKey>>,
    /// The same for a message of this node, by its payload.
    own_withheld: BTreeMap<Vec<u8>, Vec<AuthorKey>>,
}

impl Neighbourhood {
    pub(super) fn new(phase: Time) -> Self {
        Self { phase, ..Self::default() }
    }

    /// Records the leaves that an action withholds a message from.
    pub(super) fn note(&mut self, action: &Action) {
        match action {
            Action::Withhold(token, leaves) => self.withheld.insert(token.0, leaves.clone()),
            Action::Publish { payload, except, .. } => {
                self.own_withheld.insert(payload.clone(), except.clone())
            }
            _ => None,
        };
    }

    /// Expires old messages at a heartbeat, and returns those still on offer.
    fn beat(&mut self, now: Time) -> Vec<u32> {
        self.beats = false;
        while self.recent.front().is_some_and(|(_, at)| at + OFFERED_FOR < now) {
            self.recent.pop_front();
        }
        self.recent.iter().map(|(number, _)| *number).collect()
    }
}

impl World {
    pub(super) fn subscribe(&mut self, node: usize, topic: Topic) {
        self.subscribers.entry(topic).or_default().insert(self.nodes[node].key);
        if let Some(process) = self.nodes[node].process.as_mut() {
            process.gossip.topics.insert(topic);
        }
    }

    /// The keys of the nodes that have ever subscribed to a message's topic.
    fn audience(&self, number: u32) -> Option<&BTreeSet<AuthorKey>> {
        self.subscribers.get(&self.messages.get(number)?.topic)
    }

    /// A node's connections that may lead to a subscriber of a message's topic, in the order of the peers' keys.
    /// `except` is sorted.
    fn connections_for(&self, node: usize, number: u32, except: &[AuthorKey]) -> Vec<u64> {
        let Some((process, audience)) = self.nodes[node].process.as_ref().zip(self.audience(number)) else {
            return Vec::new();
        };
        // A hub has a thousand connections, and most of its topics have three subscribers.
        let is_sent = |key: &AuthorKey| except.binary_search(key).is_err();
        if audience.len() < process.links.len() {
            audience
                .iter()
                .filter(|key| is_sent(key))
                .filter_map(|key| process.links.get(key))
                .copied()
                .collect()
        } else {
            process.links.iter().filter(|(key, _)| is_sent(key)).map(|(_, link)| *link).collect()
        }
    }

    /// Publishes a message to all neighbours, unless the node has already seen it.
    pub(super) fn publish(&mut self, node: usize, topic: Topic, payload: Vec<u8>) {
        let except = self.nodes[node]
            .process
            .as_mut()
            .and_then(|process| process.gossip.own_withheld.remove(&payload));
        let own =
            self.nodes[node].process.as_ref().filter(|_| self.keys_differ).map(|process| &process.screener);
        let number = self.messages.number(self.now, topic, payload, own.unwrap_or(&self.fleet_screener));
        let now = self.now;
        let Some(process) = self.nodes[node].process.as_mut() else { return };
        if self.messages.is_seen(number, node) {
            return;
        }
        self.messages.see(number, node);
        process.gossip.recent.push_back((number, now));
        self.beat_soon(node);
        for connection in self.connections_for(node, number, &except.unwrap_or_default()) {
            self.send_gossip(node, connection, number);
        }
    }

    /// Publishes a message, bypassing deduplication. Only hostile nodes do this.
    pub(super) fn publish_again(&mut self, node: usize, topic: Topic, payload: Vec<u8>) {
        let number = self.messages.number(self.now, topic, payload, &self.fleet_screener);
        let Some(process) = self.nodes[node].process.as_ref() else { return };
        let everyone: Vec<u64> = process.links.values().copied().collect();
        for connection in everyone {
            self.send_parcel(
                node,
                connection,
                Parcel::Gossip { message: number, again: true },
                Carriage::Once,
            );
        }
    }

    /// Sends a message over a connection if the receiver subscribes to its topic.
    pub(super) fn send_gossip(&mut self, node: usize, connection: u64, number: u32) {
        let Some((_, other)) = self.connections.way_from(node, connection) else { return };
        let Some(message) = self.messages.get(number) else { return };
        let bytes = message.payload.len() + FRAME_BYTES;
        let is_data = message.is_data;
        let Some(there) = self.nodes[other].process.as_ref() else { return };
        if !there.gossip.topics.contains(&message.topic) {
            return;
        }
        if message.is_seen_by(other) {
            // The receiver would drop it as a duplicate, so count its bytes without scheduling an event.
            self.traffic.count_gossip(bytes as u64, is_data, false);
            return;
        }
        self.send_parcel(node, connection, Parcel::Gossip { message: number, again: false }, Carriage::Once);
    }

    /// Validates an arriving gossip frame and queues it for the replica.
    pub(super) fn gossip_arrives(&mut self, from: usize, node: usize, number: u32, again: bool) {
        let Some(message) = self.messages.get(number) else { return };
        let bytes = (message.payload.len() + FRAME_BYTES) as u64;
        let (topic, is_data) = (message.topic, message.is_data);
        let from_key = self.nodes[from].key;
        let Some(process) = self.nodes[node].process.as_mut() else { return };
        if !process.gossip.topics.contains(&topic) {
            return;
        }
        let seen = message.is_seen_by(node);
        self.traffic.count_gossip(bytes, is_data, !seen);
        if (seen && !again) || process.inbox.len() >= INBOX_INPUTS_MAX {
            return;
        }
        let screened = if self.keys_differ {
            process.screener.screen_message(topic, &message.payload)
        } else {
            message.screened_by(&process.screener)
        };
        self.messages.see(number, node);
        process.gossip.tokens += 1;
        let token = process.gossip.tokens;
        process.gossip.awaiting_verdict.insert(token, (number, from));
        self.deliver(node, replica::Event::gossip(from_key, MessageToken(token), screened), 1);
    }

    /// Handles the core's verdict on a message, and forwards the message if it was accepted.
    pub(super) fn handle_verdict(&mut self, node: usize, token: MessageToken, verdict: Verdict) {
        let now = self.now;
        let Some(process) = self.nodes[node].process.as_mut() else { return };
        let except = process.gossip.withheld.remove(&token.0).unwrap_or_default();
        let Some((number, from)) = process.gossip.awaiting_verdict.remove(&token.0) else { return };
        if verdict != Verdict::Reject && self.messages.get(number).is_some_and(|message| message.is_data) {
            self.observe(Observation::Taken { node, from, message: number, verdict });
        }
        let Some(process) = self.nodes[node].process.as_mut() else { return };
        if verdict != Verdict::Accept || self.reach.is_leaf(node) {
            return;
        }
        process.gossip.recent.push_back((number, now));
        let links = self.connections_for(node, number, &except);
        let source = self.standing(node, self.nodes[from].key);
        self.beat_soon(node);
        for connection in links.into_iter().filter(|connection| Some(*connection) != source) {
            self.send_gossip(node, connection, number);
        }
    }

    /// Returns the first delta in a message, unless the message has expired.
    pub fn delta_of(&self, message: u32) -> Option<&VerifiedDelta> {
        self.deltas_of(message).next()
    }

    pub(crate) fn deltas_of(&self, message: u32) -> impl Iterator<Item = &VerifiedDelta> {
        self.messages.get(message).into_iter().flat_map(|message| message.deltas())
    }

    /// Grafts a new connection if either end's mesh is too small.
    pub(super) fn gossip_connected(&mut self, a: usize, b: usize) {
        let small = |world: &Self, node: usize| {
            world.nodes[node].process.as_ref().is_some_and(|process| process.gossip.mesh.len() < MESH_LOW)
        };
        if (small(self, a) || small(self, b)) && !self.is_leaf(a) && !self.is_leaf(b) {
            self.graft(a, b);
        }
        self.beat_soon(a);
        self.beat_soon(b);
    }

    /// Removes a neighbour from a node's mesh.
    pub(super) fn gossip_parted(&mut self, node: usize, other: usize) {
        if let Some(process) = self.nodes[node].process.as_mut() {
            process.gossip.mesh.remove(&other);
            self.beat_soon(node);
        }
    }

    fn graft(&mut self, a: usize, b: usize) {
        for (one, other) in [(a, b), (b, a)] {
            if let Some(process) = self.nodes[one].process.as_mut() {
                process.gossip.mesh.insert(other);
            }
        }
    }

    fn prune(&mut self, a: usize, b: usize) {
        self.gossip_parted(a, b);
        self.gossip_parted(b, a);
    }

    /// Schedules a node's next heartbeat. Heartbeats stop while there is no mesh change to handle and nothing to offer,
    /// since they would have no effect.
    pub(super) fn beat_soon(&mut self, node: usize) {
        let (now, paused) = (self.now, self.nodes[node].paused);
        let Some(process) = self.nodes[node].process.as_mut() else { return };
        let gossip = &mut process.gossip;
        if self.reach.is_leaf(node) {
            return gossip.recent.clear();
        }
        if gossip.beats || paused {
            return;
        }
        gossip.beats = true;
        let turn = (now + HEARTBEAT).saturating_sub(gossip.phase) / HEARTBEAT * HEARTBEAT + gossip.phase;
        let event = Event::Heartbeat { node, process: process.number };
        self.queue.schedule(turn, event);
    }

    /// Maintains the mesh and offers recent messages.
    pub(super) fn heartbeat(&mut self, node: usize, number: u64) {
        let now = self.now;
        let Some(process) = self.nodes[node].process_if(number) else { return };
        let recent = process.gossip.beat(now);
        if self.nodes[node].paused {
            return;
        }
        if !recent.is_empty() {
            self.beat_soon(node);
        }
        let mut outside = self.outside_mesh(node);
        self.keep_mesh(node, &mut outside);
        self.offer_some(node, outside, &recent);
    }

    /// Connected neighbours outside a node's mesh, and their connections.
    fn outside_mesh(&self, node: usize) -> Vec<(u64, usize)> {
        let Some(process) = self.nodes[node].process.as_ref() else { return Vec::new() };
        let links = process.links.values();
        let links = links.filter_map(|link| Some((*link, self.connections.way_from(node, *link)?.1)));
        links
            .filter(|(_, other)| {
                !process.gossip.mesh.contains(other) && !self.is_leaf(*other) && self.nodes[*other].runs()
            })
            .collect()
    }

    /// Grafts neighbours from `outside` if the mesh is too small, or prunes it if it is too large.
    fn keep_mesh(&mut self, node: usize, outside: &mut Vec<(u64, usize)>) {
        let Some(process) = self.nodes[node].process.as_ref() else { return };
        let size = process.gossip.mesh.len();
        let mut draws = self.chance.stream(Purpose::Mesh, node as u64, self.now / HEARTBEAT);
        if size > MESH_HIGH {
            let mut mesh: Vec<usize> = process.gossip.mesh.iter().copied().collect();
            draws.shuffle(&mut mesh);
            for other in mesh.into_iter().skip(MESH) {
                self.prune(node, other);
            }
        } else if size < MESH_LOW {
            draws.shuffle(outside);
            let lacking = (MESH - size).min(outside.len());
            for (_, other) in outside.drain(..lacking) {
                self.graft(node, other);
            }
        }
    }

    /// Offers messages to some neighbours outside the mesh.
    fn offer_some(&mut self, node: usize, mut outside: Vec<(u64, usize)>, recent: &[u32]) {
        if recent.is_empty() {
            return;
        }
        if outside.len() > LAZY {
            self.chance.stream(Purpose::Lazy, node as u64, self.now / HEARTBEAT).shuffle(&mut outside);
            outside.truncate(LAZY);
        }
        for (connection, other) in outside {
            let key = self.nodes[other].key;
            let is_shared = |number: &u32| self.audience(*number).is_some_and(|keys| keys.contains(&key));
            let shared: Vec<u32> = recent.iter().copied().filter(is_shared).collect();
            self.traffic.count_control(ID_BYTES * shared.len() as u64);
            self.offer(node, connection, other, &shared);
        }
    }

    /// Offers messages to a neighbour. Those it lacks are sent after a round trip.
    fn offer(&mut self, node: usize, connection: u64, other: usize, recent: &[u32]) {
        let hears = self.nodes[other].runs() && !self.nodes[other].paused;
        if self.reach.are_parted(node, other) || !hears {
            return;
        }
        for number in recent {
            if self.messages.is_seen(*number, other) {
                continue;
            }
            self.traffic.count_control(ID_BYTES);
            let counter = u64::from(*number) << 20 | other as u64;
            let mut draws = self.chance.stream(Purpose::Lazy, node as u64 + 1_000_000, counter);
            let Some(there) = self.reach.link(node, other).map(|link| link.latency(&mut draws)) else {
                return;
            };
            let Some(back) = self.reach.link(other, node).map(|link| link.latency(&mut draws)) else {
                return;
            };
            let event = Event::Offered { node, connection, message: *number };
            self.send_in_flight(self.now + there + back, event);
        }
    }
}
