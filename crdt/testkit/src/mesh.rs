//! An in-memory mesh of replicas, with virtual time, seeded message delivery and a hash of all effects.

mod admin;
mod asking;
pub mod failing;
pub mod forged;
mod node;
pub mod rogue;
mod showing;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use sha2::{Digest, Sha256};
use starling_crdt::base::address::Address;
use starling_crdt::base::feature::VERSION;
use starling_crdt::base::id::{AuthorKey, Topic};
use starling_crdt::base::time::{Moment, Now, WallTime};
use starling_crdt::protocol::gossip::ValidatedResponse;
use starling_crdt::protocol::sync::{MessageError, RefusalCode, Request, Response, decode_message};
use starling_crdt::replica::{Input, MessageToken, Output, Verdict};

pub use node::{EPOCH, Exchanged, Node, statements};

use crate::draws::Draws;

/// A message in flight to a node.
struct Flight {
    to: usize,
    input: Input,
}

/// The request handler of a scripted peer. `None` means no response.
pub type Answering = Box<dyn FnMut(Result<Request, MessageError>) -> Option<Vec<u8>>>;

/// Timeout of an unanswered request in microseconds, as in the shell.
pub const REQUEST_TIMEOUT: u64 = 10_000_000;

pub struct Mesh {
    /// Scripted peers, by key.
    pub rogues: BTreeMap<AuthorKey, Answering>,
    /// Response latency of scripted peers, in microseconds.
    pub rogue_latency: u64,
    /// Number of requests sent to each scripted peer.
    pub asked_rogues: BTreeMap<AuthorKey, usize>,
    pub nodes: Vec<Node>,
    pub now: u64,
    pub draws: Draws,
    /// Every payload any node published.
    pub published: Vec<(Topic, Vec<u8>)>,
    flights: BTreeMap<(u64, u64), Flight>,
    gossip_seen: BTreeMap<(usize, Vec<u8>), ()>,
    links: BTreeSet<(usize, usize)>,
    pub cut: BTreeSet<(usize, usize)>,
    /// Nodes that receive nothing, although their links stay up.
    pub deaf: BTreeSet<usize>,
    sequence: u64,
    tickets: u64,
    /// Percent of gossip lost.
    pub gossip_loss: usize,
    /// Bandwidth for each response separately, in bytes per second. `None` is unlimited.
    pub line: Option<u64>,
    /// Further one-way delay of every message, in microseconds.
    pub distance: u64,
    /// The time by which each node's wall clock is ahead.
    pub clock_offsets_ms: BTreeMap<usize, i64>,
    trace: Sha256,
    /// Gossip awaiting a verdict, by node and token: topic, payload and sender.
    held: BTreeMap<(usize, u64), (Topic, Vec<u8>, usize)>,
}

const LATENCY: u64 = 2_000;

impl Mesh {
    pub fn new(count: u8, seed: u64) -> Self {
        let nodes = (0..count).map(|index| Node::open(index, 0, None, None, VERSION)).collect();
        Self {
            rogues: BTreeMap::new(),
            rogue_latency: LATENCY,
            asked_rogues: BTreeMap::new(),
            nodes,

            now: 1_000_000,
            draws: Draws(seed),
            published: Vec::new(),
            flights: BTreeMap::new(),
            gossip_seen: BTreeMap::new(),
            links: BTreeSet::new(),
            cut: BTreeSet::new(),
            deaf: BTreeSet::new(),
            sequence: 0,
            tickets: 0,
            gossip_loss: 0,
            line: None,
            distance: 0,
            clock_offsets_ms: BTreeMap::new(),
            trace: Sha256::new(),
            held: BTreeMap::new(),
        }
    }

    pub fn clock(&self) -> Now {
        now(self.now)
    }

    pub fn send(&mut self, to: usize, input: Input) {
        self.send_after(0, to, input);
    }

