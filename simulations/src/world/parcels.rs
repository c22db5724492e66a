//! Simulated frame transport: sends and delivers gossip, requests and responses, and buffers them during a partition.
//!
//! A *parcel* is one frame on a connection.
//!
//! The link model decides each frame's arrival time, any duplicate or damage, and the faults that affected it.

use std::sync::Arc;

use starling_crdt::base::id::AuthorKey;
use starling_crdt::base::limits::INBOX_INPUTS_MAX;
use starling_crdt::protocol::gossip::{ValidatedRequest, ValidatedResponse};
use starling_crdt::replica::Input;

use super::World;
use super::event::{Event, Parcel};
use super::link::DeliveryGuarantee;
use super::queue::{SECOND, Time};
use crate::scenario::rng::Purpose;

/// Timeout of a request to a peer, counted from the last progress of a transfer with it.
const REQUEST_TIMEOUT: Time = 20 * SECOND;
/// Timeout of a request whatever the progress.
const REQUEST_TIME_MAX: Time = 600 * SECOND;
/// A frame of this size counts as progress.
const PROGRESS_BYTES: usize = 4 * 1024;
/// Maximum frames buffered in one direction during a partition. Exceeding it breaks the connection.
const STALLED_MAX: usize = 4_096;
/// Framing overhead of a request or response, in bytes.
const FRAME_BYTES: usize = 80;
/// Bytes of one item in a gossip control packet.
const ID_BYTES: usize = 9;
/// Encoded size of the tree that accompanies an ID.
const TREE_BYTES: usize = 5;

impl World {
    /// Sends a frame over a connection.
    pub(super) fn send_parcel(
        &mut self,
        node: usize,
        number: u64,
        parcel: Parcel,
        carriage: DeliveryGuarantee,
    ) {
        let Some((way, other)) = self.connections.way_from(node, number) else { return };
        let Some(link) = self.reach.link(node, other) else { return };
        let bytes = self.bytes_of(&parcel);
        let now = self.now;
        let key = (node as u64) << 24 | other as u64;
        let Some(connection) = self.connections.get_mut(number) else { return };
        let counter = number << 32 | connection.ways[way].sent;
        let mut draws = self.chance.stream(Purpose::Loss, key, counter);
        let fare = link.send(&mut connection.ways[way], now, bytes, carriage, &mut draws);
        if let Some(arrives) = fare.arrives.filter(|_| bytes >= PROGRESS_BYTES) {
            connection.ways[way].busy_until = arrives;
        }
        self.fired(&fare.struck);
        if !matches!(parcel, Parcel::Gossip { .. }) {
            self.traffic.count_control(bytes as u64);
        }
        match fare.arrives {
            None if carriage == DeliveryGuarantee::Stream => self.drop_connection(number),
            None => {
                // Lost gossip still counts as traffic.
                if let Parcel::Gossip { message, .. } = parcel {
                    let is_data = self.messages.get(message.number).is_some_and(|message| message.is_data);
                    self.traffic.count_gossip(bytes as u64, is_data, false);
                }
            }
            Some(arrives) => {
                if let (Parcel::Gossip { message, .. }, Some(again)) = (&parcel, fare.again) {
                    let parcel = Parcel::Gossip { message: *message, again: true };
                    self.send_in_flight(again, Event::Arrive { connection: number, way, parcel });
                }
                let parcel = if fare.damaged { Parcel::Damaged } else { parcel };
                self.send_in_flight(arrives, Event::Arrive { connection: number, way, parcel });
            }
        }
    }

    pub(super) fn bytes_of(&self, parcel: &Parcel) -> usize {
        FRAME_BYTES
            + match parcel {
                Parcel::Gossip { message, .. } => {
                    self.messages.get(message.number).map_or(0, |message| message.payload.len())
                }
                Parcel::Ask { body, .. } | Parcel::Answer { body, .. } => body.len(),
                Parcel::Control(control) => {
                    ID_BYTES * (control.have.len() + control.want.len() + control.eager.len())
                        + TREE_BYTES * control.trees.as_ref().map_or(0, Vec::len)
                }
                Parcel::Damaged => 0,
            }
    }

