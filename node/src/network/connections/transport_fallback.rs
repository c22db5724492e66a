//! Transport fallback: after a connection to a member opened but could not carry a sync, prefers its other transports.
//!
//! That preference lasts an hour. The transport that stalled is still dialled if the others fail.

use std::collections::BTreeMap;
use std::time::Duration;

use libp2p::Multiaddr;
use starling_crdt::base::id::AuthorKey;
use starling_crdt::base::limits::CONNECTIONS_MAX;
use tokio::time::Instant;

use crate::network::address::{self, TransportKind};

/// Time for which a transport that stalled is tried last.
const FALLBACK_TIME: Duration = Duration::from_secs(60 * 60);

/// The last address at which this node dialled each peer.
#[derive(Default)]
pub(crate) struct Fallbacks(BTreeMap<AuthorKey, Route>);

struct Route {
    dialled: Multiaddr,
    dialled_at: Instant,
    /// At most one address for each of the peer's other transports.
    others: Vec<Multiaddr>,
    fallback: Option<Fallback>,
}

struct Fallback {
    stalled: Multiaddr,
    instead: Vec<Multiaddr>,
    until: Instant,
}

impl Fallbacks {
    /// Records the first connection to a peer, if this node dialled it.
    pub(crate) fn on_dialled(&mut self, peer: AuthorKey, dialled: Multiaddr, now: Instant) {
        let fallback = self.0.remove(&peer).and_then(|route| route.fallback);
        if self.0.len() >= CONNECTIONS_MAX {
            let oldest = self.0.iter().min_by_key(|(_, route)| route.dialled_at).map(|(peer, _)| *peer);
            oldest.and_then(|oldest| self.0.remove(&oldest));
        }
        self.0.insert(peer, Route { dialled, dialled_at: now, others: Vec::new(), fallback });
    }

    /// Records the peer's other transports. One that it announces at an IP address is assumed to be open on the host
    /// that was dialled too, which this node can evidently reach.
    pub(crate) fn on_announced(&mut self, peer: AuthorKey, announced: &[Multiaddr]) {
        let Some(route) = self.0.get_mut(&peer) else { return };
        let usable = address::usable_by_scope(announced);
        let other = |kind: TransportKind| {
            let found = usable.iter().find(|address| TransportKind::of(address) == kind)?;
            match crate::network::transport::dns::name_of(found) {
                Some(_) => Some(address::without_peer(found)),
                None => {
                    address::without_peer(found).replace(0, |_| Some(route.dialled.iter().next()?.acquire()))
                }
            }
        };
        let kinds = TransportKind::ALL.into_iter().filter(|kind| *kind != TransportKind::of(&route.dialled));
        route.others = kinds.filter_map(other).collect();
    }

    /// Starts a fallback around the transport of the peer's last connection.
    pub(crate) fn on_stalled(&mut self, peer: AuthorKey, now: Instant) {
        if let Some(route) = self.0.get_mut(&peer) {
            let stalled = route.dialled.clone();
            let instead = route.others.clone();
            route.fallback = Some(Fallback { stalled, instead, until: now + FALLBACK_TIME });
        }
    }

    /// Returns true if a transport is to be avoided with this peer.
    pub(crate) fn avoids(&self, peer: AuthorKey, kind: TransportKind, now: Instant) -> bool {
        let fallback = self.0.get(&peer).and_then(|route| route.fallback.as_ref());
        fallback.is_some_and(|fallback| now < fallback.until && TransportKind::of(&fallback.stalled) == kind)
    }

    /// Returns the peer and the addresses to try before a dial to `peer` or to one of `addresses`.
    pub(crate) fn first<'a>(
        &self,
        peer: Option<AuthorKey>,
        addresses: impl Iterator<Item = &'a Multiaddr> + Clone,
        now: Instant,
    ) -> Vec<Multiaddr> {
        let mut fallbacks = self.0.iter().filter_map(|(key, route)| Some((*key, route.fallback.as_ref()?)));
        let found = fallbacks.find(|(key, fallback)| {
            let is_same = peer.map_or_else(
                || addresses.clone().any(|address| *address == fallback.stalled),
                |peer| peer == *key,
            );
            is_same && now < fallback.until
        });
        found.map(|(_, fallback)| fallback.instead.clone()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_puts_the_other_transports_first_for_an_hour() {
        let all =
            |texts: &[&str]| Vec::from_iter(texts.iter().map(|text| text.parse::<Multiaddr>().expect(text)));
        let peer = AuthorKey([1; 32]);
        let now = Instant::now();
        let mut fallbacks = Fallbacks::default();
        let tcp = all(&["/dns/hub/tcp/1"]);
        let announced =
            all(&["/ip4/10.0.0.1/tcp/1", "/ip4/10.0.0.1/udp/2/quic-v1", "/dns/web/tcp/443/tls/ws"]);
        fallbacks.on_dialled(peer, tcp[0].clone(), now);
        fallbacks.on_announced(peer, &announced);
        assert_eq!(fallbacks.first(Some(peer), tcp.iter(), now), []);
        fallbacks.on_stalled(peer, now);
        let others = all(&["/dns/hub/udp/2/quic-v1", "/dns/web/tcp/443/tls/ws"]);
        assert_eq!(fallbacks.first(Some(peer), [].iter(), now), others);
        assert_eq!(fallbacks.first(None, tcp.iter(), now), others, "a seed is known by its address");
        assert_eq!(fallbacks.first(None, announced.iter(), now), []);
        assert_eq!(fallbacks.first(Some(peer), tcp.iter(), now + FALLBACK_TIME), []);

        fallbacks.on_dialled(peer, others[0].clone(), now);
        assert!(fallbacks.avoids(peer, TransportKind::Tcp, now));
        fallbacks.on_announced(peer, &announced);
        fallbacks.on_stalled(peer, now);
        assert_eq!(fallbacks.first(Some(peer), [].iter(), now)[0], tcp[0]);
    }
}
