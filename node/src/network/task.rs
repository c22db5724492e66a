//! The task that owns the swarm. It executes commands and reports swarm events to the driver.
//!
//! It handles one command or event at a time, and no handler blocks. It has three timers: a retry for the driver's full
//! inbox, the gossip router's, and a periodic tick for liveness, the directory and relays.

mod events;
mod gossiping;
mod reachability;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt;
use libp2p::core::upgrade::Version;

use libp2p::identity::Keypair;
use libp2p::swarm::{Config, ConnectionId, Swarm};
use libp2p::{Multiaddr, PeerId};
use starling_crdt::base::id::{AuthorKey, Topic};
use starling_crdt::base::limits::DEGREE_TARGET;
use starling_crdt::protocol::gossip::router::{Router, Routing};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, sleep_until, timeout_at};
use zeroize::Zeroizing;

use super::behaviour::Protocols;
use super::command::Command;
use super::connections::dials::Dials;
use super::connections::duplicate_keys::Instances;
use super::connections::identify_limit::IdentifyLimiter;
use super::connections::listen::{Listeners, advertised, listen_addresses};
use super::connections::mdns::Ipv6Mdns;
use super::connections::persistent_faults::PersistenceTracker;
use super::directory::{Agenda, DirectoryTask, record_key};
use super::event_backlog::{Deliver, Outbox};
use super::gossip::push::Pushes;
use super::gossip::routing::Topics;
use super::gossip::validation_quota::PendingGossip;
use super::handle::{CommandQueue, Instruction, NetworkHandle};
use super::limits::{
    BACKLOG_RETRY, BLOCKED_PEERS_MAX, CLOSE_FLUSH_TIME, DIAL_CONCURRENCY, GOSSIP_FLUSH_TIME, IDLE_TIMEOUT,
    STALL_TIMEOUT, STOP_TIMEOUT, STREAMS_NEGOTIATING_MAX,
};
use super::liveness::restart_detection::{self, Canaries};
use super::liveness::transfer_progress::Transfers;
use super::liveness::{CHECK_PERIOD, Liveness};
use super::nat::Nat;
use super::nat::relays::{Reachability, Relays};
use super::stats::counters::{SharedCounters, register_counters};
use super::stats::traffic::{ConnectionBytes, NewConnections};
use super::sync::requests::Requests;
use super::sync::upload_dedup::Uploads;
use super::transport::transport;
use super::{Link, NetworkConfig, NetworkError, TrafficByPeer, peer_id};
use crate::monitoring::metrics::Registry;

/// The swarm and all state of the network task.
pub(crate) struct SwarmTask {
    swarm: Swarm<Protocols>,
    queue: CommandQueue,
    outbox: Outbox,
    link: Link,
    listeners: Listeners,
    ipv6_mdns: Ipv6Mdns,
    dials: Dials,
    requests: Requests,
    topics: Topics,
    pushes: Pushes,
    router: Router,
    own: AuthorKey,
    /// The start of the router's clock.
    started: Instant,
    /// The time of each topic's next registration and lookup in the directory.
    agenda: Agenda,
    /// The connections to each peer that has been reported as up, oldest first.
    connections_by_peer: BTreeMap<AuthorKey, Vec<PeerConnection>>,
    advertised: Vec<Multiaddr>,
    relays: Relays,
    /// The relayed addresses reported to the driver.
    announced: BTreeSet<String>,
    /// Members that are waiting for a dial by every route, including relays, and their addresses.
    reach_queue: BTreeMap<AuthorKey, Vec<String>>,
    /// Planned dials of canaries (see `liveness::restart_detection`). `None` on a metered node, or if the connection
    /// timeout is short enough without them.
    canaries: Option<Canaries>,
    liveness: Liveness,
    transfers: Transfers,
    /// Keeps a leaf from sending the same large response to two hubs at once. `None` on other nodes, because a hub
    /// sends to its leaves in parallel.
    uploads: Option<Uploads>,
    traffic: TrafficByPeer,
    new_connections: NewConnections,
    introductions: IdentifyLimiter,
    /// Tracks connected peers whose further connections are refused, which suggests two processes with one key.
    refused_redials: PersistenceTracker,
    instances: Instances,
    /// Tracks peers that close every connection before it answers a ping.
    early_closes: PersistenceTracker,
    pending_gossip: PendingGossip,
    /// Number of inbound connections refused at the connection limit.
    refusals_at_limit: u64,
    counters: SharedCounters,
}

