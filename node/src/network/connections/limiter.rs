//! Enforces the total, inbound and per-peer connection limits.
//!
//! A dial that exceeds the per-peer limit still reports the peer that it reached. No state is kept for disconnected
//! peers. The core decides which connections to keep.

use std::collections::{BTreeMap, BTreeSet};
use std::task::{Context, Poll};

use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::swarm::behaviour::{ConnectionClosed, ConnectionEstablished};
use libp2p::swarm::{
    ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, THandler, THandlerInEvent, THandlerOutEvent,
    ToSwarm,
};
use libp2p::{Multiaddr, PeerId, connection_limits};

use crate::network::ConnectionLimits;
use crate::network::address::is_relayed;
use crate::network::limits::CONNECTIONS_PENDING_MAX;
use crate::network::members::Members;

/// Error for a connection that exceeds the per-peer limit.
#[derive(Debug, thiserror::Error)]
#[error("{peer} has reached the connection limit for one peer")]
pub(crate) struct PeerLimitExceeded {
    /// The remote peer.
    pub(crate) peer: PeerId,
}

/// The connection limit behaviour.
pub(crate) struct ConnectionLimiter {
    /// Enforces the overall limits. It supports per-peer limits too, but never frees a peer's entry.
    overall: connection_limits::Behaviour,
    /// The placeholder peer under which `overall` sees every connection, so that it keeps only one entry.
    placeholder_peer: PeerId,
    /// Open connections by peer and by whether they are relayed. Relayed ones are counted separately, to leave slots
    /// for hole punching.
    open_count: BTreeMap<(PeerId, bool), usize>,
    members: Members,
    /// The dial that `Dials` is starting, which may go to any peer. Dials that a libp2p protocol starts by itself may
    /// go only to members.
    permitted: Option<ConnectionId>,
    per_peer: usize,
    /// Connected peers that may exceed `per_peer` by one, until one of their connections closes.
    spare: BTreeSet<PeerId>,
}

impl ConnectionLimiter {
    /// Creates the limiter. `local` is this node's peer ID.
    pub(crate) fn new(limits: &ConnectionLimits, local: PeerId, members: Members) -> Self {
        let overall = connection_limits::ConnectionLimits::default()
            .with_max_pending_incoming(Some(CONNECTIONS_PENDING_MAX))
            .with_max_pending_outgoing(Some(CONNECTIONS_PENDING_MAX))
            .with_max_established(Some(limits.total))
            .with_max_established_incoming(Some(limits.inbound));
        Self {
            overall: connection_limits::Behaviour::new(overall),
            placeholder_peer: local,
            members,
            permitted: None,
            open_count: BTreeMap::new(),
            per_peer: limits.per_peer as usize,
            spare: BTreeSet::new(),
        }
    }

    /// Allows the next dial, to any peer.
    pub(crate) fn permit(&mut self, connection: ConnectionId) {
        self.permitted = Some(connection);
    }

    /// Allows a connected peer one connection above its limit, until one of its connections closes.
    pub(crate) fn grant_spare(&mut self, peer: PeerId) {
        self.spare.insert(peer);
    }

    /// Returns true if the peer has a connection above its limit.
    pub(crate) fn uses_spare(&self, peer: PeerId) -> bool {
        self.open_count.range((peer, false)..=(peer, true)).any(|(_, open_count)| *open_count > self.per_peer)
    }

    fn admit(&self, peer: PeerId, address: &Multiaddr) -> Result<(), ConnectionDenied> {
        let limit = self.per_peer + usize::from(self.spare.contains(&peer));
        if self.open_count.get(&(peer, is_relayed(address))).is_some_and(|open_count| *open_count >= limit) {
            return Err(ConnectionDenied::new(PeerLimitExceeded { peer }));
        }
        Ok(())
    }

    fn release(&mut self, key: (PeerId, bool)) {
        if let Some(open_count) = self.open_count.remove(&key).filter(|open_count| *open_count > 1) {
            self.open_count.insert(key, open_count - 1);
        }
    }
}

impl NetworkBehaviour for ConnectionLimiter {
    type ConnectionHandler = <connection_limits::Behaviour as NetworkBehaviour>::ConnectionHandler;
    type ToSwarm = <connection_limits::Behaviour as NetworkBehaviour>::ToSwarm;

