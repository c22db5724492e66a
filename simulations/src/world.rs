//! The world: virtual time, chance, a network, disks, and the real core on every node.
//!
//! Only this module knows time and chance. It runs `Replica` as the product's driver does (inbox,
//! screening, one step, effects released after the commit), with the gossip layer, connections and
//! disks as models. Promises: events happen in (time, sequence) order; equal seeds give equal traces;
//! nothing outside decides anything but through [`World`]'s methods.
//!
//! Left out: threads, sockets and the HTTP surface; those are tested on real processes.

mod authority;
pub mod chance;
pub mod clock;
mod connections;
pub mod cut;
pub mod disk;
mod entries;
pub mod event;
pub mod founding;
pub mod gossip;
pub mod harm;
pub mod hostile;
pub mod link;
pub mod log;
mod messages;
mod network;
pub mod node;
mod parcels;
pub mod process;
pub mod queue;
pub(crate) mod reach;
mod step;
pub mod trace;
mod traffic;

use std::collections::{BTreeMap, BTreeSet};

use starling_crdt::gossip::Screener;
use starling_crdt::id::{AuthorKey, SpaceId, Topic};
use starling_crdt::replica::{Input, LocalRequest, RequestTicket};
use starling_crdt::seal::EpochKey;

use self::chance::Chance;
use self::connections::Connections;
use self::event::{Event, Observation, Seen};
use self::link::Link;
use self::log::EventLog;
use self::messages::Messages;
use self::node::{Most, Node, NodeSetup};
use self::queue::{Queue, Time};
use self::reach::Reach;
use self::trace::Trace;
pub use self::traffic::Traffic;

/// What a world is made from.
pub struct WorldSetup {
    /// The seed of every draw.
    pub seed: u64,
    /// The nodes.
    pub nodes: Vec<NodeSetup>,
    /// The space they share.
    pub space: SpaceId,
    /// The key its gossip is sealed with.
    pub epoch_key: EpochKey,
    /// The different links there are.
    pub links: Vec<Link>,
    /// For each pair of nodes, from first to second, which link it is.
    pub link_of: Vec<u16>,
    /// Whether all nodes are on one network, so that their operator has them notice a dead connection soon.
    pub local: bool,
}

/// What came of letting the world go on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Progress {
    /// Something happened inside.
    Inside,
    /// What was put on the agenda is due.
    Agenda(u64),
    /// Nothing will happen any more.
    Nothing,
}

/// Observations kept until somebody takes them. Past it none are added, and the run is undecided.
pub const OBSERVATIONS_MAX: usize = 1_000_000;

/// The world.
pub struct World {
    now: Time,
    queue: Queue<Event>,
    nodes: Vec<Node>,
    chance: Chance,
    space: SpaceId,
    fleet_screener: Screener,
    /// Set by the first revocation. From then on each node decrypts gossip with its own key.
    keys_differ: bool,
    topic: Topic,
    epoch_key: EpochKey,
    messages: Messages,
    connections: Connections,
    reach: Reach,
    local: bool,
    traffic: Traffic,
    trace: Trace,
    tickets: u64,
    observations: Vec<Seen>,
    events: u64,
    /// Frames that were sent and have not arrived.
    under_way: u64,
    /// Hashes of the changes that hostile nodes made beside their cores.
    made_by_hand: BTreeSet<[u8; 32]>,
    /// Who sent a delta that its author did not sign, by the hash of its last change and its signature.
    forged: BTreeMap<([u8; 32], [u8; 64]), usize>,
    /// Observations that found no room.
    unseen: u64,
}

impl World {
    /// A world at time zero in which no process runs yet.
    pub fn new(setup: WorldSetup) -> Self {
        let fleet_screener = Screener::default();
        let topic = fleet_screener.learn_space(setup.space, setup.epoch_key.clone());
        let chance = Chance::new(setup.seed);
        let fleet = setup.nodes.len();
        let nodes = setup.nodes.into_iter().map(Node::new).collect();
        Self {
            now: 0,
            queue: Queue::default(),
            nodes,
            chance,
            space: setup.space,
            fleet_screener,
            keys_differ: false,
            topic,
            epoch_key: setup.epoch_key,
            messages: Messages::default(),
            connections: Connections::default(),
            reach: Reach::new(fleet, setup.links, setup.link_of),
            local: setup.local,
            traffic: Traffic::default(),
            trace: Trace::default(),
            tickets: 0,
            observations: Vec::new(),
            events: 0,
            under_way: 0,
            made_by_hand: BTreeSet::new(),
            forged: BTreeMap::new(),
            unseen: 0,
        }
    }

    /// Virtual time.
    pub fn now(&self) -> Time {
        self.now
    }