/// One connection with a peer.
struct PeerConnection {
    id: ConnectionId,
    relayed: bool,
    bytes: ConnectionBytes,
    round_trip_min: Option<Duration>,
}

/// Converts the node's key to a libp2p keypair. Apart from the identity, only this keypair and the swarm hold the key.
pub(crate) fn keypair(seed: &Zeroizing<[u8; 32]>) -> Result<Keypair, NetworkError> {
    let mut seed = seed.clone();
    Keypair::ed25519_from_bytes(seed.as_mut_slice())
        .map_err(|error| NetworkError::Identity(error.to_string()))
}

/// A random number from 0 to 1. Falls back to 0.5 if the system's random source fails, which only loses jitter.
fn random_fraction() -> f64 {
    let mut bytes = [0; 4];
    match getrandom::fill(&mut bytes) {
        Ok(()) => f64::from(u32::from_ne_bytes(bytes)) / f64::from(u32::MAX),
        Err(_) => 0.5,
    }
}

impl SwarmTask {
    /// Builds the swarm and starts listening. Must be called inside a tokio runtime.
    pub(crate) fn new(
        config: &NetworkConfig,
        registry: &mut Registry,
        deliver: Deliver,
    ) -> Result<(Self, NetworkHandle), NetworkError> {
        let link = config.link.clone();
        let keypair = keypair(&config.identity_seed)?;
        let local = keypair.public().to_peer_id();
        let author = peer_id::author_key(&local)
            .ok_or_else(|| NetworkError::Identity("it has no author key".to_owned()))?;
        let addresses = listen_addresses(&config.listen)?;
        let external = advertised(&config.advertise, local)?;

        let counters = register_counters(registry);
        let (handle, queue) = NetworkHandle::new(author, counters.clone());
        let (nat, circuits) = Nat::new(local, config, &queue.members);
        let protocols = Protocols::new(&keypair, config, queue.members.clone(), nat);
        let settings = Config::with_tokio_executor()
            // Sends a request with the name of its protocol, which saves a round trip.
            .with_substream_upgrade_protocol_override(Version::V1Lazy)
            .with_dial_concurrency_factor(DIAL_CONCURRENCY)
            .with_idle_connection_timeout(IDLE_TIMEOUT)
            .with_max_negotiating_inbound_streams(STREAMS_NEGOTIATING_MAX);
        let new_connections = NewConnections::default();
        let mut swarm = Swarm::new(
            transport(&keypair, registry, config, circuits, new_connections.clone())?,
            protocols,
            local,
            settings,
        );
        let (listeners, failures) = Listeners::start(&mut swarm, addresses, link.diagnostics.clone())?;
        let reachability = match link.is_leaf || link.egress.proxy().is_some() {
            _ if !external.is_empty() => Reachability::Advertised,
            true => Reachability::AssumedNone,
            false => Reachability::Probed,
        };

        let mut outbox = Outbox::new(deliver, counters.clone());
        for failure in failures {
            outbox.send_essential(failure);
        }

        let mut task = Self {
            relays: Relays::new(queue.members.clone(), reachability),
            advertised: external,
            announced: BTreeSet::new(),
            reach_queue: BTreeMap::new(),
            canaries: (config.timeouts.silence_max > restart_detection::SILENCE_MAX && !link.is_metered)
                .then(Canaries::default),
            swarm,
            queue,
            outbox,
            listeners,
            ipv6_mdns: Ipv6Mdns::new(config),
            dials: Dials::new(link.egress.clone()),
            requests: Requests::new(counters.clone()),
            topics: if link.is_leaf { Topics::leaf() } else { Topics::default() },
            pushes: Pushes::default(),
            router: if link.is_leaf { Router::leaf(author) } else { Router::new(author) },
            own: author,
            started: Instant::now(),
            agenda: Agenda::default(),
            connections_by_peer: BTreeMap::new(),
            liveness: Liveness::new(config.timeouts, Instant::now()),
            transfers: Transfers::default(),
            uploads: link.is_leaf.then(Uploads::default),
            traffic: config.traffic.clone(),
            new_connections,
            introductions: IdentifyLimiter::default(),
            instances: Instances::default(),
            refused_redials: PersistenceTracker::new(config.timeouts),
            early_closes: PersistenceTracker::new(config.timeouts),
            pending_gossip: PendingGossip::default(),
            refusals_at_limit: 0,
            counters,
            link,
        };
        task.choose_addresses();
        Ok((task, handle))
    }

