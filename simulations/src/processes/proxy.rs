//! A TCP proxy in front of each node, which applies the simulator's link model to real connections.
//!
//! A partition holds bytes back without closing anything, so nodes must detect it by their own timeouts. Packet loss
//! becomes retransmission delay. A dial into a partition proceeds when TCP would next retransmit its SYN.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;
use std::rc::Rc;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, mpsc};
use tokio::task::spawn_local;

use super::{Clock, sockets};
use crate::scenario::rng::{Purpose, RandomSource, RandomStream};
use crate::world::link::{DIAL_RETRANSMITS, DeliveryGuarantee, Direction};
use crate::world::queue::{MILLISECOND, Time};
use crate::world::reach::Reach;

/// The most bytes treated as one frame.
const CHUNK_BYTES: usize = 16 * 1024;
/// Chunks in flight in one direction. Beyond it the proxy stops reading, like a full TCP window.
const CHUNKS_MAX: usize = 256;

/// The proxies' state for one node.
#[derive(Clone, Copy, Default)]
pub(super) struct Host {
    pub(super) pid: Option<u32>,
    /// The port that it really listens on.
    pub(super) port: Option<u16>,
    /// True if its machine is dead, so that peers get no reset.
    pub(super) is_dead: bool,
}

/// The proxies' counters.
#[derive(Clone, Default)]
pub(super) struct Counts {
    pub(super) bytes: u64,
    /// Frames and dials affected, by fault.
    pub(super) fired: BTreeMap<usize, u64>,
    /// The first failure of a proxy itself.
    pub(super) error: Option<String>,
}

/// The network between the nodes.
pub(super) struct Network {
    clock: Clock,
    state: RefCell<State>,
    changed: Notify,
}

struct State {
    reach: Reach,
    hosts: Vec<Host>,
    draws: RandomStream,
    owners: sockets::Owners,
    /// Open connections, by dialler and listener.
    open: BTreeMap<(usize, usize), u32>,
    counts: Counts,
}

impl Network {
    pub(super) fn new(reach: Reach, seed: u64) -> Rc<Self> {
        let state = State {
            hosts: vec![Host::default(); reach.fleet()],
            reach,
            draws: RandomSource::new(seed).stream(Purpose::Loss, 0, 0),
            owners: BTreeMap::new(),
            open: BTreeMap::new(),
            counts: Counts::default(),
        };
        Rc::new(Self { clock: Clock::start(), state: RefCell::new(state), changed: Notify::new() })
    }

