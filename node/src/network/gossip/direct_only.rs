//! A libp2p behaviour wrapper that keeps gossip off relayed connections.
//!
//! Both ends of a relayed connection already get gossip from the relay, so sending it through the circuit too would
//! only use up the circuit's allowance.

use std::collections::BTreeMap;
use std::task::{Context, Poll};

use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::swarm::behaviour::{ConnectionClosed, ConnectionEstablished};
use libp2p::swarm::derive_prelude::Either;
use libp2p::swarm::{
    ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, NotifyHandler, THandler, THandlerInEvent,
    THandlerOutEvent, ToSwarm, dummy,
};
use libp2p::{Multiaddr, PeerId};

use crate::network::address::is_relayed;

/// Wraps a behaviour so that it never sees relayed connections. The connection counts in the events that it receives
/// are rewritten to match.
pub(crate) struct DirectOnly<B> {
    pub(crate) inner: B,
    connections: BTreeMap<PeerId, Vec<ConnectionId>>,
}

impl<B> DirectOnly<B> {
    pub(crate) fn new(inner: B) -> Self {
        Self { inner, connections: BTreeMap::new() }
    }

    pub(crate) fn is_connected(&self, peer: &PeerId) -> bool {
        self.connections.contains_key(peer)
    }
}

impl<B: NetworkBehaviour> NetworkBehaviour for DirectOnly<B> {
    type ConnectionHandler = Either<THandler<B>, dummy::ConnectionHandler>;
    type ToSwarm = B::ToSwarm;

    fn handle_established_inbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        if is_relayed(local) {
            return Ok(Either::Right(dummy::ConnectionHandler));
        }
        self.inner.handle_established_inbound_connection(connection, peer, local, remote).map(Either::Left)
    }

    fn handle_established_outbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        address: &Multiaddr,
        role: Endpoint,
        port: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        if is_relayed(address) {
            return Ok(Either::Right(dummy::ConnectionHandler));
        }
        self.inner
            .handle_established_outbound_connection(connection, peer, address, role, port)
            .map(Either::Left)
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        let event = match event {
            FromSwarm::ConnectionEstablished(ConnectionEstablished { endpoint, .. })
            | FromSwarm::ConnectionClosed(ConnectionClosed { endpoint, .. })
                if endpoint.is_relayed() =>
            {
                return;
            }
            FromSwarm::ConnectionEstablished(made) => {
                let connections = self.connections.entry(made.peer_id).or_default();
                let other_established = connections.len();
                connections.push(made.connection_id);
                FromSwarm::ConnectionEstablished(ConnectionEstablished { other_established, ..made })
            }
            FromSwarm::ConnectionClosed(closed) => {
                let connections = self.connections.entry(closed.peer_id).or_default();
                connections.retain(|other| *other != closed.connection_id);
                let remaining_established = connections.len();
                if remaining_established == 0 {
                    self.connections.remove(&closed.peer_id);
                }
                FromSwarm::ConnectionClosed(ConnectionClosed { remaining_established, ..closed })
            }
            other => other,
        };
        self.inner.on_swarm_event(event);
    }

    fn on_connection_handler_event(
        &mut self,
        peer: PeerId,
        connection: ConnectionId,
        event: THandlerOutEvent<Self>,
    ) {
        let Either::Left(event) = event;
        self.inner.on_connection_handler_event(peer, connection, event);
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        loop {
            let mut action = std::task::ready!(self.inner.poll(context));
            // "Any" could pick a relayed connection, whose handler takes no events.
            if let ToSwarm::NotifyHandler { peer_id, handler: handler @ NotifyHandler::Any, .. } = &mut action
            {
                let Some(first) = self.connections.get(peer_id).and_then(|all| all.first()) else { continue };
                *handler = NotifyHandler::One(*first);
            }
            return Poll::Ready(action.map_in(Either::Left));
        }
    }
}