    /// Runs until [`NetworkHandle::shutdown`] is called or all handles are dropped.
    pub(crate) async fn run(mut self) {
        let mut ticks = interval(CHECK_PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            if self.outbox.has_backlog() {
                self.outbox.retry();
            }
            // With many topics the choice of those to list is slow, so it waits for the periodic tick.
            if !self.topics.has_many() {
                self.choose_topics();
            }
            let paused = self.outbox.is_full();
            let router_due = self.router_due().filter(|_| !paused);
            tokio::select! {
                _ = self.queue.stop.changed() => break,
                queued = self.queue.commands.recv(), if !paused => match queued.map(|queued| queued.instruction) {
                    Some(Instruction::Command(command)) => self.execute(command),
                    Some(Instruction::Reach { peer, addresses }) => self.reach(peer, addresses),
                    Some(Instruction::Publish { routing, topic, payload, except }) => {
                        self.take_topic_members();
                        self.publish(topic, &payload, routing, &except);
                    }
                    Some(Instruction::Reroute(peer)) => self.dials.reroute(peer),
                    None => break,
                },
                event = self.swarm.select_next_some(), if !paused => self.handle_event(event),
                _ = ticks.tick(), if !paused => {
                    self.check_timeouts(); self.take_topic_members(); self.choose_topics(); self.run_directory_tasks();
                    self.maintain_reachability();
                    self.link.sample_traffic();
                }
                () = sleep_until(router_due.unwrap_or(self.started)), if router_due.is_some() => self.tick_router(),
                () = sleep(BACKLOG_RETRY), if self.outbox.has_backlog() => {}
            }
        }
        self.stop().await;
    }

    /// Closes connections gracefully. Any that miss the deadline are dropped with the swarm.
    async fn stop(mut self) {
        let deadline = Instant::now() + STOP_TIMEOUT;
        // The last heartbeats announce the departure.
        while let Ok(queued) = self.queue.commands.try_recv() {
            if let Instruction::Command(Command::Publish { topic, payload })
            | Instruction::Publish { topic, payload, .. } = queued.instruction
            {
                self.execute(Command::Publish { topic, payload });
            }
        }
        while !self.pushes.is_idle()
            && let Ok(event) = timeout_at(deadline - STOP_TIMEOUT / 2, self.swarm.select_next_some()).await
        {
            self.handle_event(event);
        }
        let flushed = Instant::now() + GOSSIP_FLUSH_TIME;
        while self.swarm.network_info().num_peers() > 0
            && let Ok(event) = timeout_at(flushed, self.swarm.select_next_some()).await
        {
            self.handle_event(event);
        }
        let peers: Vec<PeerId> = self.swarm.connected_peers().copied().collect();
        for &peer in &peers {
            // An error means that the peer is already disconnected.
            let _ = self.swarm.disconnect_peer_id(peer);
        }
        while self.swarm.network_info().num_peers() > 0 {
            match timeout_at(deadline, self.swarm.select_next_some()).await {
                Ok(event) => self.handle_event(event),
                Err(_) => break,
            }
        }
        if !peers.is_empty() {
            sleep(CLOSE_FLUSH_TIME).await;
        }
        for failure in self.dials.abandon().chain(self.requests.abandon()) {
            self.outbox.send_essential(failure);
        }
        self.outbox.retry();
        let CommandQueue { commands, stopped, .. } = self.queue;
        drop((self.swarm, commands));
        stopped.send_replace(true);
    }

