//! Detects the restart of a QUIC peer early, by keeping an extra TCP connection (a *canary*) beside a lone QUIC one.
//!
//! A restarted process ignores the packets of its predecessor's QUIC connections, so they end only by timeout, which
//! takes half a minute on the `wan` profile. The peer's kernel resets a TCP connection at once. That matters to a node
//! behind NAT: its restarted hub cannot dial it, so the node must notice and redial.

use std::collections::BTreeMap;
use std::time::Duration;

use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;
use starling_crdt::base::id::AuthorKey;
use tokio::time::Instant;

/// A node with more peers than this dials no canaries. It can afford to wait for the timeout.
pub(crate) const PEERS_MAX: usize = 6;
/// No canaries are dialled if the connection timeout is at most this long.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(10);
/// Lets a TCP dial that is already under way finish first.
const DELAY: Duration = Duration::from_secs(1);

/// The TCP addresses still to be dialled, at most one for each connected peer.
#[derive(Default)]
pub(crate) struct Canaries(BTreeMap<AuthorKey, (Instant, Multiaddr)>);

impl Canaries {
    /// Plans a dial if the peer was reached over QUIC and announces the same port for TCP.
    pub(crate) fn plan(
        &mut self,
        peer: AuthorKey,
        dialled: &Multiaddr,
        announced: &[Multiaddr],
        now: Instant,
    ) {
        let mut parts = dialled.iter();
        if let (Some(host), Some(Protocol::Udp(port))) = (parts.next(), parts.next())
            && announced.iter().flatten().any(|part| part == Protocol::Tcp(port))
        {
            self.0.insert(peer, (now + DELAY, Multiaddr::from(host).with(Protocol::Tcp(port))));
        }
    }

    /// Takes one dial that is due.
    pub(crate) fn take_due(&mut self, now: Instant) -> Option<(AuthorKey, Multiaddr)> {
        let peer = *self.0.iter().find(|(_, (at, _))| *at <= now)?.0;
        self.0.remove(&peer).map(|(_, address)| (peer, address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_tcp_port_that_the_peer_announces_is_dialled() {
        let address = |text: &str| text.parse::<Multiaddr>().expect("a multiaddr");
        let peer = AuthorKey([1; 32]);
        let now = Instant::now();
        let mut canaries = Canaries::default();
        let quic = address("/dns/hub/udp/4710/quic-v1");
        canaries.plan(peer, &quic, &[address("/ip4/192.0.2.1/tcp/1")], now);
        assert_eq!(canaries.take_due(now + DELAY), None);
        canaries.plan(peer, &quic, &[address("/ip4/192.0.2.1/tcp/4710")], now);
        assert_eq!(canaries.take_due(now), None);
        assert_eq!(canaries.take_due(now + DELAY), Some((peer, address("/dns/hub/tcp/4710"))));
        assert_eq!(canaries.take_due(now + DELAY), None);
    }
}
