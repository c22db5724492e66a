//! One node under test: a network with a driver that only collects events.

use std::collections::VecDeque;
use std::sync::LazyLock;
use std::sync::mpsc::{Receiver, RecvTimeoutError, TrySendError, sync_channel};
use std::time::{Duration, Instant};

use starling_crdt::base::id::{AuthorKey, Topic};
use starling_crdt::base::locks::lock;
use tokio::runtime::Runtime;
use zeroize::Zeroizing;

use crate::monitoring::metrics::Registry;
use crate::network::{
    Command, Event, MessageToken, NetworkConfig, NetworkError, NetworkHandle, TrafficByPeer, Verdict, start,
};

/// Timeout for expected events, far above any delay on loopback.
pub(super) const DEADLINE: Duration = Duration::from_secs(20);

pub(super) const TCP: &str = "/ip4/127.0.0.1/tcp/0";
pub(super) const QUIC: &str = "/ip4/127.0.0.1/udp/0/quic-v1";

/// One runtime for all nodes of the test binary.
pub(super) static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().expect("a runtime starts"));

/// Held by tests that keep [`RUNTIME`] busy. Together they delay pings until connections time out.
pub(super) fn heavy_load() -> std::sync::MutexGuard<'static, ()> {
    static TURN: std::sync::Mutex<()> = std::sync::Mutex::new(());
    lock(&TURN)
}

/// A received gossip message.
pub(super) struct Heard {
    pub(super) from: AuthorKey,
    pub(super) token: MessageToken,
    pub(super) payload: Vec<u8>,
}

/// A network instance and its received events.
pub(super) struct Node {
    pub(super) handle: NetworkHandle,
    events: Receiver<Event>,
    /// Events received while waiting for a different one.
    passed: VecDeque<Event>,
    pub(super) address: String,
    pub(super) traffic: TrafficByPeer,
}

pub(super) fn config(seed: u8, listen: &[&str]) -> NetworkConfig {
    let mut config = NetworkConfig::new(Zeroizing::new([seed; 32]));
    config.listen = listen.iter().map(|&address| address.to_owned()).collect();
    config
}

impl Node {
    /// Starts a node whose event queue is effectively unlimited.
    pub(super) fn new(seed: u8, listen: &str) -> Self {
        Self::with(&config(seed, &[listen]), 100_000).expect("the network starts")
    }

    /// Starts a node whose event queue has the given capacity.
    pub(super) fn with(config: &NetworkConfig, capacity: usize) -> Result<Self, NetworkError> {
        let (sender, events) = sync_channel(capacity);
        let deliver = move |event| {
            sender.try_send(event).map_err(|error| match error {
                TrySendError::Full(event) | TrySendError::Disconnected(event) => Box::new(event),
            })
        };
        let mut registry = Registry::default();
        let handle = start(RUNTIME.handle(), config, &mut registry, deliver)?;
        let address = String::new();
        let traffic = config.traffic.clone();
        let mut node = Self { handle, events, passed: VecDeque::new(), address, traffic };
        if !config.listen.is_empty() {
            node.address = node.wait("listening", |event| match event {
                Event::Listening { address } => Some(address.clone()),
                _ => None,
            });
        }
        Ok(node)
    }

    pub(super) fn key(&self) -> AuthorKey {
        self.handle.local()
    }

    pub(super) fn send(&self, command: Command) {
        self.handle.send(command).expect("the network takes the command");
    }

