//! Translates swarm events into events for the driver.
//!
//! Identify messages are rate-limited (see `connections::identify_limit`). A suspect connection must answer its next
//! ping promptly.

use std::collections::BTreeMap;

use libp2p::connection_limits::Exceeded;
use libp2p::core::ConnectedPoint;

use libp2p::swarm::{ConnectionId, ListenError, StreamUpgradeError, SwarmEvent};
use libp2p::{Multiaddr, PeerId, identify, mdns, ping, relay};
use starling_crdt::base::feature::Release;
use starling_crdt::base::id::AuthorKey;
use tokio::time::Instant;

use super::{PeerConnection, SwarmTask};
use crate::network::behaviour::{PROTOCOL, ProtocolsEvent};
use crate::network::connections::identify_limit::IdentifyKind;
use crate::network::connections::listen::root_cause;
use crate::network::directory::{DIRECTORY_PROTOCOL, FoundPeers};
use crate::network::event::{DialFailure, Discovery, Event, Offence};
use crate::network::limits::{DISCOVERED_ADDRESSES_MAX, FOREIGN_TEXT_MAX};
use crate::network::liveness::pings::METERED_PROTOCOL;
use crate::network::sync::framing::DEFLATE_PROTOCOL;
use crate::network::{Timeouts, address, peer_id};

/// The side that closed a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ClosedBy {
    ThisNode,
    /// The peer, or the network in between.
    Peer,
}

impl SwarmTask {
    /// Handles one swarm event.
    pub(super) fn handle_event(&mut self, event: SwarmEvent<ProtocolsEvent>) {
        match event {
            SwarmEvent::Behaviour(event) => self.handle_protocol_event(event),
            SwarmEvent::ConnectionEstablished { peer_id, connection_id, endpoint, .. } => {
                self.connected(&peer_id, connection_id, &endpoint);
                self.reach_next();
            }
            SwarmEvent::ConnectionClosed { peer_id, connection_id, cause, .. } => {
                let by = if cause.is_some() { ClosedBy::Peer } else { ClosedBy::ThisNode };
                self.disconnected(&peer_id, connection_id, by);
            }
            SwarmEvent::OutgoingConnectionError { connection_id, error, .. } => {
                if let Some(event) = self.dials.failed(&mut self.swarm, connection_id, error) {
                    self.outbox.send_essential(event);
                }
                self.reach_next();
            }
            SwarmEvent::IncomingConnection { local_addr, send_back_addr, .. }
                if !address::is_relayed(&local_addr) =>
            {
                self.relays.on_incoming(&send_back_addr);
            }
            SwarmEvent::IncomingConnectionError { send_back_addr, error, peer_id, .. } => {
                if let ListenError::Denied { cause } = &error {
                    if let Some(limit) = cause.downcast_ref::<Exceeded>() {
                        self.limit_reached(limit);
                    }
                    self.counters.connections_refused.increment();
                    self.on_inbound_refused(peer_id);
                }
                tracing::debug!(event = "connection_failed", from = %send_back_addr, error = root_cause(&error), "an inbound connection failed");
            }
            // Relayed addresses are announced in heartbeats. In identify they would displace the direct ones.
            SwarmEvent::ExternalAddrConfirmed { address } if address::is_relayed(&address) => {
                self.swarm.remove_external_address(&address);
            }
            SwarmEvent::NewListenAddr { address, .. } => {
                self.on_address_changed(&address);
                self.outbox.send_essential(Event::Listening { address: address.to_string() });
            }
            SwarmEvent::ExpiredListenAddr { address, .. } => {
                self.on_address_changed(&address);
                self.outbox.send_essential(Event::ListenEnded { address: address.to_string() });
            }
            SwarmEvent::ListenerClosed { listener_id, addresses, reason } => {
                self.relays.on_closed(listener_id, Instant::now());
                let Err(error) = reason else { return };
                self.listeners.on_closed(listener_id, &root_cause(&error));
                for address in addresses {
                    let address = address.to_string();
                    let reason = root_cause(&error);
                    self.outbox.send_essential(Event::ListenFailed { address, reason });
                }
            }
            SwarmEvent::ListenerError { error, .. } => {
                // Log with backoff: without file descriptors, this error repeats in a tight loop.
                self.counters.accept_failures.increment();
                let times = self.counters.accept_failures.read();
                if times.is_power_of_two() {
                    let error = root_cause(&error);
                    tracing::warn!(
                        event = "accept_failed",
                        error,
                        times,
                        "a listener could not accept a connection"
                    );
                }
            }
            _ => {}
        }
    }

