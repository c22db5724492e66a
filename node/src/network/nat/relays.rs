//! Relay reservations, and detection of whether this node needs them.
//!
//! Members serve as relays, and a `Slot` is a reservation at one. To probe its reachability, this node asks a relay for
//! an AutoNAT dial-back.
//!
//! 1. This node dials a member directly. That member is evidently reachable, so this node reserves a slot there. It
//!    lasts as long as the connection.
//! 2. Unless addresses are configured with `advertise`, this node probes through the relays in use.
//! 3. If a dial-back fails, this node is behind NAT and announces its addresses at those relays, unless a successful
//!    dial-back overrides the failure (see `is_reachable`). A leaf or a proxied node announces them without a probe.

use starling_crdt::base::backoff::Backoff;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use libp2p::autonat::{OutboundProbeError, OutboundProbeEvent, ResponseError};
use libp2p::core::transport::ListenerId;
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId, Swarm};
use tokio::time::Instant;

use crate::network::address::{self, Scope};
use crate::network::behaviour::Protocols;
use crate::network::members::Members;

/// Number of relays that are announced, probed and dialled through. Two tolerate one failure.
const RELAYS_USED: usize = 2;
/// Delay after a refused reservation. The relay may not know yet that this node has joined.
const RESERVE_RETRY: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(256));

/// The source of this node's knowledge of whether others can dial it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reachability {
    Advertised,
    Probed,
    AssumedNone,
}

/// Relay and reachability state, by connected peer.
pub(crate) struct Relays {
    members: Members,
    dialled: BTreeMap<PeerId, Relay>,
    reachability: Reachability,
    autonat_servers: BTreeSet<PeerId>,
    /// Peers asked to dial back. The flag is set once a connection attempt that may be theirs has arrived.
    awaiting_dial_back: BTreeMap<PeerId, bool>,
    /// Peers that reported a failed dial-back, when no inbound attempt that could be theirs was seen.
    unreachable_from: BTreeSet<PeerId>,
}

struct Relay {
    address: Multiaddr,
    slot: Slot,
    refusals: u32,
    /// Set once the relay has dialled this node back.
    dialled_back: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Slot {
    /// The peer has not announced the relay protocol, or the request could not be started.
    NotOffered,
    /// A reservation is to be requested at this time.
    Due(Instant),
    /// libp2p represents a reservation as a listener on the relayed address.
    Requested(ListenerId),
    Reserved(ListenerId),
}

impl Relay {
    /// Returns true if a connection from `from` could be this relay's dial-back.
    ///
    /// If the relay was dialled by IP address, that address must match. If it was dialled by name, any public IPv4
    /// address matches. IPv6 addresses do not, because hosts on this node's own LAN have public ones too.
    fn may_dial_from(&self, from: &Multiaddr) -> bool {
        match (self.address.iter().next(), from.iter().next()) {
            (known @ Some(Protocol::Ip4(_) | Protocol::Ip6(_)), host) => known == host,
            (_, host) => matches!(host, Some(Protocol::Ip4(_))) && address::scope(from) == Scope::Public,
        }
    }

    fn circuit(&self, peer: PeerId) -> Multiaddr {
        self.address.clone().with(Protocol::P2p(peer)).with(Protocol::P2pCircuit)
    }
}

impl Relays {
    pub(crate) fn new(members: Members, reachability: Reachability) -> Self {
        Self {
            members,
            dialled: BTreeMap::new(),
            reachability,
            autonat_servers: BTreeSet::new(),
            awaiting_dial_back: BTreeMap::new(),
            unreachable_from: BTreeSet::new(),
        }
    }

    /// Records an outbound direct connection.
    pub(crate) fn on_dialled(&mut self, peer: PeerId, address: Multiaddr) {
        self.dialled.entry(peer).or_insert(Relay {
            address,
            slot: Slot::NotOffered,
            refusals: 0,
            dialled_back: false,
        });
    }

    /// The address at which this node dialled a connected peer.
    pub(crate) fn address(&self, peer: &PeerId) -> Option<&Multiaddr> {
        self.dialled.get(peer).map(|relay| &relay.address)
    }

    /// Records that the peer supports the relay protocol.
    pub(crate) fn on_offer(&mut self, peer: &PeerId, now: Instant) {
        if let Some(relay) = self.dialled.get_mut(peer).filter(|relay| relay.slot == Slot::NotOffered) {
            relay.slot = Slot::Due(now);
        }
    }

    /// Handles an accepted reservation.
    pub(crate) fn on_reserved(&mut self, peer: &PeerId) {
        if let Some(relay) = self.dialled.get_mut(peer)
            && let Slot::Requested(listener) = relay.slot
        {
            relay.slot = Slot::Reserved(listener);
            relay.refusals = 0;
        }
    }

    /// Handles a closed listener, which signals a refused or expired reservation.
    pub(crate) fn on_closed(&mut self, listener: ListenerId, now: Instant) {
        let slots = [Slot::Requested(listener), Slot::Reserved(listener)];
        for relay in self.dialled.values_mut().filter(|relay| slots.contains(&relay.slot)) {
            relay.slot = Slot::Due(now + RESERVE_RETRY.delay(relay.refusals));
            relay.refusals = relay.refusals.saturating_add(1);
        }
    }

    pub(crate) fn on_disconnected(&mut self, peer: &PeerId) {
        self.dialled.remove(peer);
        self.awaiting_dial_back.remove(peer);
    }

    /// Handles an inbound connection that this node refused. Returns true if it was an awaited dial-back. The peer
    /// reports that as a failure, but it shows that this node is reachable.
    pub(crate) fn on_refused(&mut self, peer: &PeerId) -> bool {
        self.unreachable_from.remove(peer);
        self.awaiting_dial_back.remove(peer).is_some()
    }