    /// Sends an input after an extra delay of `wait` microseconds.
    fn send_after(&mut self, wait: u64, to: usize, input: Input) {
        if self.deaf.contains(&to) {
            return;
        }
        // Connection events arrive in order, and before any message on the connection.
        let ordered =
            matches!(input, Input::PeerUp { .. } | Input::Identified { .. } | Input::PeerDown { .. });
        let delay = if ordered { LATENCY } else { self.distance + LATENCY + 1 + self.draws.next() % LATENCY };
        self.sequence += 1;
        self.flights.insert((self.now + wait + delay, self.sequence), Flight { to, input });
    }

    pub fn connect(&mut self, a: usize, b: usize) {
        if a == b || self.cut.contains(&(a.min(b), a.max(b))) || !self.links.insert((a.min(b), a.max(b))) {
            return;
        }
        let key_a = self.nodes[a].key;
        let key_b = self.nodes[b].key;
        let up = |peer, inbound| Input::PeerUp { peer, address: Address::new("mem").unwrap(), inbound };
        self.send(a, up(key_b, false));
        self.send(b, up(key_a, true));
        self.send(a, self.nodes[b].identified());
        self.send(b, self.nodes[a].identified());
    }

    pub fn disconnect(&mut self, a: usize, b: usize) {
        if self.links.remove(&(a.min(b), a.max(b))) {
            let key_a = self.nodes[a].key;
            let key_b = self.nodes[b].key;
            self.send(a, Input::PeerDown { peer: key_b });
            self.send(b, Input::PeerDown { peer: key_a });
        }
    }

    /// Cuts every link between the two sides.
    pub fn partition(&mut self, left: &[usize], right: &[usize]) {
        for a in left {
            for b in right {
                self.cut.insert((*a.min(b), *a.max(b)));
                self.disconnect(*a, *b);
            }
        }
    }

    pub fn heal(&mut self) {
        for (a, b) in std::mem::take(&mut self.cut) {
            self.connect(a, b);
        }
    }

    /// Cuts `other` off, while node `index` still counts it as connected.
    pub fn silence(&mut self, index: usize, other: usize) {
        self.partition(&[other], &Vec::from_iter((0..self.nodes.len()).filter(|node| *node != other)));
        self.run(Duration::from_millis(100));
        let address = Address::new("silent").unwrap();
        self.send_now(index, Input::PeerUp { peer: self.nodes[other].key, address, inbound: true });
        self.send_now(index, self.nodes[other].identified());
    }

    pub fn connect_all(&mut self) {
        for a in 0..self.nodes.len() {
            for b in a + 1..self.nodes.len() {
                self.connect(a, b);
            }
        }
    }

    pub fn linked(&self, a: usize, b: usize) -> bool {
        self.links.contains(&(a.min(b), a.max(b)))
    }

    fn index_of(&self, key: AuthorKey) -> Option<usize> {
        self.nodes.iter().position(|node| node.key == key)
    }

    /// Advances virtual time and runs everything that becomes due.
    pub fn run(&mut self, time: Duration) {
        let end = self.now + u64::try_from(time.as_micros()).unwrap();
        loop {
            let next = self.next_event();
            if next > end {
                break;
            }
            self.now = self.now.max(next);
            while let Some(entry) = self.flights.first_entry() {
                if entry.key().0 > self.now {
                    break;
                }
                let flight = entry.remove();
                self.nodes[flight.to].inbox.push(flight.input);
            }
            for index in 0..self.nodes.len() {
                let due = self.nodes[index].replica.next_wakeup().0 <= self.now;
                if due || !self.nodes[index].inbox.is_empty() {
                    self.step(index);
                }
            }
        }
        self.now = end;
    }

    /// Runs until the next message arrives or a node is due.
    pub fn run_to_next_step(&mut self) {
        self.run(Duration::from_micros(self.next_event().saturating_sub(self.now)));
    }