    fn on_address_changed(&mut self, address: &Multiaddr) {
        // Each container has a link-local address, which changes nothing.
        if address::usable(address).is_some() {
            self.choose_addresses();
            self.ipv6_mdns.check_soon();
        }
    }

    fn connected(&mut self, peer: &PeerId, connection: ConnectionId, endpoint: &ConnectedPoint) {
        let bytes = self.new_connections.take(*peer, endpoint.get_remote_address());
        // This is `Some` only if the connection results from a `Dial` command, which is always direct.
        let requested_addresses = self.dials.succeeded(connection);
        let Some(author) = peer_id::author_key(peer) else {
            self.counters.connections_refused.increment();
            self.swarm.close_connection(connection);
            if let Some(addresses) = requested_addresses {
                self.outbox.send_essential(Event::DialFailed {
                    peer: None,
                    addresses,
                    reason: DialFailure::WrongPeer { found: None },
                });
            }
            return;
        };
        self.liveness.connected(connection, Instant::now());
        self.introductions.connected(connection);
        let remote = address::without_peer(endpoint.get_remote_address()).to_string();
        self.instances.connected(connection, author, remote, Instant::now());
        let relayed = endpoint.is_relayed();
        let address = address::without_peer(match endpoint {
            ConnectedPoint::Listener { local_addr, .. } if relayed => local_addr,
            _ => endpoint.get_remote_address(),
        });
        if requested_addresses.is_some() {
            self.relays.on_dialled(*peer, address.clone());
        }
        if !relayed {
            self.topics.connected(author);
        }
        let connections = self.connections_by_peer.entry(author).or_default();
        connections.push(PeerConnection { id: connection, relayed, bytes, round_trip_min: None });
        if connections.len() == 1 {
            if requested_addresses.is_some() {
                self.dials.fallbacks.on_dialled(author, address.clone(), Instant::now());
            }
            let address = address.to_string();
            let inbound = endpoint.is_listener();
            self.outbox.send_essential(Event::PeerUp { peer: author, address, inbound });
        }
        if let Some(addresses) = requested_addresses {
            self.outbox.send_essential(Event::Dialed { peer: author, addresses });
        }
    }

    /// Logs a warning with exponential backoff, because a refused node redials every few seconds.
    fn limit_reached(&mut self, limit: &Exceeded) {
        self.refusals_at_limit += 1;
        let times = self.refusals_at_limit;
        if times.is_power_of_two() {
            tracing::warn!(event = "connection_limit", %limit, times, "refused a peer connection");
        }
    }

    /// Handles a refused inbound connection. Persistent dials with a connected peer's key may come from a second
    /// process, but a single one also redials, for example to test an address. So one of them is let in, and its
    /// instance ID decides.
    fn on_inbound_refused(&mut self, peer_id: Option<PeerId>) {
        let Some(peer_id) = peer_id.filter(|peer| !self.relays.on_refused(peer)) else { return };
        let Some(peer) = peer_id::author_key(&peer_id) else { return };
        let Some(connections) = self.connections_by_peer.get(&peer) else { return };
        // The peer may have restarted, and dead connections to the old process may hold all its slots.
        for link in connections {
            self.liveness.mark_suspect(link.id);
        }
        if self.refused_redials.record(peer, Instant::now()) {
            self.swarm.behaviour_mut().limiter.grant_spare(peer_id);
        }
    }