    /// Records an inbound connection attempt, which may be a dial-back. A relay at its connection limit for this node
    /// drops the dial-back before identifying itself, and reports a failure.
    pub(crate) fn on_incoming(&mut self, from: &Multiaddr) {
        for (peer, arrived) in &mut self.awaiting_dial_back {
            let relay = self.dialled.get(peer);
            *arrived |= relay.is_some_and(|relay| relay.may_dial_from(from));
        }
    }

    pub(crate) fn on_probe(&mut self, event: &OutboundProbeEvent) {
        match event {
            OutboundProbeEvent::Request { peer, .. } => {
                self.awaiting_dial_back.insert(*peer, false);
            }
            OutboundProbeEvent::Response { peer, .. } => {
                if let Some(relay) = self.dialled.get_mut(peer) {
                    relay.dialled_back = true;
                }
                self.awaiting_dial_back.remove(peer);
                self.unreachable_from.remove(peer);
            }
            OutboundProbeEvent::Error {
                peer: Some(peer),
                error: OutboundProbeError::Response(ResponseError::DialError),
                ..
            } => self.on_dial_back_failed(*peer),
            OutboundProbeEvent::Error { peer: Some(peer), error, .. } => {
                tracing::debug!(event = "probe_failed", %peer, ?error, "a reachability probe got no result");
            }
            OutboundProbeEvent::Error { .. } => {}
        }
    }

    fn on_dial_back_failed(&mut self, peer: PeerId) {
        if self.awaiting_dial_back.remove(&peer) == Some(false) {
            self.unreachable_from.insert(peer);
        }
    }

    /// Makes the reservations that are due, and updates AutoNAT's servers.
    pub(crate) fn maintain(&mut self, swarm: &mut Swarm<Protocols>, now: Instant) {
        for (peer, relay) in &mut self.dialled {
            if matches!(relay.slot, Slot::Due(at) if at <= now) && self.members.contains(peer) {
                relay.slot = swarm.listen_on(relay.circuit(*peer)).map_or(Slot::NotOffered, Slot::Requested);
            }
        }
        let needs_probe = self.reachability == Reachability::Probed && !self.is_reachable();
        let remote =
            self.relays_in_use().filter(|(_, relay)| needs_probe && !address::is_loopback(&relay.address));
        let autonat_servers: BTreeSet<PeerId> = remote.map(|(peer, _)| peer).collect();
        let autonat = &mut swarm.behaviour_mut().nat.autonat.inner;
        self.autonat_servers.difference(&autonat_servers).for_each(|peer| autonat.remove_server(peer));
        autonat_servers.difference(&self.autonat_servers).for_each(|peer| autonat.add_server(*peer, None));
        self.autonat_servers = autonat_servers;
        self.unreachable_from.retain(|peer| self.members.contains(peer));
    }

    /// Addresses that lead through this node's relays, to any member with a slot there.
    pub(crate) fn circuits(&self) -> impl Iterator<Item = String> {
        self.relays_in_use().map(|(peer, relay)| relay.circuit(peer).to_string())
    }

    /// The relayed addresses to announce.
    pub(crate) fn announced(&self) -> BTreeSet<String> {
        let is_behind_nat = !self.is_reachable()
            && self.relays_in_use().any(|(peer, _)| self.unreachable_from.contains(&peer));
        self.circuits().filter(|_| is_behind_nat || self.reachability == Reachability::AssumedNone).collect()
    }

    /// Returns true if a relay has dialled back whose address scope is the widest among the relays in use. That
    /// overrides failed probes, which also occur when two nodes are at their per-peer connection limit.
    fn is_reachable(&self) -> bool {
        let widest = self.relays_in_use().next().map(|(_, relay)| address::scope(&relay.address));
        self.dialled
            .values()
            .any(|relay| relay.dialled_back && Some(address::scope(&relay.address)) == widest)
    }

    /// The best `RELAYS_USED` members at which this node holds a reservation. Relays at public addresses come first,
    /// because the others may be behind the same NAT as this node.
    fn relays_in_use(&self) -> impl Iterator<Item = (PeerId, &Relay)> {
        let reserved = self
            .dialled
            .iter()
            .filter(|(peer, relay)| matches!(relay.slot, Slot::Reserved(_)) && self.members.contains(peer));
        let mut reserved: Vec<_> = reserved.map(|(peer, relay)| (*peer, relay)).collect();
        reserved.sort_by_key(|(_, relay)| address::scope(&relay.address));
        reserved.into_iter().take(RELAYS_USED)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_probe_counts_only_if_nothing_arrived_that_may_be_the_dial_back() {
        let address = |host: &str| format!("/{host}/tcp/1").parse::<Multiaddr>().expect("a multiaddr");
        for (relay, from, is_unreachable) in [
            ("ip4/10.0.0.1", "ip4/10.0.0.1", false),
            ("ip4/10.0.0.1", "ip4/192.168.1.3", true),
            ("dns/hub", "ip4/192.0.2.1", false),
            ("dns/hub", "ip4/192.168.1.3", true),
            ("dns/hub", "ip6/2001:db8::3", true),
        ] {
            let mut relays = Relays::new(Members::default(), Reachability::Probed);
            let peer = PeerId::random();
            relays.on_dialled(peer, address(relay));
            relays.awaiting_dial_back.insert(peer, false);
            relays.on_incoming(&address(from));
            relays.on_dial_back_failed(peer);
            assert_eq!(relays.unreachable_from.contains(&peer), is_unreachable, "{relay}, {from}");
        }
    }
}
