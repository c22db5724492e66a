//! A wrapper that limits AutoNAT, libp2p's reachability probe, to the addresses that this node has chosen.
//!
//! Unwrapped, it sends every listen address and every address that a peer ever observed, but its server reads only
//! 1,024 bytes.

use std::task::{Context, Poll};

use libp2p::core::Endpoint;
use libp2p::core::transport::{ListenerId, PortUse};
use libp2p::swarm::behaviour::{ExpiredListenAddr, NewListenAddr};
use libp2p::swarm::{
    ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, THandler, THandlerInEvent, THandlerOutEvent,
    ToSwarm,
};
use libp2p::{Multiaddr, PeerId, autonat};

pub(crate) struct Probes {
    pub(crate) inner: autonat::Behaviour,
    addresses: Vec<Multiaddr>,
}

impl Probes {
    pub(crate) fn new(inner: autonat::Behaviour) -> Self {
        Self { inner, addresses: Vec::new() }
    }

    /// Replaces the addresses at which peers are asked to dial back.
    pub(crate) fn set_addresses(&mut self, addresses: &[Multiaddr]) {
        let listener_id = ListenerId::next();
        for addr in self.addresses.iter().filter(|old| !addresses.contains(old)) {
            self.inner.on_swarm_event(FromSwarm::ExpiredListenAddr(ExpiredListenAddr { listener_id, addr }));
        }
        for addr in addresses.iter().filter(|new| !self.addresses.contains(new)) {
            self.inner.on_swarm_event(FromSwarm::NewListenAddr(NewListenAddr { listener_id, addr }));
        }
        self.addresses = addresses.to_vec();
    }
}

impl NetworkBehaviour for Probes {
    type ConnectionHandler = THandler<autonat::Behaviour>;
    type ToSwarm = autonat::Event;

    fn handle_established_inbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.inner.handle_established_inbound_connection(connection, peer, local, remote)
    }

    fn handle_established_outbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        address: &Multiaddr,
        role: Endpoint,
        port: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.inner.handle_established_outbound_connection(connection, peer, address, role, port)
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        match event {
            FromSwarm::NewListenAddr(_)
            | FromSwarm::ExpiredListenAddr(_)
            | FromSwarm::NewExternalAddrCandidate(_) => {}
            event => self.inner.on_swarm_event(event),
        }
    }

    fn on_connection_handler_event(
        &mut self,
        peer: PeerId,
        connection: ConnectionId,
        event: THandlerOutEvent<Self>,
    ) {
        self.inner.on_connection_handler_event(peer, connection, event);
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        self.inner.poll(context)
    }
}