    /// Fails the requests and closes the connections that make no progress.
    fn check_timeouts(&mut self) {
        let now = Instant::now();
        let mut keepalives = Vec::new();
        for (peer, connections) in &self.connections_by_peer {
            let received = self.traffic.read(*peer).unwrap_or_default().received;
            // Only the receiver sees that a large transfer is making progress, so it reports that with keepalives.
            if self.transfers.count(*peer, received, now) {
                keepalives.push(*peer);
            }
            // A metered node sends few pings, and a ping may wait behind a transfer.
            if self.link.is_metered
                || self.transfers.progressed_at(peer).is_some_and(|at| now < at + STALL_TIMEOUT)
            {
                connections
                    .iter()
                    .for_each(|link| self.liveness.count_received(link.id, link.bytes.received(), now));
            }
        }
        for peer in keepalives {
            self.pushes.add_keepalive(peer);
            self.push_next(peer);
        }
        self.requests.expire(now, &self.transfers, &mut self.outbox);
        for connection in self.liveness.dead(now) {
            tracing::debug!(event = "connection_dead", %connection, "closing a connection that no longer answers");
            self.swarm.close_connection(connection);
        }
    }

    /// Runs the directory registrations and lookups that are due. They fail only if no neighbour has a directory, and
    /// are rescheduled when one connects.
    fn run_directory_tasks(&mut self) {
        let needs_members = |topic: &Topic| self.topics.recipients(topic).count() < DEGREE_TARGET;
        let due_tasks = self.agenda.due(Instant::now(), needs_members, random_fraction);
        let directory = &mut self.swarm.behaviour_mut().directory.0;
        for due_task in due_tasks {
            match due_task {
                DirectoryTask::Register(topic) => {
                    if let Err(error) = directory.start_providing(record_key(&topic)) {
                        tracing::debug!(event = "register_failed", %error, "cannot register in the directory");
                    }
                }
                DirectoryTask::Search(topic) => {
                    self.counters.directory_searches.increment();
                    directory.get_providers(record_key(&topic));
                }
            }
        }
    }

    fn execute(&mut self, command: Command) {
        self.take_topic_members();
        match command {
            Command::Subscribe { topic } => self.topics.hold(topic),
            Command::Unsubscribe { topic } => self.topics.release(&topic),
            Command::Publish { topic, payload } => {
                self.publish(topic, &payload, Routing::BULK.flooded(), &[])
            }
            Command::Verdict { message, verdict } => self.apply_verdict(message, verdict),
            Command::Request { peer, id, body } => {
                let exchange = &mut self.swarm.behaviour_mut().exchange;
                if let Some(event) = self.requests.send(exchange, peer, id, body) {
                    self.outbox.send_essential(event);
                }
            }
            Command::Respond { peer, id, mut body } => {
                if let Some(uploads) = &mut self.uploads {
                    body = uploads.admit(peer, body, &self.transfers, Instant::now());
                }
                self.requests.respond(&mut self.swarm.behaviour_mut().exchange, peer, id, body);
            }
            Command::Decline { peer, id } => self.requests.decline(peer, id),
            Command::Dial { peer, addresses } => {
                if let Some(event) = self.dials.begin(&mut self.swarm, peer, addresses) {
                    self.outbox.send_essential(event);
                }
            }
            Command::Disconnect { peer } => {
                // An error means that the peer is already disconnected.
                let _ = self.swarm.disconnect_peer_id(peer_id::peer_id(&peer));
            }
            Command::Block { peer } => self.block(&peer),
            Command::Unblock { peer } => {
                self.swarm.behaviour_mut().blocked.unblock_peer(peer_id::peer_id(&peer));
            }
        }
    }

    fn block(&mut self, peer: &AuthorKey) {
        let blocked = &mut self.swarm.behaviour_mut().blocked;
        if blocked.blocked_peers().len() >= BLOCKED_PEERS_MAX {
            tracing::error!(event = "block_list_full", %peer, "the block list is full: this peer is not blocked");
            return;
        }
        blocked.block_peer(peer_id::peer_id(peer));
    }
}
