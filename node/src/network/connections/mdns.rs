//! Starts mDNS, and for IPv6 only on a host that has an IPv6 address on a LAN.
//!
//! libp2p runs one responder for each address, and all those for IPv6 use the same interface. Each container adds a
//! link-local address, and every responder answers every query, so the traffic grows with the square of the containers.

use std::time::Duration;

use libp2p::core::transport::ListenerId;
use libp2p::swarm::{FromSwarm, NetworkBehaviour as _, NewListenAddr};
use libp2p::{PeerId, Swarm, mdns};
use tokio::time::Instant;

use super::interfaces;
use crate::network::NetworkConfig;
use crate::network::behaviour::Protocols;

/// Interval at which the addresses are read. Only a node that listens on a new address is notified of it sooner.
const CHECK_PERIOD: Duration = Duration::from_secs(30);

/// Starts mDNS. A failure, such as a network without multicast, is only logged, because nodes can still connect by
/// address.
pub(crate) fn start_mdns(config: mdns::Config, local: PeerId) -> Option<mdns::tokio::Behaviour> {
    match mdns::tokio::Behaviour::new(config, local) {
        Ok(behaviour) => Some(behaviour),
        Err(error) => {
            tracing::warn!(event = "mdns_failed", %error, "mDNS is unavailable; nodes on the local network will not be discovered");
            None
        }
    }
}

/// Waits for an address with which mDNS over IPv6 is useful.
pub(crate) struct Ipv6Mdns {
    /// `None` if mDNS is off or has started.
    check_at: Option<Instant>,
}

impl Ipv6Mdns {
    pub(crate) fn new(config: &NetworkConfig) -> Self {
        Self { check_at: config.mdns.then(Instant::now) }
    }

    pub(crate) fn check_soon(&mut self) {
        self.check_at = self.check_at.map(|_| Instant::now());
    }

    pub(crate) fn maintain(&mut self, swarm: &mut Swarm<Protocols>, now: Instant) {
        if self.check_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        if !interfaces::has_ipv6_lan() {
            self.check_at = Some(now + CHECK_PERIOD);
            return;
        }
        let config = mdns::Config { enable_ipv6: true, ..mdns::Config::default() };
        let Some(mut started) = start_mdns(config, *swarm.local_peer_id()) else { return };
        for addr in swarm.listeners() {
            started.on_swarm_event(FromSwarm::NewListenAddr(NewListenAddr {
                listener_id: ListenerId::next(),
                addr,
            }));
        }
        swarm.behaviour_mut().mdns_v6 = Some(started).into();
    }
}