    /// Waits for and consumes the first event that `pick` matches.
    pub(super) fn wait<T>(&mut self, what: &str, mut pick: impl FnMut(&Event) -> Option<T>) -> T {
        let picked =
            self.passed.iter().enumerate().find_map(|(n, event)| pick(event).map(|picked| (n, picked)));
        if let Some((n, picked)) = picked {
            self.passed.remove(n);
            return picked;
        }
        let deadline = Instant::now() + DEADLINE;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            match self.events.recv_timeout(left) {
                Ok(event) => match pick(&event) {
                    Some(picked) => return picked,
                    None => self.passed.push_back(event),
                },
                Err(RecvTimeoutError::Timeout) => {
                    panic!("no {what} within {DEADLINE:?}; seen instead: {:?}", self.passed)
                }
                Err(RecvTimeoutError::Disconnected) => panic!("the network ended before {what}"),
            }
        }
    }

    /// Returns true if an unconsumed event matches `pick`.
    pub(super) fn has(&mut self, pick: impl FnMut(&Event) -> bool) -> bool {
        self.passed.extend(self.events.try_iter());
        self.passed.iter().any(pick)
    }

    pub(super) fn wait_connected(&mut self, other: AuthorKey) {
        self.wait("connection", |event| {
            matches!(event, Event::PeerUp { peer, .. } if *peer == other).then_some(())
        });
    }

    /// Waits until another node is connected and has told its version.
    pub(super) fn wait_up(&mut self, other: AuthorKey) {
        self.wait_connected(other);
        let version = self.wait("version", |event| match event {
            Event::Identified { peer, version } if *peer == other => Some(version.clone()),
            _ => None,
        });
        assert_eq!(version, starling_crdt::base::feature::VERSION);
    }

    pub(super) fn wait_down(&mut self, other: AuthorKey) {
        self.wait("disconnection", |event| {
            matches!(event, Event::PeerDown { peer } if *peer == other).then_some(())
        });
    }

    /// Waits until the network task has executed every earlier command.
    pub(super) fn flush(&mut self) {
        self.send(Command::Request { peer: self.key(), id: u64::MAX, body: Vec::new() });
        self.wait("failure of a request to the node itself", |event| {
            matches!(event, Event::Response { id: u64::MAX, .. }).then_some(())
        });
    }

    /// Subscribes to `topic`, and adds `member` to its space.
    pub(super) fn share(&mut self, topic: Topic, member: AuthorKey) {
        self.handle.set_member(topic, member, true, true);
        self.send(Command::Subscribe { topic });
        self.flush();
    }

    pub(super) fn hear(&mut self) -> Heard {
        self.wait("gossip", gossip)
    }

    /// Consumes a gossip message, if one has arrived.
    pub(super) fn heard(&mut self) -> Option<Heard> {
        self.passed.extend(self.events.try_iter());
        let place = self.passed.iter().position(|event| gossip(event).is_some())?;
        self.passed.remove(place).as_ref().and_then(gossip)
    }

    pub(super) fn send_verdict(&self, heard: &Heard, verdict: Verdict) {
        self.send(Command::Verdict { message: heard.token.clone(), verdict });
    }

    pub(super) fn publish(&self, topic: Topic, payload: &[u8]) {
        self.send(Command::Publish { topic, payload: payload.to_vec() });
    }

    pub(super) fn dial(&self, peer: Option<AuthorKey>, address: &str) {
        self.send(Command::Dial { peer, addresses: vec![address.to_owned()] });
    }
}

fn gossip(event: &Event) -> Option<Heard> {
    match event {
        Event::Gossip { from, message, payload, .. } => {
            Some(Heard { from: *from, token: message.clone(), payload: payload.clone() })
        }
        _ => None,
    }
}

/// Connects `a` to `b`.
pub(super) fn connect(a: &mut Node, b: &mut Node) {
    a.dial(Some(b.key()), &b.address);
    a.wait_up(b.key());
    b.wait_up(a.key());
}

/// Makes both nodes members of the space of `topic`.
pub(super) fn follow(a: &mut Node, b: &mut Node, topic: Topic) {
    a.share(topic, b.key());
    b.share(topic, a.key());
}

/// Waits until `check` holds.
pub(super) fn eventually(what: &str, mut check: impl FnMut() -> bool) {
    let deadline = Instant::now() + DEADLINE;
    while !check() {
        assert!(Instant::now() < deadline, "not within {DEADLINE:?}: {what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}
