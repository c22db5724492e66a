//! Parses an address or a ticket, as the `join` setting takes them, into the addresses that `doctor` probes.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use starling_crdt::charter::Ticket;
use starling_node::network::address;

/// Resolves a `join` value, an address or a ticket, to probe targets.
pub(crate) fn join_targets(text: &str) -> Result<Vec<Target>, String> {
    let texts = if text.contains("starling-ticket") {
        let ticket = Ticket::parse(text).map_err(|error| error.to_string())?;
        ticket.addresses.iter().map(|address| address.as_str().to_owned()).collect()
    } else {
        vec![text.to_owned()]
    };
    let mut targets = Vec::new();
    for text in texts {
        let found = address::parse(&text).map_err(|error| error.to_string())?;
        targets.extend(found.into_iter().map(|found| Target {
            name: None,
            address: found.address,
            peer_id: found.peer.as_ref().map(address::peer_id_text),
        }));
    }
    Ok(targets)
}

/// An address to probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Target {
    /// The member's name, if known.
    pub(crate) name: Option<String>,
    /// The multiaddr without its `/p2p` part.
    pub(crate) address: String,
    /// The PeerId that should answer.
    pub(crate) peer_id: Option<String>,
}

/// Host, transport and port of a multiaddr.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) tcp: bool,
    pub(crate) websocket: bool,
}

impl Endpoint {
    pub(crate) fn read(address: &str) -> Option<Self> {
        let mut parts = address.strip_prefix('/')?.split('/');
        let kind = parts.next()?;
        let host = parts.next()?;
        let transport = parts.next()?;
        let port = parts.next()?.parse().ok()?;
        let known = ["ip4", "ip6", "dns", "dns4", "dns6"].contains(&kind);
        let websocket = parts.any(|part| ["ws", "wss", "x-parity-ws", "x-parity-wss"].contains(&part));
        known.then(|| Self { host: host.to_owned(), port, tcp: transport == "tcp", websocket })
    }

    pub(crate) fn ip(&self) -> Option<SocketAddr> {
        self.host.parse::<IpAddr>().ok().map(|ip| SocketAddr::new(ip, self.port))
    }

    /// Returns true for an IPv6 link-local address. It is unusable without an interface, which a multiaddr lacks.
    pub(crate) fn is_link_local(&self) -> bool {
        self.host.parse::<Ipv6Addr>().is_ok_and(|ip| ip.is_unicast_link_local())
    }
}

impl Target {
    /// Labels the target with a member's name.
    pub(crate) fn of(mut self, name: &str) -> Self {
        self.name = Some(name.to_owned());
        self
    }

    /// Returns true for a TCP or WebSocket address, the kinds that can be probed.
    pub(crate) fn is_tcp(&self) -> bool {
        Endpoint::read(&self.address).is_some_and(|spot| spot.tcp)
    }

    pub(crate) fn shown(&self) -> String {
        match &self.name {
            Some(name) => format!("{} at {}", name, self.address),
            None => self.address.clone(),
        }
    }
}
