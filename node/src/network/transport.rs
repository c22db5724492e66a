//! The libp2p transport stack: QUIC, or Noise and Yamux over TCP, a WebSocket or a relay circuit. Host names are
//! resolved for all of them.
//!
//! Every peer is authenticated by its key, and all traffic is counted. Peer selection is handled elsewhere.

pub(super) mod dns;
pub(super) mod egress;
mod first_stream;
pub(super) mod linger;
pub(super) mod multiplexer;
pub(super) mod no_proxy;
pub(super) mod proxy;
pub(super) mod quic;
pub(super) mod tcp;
pub(super) mod tls;
pub(super) mod websocket;

use std::sync::Arc;

use libp2p::core::muxing::StreamMuxerBox;
use libp2p::core::transport::timeout::TransportTimeout;
use libp2p::core::transport::{Boxed, OrTransport};
use libp2p::core::upgrade::Version;
use libp2p::identity::Keypair;
use libp2p::{PeerId, Transport, noise, relay};
use libp2p_metrics::BandwidthTransport;

use self::dns::{ResolvingTransport, system_resolver};
use self::multiplexer::{Multiplexer, ShortFrames};
use self::quic::Quic;
use self::tcp::Streams;
use super::limits::{DIAL_TIMEOUT, QUIC_CONNECTION_BYTES_MAX, QUIC_STREAM_BYTES_MAX, STREAMS_MAX};
use super::stats::traffic::NewConnections;
use super::{Egress, NetworkConfig, NetworkError, Timeouts};
use crate::monitoring::metrics::Registry;

type Connection = (PeerId, StreamMuxerBox);

/// Builds the node's transport. Traffic is counted by direction and protocols as `libp2p_bandwidth_bytes` in
/// `registry`, by peer in `config.traffic`, and by connection in `new`.
pub(crate) fn transport(
    keypair: &Keypair,
    registry: &mut Registry,
    config: &NetworkConfig,
    circuits: relay::client::Transport,
    new: NewConnections,
) -> Result<Boxed<Connection>, NetworkError> {
    let egress = &config.link.egress;
    let own = keypair.public().to_peer_id();
    let is_own = Arc::new(move |(peer, _): &Connection| *peer == own);
    let inner = ip_transport(keypair, config.timeouts, egress, circuits)?;
    let resolving = ResolvingTransport::new(inner, system_resolver(), is_own, egress.clone());
    let traffic = config.traffic.clone();
    let counted = BandwidthTransport::new(resolving, registry).map(move |(peer, muxer), endpoint| {
        let muxer = new.counted(peer, endpoint.get_remote_address(), muxer);
        (peer, StreamMuxerBox::new(traffic.counted(peer, muxer)))
    });
    Ok(TransportTimeout::new(counted, DIAL_TIMEOUT).boxed())
}

fn ip_transport(
    keypair: &Keypair,
    timeouts: Timeouts,
    egress: &Egress,
    circuits: relay::client::Transport,
) -> Result<Boxed<Connection>, NetworkError> {
    let noise = noise::Config::new(keypair)
        .map_err(|error| NetworkError::Build { part: "noise", reason: error.to_string() })?;
    let tcp_and_relayed = OrTransport::new(circuits, Streams::new(egress.clone()))
        .upgrade(Version::V1Lazy)
        .authenticate(noise)
        .multiplex(Multiplexer::new())
        .map(|(peer, muxer), _| (peer, StreamMuxerBox::new(ShortFrames(muxer))));
    let config = quic_config(keypair, timeouts);
    let totals = egress.totals.clone();
    let quic = Quic::new(config)
        .map(move |(peer, muxer), _| (peer, StreamMuxerBox::new(totals.counted_quic(muxer))));
    let used = OrTransport::new(tcp_and_relayed, quic).and_then(|either, endpoint| async move {
        let (peer, muxer) = either.into_inner();
        let muxer = if endpoint.is_listener() { first_stream::once_used(muxer).await? } else { muxer };
        std::io::Result::Ok((peer, muxer))
    });
    Ok(used.boxed())
}

fn quic_config(keypair: &Keypair, timeouts: Timeouts) -> libp2p::quic::Config {
    let mut config = libp2p::quic::Config::new(keypair);
    config.max_concurrent_stream_limit = STREAMS_MAX as u32;
    config.max_stream_data = QUIC_STREAM_BYTES_MAX;
    config.max_connection_data = QUIC_CONNECTION_BYTES_MAX;
    config.handshake_timeout = DIAL_TIMEOUT;
    // `silence_max` decides when a silent connection closes, so QUIC's idle timeout must be longer.
    let idle = timeouts.silence_max.saturating_add(DIAL_TIMEOUT);
    config.max_idle_timeout = u32::try_from(idle.as_millis()).unwrap_or(u32::MAX);
    config
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quic_waits_as_long_as_the_profile_promises() {
        let config = quic_config(&Keypair::generate_ed25519(), Timeouts::LONG);
        assert!(u128::from(config.max_idle_timeout) > Timeouts::LONG.silence_max.as_millis());
        assert_eq!(config.handshake_timeout, DIAL_TIMEOUT);
    }
}