    /// Starts the proxy of a node and returns the address that the node must advertise.
    pub(super) async fn listen(self: &Rc<Self>, node: usize) -> io::Result<String> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = format!("/ip4/127.0.0.1/tcp/{}", listener.local_addr()?.port());
        let network = Rc::clone(self);
        spawn_local(async move {
            let error = loop {
                match listener.accept().await {
                    Ok((stream, _)) => spawn_local(Rc::clone(&network).serve(stream, node)),
                    Err(error) => break error,
                };
            };
            network.state.borrow_mut().fail(&error);
        });
        Ok(address)
    }

    /// Changes links or partitions.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut Reach) -> T) -> T {
        self.changed.notify_waiters();
        change(&mut self.state.borrow_mut().reach)
    }

    /// Reads links or partitions.
    pub(super) fn inspect<T>(&self, read: impl FnOnce(&Reach) -> T) -> T {
        read(&self.state.borrow().reach)
    }

    /// Adds a host at the same place in the network as `node`.
    pub(super) fn add_twin_of(&self, node: usize) {
        let mut state = self.state.borrow_mut();
        state.reach.add_twin_of(node);
        state.hosts.push(Host::default());
    }

    /// The scenario's node whose place a host has.
    pub(super) fn place(&self, node: usize) -> usize {
        self.state.borrow().reach.place(node)
    }

    /// The pairs among the first `hosts` that a partition separates.
    pub(super) fn parted(&self, hosts: usize) -> BTreeSet<(usize, usize)> {
        let state = self.state.borrow();
        let pairs = (0..hosts).flat_map(|one| (0..one).map(move |other| (other, one)));
        pairs.filter(|(one, other)| state.reach.are_parted(*one, *other)).collect()
    }

    pub(super) fn set_host(&self, node: usize, host: Host) {
        self.changed.notify_waiters();
        self.state.borrow_mut().hosts[node] = host;
    }

    pub(super) fn counts(&self) -> Counts {
        self.state.borrow().counts.clone()
    }

    /// Pairs of nodes that are connected over a healthy link.
    pub(super) fn healthy_connections(&self) -> Vec<(usize, usize)> {
        let state = self.state.borrow();
        let open = state.open.iter().filter(|(_, count)| **count > 0).map(|(pair, _)| *pair);
        open.filter(|(from, to)| state.reach.is_healthy(*from, *to)).collect()
    }

    /// Records an error if a node dialled another's real port, where no fault applies.
    pub(super) fn check_bypass(&self) {
        let mut state = self.state.borrow_mut();
        state.find_owners();
        if state.owners.keys().any(|(local, remote)| state.owners.contains_key(&(*remote, *local))) {
            state.fail(&"two nodes connected directly, so faults miss them");
        }
    }

    /// Carries one connection. An error only closes it, as on a real network.
    async fn serve(self: Rc<Self>, mut dialler: TcpStream, to: usize) -> io::Result<()> {
        let ports = (dialler.peer_addr()?.port(), dialler.local_addr()?.port());
        let Some(from) = self.handshake(ports, to).await else {
            return tokio::io::copy(&mut dialler, &mut tokio::io::sink()).await.map(drop);
        };
        let Some(port) = self.state.borrow().hosts[to].port else { return Ok(()) };
        let mut listener = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
        dialler.set_nodelay(true)?;
        listener.set_nodelay(true)?;
        let dialler = dialler.split();
        let listener = listener.split();
        *self.state.borrow_mut().open.entry((from, to)).or_default() += 1;
        let result = tokio::select! {
            result = self.pump(dialler.0, listener.1, from, to) => result,
            result = self.pump(listener.0, dialler.1, to, from) => result,
        };
        *self.state.borrow_mut().open.entry((from, to)).or_default() -= 1;
        result
    }

    /// Waits as long as the TCP handshake would take, and returns the dialler. `None` if it would time out.
    async fn handshake(&self, ports: (u16, u16), to: usize) -> Option<usize> {
        let started = self.clock.now();
        if self.state.borrow().reach.is_behind_nat(to) {
            return None;
        }
        let from = self.state.borrow_mut().dialler(ports)?;
        for after in [0].into_iter().chain(DIAL_RETRANSMITS) {
            self.clock.sleep_until(started + after).await;
            let round_trip = self.state.borrow_mut().round_trip(from, to);
            if let Some(round_trip) = round_trip {
                self.clock.sleep_until(started + after + round_trip).await;
                return Some(from);
            }
        }
        None
    }

    /// Forwards one direction until its end has crossed the link.
    async fn pump(
        &self,
        mut source: ReadHalf<'_>,
        mut target: WriteHalf<'_>,
        from: usize,
        to: usize,
    ) -> io::Result<()> {
        let (sender, mut in_flight) = mpsc::channel(CHUNKS_MAX);
        let read = async move {
            let mut way = Direction::default();
            let mut buffer = vec![0; CHUNK_BYTES];
            while let Ok(length @ 1..) = source.read(&mut buffer).await {
                let mut chunk = buffer[..length].to_vec();
                let Some(at) =
                    self.state.borrow_mut().send((from, to), &mut way, self.clock.now(), &mut chunk)
                else {
                    break;
                };
                sender.send((at, chunk)).await.map_err(io::Error::other)?;
            }
            Ok::<(), io::Error>(())
        };
        let write = async {
            while let Some((at, chunk)) = in_flight.recv().await {
                // Timers round up to the next millisecond, which would dominate the latency of a LAN.
                self.clock.sleep_until(Time::saturating_sub(at, MILLISECOND)).await;
                self.passable(from, to).await;
                target.write_all(&chunk).await?;
            }
            self.passable(from, to).await;
            Ok(())
        };
        tokio::try_join!(read, write).map(drop)
    }

    async fn passable(&self, from: usize, to: usize) {
        while self.state.borrow_mut().blocks(from, to) {
            self.changed.notified().await;
        }
    }
}

impl State {
    /// The node that dialled from one port to another. Dials come in bursts, so one scan serves many.
    fn dialler(&mut self, ports: (u16, u16)) -> Option<usize> {
        // The kernel's table is not read atomically, so a scan can miss a socket.
        for _ in 0..3 {
            if !self.owners.contains_key(&ports) {
                self.find_owners();
            }
        }
        self.owners.remove(&ports)
    }

    fn find_owners(&mut self) {
        match sockets::owners(
            self.hosts.iter().enumerate().filter_map(|(node, host)| Some((node, host.pid?))),
        ) {
            Ok(owners) => self.owners = owners,
            Err(error) => self.fail(&error),
        }
    }

    /// Returns true if traffic from one node to another is blocked, and counts that as an effect of the responsible
    /// partitions.
    fn blocks(&mut self, from: usize, to: usize) -> bool {
        let faults = self.reach.cutting(from, to);
        self.fired(&faults);
        !faults.is_empty() || self.hosts[from].is_dead || self.hosts[to].is_dead
    }

    /// The time for a packet and its reply, unless one is lost.
    fn round_trip(&mut self, from: usize, to: usize) -> Option<Time> {
        let one_way = |(from, to)| {
            let link = self.reach.link(from, to)?;
            (!self.blocks(from, to) && !link.drops_packet(&mut self.draws))
                .then(|| link.latency(&mut self.draws))
        };
        [(from, to), (to, from)].into_iter().map(one_way).sum()
    }

    /// Puts a chunk on a link and returns when it arrives. `None` if retransmission gives up.
    fn send(
        &mut self,
        (from, to): (usize, usize),
        way: &mut Direction,
        now: Time,
        chunk: &mut [u8],
    ) -> Option<Time> {
        let fare = self.reach.link(from, to)?.send(
            way,
            now,
            chunk.len(),
            DeliveryGuarantee::Stream,
            &mut self.draws,
        );
        self.counts.bytes += chunk.len() as u64;
        self.fired(&fare.struck);
        if fare.damaged {
            *chunk.last_mut()? ^= 1;
        }
        fare.arrives
    }

    fn fired(&mut self, faults: &[usize]) {
        faults.iter().for_each(|fault| *self.counts.fired.entry(*fault).or_default() += 1);
    }

    fn fail(&mut self, error: &dyn std::fmt::Display) {
        self.counts.error.get_or_insert_with(|| format!("the proxies did not control the network: {error}"));
    }
}