    fn next_event(&self) -> u64 {
        let flight = self.flights.keys().next().map_or(u64::MAX, |(at, _)| *at);
        let wakeup = self.nodes.iter().map(|node| node.replica.next_wakeup().0).min().unwrap_or(u64::MAX);
        flight.min(wakeup.max(self.now + 1))
    }

    pub fn step(&mut self, index: usize) {
        let inputs = std::mem::take(&mut self.nodes[index].inbox);
        let mut at = self.clock();
        at.wall.0 += self.clock_offsets_ms.get(&index).copied().unwrap_or_default();
        let mut withheld = BTreeMap::new();
        let mut effects = Vec::new();
        let node = &mut self.nodes[index];
        for output in node.replica.advance(at, inputs).expect("memory stores do not fail") {
            match output {
                Output::Withhold(token, except) => _ = withheld.insert(token.0, except),
                Output::SyncFailures { peer, count } => _ = node.sync_failures.insert(peer, count),
                Output::TopicMembers(topics) => {
                    node.minimums.extend(topics.into_iter().map(|(topic, minimum, _)| (topic, minimum)));
                }
                Output::Reroute(_) => node.reroutes += 1,
                Output::Entry { name, entry: Some(_), .. } => _ = node.entries.insert(name.to_string()),
                Output::Entry { name, .. } => _ = node.entries.remove(name.as_str()),
                Output::Synced(space) => _ = node.synced.insert(space),
                Output::Freshness(_, report) => {
                    node.copy = Some(report.state);
                    node.is_joining = report.is_joining;
                }
                output if output.updates_state() => {}
                output => effects.push(output),
            }
        }
        let answered = effects.iter().map(|effect| match effect {
            Output::SendResponse { body, .. } => body.len(),
            _ => 0,
        });
        let most = &mut self.nodes[index].exchanged.answered_in_one_step;
        *most = answered.sum::<usize>().max(*most);
        for effect in effects {
            self.trace.update(format!("{} {index} {effect:?}", self.now));
            self.effect(index, effect, &withheld);
        }
    }

    fn effect(&mut self, index: usize, effect: Output, withheld: &BTreeMap<u64, Vec<AuthorKey>>) {
        self.nodes[index].effects.push(format!("{effect:?}"));
        match effect {
            Output::Reply { ticket, reply } => {
                self.nodes[index].replies.insert(ticket.0, reply);
            }
            Output::Subscribe(topic) => {
                self.nodes[index].topics.insert(topic);
            }
            Output::Unsubscribe(topic) => {
                self.nodes[index].topics.remove(&topic);
            }
            Output::Publish { topic, payload, except, .. } => {
                self.published.push((topic, payload.clone()));
                self.spread(index, topic, &payload, index, &except);
            }
            Output::Verdict { token, verdict } => {
                if let Some((topic, payload, from)) = self.held.remove(&(index, token.0))
                    && verdict == Verdict::Accept
                {
                    self.spread(
                        index,
                        topic,
                        &payload,
                        from,
                        withheld.get(&token.0).map_or(&[], Vec::as_slice),
                    );
                }
            }
            Output::SendRequest { peer, id, body } => {
                let traffic = &mut self.nodes[index].exchanged;
                traffic.requests_sent += 1;
                traffic.bytes += body.len();
                self.ask(index, peer, id, &body);
            }
            Output::SendResponse { peer, id, body } => {
                let traffic = &mut self.nodes[index].exchanged;
                traffic.answers += 1;
                traffic.bytes += body.len();
                if let Some(to) = self.index_of(peer).filter(|to| self.linked(index, *to)) {
                    self.nodes[to].exchanged.bytes_received += body.len();
                    let time = self.line.map_or(0, |line| body.len() as u64 * 1_000_000 / line);
                    let peer = self.nodes[index].key;
                    let answer = match time < REQUEST_TIMEOUT {
                        true => Input::response(&self.nodes[to].replica.validator(), peer, id, &body),
                        false => Input::Response { peer, id, answer: Err("no answer in time".to_owned()) },
                    };
                    self.send_after(time.min(REQUEST_TIMEOUT), to, answer);
                }
            }
            Output::Build { space, document } => {
                let built = self.nodes[index].reader.recent(space, &document, |_, _| (), |()| true);
                for offer in self.nodes[index].reader.take_snapshots() {
                    self.send(index, Input::Snapshot(offer));
                }
                let poison = built.map(|((), poison)| poison).unwrap_or_default();
                self.send(index, Input::Built { space, document, poison });
            }
            Output::Dial { target, peer, .. } => {
                let reached = peer.and_then(|peer| self.index_of(peer));
                match reached {
                    Some(to) if !self.cut.contains(&(index.min(to), index.max(to))) => {
                        self.connect(index, to)
                    }
                    _ => self.send(index, Input::DialFailed { target }),
                }
            }
            Output::Disconnect { peer, .. } | Output::Block(peer) => {
                if let Some(to) = self.index_of(peer) {
                    self.disconnect(index, to);
                }
            }
            _ => {}
        }
    }

