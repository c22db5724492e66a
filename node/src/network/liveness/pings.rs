//! A wrapper for libp2p's ping protocol that pings *metered* peers, those configured to save traffic, less often.
//!
//! A ping also triggers yamux's own in both directions, and so costs 900 bytes on the wire. A metered node hardly pings
//! at all, and takes its hub's pings as the sign of life.

use std::task::{Context, Poll};

use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::swarm::handler::{ConnectionEvent, ProtocolsChange};
use libp2p::swarm::{
    ConnectionDenied, ConnectionHandler, ConnectionHandlerEvent, ConnectionId, FromSwarm, NetworkBehaviour,
    SubstreamProtocol, THandler, THandlerInEvent, THandlerOutEvent, ToSwarm,
};
use libp2p::{Multiaddr, PeerId, StreamProtocol, ping};

use crate::network::Timeouts;

/// Announced by a metered node in identify. No stream uses it.
pub(crate) const METERED_PROTOCOL: StreamProtocol = StreamProtocol::new("/starling/metered/0");

type Inner = THandler<ping::Behaviour>;

pub(crate) struct Pings {
    usual: ping::Behaviour,
    /// Only makes handlers. Their events go to `usual`.
    slow: ping::Behaviour,
}

impl Pings {
    pub(crate) fn new(timeouts: Timeouts) -> Self {
        let behaviour = |timeouts: Timeouts| {
            ping::Behaviour::new(
                ping::Config::new().with_interval(timeouts.ping_period).with_timeout(timeouts.silence_max),
            )
        };
        Self { usual: behaviour(timeouts), slow: behaviour(Timeouts::TOWARDS_METERED) }
    }
}

impl NetworkBehaviour for Pings {
    type ConnectionHandler = Handler;
    type ToSwarm = ping::Event;

    fn handle_established_inbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<Handler, ConnectionDenied> {
        Ok(Handler {
            current: self.usual.handle_established_inbound_connection(connection, peer, local, remote)?,
            slow: Some(self.slow.handle_established_inbound_connection(connection, peer, local, remote)?),
        })
    }

    fn handle_established_outbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        address: &Multiaddr,
        role: Endpoint,
        port: PortUse,
    ) -> Result<Handler, ConnectionDenied> {
        Ok(Handler {
            current: self
                .usual
                .handle_established_outbound_connection(connection, peer, address, role, port)?,
            slow: Some(
                self.slow.handle_established_outbound_connection(connection, peer, address, role, port)?,
            ),
        })
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        self.usual.on_swarm_event(event);
    }

    fn on_connection_handler_event(
        &mut self,
        peer: PeerId,
        connection: ConnectionId,
        event: THandlerOutEvent<Self>,
    ) {
        self.usual.on_connection_handler_event(peer, connection, event);
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<ToSwarm<ping::Event, THandlerInEvent<Self>>> {
        self.usual.poll(context)
    }
}

/// A connection's ping handler, which is replaced once identify shows that the peer is metered.
pub(crate) struct Handler {
    current: Inner,
    slow: Option<Inner>,
}

impl ConnectionHandler for Handler {
    type FromBehaviour = <Inner as ConnectionHandler>::FromBehaviour;
    type ToBehaviour = <Inner as ConnectionHandler>::ToBehaviour;
    type InboundProtocol = <Inner as ConnectionHandler>::InboundProtocol;
    type OutboundProtocol = <Inner as ConnectionHandler>::OutboundProtocol;
    type InboundOpenInfo = ();
    type OutboundOpenInfo = ();

    fn listen_protocol(&self) -> SubstreamProtocol<Self::InboundProtocol> {
        self.current.listen_protocol()
    }

    fn on_behaviour_event(&mut self, event: Self::FromBehaviour) {
        match event {}
    }

    fn on_connection_event(
        &mut self,
        event: ConnectionEvent<'_, Self::InboundProtocol, Self::OutboundProtocol>,
    ) {
        match event {
            ConnectionEvent::RemoteProtocolsChange(ProtocolsChange::Added(mut added)) => {
                if let Some(slow) = self.slow.take_if(|_| added.any(|protocol| *protocol == METERED_PROTOCOL))
                {
                    self.current = slow;
                }
            }
            event => self.current.on_connection_event(event),
        }
    }

    fn poll(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<ConnectionHandlerEvent<Self::OutboundProtocol, (), Self::ToBehaviour>> {
        self.current.poll(context)
    }
}
