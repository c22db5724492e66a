//! The network task's reachability work: chooses the addresses to announce, maintains listeners and relays, and dials
//! members behind NAT.

use libp2p::{Multiaddr, PeerId, autonat, dcutr, relay};
use starling_crdt::base::id::AuthorKey;
use starling_crdt::base::limits::{ADDRESSES_MAX, COMPARISONS_MAX};
use tokio::time::Instant;

use super::SwarmTask;
use crate::network::address;
use crate::network::address::TransportKind;
use crate::network::connections::interfaces;
use crate::network::event::Event;
use crate::network::liveness::restart_detection;
use crate::network::nat::NatEvent;

/// Maximum concurrent dials through relays. libp2p drops requests beyond ten on one connection.
const RELAYED_DIALS_MAX: usize = 8;

impl SwarmTask {
    /// Chooses the addresses that identify announces: the advertised ones, or the best of those listened on.
    pub(super) fn choose_addresses(&mut self) {
        let mut chosen = self.advertised.clone();
        if chosen.is_empty() {
            chosen = interfaces::ranked(self.swarm.listeners());
        }
        chosen.truncate(ADDRESSES_MAX);
        self.swarm.behaviour_mut().nat.autonat.set_addresses(&chosen);
        let before: Vec<Multiaddr> = self.swarm.external_addresses().cloned().collect();
        if before.len() == chosen.len() && chosen.iter().all(|address| before.contains(address)) {
            return;
        }
        for address in before.iter().filter(|address| !chosen.contains(address)) {
            self.swarm.remove_external_address(address);
        }
        for address in chosen {
            self.swarm.add_external_address(address);
        }
        let peers: Vec<PeerId> = self.swarm.connected_peers().copied().collect();
        // The neighbours' directories hold the old addresses.
        self.agenda.bring_forward(Instant::now());
        self.swarm.behaviour_mut().identify.push(peers);
    }

    /// Maintains the listeners, relays and canaries, and notifies the driver when the relayed addresses change.
    pub(super) fn maintain_reachability(&mut self) {
        let now = Instant::now();
        self.listeners.retry(&mut self.swarm, now);
        self.ipv6_mdns.maintain(&mut self.swarm, now);
        self.relays.maintain(&mut self.swarm, now);
        let announced = self.relays.announced();
        for address in self.announced.difference(&announced).cloned() {
            self.outbox.send_essential(Event::ListenEnded { address });
        }
        for address in announced.difference(&self.announced).cloned() {
            self.outbox.send_essential(Event::Listening { address });
        }
        self.announced = announced;
        while let Some((peer, address)) = self.canaries.as_mut().and_then(|canaries| canaries.take_due(now)) {
            if self.connections_by_peer.len() <= restart_detection::PEERS_MAX
                && self.connections_by_peer.get(&peer).is_some_and(|links| links.len() == 1)
                && !self.dials.fallbacks.avoids(peer, TransportKind::Tcp, now)
            {
                self.dials.begin_unreported(&mut self.swarm, peer, vec![address.to_string()]);
            }
        }
    }

    /// Queues a dial to a member by every route, direct or relayed. If the queue is full the dial is dropped, because
    /// the core repeats its request.
    pub(super) fn reach(&mut self, peer: AuthorKey, addresses: Vec<String>) {
        if self.reach_queue.len() < COMPARISONS_MAX && !self.dials.unreported().any(|other| other == peer) {
            self.reach_queue.insert(peer, addresses);
        }
        self.reach_next();
    }

    pub(super) fn reach_next(&mut self) {
        while self.dials.unreported().count() < RELAYED_DIALS_MAX
            && let Some((peer, mut addresses)) = self.reach_queue.pop_first()
        {
            if self.connections_by_peer.contains_key(&peer) {
                continue;
            }
            if !addresses.iter().any(|text| address::parse_relayed(text).is_some()) {
                addresses.extend(self.relays.circuits());
            }
            self.dials.begin_unreported(&mut self.swarm, peer, addresses);
        }
    }

    pub(super) fn handle_nat_event(&mut self, event: NatEvent) {
        match event {
            NatEvent::Client(relay::client::Event::ReservationReqAccepted { relay_peer_id, .. }) => {
                self.relays.on_reserved(&relay_peer_id);
            }
            NatEvent::Autonat(autonat::Event::OutboundProbe(probe)) => self.relays.on_probe(&probe),
            NatEvent::Dcutr(dcutr::Event { remote_peer_id: peer, result }) => {
                let error = result.err().map(|error| error.to_string());
                tracing::debug!(event = "hole_punch", %peer, error, "finished an attempt to connect directly");
            }
            NatEvent::Server(detail) => tracing::debug!(event = "relay", ?detail, "relay activity"),
            NatEvent::Client(_) | NatEvent::Autonat(_) => {}
        }
    }
}
