//! The lifecycle of simulated connections: dialling, accepting, partitions and timeouts.
//!
//! As in a real node, a dial takes two round trips and times out after ten seconds, and a silent connection closes
//! after the profile's timeout. Two nodes share at most one connection. A second dial reuses it, and a second process
//! with the same key replaces the first one's connection.
//!
//! A `process` number identifies one start of a node, so that events for an earlier one are ignored. A connection is
//! *half open* if the process at either end is gone. A `way` is a direction, given by the index of the sending end.

use starling_crdt::base::address::Address;
use starling_crdt::base::id::AuthorKey;
use starling_crdt::base::limits::CONNECTIONS_MAX;
use starling_crdt::protocol::connect::DialTarget;
use starling_crdt::replica::Input;

use super::World;
use super::connections::Connection;
use super::event::{Dial, Event};
use super::link::{Direction, Impairment};
use super::node::{address, place};
use super::queue::{MILLISECOND, SECOND, Time};
use super::reach::Scope;
use crate::scenario::rng::Purpose;
use crate::world::partition::Cut;

/// Timeout of an unanswered dial.
const DIAL_TIMEOUT: Time = 10 * SECOND;
/// Range of times to detect a dead connection with the wan profile: 30 s after the last reply to a ping, with pings
/// every 10 s.
const SILENCE: (Time, Time) = (20 * SECOND, 30 * SECOND);
/// The same with the lan profile: pings every 2 s, a 4.5 s timeout, and a check every 0.5 s.
const SILENCE_LOCAL: (Time, Time) = (2_500 * MILLISECOND, 5 * SECOND);
/// Ping intervals of the wan and lan profiles.
const PING_PERIOD: Time = 10 * SECOND;
const PING_PERIOD_LOCAL: Time = 2 * SECOND;
/// Bytes that each end sends to establish a connection.
const HANDSHAKE_BYTES: u64 = 1_500;

impl World {
    /// Returns true if a partition separates two nodes, or either is down or paused.
    pub fn are_apart(&self, one: usize, other: usize) -> bool {
        let idle = |node: usize| self.nodes[node].process.is_none() || self.nodes[node].paused;
        idle(one) || idle(other) || self.reach.are_parted(one, other)
    }

    /// Sets, for each node, whether it drops incoming connections.
    pub(crate) fn put_behind_nat(&mut self, nodes: Vec<bool>) {
        self.reach.put_behind_nat(nodes);
    }

    /// Sets, for each node, whether it has the profile `leaf`. Call it before the nodes start.
    pub(crate) fn set_leaves(&mut self, nodes: Vec<bool>) {
        self.reach.set_leaves(nodes);
    }

    /// Returns true if a node has the profile `leaf`.
    pub(crate) fn is_leaf(&self, node: usize) -> bool {
        self.reach.is_leaf(node)
    }

    /// Returns true if a node drops incoming connections.
    pub(crate) fn is_behind_nat(&self, node: usize) -> bool {
        self.reach.is_behind_nat(node)
    }

    /// Starts a partition and returns its handle.
    pub fn cut(&mut self, cut: Cut) -> u64 {
        let handle = self.reach.cut(cut);
        self.trace_note(0, b"cut");
        self.reachability_changed();
        handle
    }

    /// Removes one node from a partition.
    pub fn release_from_cut(&mut self, handle: u64, node: usize) {
        self.reach.release(handle, node);
        self.reachability_changed();
    }

    /// Heals a partition.
    pub fn heal(&mut self, handle: u64) {
        self.reach.heal(handle);
        self.trace_note(0, b"mend");
        self.reachability_changed();
    }

    /// Applies an impairment to the links in `scope`, and returns its handle.
    pub(crate) fn impair(&mut self, fault: usize, scope: Scope, added: Impairment) -> u64 {
        self.reach.add(fault, scope, added)
    }

    /// Removes a link impairment.
    pub fn take_from_links(&mut self, handle: u64) {
        self.reach.take(handle);
    }

