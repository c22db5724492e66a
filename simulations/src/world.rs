//! The simulated world: virtual time, randomness, a network and disks, with the real core on every node.
//!
//! It runs each `Replica` as the real driver does: it queues inputs, validates them, runs one step and releases the
//! effects after the commit. Gossip, connections and disks are modelled. Events happen in (time, sequence) order, and
//! equal seeds give equal traces. All time and randomness come from this module, and callers affect a run only through
//! the methods of [`World`].
//!
//! Threads, sockets and the HTTP API are not modelled; they are tested on real processes.

mod authority;
pub mod clock;
mod connections;
pub mod disk;
mod entries;
pub mod event;
pub mod fault_injection;
pub mod faults;
pub mod founding;
pub mod gossip;
pub mod hostile;
pub mod link;
pub mod log;
mod messages;
mod network;
pub mod node;
mod parcels;
pub mod partition;
pub mod process;
pub mod queue;
pub(crate) mod reach;
mod retention;
mod retransmission;
mod step;
pub mod trace;
mod traffic;
pub mod workload;

use std::collections::{BTreeMap, BTreeSet};

use starling_crdt::base::id::{AuthorKey, SpaceId, Topic};
use starling_crdt::base::seal::EpochKey;
use starling_crdt::protocol::gossip::MessageValidator;
use starling_crdt::replica::{CopyState, FreshnessReport, WaitReason};
use starling_crdt::replica::{Input, LocalRequest, RequestTicket};

use self::connections::Connections;
use self::event::{Event, Observation, Seen};
use self::link::Link;
use self::log::EventLog;
use self::messages::Messages;
use self::node::{Node, NodeSetup, Peak};
use self::queue::{Queue, Time};
use self::reach::Reach;
use self::trace::Trace;
pub use self::traffic::Traffic;
use crate::scenario::rng::RandomSource;

/// The initial configuration of a world.
pub struct WorldSetup {
    /// The seed for all randomness.
    pub seed: u64,
    /// The nodes.
    pub nodes: Vec<NodeSetup>,
    /// The space they share.
    pub space: SpaceId,
    /// The key that encrypts the space's gossip.
    pub epoch_key: EpochKey,
    /// The distinct link types.
    pub links: Vec<Link>,
    /// The index into `links` for each ordered pair of nodes, at `from * nodes + to`.
    pub link_of: Vec<u16>,
    /// True if nodes use the `lan` profile, which detects dead connections sooner.
    pub local: bool,
}

/// The result of advancing the world by one event.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Progress {
    /// An internal event was handled.
    Inside,
    /// The action that the caller scheduled under this number is due.
    Agenda(u64),
    /// The event queue is empty.
    Nothing,
}

/// Maximum buffered observations. Further ones are dropped, which makes the run undecided.
pub const OBSERVATIONS_MAX: usize = 1_000_000;

/// The simulated nodes, their network and the event queue.
pub struct World {
    now: Time,
    queue: Queue<Event>,
    nodes: Vec<Node>,
    /// The key and index of every node.
    by_key: BTreeSet<(AuthorKey, usize)>,
    chance: RandomSource,
    space: SpaceId,
    fleet_validator: MessageValidator,
    /// The keys of the nodes that have ever subscribed to each topic.
    subscribers: BTreeMap<Topic, BTreeSet<AuthorKey>>,
    /// Set by the first revocation. From then on each node decrypts gossip with its own key.
    keys_differ: bool,
    topic: Topic,
    epoch_key: EpochKey,
    messages: Messages,
    connections: Connections,
    reach: Reach,
    /// Keepers prune without asking each other.
    pub(crate) has_old_keepers: bool,
    local: bool,
    transport: Option<crate::scenario::Transport>,
    traffic: Traffic,
    trace: Trace,
    tickets: u64,
    observations: Vec<Seen>,
    events: u64,
    /// Number of frames in flight.
    in_flight: u64,
    /// Hashes of the changes that hostile nodes crafted outside their replicas.
    made_by_hand: BTreeSet<[u8; 32]>,
    /// The sender of each forged delta, by the delta's last change hash and signature.
    forged: BTreeMap<([u8; 32], [u8; 64]), usize>,
    /// Number of observations dropped because the buffer was full.
    unseen: u64,
}

