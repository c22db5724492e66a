//! The peer-to-peer network layer, built on libp2p. It takes commands and reports events, without libp2p types.
//!
//! One task owns the libp2p swarm. The driver sends it [`Command`]s through a [`NetworkHandle`], which never blocks,
//! and receives [`Event`]s through the callback passed to [`start`].
//!
//! - A peer is identified by its [`AuthorKey`]. The key in an [`Event::PeerUp`] is authenticated.
//! - Every queue is bounded (`network/limits.rs`). When the driver falls behind, gossip and requests are dropped, and
//!   anti-entropy recovers them. *Essential* events, such as connection changes and the results of commands, are queued
//!   in order instead. If too many are queued, the swarm pauses.
//! - Gossip is forwarded only after the driver's [`Verdict`].
//! - Gossip is sent only to the members of its space (`network/gossip/routing.rs`).
//! - A publish goes out as soon as the task reads it, with no timer. The core's router decides which neighbours get only
//!   its ID.
//!
//! The core decides which peers to dial, keep or drop, and interprets messages.
//!
//! Folders:
//!
//! - `task`: the event loop that owns the swarm.
//! - `address`: parsing of user-supplied addresses.
//! - `transport`: TCP, QUIC and WebSocket, with DNS and proxies.
//! - `connections`: dials, listeners and connection limits.
//! - `liveness`: detection of dead connections.
//! - `nat`: relays, reachability probes and hole punching.
//! - `directory`: peer discovery through a Kademlia DHT.
//! - `gossip`: broadcast to the members of a space.
//! - `sync`: anti-entropy requests and responses.
//! - `stats`: counters, traffic totals and current faults.

pub mod address;
mod behaviour;
mod command;
mod connections;
mod directory;
mod event;
mod event_backlog;
mod gossip;
mod handle;
mod limits;
mod liveness;
mod members;
mod nat;
mod peer_id;
mod stats;
mod sync;
mod task;
#[cfg(test)]
mod tests;
mod transport;

use std::time::{Duration, Instant};

use starling_crdt::base::id::AuthorKey;
use starling_crdt::base::limits::{CONNECTIONS_INBOUND_MAX, CONNECTIONS_MAX, CONNECTIONS_PER_PEER_MAX};
use tokio::runtime::Handle;
use zeroize::Zeroizing;

pub use command::{Command, MessageToken, Verdict};
pub(crate) use connections::listen::probe_listeners;
pub(crate) use connections::seed_hosts::{direct_seeds, sweep_seeds};
pub use event::{DialFailure, Discovery, Event, Offence, RequestFailure};
pub use handle::{NetworkHandle, SendError};
pub use liveness::Timeouts;
pub use stats::counters::NetworkCounts;
#[cfg(test)]
pub(crate) use stats::diagnostics::FailingSync;
pub(crate) use stats::diagnostics::{Diagnostics, FailedDial, Faults};
pub use stats::traffic::{PeerBytes, TrafficByPeer};
pub use transport::egress::{Egress, Transports, TransportsError};
pub use transport::no_proxy::{Bypass, BypassError};
pub use transport::proxy::{Proxy, ProxyError};

use crate::monitoring::metrics::Registry;

/// Connection limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// Maximum total connections. With too few the node is easily cut off. Each costs tens of kilobytes.
    pub total: u32,
    /// Maximum inbound connections. Lower than `total`, so that unknown peers cannot take every slot.
    pub inbound: u32,
    /// Maximum connections per peer. Two, because both sides may dial at once.
    pub per_peer: u32,
}

impl ConnectionLimits {
    /// Limits for `total` connections, of which three quarters may be inbound.
    pub fn with_total(total: u32) -> Self {
        Self { total, inbound: total - total / 4, ..Self::default() }
    }
}

impl Default for ConnectionLimits {
    fn default() -> Self {
        Self {
            total: CONNECTIONS_MAX as u32,
            inbound: CONNECTIONS_INBOUND_MAX as u32,
            per_peer: CONNECTIONS_PER_PEER_MAX as u32,
        }
    }
}