    /// The currently connected pairs of nodes.
    pub fn connections(&self) -> impl Iterator<Item = (usize, usize)> + '_ {
        self.connections.iter().map(|(_, connection)| (connection.ends[0], connection.ends[1]))
    }

    /// Pairs of running nodes that are connected over a healthy link.
    pub(crate) fn healthy_connections(&self) -> impl Iterator<Item = (usize, usize)> + '_ {
        let open = self
            .connections
            .iter()
            .filter(|(number, held)| !self.is_half_open(*number) && !self.awaits_retransmission(held))
            .filter(|(_, held)| held.ways.iter().all(|way| way.resent_until <= self.now));
        open.map(|(_, connection)| (connection.ends[0], connection.ends[1]))
            .filter(|(one, other)| self.reach.is_healthy(*one, *other))
    }

    /// Starts a dial.
    pub(super) fn dial(
        &mut self,
        node: usize,
        target: DialTarget,
        expected: Option<AuthorKey>,
        addresses: &[Address],
    ) {
        let Some(process) = self.nodes[node].process.as_ref().map(|process| process.number) else { return };
        let to = addresses.iter().find_map(place).filter(|to| *to < self.nodes.len());
        self.send_dial(node, process, Box::new(Dial { target, expected, to, started: self.now }));
    }

    /// Sends or retransmits the first packet of a dial.
    pub(super) fn send_dial(&mut self, node: usize, process: u64, dial: Box<Dial>) {
        let route = dial.to.and_then(|to| Some((to, self.reach.link(node, to)?, self.reach.link(to, node)?)));
        let Some((to, there, back)) = route else {
            return self.queue.schedule(self.now + MILLISECOND, Event::Dialled { node, process, dial });
        };
        if self.reach.is_behind_nat(to) {
            return self.time_out(node, process, *dial);
        }
        let mut draws =
            self.chance.stream(Purpose::Latency, node as u64 + (1 << 32), self.events << 16 | to as u64);
        let round_trip = there.latency(&mut draws) + back.latency(&mut draws);
        let cutting = self.reach.parting(node, to);
        let lost = there.drops_packet(&mut draws) || back.drops_packet(&mut draws);
        if lost || !cutting.is_empty() || self.nodes[to].paused || self.nodes[to].powered_off {
            return self.unanswered(node, process, dial, &cutting);
        }
        self.queue.schedule(self.now + 2 * round_trip, Event::Dialled { node, process, dial });
    }

    /// A dial retransmits until it times out, so one that starts during a partition can succeed after the heal.
    fn unanswered(&mut self, node: usize, process: u64, dial: Box<Dial>, cutting: &[usize]) {
        self.fired(cutting);
        match self.dial_retransmits().iter().map(|after| dial.started + after).find(|at| *at > self.now) {
            Some(at) => self.queue.schedule(at, Event::DialRetransmit { node, process, dial }),
            None => self.time_out(node, process, *dial),
        }
    }

    fn time_out(&mut self, node: usize, process: u64, dial: Dial) {
        let failed = Event::DialFailed { node, process, target: Box::new(dial.target) };
        self.queue.schedule(self.now.max(dial.started + DIAL_TIMEOUT), failed);
    }

    /// Completes a dial: connects, reuses an existing connection or fails.
    pub(super) fn dialled(&mut self, node: usize, process: u64, dial: Box<Dial>) {
        if !self.nodes[node].runs_as(process) {
            return;
        }
        let Some(to) = dial.to else {
            self.deliver(node, Input::DialFailed { target: dial.target }, 0);
            return;
        };
        let cutting = self.reach.parting(node, to);
        if !cutting.is_empty() {
            return self.unanswered(node, process, dial, &cutting);
        }
        let Dial { target, expected, .. } = *dial;
        let peer = self.nodes[to].key;
        let stands = self.standing(node, peer).is_some_and(|standing| !self.is_half_open(standing));
        if stands || peer == self.nodes[node].key {
            self.deliver(node, Input::Dialled { target, peer }, 0);
        } else if self.accepts(to, node) && expected.is_none_or(|expected| expected == peer) {
            self.connect(node, to, target);
        } else {
            self.deliver(node, Input::DialFailed { target }, 0);
        }
    }

    /// The number of a node's connection to a peer, if it has one.
    pub(super) fn standing(&self, node: usize, peer: AuthorKey) -> Option<u64> {
        self.nodes[node].process.as_ref()?.links.get(&peer).copied()
    }

    fn is_half_open(&self, connection: u64) -> bool {
        self.connections
            .get(connection)
            .is_none_or(|held| (0..2).any(|end| !self.nodes[held.ends[end]].runs_as(held.processes[end])))
    }

    fn accepts(&self, node: usize, from: usize) -> bool {
        let key = self.nodes[node].key;
        let from_key = self.nodes[from].key;
        let Some(process) = self.nodes[node].process.as_ref().filter(|_| !self.nodes[node].paused) else {
            return false;
        };
        // Refuse a duplicate from the same process. A second process with the same key replaces the first one's
        // connection.
        let doubled = process.links.get(&from_key).is_some_and(|standing| {
            let same = self.connections.way_from(node, *standing).is_some_and(|(_, other)| other == from);
            same && !self.is_half_open(*standing)
        });
        !doubled
            && !self.nodes[node].blocked.contains(&from_key)
            && !self.nodes[from].blocked.contains(&key)
            && process.links.len() < CONNECTIONS_MAX
    }

    fn connect(&mut self, node: usize, to: usize, target: DialTarget) {
        let key = self.nodes[node].key;
        let peer = self.nodes[to].key;
        // Close any earlier connection first.
        for (here, there) in [(node, peer), (to, key)] {
            if let Some(old) = self.standing(here, there) {
                self.drop_connection(old);
            }
        }
        let numbers = [node, to].map(|end| self.nodes[end].process.as_ref().map_or(0, |p| p.number));
        let connection = Connection {
            ends: [node, to],
            processes: numbers,
            ways: [Direction::default(), Direction::default()],
            stalled: [Vec::new(), Vec::new()],
            cut: None,
        };
        let number = self.connections.add(connection);
        for (here, there) in [(node, peer), (to, key)] {
            if let Some(process) = self.nodes[here].process.as_mut() {
                process.links.insert(there, number);
            }
        }
        self.traffic.count_control(2 * HANDSHAKE_BYTES);
        self.deliver(node, Input::PeerUp { peer, address: address(to), inbound: false }, 1);
        self.deliver(node, Input::Dialled { target, peer }, 0);
        self.deliver(to, Input::PeerUp { peer: key, address: address(node), inbound: true }, 1);
        for (here, there) in [(node, peer), (to, key)] {
            self.deliver(here, Input::identified(there, starling_crdt::base::feature::VERSION), 0);
        }
    }

    /// Closes a node's connection to a peer.
    pub(super) fn disconnect(&mut self, node: usize, peer: AuthorKey) {
        if let Some(connection) = self.standing(node, peer) {
            self.drop_connection(connection);
        }
    }

    /// Closes a connection and notifies each end whose process is still running.
    pub(super) fn drop_connection(&mut self, number: u64) {
        let Some(connection) = self.connections.remove(number) else { return };
        let [a, b] = connection.ends;
        for (end, other, process) in [(a, b, connection.processes[0]), (b, a, connection.processes[1])] {
            let peer = self.nodes[other].key;
            self.forget_link(end, process, peer, number);
        }
    }

    fn forget_link(&mut self, node: usize, number: u64, peer: AuthorKey, connection: u64) {
        let Some(process) = self.nodes[node].process_if(number) else { return };
        if process.links.get(&peer) != Some(&connection) {
            return;
        }
        process.links.remove(&peer);
        process.gossip.router.disconnected(peer);
        let open: Vec<(AuthorKey, u64)> =
            process.asked.iter().filter(|(_, over)| **over == connection).map(|(asked, _)| *asked).collect();
        for asked in &open {
            process.asked.remove(asked);
        }
        for (peer, id) in open {
            self.deliver(node, Input::Response { peer, id, answer: Err("connection lost".into()) }, 0);
        }
        self.deliver(node, Input::PeerDown { peer }, 0);
    }

    /// Handles the death of one end of a connection. The other end notices after the link's latency, or after a timeout
    /// if no reset can reach it.
    pub(super) fn break_from(&mut self, number: u64, node: usize, silent: bool) {
        let Some(connection) = self.connections.get(number) else { return };
        let (way, other) = connection.way_from(node);
        let process = connection.processes[1 - way];
        let peer = self.nodes[node].key;
        let mut draws = self.chance.stream(Purpose::Detection, other as u64, number);
        let unheard = silent || self.reach.is_cut(node, other);
        let delay = if unheard {
            let (least, most) = self.detection_window();
            draws.between(least, most)
        } else {
            self.reach.link(node, other).map_or(1, |link| link.latency(&mut draws))
        };
        let event = Event::Lost { node: other, process, peer, connection: number };
        self.queue.schedule(self.now + delay, event);
    }

    /// A machine that has restarted answers the next ping on each of its old connections with a reset.
    pub(super) fn reset_old_connections(&mut self, node: usize) {
        let period = if self.local { PING_PERIOD_LOCAL } else { PING_PERIOD };
        let peer = self.nodes[node].key;
        for (number, connection) in self.connections.iter().filter(|(_, held)| held.ends.contains(&node)) {
            let (way, other) = connection.way_from(node);
            let process = connection.processes[1 - way];
            if self.nodes[other].runs_as(process) && !self.are_apart(node, other) {
                let delay = self.chance.stream(Purpose::Detection, other as u64, number).below(period);
                self.queue.schedule(
                    self.now + delay,
                    Event::Lost { node: other, process, peer, connection: number },
                );
            }
        }
    }

    pub(super) fn lost(&mut self, node: usize, process: u64, peer: AuthorKey, connection: u64) {
        if self.connections.remove(connection).is_some() {
            self.forget_link(node, process, peer, connection);
        }
    }

    /// Starts timeouts on newly blocked connections and resumes unblocked ones, after partitions or pauses change.
    pub(super) fn reachability_changed(&mut self) {
        let (least, most) = self.detection_window();
        let mut dead = Vec::new();
        let mut alive = Vec::new();
        for (number, connection) in self.connections.iter() {
            match (self.is_blocked(connection), connection.cut) {
                (true, None) => dead.push(number),
                (false, Some(_)) => alive.push(number),
                _ => {}
            }
        }
        for number in dead {
            let Some((first, cut)) = self.connections.mark_blocked(number) else { continue };
            let delay = self.chance.stream(Purpose::Detection, first as u64, number).between(least, most);
            self.queue.schedule(self.now + delay, Event::Silence { connection: number, cut });
        }
        for number in alive {
            self.revive(number);
        }
    }

    /// The minimum and maximum time to detect a silent connection.
    fn detection_window(&self) -> (Time, Time) {
        if self.local { SILENCE_LOCAL } else { SILENCE }
    }

    /// Returns true if pings cannot cross a connection.
    pub(super) fn is_blocked(&self, connection: &Connection) -> bool {
        let [a, b] = connection.ends;
        self.reach.are_parted(a, b)
            || self.nodes[a].paused
            || self.nodes[b].paused
            || self.awaits_retransmission(connection)
    }

    pub(super) fn revive(&mut self, number: u64) {
        let Some(connection) = self.connections.get_mut(number) else { return };
        connection.cut = None;
        (0..2).for_each(|way| self.resend(number, way));
    }

    /// Closes a timed-out connection, unless the outage numbered `cut` has ended.
    pub(super) fn silence(&mut self, number: u64, cut: u64) {
        let Some(connection) = self.connections.get(number) else { return };
        if connection.cut != Some(cut) {
            return;
        }
        let [a, b] = connection.ends;
        let faults = self.reach.parting(a, b);
        self.fired(&faults);
        self.drop_connection(number);
    }
}
