//! A wrapper that makes the peer directory's Kademlia DHT query only connected peers and never dial.
//!
//! Kademlia's dials fail immediately, and the query continues without that node. This leaves all dial decisions to the
//! core and prevents connection storms. The routing table holds a bounded number of each neighbour's most recently
//! announced addresses.

use std::collections::HashSet;
use std::task::{Context, Poll, ready};

use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::kad::{self, GetProvidersOk, QueryResult};
use libp2p::swarm::behaviour::DialFailure;
use libp2p::swarm::{
    ConnectionDenied, ConnectionId, DialError, FromSwarm, NetworkBehaviour, THandler, THandlerInEvent,
    THandlerOutEvent, ToSwarm,
};
use libp2p::{Multiaddr, PeerId};

use super::registrations::Registrations;
use super::truncate_to_fit;
use crate::network::address;
use crate::network::limits::DIRECTORY_RESPONSE_PEERS_MAX;

type Kademlia = kad::Behaviour<Registrations>;

/// Size of the `/p2p` part with an ed25519 key, which Kademlia appends to each address.
const PEER_PART_BYTES: usize = 41;

/// Kademlia with dialling disabled.
pub(crate) struct NonDiallingKademlia(pub(in crate::network) Kademlia);

/// The peers and addresses in one response. They are unverified.
#[derive(Debug)]
pub(crate) struct FoundPeers(pub(in crate::network) Vec<(PeerId, Vec<Multiaddr>)>);

impl NonDiallingKademlia {
    /// Replaces a neighbour's addresses in the routing table with the ones it has announced.
    pub(crate) fn set_addresses(&mut self, peer: &PeerId, announced: &[Multiaddr]) {
        let announced = shareable_addresses(announced);
        for address in &announced {
            self.0.add_address(peer, address.clone());
        }
        for stored in self.stored(peer) {
            if !announced.contains(&address::without_peer(&stored)) {
                self.0.remove_address(peer, &stored);
            }
        }
    }

    /// A neighbour's addresses in the routing table.
    fn stored(&mut self, peer: &PeerId) -> Vec<Multiaddr> {
        let Some(bucket) = self.0.kbucket(*peer) else {
            return Vec::new();
        };
        let neighbours = bucket.iter().filter(|neighbour| neighbour.node.key.preimage() == peer);
        neighbours.flat_map(|neighbour| neighbour.node.value.iter().cloned()).collect()
    }

    /// Collects the addresses of the peers in a response. Kademlia's event omits them, but its running query still
    /// holds them, and returns them if asked how to dial the peer. A separate lookup for each peer would cost seconds
    /// of CPU time in a fleet of dozens.
    fn found(&mut self, peers: HashSet<PeerId>) -> FoundPeers {
        let unused = ConnectionId::new_unchecked(0);
        let locate = |peer: PeerId| {
            let known = self.0.handle_pending_outbound_connection(unused, Some(peer), &[], Endpoint::Dialer);
            (peer, shareable_addresses(&known.unwrap_or_default()))
        };
        FoundPeers(peers.into_iter().take(DIRECTORY_RESPONSE_PEERS_MAX).map(locate).collect())
    }
}

/// Selects a neighbour's addresses to share. Loopback addresses are included only if there are no others.
fn shareable_addresses(announced: &[Multiaddr]) -> Vec<Multiaddr> {
    let mut announced = address::usable_by_scope(announced);
    announced.dedup();
    let usable = announced.iter().map(address::without_peer);
    let (loopback, mut addresses): (Vec<_>, Vec<_>) = usable.partition(address::is_loopback);
    if addresses.is_empty() {
        addresses = loopback;
    }
    truncate_to_fit(&mut addresses, PEER_PART_BYTES);
    addresses
}

impl NetworkBehaviour for NonDiallingKademlia {
    type ConnectionHandler = <Kademlia as NetworkBehaviour>::ConnectionHandler;
    type ToSwarm = FoundPeers;

    fn handle_pending_inbound_connection(
        &mut self,
        connection: ConnectionId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<(), ConnectionDenied> {
        self.0.handle_pending_inbound_connection(connection, local, remote)
    }

    fn handle_established_inbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.0.handle_established_inbound_connection(connection, peer, local, remote)
    }

    /// Adds no addresses, so that a dial uses only those from the core.
    fn handle_pending_outbound_connection(
        &mut self,
        _: ConnectionId,
        _: Option<PeerId>,
        _: &[Multiaddr],
        _: Endpoint,
    ) -> Result<Vec<Multiaddr>, ConnectionDenied> {
        Ok(Vec::new())
    }

    /// Presents the connection to Kademlia as inbound. The only effect is that Kademlia does not share the dialled
    /// address, which may be a tunnel or a name that works only from this host.
    fn handle_established_outbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        address: &Multiaddr,
        _: Endpoint,
        _: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.0.handle_established_inbound_connection(connection, peer, address, address)
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        // Kademlia would publish every listen address, not only the chosen external ones.
        if !matches!(event, FromSwarm::NewListenAddr(_)) {
            self.0.on_swarm_event(event);
        }
    }

    fn on_connection_handler_event(
        &mut self,
        peer: PeerId,
        connection: ConnectionId,
        event: THandlerOutEvent<Self>,
    ) {
        self.0.on_connection_handler_event(peer, connection, event);
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        loop {
            match ready!(self.0.poll(context)) {
                ToSwarm::Dial { opts } => self.0.on_swarm_event(FromSwarm::DialFailure(DialFailure {
                    peer_id: opts.get_peer_id(),
                    error: &DialError::Aborted,
                    connection_id: opts.connection_id(),
                })),
                ToSwarm::GenerateEvent(kad::Event::OutboundQueryProgressed {
                    result: QueryResult::GetProviders(Ok(GetProvidersOk::FoundProviders { providers, .. })),
                    ..
                }) => return Poll::Ready(ToSwarm::GenerateEvent(self.found(providers))),
                ToSwarm::GenerateEvent(_) => {}
                other => return Poll::Ready(other.map_out(|_| FoundPeers(Vec::new()))),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use starling_crdt::base::limits::ADDRESSES_MAX;

    use super::*;
    use crate::network::directory::directory;

    fn addresses(hosts: std::ops::Range<usize>, port: u16) -> Vec<Multiaddr> {
        let text = |host| format!("/ip4/192.0.2.{host}/tcp/{port}");
        hosts.map(|host| text(host).parse().expect("a multiaddr")).collect()
    }

    #[test]
    fn announced_addresses_replace_earlier_ones() {
        let mut directory = directory(PeerId::random(), true);
        let peer = PeerId::random();
        for port in 1..100 {
            directory.set_addresses(&peer, &addresses(0..30, port));
        }
        let stored: Vec<Multiaddr> = directory.stored(&peer).iter().map(address::without_peer).collect();
        assert_eq!(stored, addresses(0..ADDRESSES_MAX, 99));
    }

    #[test]
    fn loopback_is_shared_only_without_other_addresses() {
        let loopback: Multiaddr = "/ip4/127.0.0.1/tcp/1".parse().expect("a multiaddr");
        let own = std::slice::from_ref(&loopback);
        assert_eq!(shareable_addresses(own), own);
        assert_eq!(shareable_addresses(&[own, addresses(1..2, 1).as_slice()].concat()), addresses(1..2, 1));
    }
}