    /// Handles a closed connection, and closes the peer's other connections in two cases:
    ///
    /// - The closed connection was the peer's oldest direct one. The push stream runs there, so its queue is lost.
    ///   A new connection resets the gossip trees at both ends and starts a sync.
    /// - Canaries are in use, and the peer closed a direct connection that had been working. It has probably restarted.
    ///
    /// Relayed connections stay open in both cases.
    fn disconnected(&mut self, peer_id: &PeerId, connection: ConnectionId, by: ClosedBy) {
        let never_answered_ping = self.liveness.closed(connection);
        self.introductions.closed(connection);
        self.instances.closed(connection);
        let Some(peer) = peer_id::author_key(peer_id) else {
            return;
        };
        // The refusals may have been caused by this dead connection holding a slot.
        self.refused_redials.clear(&peer);
        let Some(connections) = self.connections_by_peer.get_mut(&peer) else {
            return;
        };
        // Connections are listed oldest first, so index 0 is the oldest direct one.
        let direct_index =
            connections.iter().filter(|link| !link.relayed).position(|link| link.id == connection);
        let was_reset = self.canaries.is_some() && by == ClosedBy::Peer && !never_answered_ping;
        let must_close_others = direct_index.is_some_and(|direct_index| direct_index == 0 || was_reset);
        connections.retain(|link| link.id != connection);
        if connections.iter().all(|link| link.relayed) {
            self.topics.disconnected(&peer);
        }
        if direct_index == Some(0) {
            self.pushes.forget(&peer);
            self.router.disconnected(peer);
        }
        if connections.is_empty() {
            self.connections_by_peer.remove(&peer);
            self.topics.forget_release(&peer);
            self.relays.on_disconnected(peer_id);
            self.pending_gossip.forget(&peer);
            self.transfers.forget(&peer);
            self.uploads.iter_mut().for_each(|uploads| uploads.forget(&peer));
            self.requests.set_decompresses(peer, false);
            self.outbox.send_essential(Event::PeerDown { peer });
            if never_answered_ping && by == ClosedBy::Peer && self.early_closes.record(peer, Instant::now()) {
                self.outbox.send_best_effort(Event::TurnedAway { peer });
            }
        } else if must_close_others && connections.iter().any(|link| link.relayed) {
            // In hole punching each end may keep the direct connection that the other end drops. The relayed connection
            // still works, so keep it.
            for link in connections.iter().filter(|link| !link.relayed) {
                self.swarm.close_connection(link.id);
            }
        } else if must_close_others {
            // An error means that the other connections are already closing.
            let _ = self.swarm.disconnect_peer_id(*peer_id);
        }
    }

    fn handle_protocol_event(&mut self, event: ProtocolsEvent) {
        match event {
            ProtocolsEvent::Push(event) => self.handle_push_event(event),
            ProtocolsEvent::PushStreams((peer, event)) => self.handle_stream_event(&peer, event),
            ProtocolsEvent::Exchange(event) => self.requests.handle_event(event, &mut self.outbox),
            ProtocolsEvent::Identify(identify::Event::Received { connection_id, peer_id, info }) => {
                self.identified(&peer_id, connection_id, info);
            }
            ProtocolsEvent::Identify(identify::Event::Error { peer_id, connection_id, error }) => {
                tracing::debug!(event = "identify_failed", peer = %peer_id, error = root_cause(&error), "cannot identify a peer");
                // Nothing is synced without the peer's version, and a new connection asks for it again.
                let is_known =
                    peer_id::author_key(&peer_id).is_some_and(|peer| self.topics.knows_release(&peer));
                if !is_known && matches!(error, StreamUpgradeError::Timeout) {
                    self.swarm.close_connection(connection_id);
                }
            }
            ProtocolsEvent::Nat(event) => self.handle_nat_event(event),
            ProtocolsEvent::Ping(event) => self.on_ping(event),
            ProtocolsEvent::Mdns(mdns::Event::Discovered(found))
            | ProtocolsEvent::MdnsV6(mdns::Event::Discovered(found)) => self.found_by_mdns(found),
            ProtocolsEvent::Directory(found) => self.found_in_directory(found),
            ProtocolsEvent::Identify(_) | ProtocolsEvent::Mdns(_) | ProtocolsEvent::MdnsV6(_) => {}
        }
    }

    fn found_in_directory(&mut self, FoundPeers(found): FoundPeers) {
        for (peer_id, addresses) in found {
            if let Some(peer) = peer_id::author_key(&peer_id)
                && peer_id != *self.swarm.local_peer_id()
                && !self.connections_by_peer.contains_key(&peer)
                && !addresses.is_empty()
            {
                self.counters.directory_found.increment();
                self.discovered(peer, addresses, Discovery::Directory);
            }
        }
    }