/// Configuration for [`start`].
#[derive(Debug, Clone)]
pub struct NetworkConfig {
    /// Secret half of the node's ed25519 key.
    pub identity_seed: Zeroizing<[u8; 32]>,
    /// Multiaddrs to listen on. Port 0 picks a free port. If empty, the node only dials.
    pub listen: Vec<String>,
    /// Addresses announced to peers instead of the listen addresses, for a node behind NAT or a proxy.
    pub advertise: Vec<String>,
    /// Enables discovery on the local network.
    pub mdns: bool,
    /// Connection limits.
    pub connections: ConnectionLimits,
    /// Timeouts for unresponsive connections.
    pub timeouts: Timeouts,
    /// Name and version shown to peers, such as `starling/0.1.0`.
    pub agent: String,
    /// Per-peer byte counters. Keep a clone to read them.
    pub traffic: TrafficByPeer,
    pub(crate) link: Link,
}

impl NetworkConfig {
    /// A configuration with no listen addresses and mDNS off.
    pub fn new(identity_seed: Zeroizing<[u8; 32]>) -> Self {
        Self {
            identity_seed,
            listen: Vec::new(),
            advertise: Vec::new(),
            mdns: false,
            connections: ConnectionLimits::default(),
            timeouts: Timeouts::SHORT,
            agent: concat!("starling/", env!("CARGO_PKG_VERSION")).to_owned(),
            traffic: TrafficByPeer::default(),
            link: Link::default(),
        }
    }
}

/// How this node reaches its peers, and the network's reports on that. Clones share the reports.
#[derive(Debug, Clone, Default)]
pub(crate) struct Link {
    pub(crate) egress: Egress,
    /// True also on a metered node.
    pub(crate) is_leaf: bool,
    pub(crate) is_metered: bool,
    pub(crate) diagnostics: Diagnostics,
}

impl Link {
    fn sample_traffic(&self) {
        self.diagnostics.sample_traffic(self.egress.totals.read(), Instant::now());
    }

    /// The time since the start, up to a day, and an estimate of the bytes on the wire in that time.
    pub(crate) fn recent_traffic(&self) -> (Duration, PeerBytes) {
        self.diagnostics.recent_traffic(self.egress.totals.read(), Instant::now())
    }

    /// The addresses for heartbeats and tickets, best first, unless some are advertised. A leaf has none, so
    /// that nobody dials it.
    pub(crate) fn announced(&self, listening: &[String]) -> Vec<String> {
        if self.is_leaf { Vec::new() } else { connections::interfaces::announced(listening) }
    }
}

/// Error from starting the network. Nothing is left running.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// A configured address is invalid.
    #[error("cannot use the {purpose} address {text:?}")]
    Address {
        /// The setting: `listen` or `advertise`.
        purpose: &'static str,
        /// The configured text.
        text: String,
        /// The parse error.
        source: address::AddressError,
    },
    /// An advertised address names another node.
    #[error("the advertised address {0:?} names another node's key")]
    AdvertisesAnother(String),
    /// Listening failed on every configured address.
    #[error("cannot listen on any address: {}", .0.join("; "))]
    NothingListens(Vec<String>),
    /// The seed is not a valid ed25519 secret key.
    #[error("the identity is not an ed25519 key: {0}")]
    Identity(String),
    /// A component of the protocol stack rejected its configuration.
    #[error("cannot set up {part}: {reason}")]
    Build {
        /// The component.
        part: &'static str,
        /// The error message.
        reason: String,
    },
}

/// Starts the network on `runtime`.
///
/// `deliver` runs on the network task for every event. It must not block, because it delays every message. It returns
/// the event if the driver's queue is full, and the network then drops or queues it as the module documentation
/// describes.
///
/// # Errors
/// [`NetworkError`], in particular if addresses are configured and listening fails on all of them. If only some fail,
/// or the host does not have an address yet, each is reported as an [`Event::ListenFailed`] and retried.
pub fn start(
    runtime: &Handle,
    config: &NetworkConfig,
    registry: &mut Registry,
    deliver: impl FnMut(Event) -> Result<(), Box<Event>> + Send + 'static,
) -> Result<NetworkHandle, NetworkError> {
    let _inside = runtime.enter();
    config.link.sample_traffic();
    let (task, handle) = task::SwarmTask::new(config, registry, Box::new(deliver))?;
    runtime.spawn(task.run());
    Ok(handle)
}

/// Derives the author key from `identity_seed`.
///
/// # Errors
/// [`NetworkError::Identity`].
pub fn author_of_seed(identity_seed: &Zeroizing<[u8; 32]>) -> Result<AuthorKey, NetworkError> {
    let keypair = task::keypair(identity_seed)?;
    peer_id::author_key(&keypair.public().to_peer_id())
        .ok_or_else(|| NetworkError::Identity("it has no author key".to_owned()))
}