    /// The space the fleet shares.
    pub fn space(&self) -> SpaceId {
        self.space
    }

    /// The source of draws.
    pub fn chance(&self) -> Chance {
        self.chance
    }

    /// The nodes, clones at the end.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// One node.
    pub fn node(&self, node: usize) -> &Node {
        &self.nodes[node]
    }

    /// What a node's process had most of since this was asked last.
    pub fn most(&mut self, node: usize) -> Most {
        self.nodes[node].most()
    }

    /// Bytes sent.
    pub fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// Events handled.
    pub fn events(&self) -> u64 {
        self.events
    }

    /// Frames that were sent and have not arrived, those to ends that are gone by now among them.
    pub fn frames_under_way(&self) -> u64 {
        self.under_way
    }

    fn send_off(&mut self, at: Time, event: Event) {
        self.under_way += 1;
        self.queue.schedule(at, event);
    }

    /// The trace so far, as a hash in hex.
    pub fn trace_hash(&self) -> String {
        self.trace.hash()
    }

    /// Writes every event from now on to `log`.
    pub fn log_to(&mut self, log: EventLog) {
        self.trace.log_to(log);
        for node in &self.nodes {
            self.trace.introduce(node.key, &node.name);
        }
    }

    /// Notes something that whoever drives the world did.
    pub fn trace_note(&mut self, node: usize, detail: &[u8]) {
        let now = self.now;
        self.trace.note(now, 1, node, detail);
    }

    /// Who holds a key, clones included.
    pub fn nodes_of(&self, key: AuthorKey) -> impl Iterator<Item = usize> + '_ {
        self.nodes.iter().enumerate().filter(move |(_, node)| node.key == key).map(|(index, _)| index)
    }

    /// Takes what was observed since the last time, and leaves `emptied` to be filled again: nearly every
    /// event is observed, so their memory goes to and fro.
    pub fn observations(&mut self, emptied: Vec<Seen>) -> Vec<Seen> {
        debug_assert!(emptied.is_empty());
        std::mem::replace(&mut self.observations, emptied)
    }

    /// Observations that found no room: a run that has any cannot tell.
    pub fn unseen(&self) -> u64 {
        self.unseen
    }

    fn observe(&mut self, what: Observation) {
        if self.observations.len() < OBSERVATIONS_MAX {
            self.observations.push(Seen { at: self.now, what });
        } else {
            self.unseen += 1;
        }
    }

    fn fired(&mut self, faults: &[usize]) {
        for fault in faults {
            self.observe(Observation::Fired { fault: *fault });
        }
    }

    /// Comes back as [`Progress::Agenda`] at `at`.
    pub fn schedule(&mut self, at: Time, agenda: u64) {
        self.queue.schedule(at.max(self.now), Event::Agenda(agenda));
    }

    /// Asks a node as a client on its host does. Gives the number of the request; nothing when no
    /// process is there to take it.
    pub fn submit(&mut self, node: usize, request: LocalRequest) -> Option<u64> {
        self.nodes[node].process.as_ref()?;
        self.tickets += 1;
        let ticket = self.tickets;
        self.deliver(node, Input::Local { ticket: RequestTicket(ticket), request }, 1);
        Some(ticket)
    }

    /// Lets the next thing happen.
    pub fn go_on(&mut self) -> Progress {
        let Some((at, event)) = self.queue.pop() else { return Progress::Nothing };
        self.now = self.now.max(at);
        self.events += 1;
        match event {
            Event::Agenda(agenda) => return Progress::Agenda(agenda),
            Event::Wake { node, process } => self.wake(node, process),
            Event::Step { node, process } => self.step_due(node, process),
            Event::Release { node, process, effects } => self.release(node, process, effects),
            Event::Arrive { connection, way, parcel } => {
                self.under_way -= 1;
                self.arrive(connection, way, parcel);
            }
            Event::DialRetransmit { node, process, dial } => self.send_dial(node, process, dial),
            Event::Dialled { node, process, dial } => self.dialled(node, process, dial),
            Event::DialFailed { node, process, target } => {
                self.hand_over(node, process, Input::DialFailed { target: *target });
            }
            Event::AskTimeout { node, process, peer, id } => self.ask_timed_out(node, process, peer, id),
            Event::Heartbeat { node, process } => self.heartbeat(node, process),
            Event::Silence { connection, cut } => self.silence(connection, cut),
            Event::Lost { node, process, peer, connection } => self.lost(node, process, peer, connection),
            Event::Offered { node, connection, message } => {
                self.under_way -= 1;
                self.send_gossip(node, connection, message);
            }
        }
        Progress::Inside
    }
}