    fn spread(&mut self, index: usize, topic: Topic, payload: &[u8], from: usize, except: &[AuthorKey]) {
        self.gossip_seen.insert((index, payload.to_vec()), ());
        for to in 0..self.nodes.len() {
            if to == from || !self.linked(index, to) || !self.nodes[to].topics.contains(&topic) {
                continue;
            }
            if except.contains(&self.nodes[to].key) || !self.nodes[index].gossips_to(&self.nodes[to], topic) {
                continue;
            }
            let lost = self.draws.below(100) < self.gossip_loss;
            if lost || self.gossip_seen.insert((to, payload.to_vec()), ()).is_some() {
                continue;
            }
            self.nodes[to].exchanged.bytes_received += payload.len();
            let validated = self.nodes[to].replica.validator().validate_gossip(topic, payload);
            self.sequence += 1;
            let token = MessageToken(self.sequence);
            self.held.insert((to, token.0), (topic, payload.to_vec(), index));
            let from = self.nodes[index].key;
            self.send(to, Input::gossip(from, token, validated));
        }
    }

    fn ask(&mut self, index: usize, peer: AuthorKey, id: u64, body: &[u8]) {
        if let Some(rogue) = self.rogues.get_mut(&peer) {
            let request = decode_message(body);
            if request.as_ref().is_ok_and(Request::is_notice) {
                // A script sees only the requests of a sync session.
                let refusal = Response::Refused { code: RefusalCode::Unsupported, reason: String::new() };
                return self.send(
                    index,
                    Input::Response { peer, id, answer: Ok(ValidatedResponse::Plain(refusal)) },
                );
            }
            *self.asked_rogues.entry(peer).or_default() += 1;
            let (delay, answer) = match rogue(request) {
                Some(bytes) => {
                    (self.rogue_latency, Ok(self.nodes[index].replica.validator().validate_response(&bytes)))
                }
                None => (REQUEST_TIMEOUT, Err("no answer in time".to_owned())),
            };
            self.sequence += 1;
            let input = Input::Response { peer, id, answer };
            self.flights.insert((self.now + delay, self.sequence), Flight { to: index, input });
            return;
        }
        match self.index_of(peer).filter(|to| self.linked(index, *to)) {
            Some(to) => {
                self.nodes[to].exchanged.bytes_received += body.len();
                let peer = self.nodes[index].key;
                let validator = self.nodes[to].replica.validator();
                self.send(to, Input::request(&validator, peer, id, body));
            }
            None => self.send(index, Input::Response { peer, id, answer: Err("not connected".into()) }),
        }
    }

    pub fn trace_hash(&self) -> String {
        self.trace.clone().finalize().iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

fn now(micros: u64) -> Now {
    let wall = 1_700_000_000_000 + i64::try_from(micros / 1_000).unwrap();
    Now { monotonic: Moment(micros), wall: WallTime(wall) }
}
