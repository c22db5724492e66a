//! The node's combined libp2p behaviour: all of its protocols, and the gates that can deny a connection.

#![expect(unreachable_code, reason = "the derive forwards events that cannot occur")]

use libp2p::allow_block_list::{self, BlockedPeers};
use libp2p::identity::Keypair;
use libp2p::request_response::{self, ProtocolSupport};
use libp2p::swarm::NetworkBehaviour;
use libp2p::swarm::behaviour::toggle::Toggle;
use libp2p::{identify, mdns};

use super::NetworkConfig;
use super::connections::limiter::ConnectionLimiter;
use super::connections::mdns::start_mdns;
use super::directory::{NonDiallingKademlia, directory};
use super::gossip::direct_only::DirectOnly;
use super::gossip::push::{PUSH_PROTOCOL, PushStreams};
use super::limits::{REQUEST_TIME_MAX, REQUEST_TIMEOUT, SYNC_STREAMS_MAX};
use super::liveness::pings::{METERED_PROTOCOL, Pings};
use super::members::Members;
use super::nat::Nat;
use super::sync::framing::{DEFLATE_PROTOCOL, FrameCodec, SYNC_PROTOCOL};

/// The protocol version sent in identify. A peer that sends another is not a Starling node.
pub(crate) const PROTOCOL: &str = "/starling/0";
/// Interval at which a metered node asks a peer to identify again, which costs 2 kB. Peers push new addresses anyway.
const METERED_IDENTIFY_INTERVAL: std::time::Duration = std::time::Duration::from_secs(6 * 60 * 60);

/// The swarm's behaviours. The two gates come first, so that no other behaviour sees a denied connection.
#[derive(NetworkBehaviour)]
pub(crate) struct Protocols {
    pub(crate) blocked: allow_block_list::Behaviour<BlockedPeers>,
    pub(crate) limiter: ConnectionLimiter,
    /// Only for 0.8.0: receives on [`PUSH_PROTOCOL`].
    pub(crate) push: DirectOnly<request_response::Behaviour<FrameCodec>>,
    pub(crate) push_streams: DirectOnly<PushStreams>,
    pub(crate) exchange: request_response::Behaviour<FrameCodec>,
    pub(crate) identify: identify::Behaviour,
    pub(crate) ping: Pings,
    pub(crate) mdns: Toggle<mdns::tokio::Behaviour>,
    /// One instance serves only one address family. `Ipv6Mdns` starts this one.
    pub(crate) mdns_v6: Toggle<mdns::tokio::Behaviour>,
    pub(crate) directory: NonDiallingKademlia,
    pub(crate) nat: Nat,
}

impl Protocols {
    pub(crate) fn new(keypair: &Keypair, config: &NetworkConfig, members: Members, nat: Nat) -> Self {
        let mut identify = identify::Config::new(PROTOCOL.to_owned(), keypair.public())
            .with_agent_version(super::connections::duplicate_keys::with_instance(&config.agent))
            .with_hide_listen_addrs(true)
            .with_cache_size(0);
        if config.link.is_metered {
            identify = identify.with_interval(METERED_IDENTIFY_INTERVAL);
        }
        let announced =
            [DEFLATE_PROTOCOL].into_iter().chain(config.link.is_metered.then_some(METERED_PROTOCOL));
        let announced = announced.map(|protocol| (protocol, ProtocolSupport::Inbound));
        let exchange = request_response::Config::default().with_max_concurrent_streams(SYNC_STREAMS_MAX);
        let mdns = config.mdns.then(|| start_mdns(mdns::Config::default(), keypair.public().to_peer_id()));
        Self {
            blocked: allow_block_list::Behaviour::default(),
            limiter: ConnectionLimiter::new(&config.connections, keypair.public().to_peer_id(), members),
            push: DirectOnly::new(request_response::Behaviour::new(
                [(PUSH_PROTOCOL, ProtocolSupport::Inbound)],
                exchange.clone().with_request_timeout(REQUEST_TIMEOUT),
            )),
            push_streams: DirectOnly::new(PushStreams::default()),
            nat,
            exchange: request_response::Behaviour::new(
                announced.chain([(SYNC_PROTOCOL, ProtocolSupport::Full)]),
                exchange.with_request_timeout(REQUEST_TIME_MAX),
            ),
            identify: identify::Behaviour::new(identify),
            ping: Pings::new(config.timeouts),
            mdns: mdns.flatten().into(),
            mdns_v6: None.into(),
            directory: directory(
                keypair.public().to_peer_id(),
                !config.listen.is_empty() && !config.link.is_leaf,
            ),
        }
    }
}