    fn identified(&mut self, peer_id: &PeerId, connection: ConnectionId, info: identify::Info) {
        let Some(peer) = peer_id::author_key(peer_id) else {
            return;
        };
        let introduction = self.introductions.received(connection, Instant::now());
        if introduction == IdentifyKind::TooMany {
            return;
        }
        if info.protocol_version != PROTOCOL {
            let protocol = sanitise(&info.protocol_version);
            tracing::info!(event = "incompatible_peer", %peer, protocol, "disconnecting a peer with an incompatible protocol");
            self.outbox
                .send_best_effort(Event::Offence { peer, offence: Offence::ForeignProtocol { protocol } });
            // An error means that the peer is already disconnected.
            let _ = self.swarm.disconnect_peer_id(*peer_id);
            return;
        }
        let agent = sanitise(self.instances.identified(connection, &info.agent_version));
        if self.connections_by_peer.contains_key(&peer) {
            self.requests.set_decompresses(peer, info.protocols.contains(&DEFLATE_PROTOCOL));
            if introduction == IdentifyKind::First {
                let version = agent.strip_prefix("starling/").unwrap_or(&agent).to_owned();
                self.topics.set_release(peer, Release::of(&version));
                self.outbox.send_essential(Event::Identified { peer, version });
            }
        }
        if info.protocols.contains(&METERED_PROTOCOL) {
            self.liveness.set_timeouts(connection, Timeouts::TOWARDS_METERED);
        }
        self.dials.fallbacks.on_announced(peer, &info.listen_addrs);
        if info.protocols.contains(&relay::HOP_PROTOCOL_NAME) {
            self.relays.on_offer(peer_id, Instant::now());
        }
        if let (Some(canaries), Some(dialled)) = (&mut self.canaries, self.relays.address(peer_id)) {
            canaries.plan(peer, dialled, &info.listen_addrs, Instant::now());
        }
        if info.protocols.contains(&DIRECTORY_PROTOCOL) && !self.link.is_leaf {
            self.swarm.behaviour_mut().directory.set_addresses(peer_id, &info.listen_addrs);
            if introduction == IdentifyKind::First {
                self.agenda.bring_forward(Instant::now());
            }
        }
        // A restarted process ignores its predecessor's QUIC connections, which would swallow messages until they time out.
        self.instances.predecessors(connection).for_each(|older| self.liveness.mark_suspect(older));
        self.discovered(peer, info.listen_addrs, Discovery::Identify);
    }

    fn found_by_mdns(&mut self, found: Vec<(PeerId, Multiaddr)>) {
        let mut by_peer: BTreeMap<AuthorKey, Vec<Multiaddr>> = BTreeMap::new();
        for (peer, address) in found {
            if let Some(peer) = peer_id::author_key(&peer) {
                by_peer.entry(peer).or_default().push(address);
            }
        }
        for (peer, addresses) in by_peer {
            self.discovered(peer, addresses, Discovery::Mdns);
        }
    }

    fn discovered(&mut self, peer: AuthorKey, addresses: Vec<Multiaddr>, how: Discovery) {
        let of_peer = |address: &address::PeerAddress| address.peer.is_none_or(|named| named == peer);
        let addresses = address::usable_by_scope(&addresses)
            .iter()
            .take(DISCOVERED_ADDRESSES_MAX)
            .filter_map(address::usable)
            .filter(of_peer)
            .map(|address| address.address)
            .collect::<Vec<_>>();
        if addresses.is_empty() && !matches!(how, Discovery::Identify) {
            return;
        }
        self.outbox.send_best_effort(Event::Discovered { peer, addresses, how });
    }

    /// Handles a ping result. Failures are ignored here, because [`Liveness`] detects unresponsive connections.
    ///
    /// [`Liveness`]: crate::network::liveness::Liveness
    fn on_ping(&mut self, event: ping::Event) {
        if let (Ok(duration), Some(peer)) = (event.result, peer_id::author_key(&event.peer)) {
            self.liveness.answered(event.connection, Instant::now());
            self.early_closes.clear(&peer);
            let mut links = self.connections_by_peer.get_mut(&peer).into_iter().flatten();
            if let Some(link) = links.find(|link| link.id == event.connection) {
                link.round_trip_min = Some(link.round_trip_min.unwrap_or(duration).min(duration));
            }
            if let Some(address) = self.instances.duplicate(event.connection, duration, Instant::now()) {
                self.outbox.send_best_effort(Event::Doubled { peer, address });
                // A connection above the limit was let in only for this proof.
                if self.swarm.behaviour().limiter.uses_spare(event.peer)
                    && let Some(spare) = self.connections_by_peer.get(&peer).and_then(|links| links.last())
                {
                    self.swarm.close_connection(spare.id);
                }
            }
            self.outbox.send_best_effort(Event::RoundTrip { peer, duration });
        }
    }
}

/// Sanitises a peer-supplied string for logs and tables.
fn sanitise(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(FOREIGN_TEXT_MAX).collect()
}