    fn handle_pending_inbound_connection(
        &mut self,
        connection: ConnectionId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<(), ConnectionDenied> {
        self.overall.handle_pending_inbound_connection(connection, local, remote)
    }

    fn handle_established_inbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.admit(peer, local)?;
        self.overall.handle_established_inbound_connection(connection, peer, local, remote)
    }

    fn handle_pending_outbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: Option<PeerId>,
        addresses: &[Multiaddr],
        role: Endpoint,
    ) -> Result<Vec<Multiaddr>, ConnectionDenied> {
        if self.permitted != Some(connection) && !peer.is_some_and(|peer| self.members.contains(&peer)) {
            return Err(ConnectionDenied::new("the peer is not a member"));
        }
        self.overall.handle_pending_outbound_connection(connection, peer, addresses, role)
    }

    fn handle_established_outbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        address: &Multiaddr,
        role: Endpoint,
        port: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.admit(peer, address)?;
        self.overall.handle_established_outbound_connection(connection, peer, address, role, port)
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        let peer_id = self.placeholder_peer;
        let event = match event {
            FromSwarm::ConnectionEstablished(made) => {
                *self.open_count.entry((made.peer_id, made.endpoint.is_relayed())).or_default() += 1;
                FromSwarm::ConnectionEstablished(ConnectionEstablished { peer_id, ..made })
            }
            FromSwarm::ConnectionClosed(closed) => {
                self.spare.remove(&closed.peer_id);
                self.release((closed.peer_id, closed.endpoint.is_relayed()));
                FromSwarm::ConnectionClosed(ConnectionClosed { peer_id, ..closed })
            }
            other => other,
        };
        self.overall.on_swarm_event(event);
    }

    fn on_connection_handler_event(&mut self, _: PeerId, _: ConnectionId, event: THandlerOutEvent<Self>) {
        match event {}
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        self.overall.poll(context)
    }
}

#[cfg(test)]
mod tests {
    use libp2p::core::ConnectedPoint;

    use super::*;

    #[test]
    fn protocols_may_dial_members_only() {
        let members = Members::default();
        let member = starling_crdt::base::id::AuthorKey([1; 32]);
        members.replace(&[member]);
        let mut limiter = ConnectionLimiter::new(&ConnectionLimits::default(), PeerId::random(), members);
        limiter.permit(ConnectionId::new_unchecked(1));
        let mut may_dial = |number, peer| {
            let connection = ConnectionId::new_unchecked(number);
            limiter.handle_pending_outbound_connection(connection, Some(peer), &[], Endpoint::Dialer).is_ok()
        };
        assert!(may_dial(1, PeerId::random()));
        assert!(!may_dial(2, PeerId::random()));
        assert!(may_dial(3, crate::network::peer_id::peer_id(&member)));
    }

    #[test]
    fn closing_a_connection_frees_its_slot_and_state() {
        let limits = ConnectionLimits { total: 2, inbound: 2, per_peer: 1 };
        let mut limiter = ConnectionLimiter::new(&limits, PeerId::random(), Members::default());
        let address = Multiaddr::empty();
        let endpoint =
            ConnectedPoint::Listener { local_addr: address.clone(), send_back_addr: address.clone() };
        for number in 0..10 {
            let peer_id = PeerId::random();
            let connection_id = ConnectionId::new_unchecked(number);
            let admitted =
                limiter.handle_established_inbound_connection(connection_id, peer_id, &address, &address);
            assert!(admitted.is_ok(), "{number}");
            limiter.on_swarm_event(FromSwarm::ConnectionEstablished(ConnectionEstablished {
                peer_id,
                connection_id,
                endpoint: &endpoint,
                failed_addresses: &[],
                other_established: 0,
            }));
            assert!(
                limiter.admit(peer_id, &address).is_err()
                    && limiter.admit(PeerId::random(), &address).is_ok()
            );
            limiter.on_swarm_event(FromSwarm::ConnectionClosed(ConnectionClosed {
                peer_id,
                connection_id,
                endpoint: &endpoint,
                cause: None,
                remaining_established: 0,
            }));
            assert!(limiter.open_count.is_empty());
        }
    }
}