impl World {
    /// Creates a world at time zero, with no process running.
    pub fn new(setup: WorldSetup) -> Self {
        let fleet_validator = MessageValidator::default();
        let topic = fleet_validator.learn_space(setup.space, setup.epoch_key.clone());
        let chance = RandomSource::new(setup.seed);
        let fleet = setup.nodes.len();
        let nodes: Vec<Node> = setup.nodes.into_iter().map(Node::new).collect();
        Self {
            now: 0,
            queue: Queue::default(),
            by_key: nodes.iter().map(|node| node.key).zip(0..).collect(),
            nodes,
            chance,
            space: setup.space,
            fleet_validator,
            subscribers: BTreeMap::new(),
            keys_differ: false,
            topic,
            epoch_key: setup.epoch_key,
            messages: Messages::default(),
            connections: Connections::default(),
            has_old_keepers: false,
            reach: Reach::new(fleet, setup.links, setup.link_of),
            local: setup.local,
            transport: None,
            traffic: Traffic::default(),
            trace: Trace::default(),
            tickets: 0,
            observations: Vec::new(),
            events: 0,
            in_flight: 0,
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

    /// Registers the gossip key of a further space, so that its messages are validated once for all receivers.
    pub(crate) fn add_space(&mut self, space: SpaceId, key: EpochKey) {
        self.fleet_validator.learn_space(space, key);
    }

    /// The source of random streams.
    pub fn chance(&self) -> RandomSource {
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

    /// Returns a node's peak resource use since the last call.
    pub fn peak(&mut self, node: usize) -> Peak {
        self.nodes[node].most()
    }

    /// Makes a stopped node await a sync of the shared space.
    pub(crate) fn await_sync(&mut self, node: usize, reason: WaitReason) {
        self.nodes[node].copy = Some(FreshnessReport {
            state: CopyState::Waiting(reason),
            is_joining: true,
            ..Default::default()
        });
    }

    /// Bytes sent.
    pub fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// Events handled.
    pub fn events(&self) -> u64 {
        self.events
    }

    /// Number of frames in flight, including those whose receiver is gone.
    pub fn frames_in_flight(&self) -> u64 {
        self.in_flight
    }

    fn send_in_flight(&mut self, at: Time, event: Event) {
        self.in_flight += 1;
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

    /// Adds an action by the caller to the trace.
    pub fn trace_note(&mut self, node: usize, detail: &[u8]) {
        let now = self.now;
        self.trace.note(now, 1, node, detail);
    }

    /// The nodes that use a key, including clones.
    pub fn nodes_of(&self, key: AuthorKey) -> impl Iterator<Item = usize> + '_ {
        self.by_key.range((key, 0)..=(key, usize::MAX)).map(|(_, node)| *node)
    }

    /// Takes the pending observations and installs `emptied` as the next buffer. Nearly every event is observed, so the
    /// caller reuses the allocation.
    pub fn observations(&mut self, emptied: Vec<Seen>) -> Vec<Seen> {
        debug_assert!(emptied.is_empty());
        std::mem::replace(&mut self.observations, emptied)
    }

    /// Number of observations dropped because the buffer was full. Any such drop makes the run undecided.
    pub fn dropped_observations(&self) -> u64 {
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

    /// Schedules a caller's action, to be returned as [`Progress::Agenda`] at time `at`.
    pub fn schedule(&mut self, at: Time, agenda: u64) {
        self.queue.schedule(at.max(self.now), Event::Agenda(agenda));
    }

    /// Submits a request as a local client. Returns its ticket, or `None` if the node is down.
    pub fn submit(&mut self, node: usize, request: LocalRequest) -> Option<u64> {
        self.nodes[node].process.as_ref()?;
        self.tickets += 1;
        let ticket = self.tickets;
        self.deliver(node, Input::Local { ticket: RequestTicket(ticket), request }, 1);
        Some(ticket)
    }

    /// Advances virtual time to the next event and handles it.
    pub fn advance(&mut self) -> Progress {
        let Some((at, event)) = self.queue.pop() else { return Progress::Nothing };
        self.now = self.now.max(at);
        self.events += 1;
        match event {
            Event::Agenda(agenda) => return Progress::Agenda(agenda),
            Event::Retransmit { connection, way, since } => self.retransmit(connection, way, since),
            Event::Wake { node, process } => self.wake(node, process),
            Event::Step { node, process } => self.step_due(node, process),
            Event::Release { node, process, effects } => self.release(node, process, effects),
            Event::Arrive { connection, way, parcel } => {
                self.in_flight -= 1;
                self.arrive(connection, way, parcel);
            }
            Event::DialRetransmit { node, process, dial } => self.send_dial(node, process, dial),
            Event::Dialled { node, process, dial } => self.dialled(node, process, dial),
            Event::DialFailed { node, process, target } => {
                self.hand_over(node, process, Input::DialFailed { target: *target });
            }
            Event::AskTimeout { node, process, peer, id, sent_at } => {
                self.ask_timed_out(node, process, peer, id, sent_at)
            }
            Event::GossipTick { node, process } => self.gossip_tick(node, process),
            Event::Silence { connection, cut } => self.silence(connection, cut),
            Event::Lost { node, process, peer, connection } => self.lost(node, process, peer, connection),
        }
        Progress::Inside
    }
}