    /// Delivers a frame, or buffers it if a partition blocks the link.
    pub(super) fn arrive(&mut self, number: u64, way: usize, parcel: Parcel) {
        let Some(connection) = self.connections.get_mut(number) else { return };
        let (from, to) = (connection.ends[way], connection.ends[1 - way]);
        let expected = connection.processes[1 - way];
        let faults = self.reach.cutting(from, to);
        let is_first = connection.stalled[way].is_empty();
        // If retransmission is simulated, a frame also queues behind buffered ones after the partition has ended.
        if !faults.is_empty() || (self.transport.is_some() && !is_first) {
            connection.stalled[way].push(parcel);
            let breaks = connection.stalled[way].len() > STALLED_MAX;
            self.fired(&faults);
            if breaks {
                self.drop_connection(number);
            } else if is_first {
                self.back_off(number, way, self.now);
            }
            return;
        }
        if !self.nodes[to].runs_as(expected) {
            // A machine that has restarted answers with a reset.
            if self.nodes[to].runs() {
                self.drop_connection(number);
            }
            return;
        }
        match parcel {
            Parcel::Gossip { message, again } => self.gossip_arrives(from, to, message, again),
            Parcel::Control(control) => self.control_arrives(from, to, &control),
            Parcel::Ask { id, body } => self.asked(from, to, id, &body),
            Parcel::Answer { id, body } => self.answered(from, to, id, &body),
            // Noise and TLS close a connection on any corrupted byte.
            Parcel::Damaged => self.drop_connection(number),
        }
    }

    /// Sends a request to a peer.
    pub(super) fn ask(&mut self, node: usize, peer: AuthorKey, id: u64, body: Vec<u8>) {
        let Some(connection) = self.standing(node, peer) else {
            self.deliver(node, Input::Response { peer, id, answer: Err("not connected".into()) }, 0);
            return;
        };
        let now = self.now;
        let Some(process) = self.nodes[node].process.as_mut() else { return };
        process.asked.insert((peer, id), connection);
        let timeout = Event::AskTimeout { node, process: process.number, peer, id, sent_at: now };
        self.queue.schedule(now + REQUEST_TIMEOUT, timeout);
        self.send_parcel(node, connection, Parcel::Ask { id, body: body.into() }, DeliveryGuarantee::Stream);
    }

    pub(super) fn ask_timed_out(
        &mut self,
        node: usize,
        number: u64,
        peer: AuthorKey,
        id: u64,
        sent_at: Time,
    ) {
        let Some(process) = self.nodes[node].process_if(number) else { return };
        let Some(&connection) = process.asked.get(&(peer, id)) else { return };
        let ways = self.connections.get_mut(connection).into_iter().flat_map(|connection| &connection.ways);
        let progress = ways.map(|way| way.busy_until).max().unwrap_or_default();
        let deadline = (progress + REQUEST_TIMEOUT).min(sent_at + REQUEST_TIME_MAX);
        if deadline > self.now {
            self.queue.schedule(deadline, Event::AskTimeout { node, process: number, peer, id, sent_at });
        } else {
            process.asked.remove(&(peer, id));
            self.deliver(node, Input::Response { peer, id, answer: Err("no answer in time".into()) }, 0);
        }
    }

    fn asked(&mut self, from: usize, to: usize, id: u64, body: &[u8]) {
        if self.nodes[to].waiting() >= INBOX_INPUTS_MAX {
            return;
        }
        let peer = self.nodes[from].key;
        if self.withholds(to, from, id, body) {
            return;
        }
        let Some(process) = self.nodes[to].process.as_ref() else { return };
        let event = Input::request(&process.validator, peer, id, body);
        let signatures = match &event {
            Input::Request { request: Ok(request), .. } => match request {
                ValidatedRequest::TakeStatements { statements, .. } => statements.len(),
                ValidatedRequest::Acks(_, acks) => acks.len(),
                ValidatedRequest::Heartbeats(_, heartbeats) => heartbeats.len(),
                _ => 0,
            },
            _ => 0,
        };
        self.deliver(to, event, signatures as u64);
    }

    /// Sends a response to a peer.
    pub(super) fn answer(&mut self, node: usize, peer: AuthorKey, id: u64, body: Vec<u8>) {
        if let Some(connection) = self.standing(node, peer) {
            let body: Arc<[u8]> = self.as_answered(node, id, body).into();
            self.send_parcel(node, connection, Parcel::Answer { id, body }, DeliveryGuarantee::Stream);
        }
    }

    fn answered(&mut self, from: usize, to: usize, id: u64, body: &[u8]) {
        let peer = self.nodes[from].key;
        let Some(process) = self.nodes[to].process.as_mut() else { return };
        if process.asked.remove(&(peer, id)).is_none() {
            return;
        }
        let event = Input::response(&process.validator, peer, id, body);
        let signatures = match &event {
            Input::Response { answer: Ok(answer), .. } => match answer {
                ValidatedResponse::Deltas { deltas, .. } => deltas.len(),
                ValidatedResponse::Statements { statements, .. } | ValidatedResponse::Joined(statements) => {
                    statements.len()
                }
                _ => 0,
            },
            _ => 0,
        };
        self.deliver(to, event, signatures as u64);
    }
}
