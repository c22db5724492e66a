//! NAT traversal with libp2p's circuit relay v2, AutoNAT (reachability probes) and DCUtR (hole punching).
//! The `relays` module defines the terms and decides when they are used.
//!
//! Every listening node relays between members, within the limits below. Only members are used as relays or asked to
//! dial back, so no outside server is contacted. Replication does not depend on any of this: it flows over the
//! connections that nodes behind NAT open themselves.

pub(super) mod autonat;
pub(super) mod relays;

use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use libp2p::swarm::NetworkBehaviour;
use libp2p::swarm::behaviour::toggle::Toggle;
use libp2p::{Multiaddr, PeerId, dcutr, relay};
use starling_crdt::base::limits::COMPARISONS_MAX;

use self::autonat::Probes;
use super::NetworkConfig;
use super::members::Members;

/// Maximum circuits through this node. Further ones are refused.
const CIRCUITS_MAX: usize = 256;
/// A circuit is closed after this time.
const CIRCUIT_TIME_MAX: Duration = Duration::from_secs(300);
/// A circuit is closed after this many bytes.
const CIRCUIT_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Lifetime of a reservation, which also ends with its connection. libp2p's client compares the expiry with its own wall
/// clock, so the lifetime exceeds any clock's error, including that of one that starts in 1970.
const RESERVATION_TIME: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);
/// A peer may make this many reservations at once, and then one in each interval. It needs one for each connection.
const RESERVATION_RATE: (NonZeroU32, Duration) =
    (NonZeroU32::new(8).expect("not zero"), Duration::from_secs(30));
/// Time between AutoNAT probes until the result is stable. After that libp2p probes every 15 minutes.
const PROBE_RETRY: Duration = Duration::from_secs(15);

/// The NAT traversal behaviours.
#[derive(NetworkBehaviour)]
pub(crate) struct Nat {
    pub(crate) server: relay::Behaviour,
    pub(crate) client: relay::client::Behaviour,
    pub(crate) autonat: Probes,
    pub(crate) dcutr: Toggle<dcutr::Behaviour>,
}

impl Nat {
    /// Creates the behaviours, and the transport that carries relayed connections.
    pub(crate) fn new(
        local: PeerId,
        config: &NetworkConfig,
        members: &Members,
    ) -> (Self, relay::client::Transport) {
        let limits = relay::Config {
            max_reservations: config.connections.total as usize,
            reservation_rate_limiters: vec![members_only(members.clone())],
            reservation_duration: RESERVATION_TIME,
            max_circuits: CIRCUITS_MAX,
            max_circuits_per_peer: COMPARISONS_MAX,
            max_circuit_duration: CIRCUIT_TIME_MAX,
            max_circuit_bytes: CIRCUIT_BYTES_MAX,
            circuit_src_rate_limiters: vec![members_only(members.clone())],
            ..relay::Config::default()
        };
        let mut server = relay::Behaviour::new(
            local,
            limits.reservation_rate_per_peer(RESERVATION_RATE.0, RESERVATION_RATE.1),
        );
        server.set_status(Some(if config.listen.is_empty() {
            relay::Status::Disable
        } else {
            relay::Status::Enable
        }));
        let probes = libp2p::autonat::Config {
            boot_delay: Duration::from_secs(3),
            retry_interval: PROBE_RETRY,
            throttle_server_period: 2 * PROBE_RETRY,
            use_connected: false,
            // Addresses are tried one after another, and two silent ones fit into the timeout of a probe.
            max_peer_addresses: 2,
            // A hub may be on a private network.
            only_global_ips: false,
            ..libp2p::autonat::Config::default()
        };
        let (transport, client) = relay::client::new(local);
        let autonat = Probes::new(libp2p::autonat::Behaviour::new(local, probes));
        // No hole can be punched through a proxy, and the attempts would look like a port scan to it.
        // A node that advertises only loopback is behind a local forwarder, as in a lab, which a hole would bypass.
        let is_loopback =
            |text: &String| text.parse().is_ok_and(|address| super::address::is_loopback(&address));
        let is_forwarded = !config.advertise.is_empty() && config.advertise.iter().all(is_loopback);
        let dcutr = (config.link.egress.proxy().is_none() && !is_forwarded)
            .then(|| dcutr::Behaviour::new(local))
            .into();
        (Self { server, client, autonat, dcutr }, transport)
    }
}

/// Uses a rate limiter as an access list. libp2p's relay has none, but consults its rate limiters for every request.
fn members_only(members: Members) -> Box<dyn relay::RateLimiter> {
    Box::new(move |peer: PeerId, _: &Multiaddr, _: Instant| members.contains(&peer))
}
