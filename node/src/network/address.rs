//! Parsing of user-supplied addresses into canonical multiaddrs.
//!
//! The accepted forms are a multiaddr (`/ip4/192.0.2.7/tcp/4710`, with or without `/p2p/PEERID`), a WebSocket URL,
//! `host:port` and `host`. An address without a transport means both TCP and QUIC. The default port is 4710.
//!
//! Every parsed address can be dialled, and its text form parses to the same address. Reachability is not checked.

pub(crate) mod host;

use std::fmt;
use std::net::SocketAddr;

use libp2p::multiaddr::{Multiaddr, Protocol};
use starling_crdt::base::id::AuthorKey;
use starling_crdt::replica::SeedHost;

use self::host::{both_transports, split_host_or, websocket_url};
use super::peer_id;

/// The default port for peer connections.
pub const DEFAULT_PORT: u16 = 4710;
/// Maximum length of an address. Longer text is rejected without parsing.
const ADDRESS_CHARACTERS_MAX: usize = 1_024;

/// Error from parsing an address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// The address is empty.
    #[error("address is empty; use a multiaddr, HOST:PORT or HOST")]
    Empty,
    /// The address exceeds the length limit.
    #[error("address is longer than {ADDRESS_CHARACTERS_MAX} characters")]
    TooLong,
    /// The host part is invalid.
    #[error("{host:?} is neither an IP address nor a host name")]
    BadHost {
        /// The invalid host.
        host: String,
    },
    /// The port is invalid.
    #[error("{port:?} is not a valid port; use a number from 1 to 65535")]
    BadPort {
        /// The invalid port.
        port: String,
    },
    /// The text starts with `/` but is not a valid multiaddr.
    #[error(
        "{address:?} is not a valid multiaddr ({reason}); expected a form such as /ip4/192.0.2.7/tcp/4710"
    )]
    BadMultiaddr {
        /// The invalid address.
        address: String,
        /// The parse error.
        reason: String,
    },
    /// The multiaddr uses an unsupported form or transport.
    #[error(
        "{address} is not supported; use /ip4, /ip6, /dns, /dns4 or /dns6, then /tcp/PORT, /udp/PORT/quic-v1, \
         /tcp/PORT/ws or /tcp/PORT/tls/ws, then optionally /p2p/PEERID"
    )]
    Unsupported {
        /// The address.
        address: String,
    },
    /// The address's peer ID is not an ed25519 key.
    #[error("the peer in {address} has no ed25519 key, so it is not a Starling node")]
    ForeignPeer {
        /// The address.
        address: String,
    },
    /// The address is a wildcard and cannot be dialled.
    #[error("{address} is a wildcard address and cannot be dialled; use the host's own address")]
    Unspecified {
        /// The address.
        address: String,
    },
    /// The address is not an IP address with a supported transport, so the node cannot listen on it.
    #[error(
        "cannot listen on {address}; use /ip4 or /ip6 with /tcp/PORT, /udp/PORT/quic-v1 or, behind a reverse proxy for TLS, /tcp/PORT/ws"
    )]
    NotListenable {
        /// The address.
        address: String,
    },
}

/// The transport of an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TransportKind {
    Tcp,
    Quic,
    WebSocket,
}

impl TransportKind {
    pub(crate) const ALL: [Self; 3] = [Self::Tcp, Self::Quic, Self::WebSocket];

    pub(crate) fn of(address: &Multiaddr) -> Self {
        let kind = |part| match part {
            Protocol::QuicV1 => Some(Self::Quic),
            Protocol::Ws(_) | Protocol::Wss(_) => Some(Self::WebSocket),
            _ => None,
        };
        address.iter().find_map(kind).unwrap_or(Self::Tcp)
    }

    pub(crate) fn of_text(address: &str) -> Self {
        address.parse().map_or(Self::Tcp, |address| Self::of(&address))
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Quic => "quic",
            Self::WebSocket => "websocket",
        }
    }
}

/// A dialable address of a node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PeerAddress {
    /// The peer named in the `/p2p` part, if any.
    pub peer: Option<AuthorKey>,
    /// The multiaddr without its `/p2p` part.
    pub address: String,
}

impl fmt::Display for PeerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.address)?;
        match &self.peer {
            Some(author) => write!(f, "/p2p/{}", peer_id_text(author)),
            None => Ok(()),
        }
    }
}

/// The libp2p PeerId of `author`, in the usual base58 form.
pub fn peer_id_text(author: &AuthorKey) -> String {
    peer_id::peer_id(author).to_base58()
}

/// Extracts the author key from a textual PeerId. Returns `None` unless it holds an ed25519 key.
pub fn author_of_peer_id(text: &str) -> Option<AuthorKey> {
    text.parse().ok().as_ref().and_then(peer_id::author_key)
}

/// Parses `text` into addresses, in the order in which to dial them.
///
/// # Errors
/// An [`AddressError`] that describes the problem and the expected form.
pub fn parse(text: &str) -> Result<Vec<PeerAddress>, AddressError> {
    Ok(dialable(text)?
        .into_iter()
        .map(|target| PeerAddress { peer: target.peer, address: target.address.to_string() })
        .collect())
}

/// Converts `text` to canonical multiaddrs, keeping any `/p2p` part.
///
/// # Errors
/// The same as [`parse`].
pub fn normalise(text: &str) -> Result<Vec<String>, AddressError> {
    Ok(parse(text)?.iter().map(ToString::to_string).collect())
}

/// A parsed [`PeerAddress`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) peer: Option<AuthorKey>,
    pub(crate) address: Multiaddr,
}

/// Like [`parse`], but returns libp2p types.
pub(crate) fn dialable(text: &str) -> Result<Vec<Target>, AddressError> {
    let text = trim_and_check_length(text)?;
    if text.starts_with('/') {
        return dialable_multiaddr(text).map(|target| vec![target]);
    }
    let unsupported = |what: String| AddressError::Unsupported { address: what };
    if has_credentials(text) {
        return Err(unsupported("a user or password in an address".to_owned()));
    }
    if let Some(address) = websocket_url(text) {
        return dialable_multiaddr(&address?.to_string()).map(|target| vec![target]);
    }
    if let Some((scheme, _)) = text.split_once("://") {
        return Err(unsupported(format!("{scheme}:// in place of wss:// or ws://")));
    }
    let (host, port) = split_host_or(text, DEFAULT_PORT)?;
    let addresses = both_transports(&host, port);
    addresses.into_iter().map(|address| named(&address).map(|()| Target { peer: None, address })).collect()
}

/// Returns true for a URL or host with a user or password. Messages must not repeat it.
pub(crate) fn has_credentials(text: &str) -> bool {
    !text.trim_start().starts_with('/') && text.contains('@')
}

/// Parses a listen address. Port 0 picks a free port.
pub(crate) fn listenable(text: &str) -> Result<Multiaddr, AddressError> {
    let address = read_multiaddr(trim_and_check_length(text)?)?;
    match shape(&address) {
        Some(Shape { host: Protocol::Ip4(_) | Protocol::Ip6(_), peer: None, has_tls: false, .. }) => {
            Ok(address)
        }
        _ => Err(AddressError::NotListenable { address: address.to_string() }),
    }
}

/// Returns an error message if `text` is not a valid listen address.
pub(crate) fn listen_fault(text: &str) -> Option<String> {
    listenable(text).err().map(|error| format!("invalid listen address {text:?}: {error}"))
}

/// Converts a multiaddr that a peer announced. Returns `None` if another host cannot dial it, as with a link-local
/// address that has no zone.
pub(crate) fn usable(address: &Multiaddr) -> Option<PeerAddress> {
    let shape = shape(address)?;
    named(address).ok()?;
    if matches!(shape.host, Protocol::Ip6(ip) if ip.is_unicast_link_local()) || shape.port == 0 {
        return None;
    }
    let peer = match shape.peer {
        Some(peer) => Some(peer_id::author_key(&peer)?),
        None => None,
    };
    Some(PeerAddress { peer, address: without_peer(address).to_string() })
}

/// The likely reach of an address, widest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    Public,
    Private,
    Host,
}

pub(crate) fn scope(address: &Multiaddr) -> Scope {
    match address.iter().next() {
        _ if is_loopback(address) => Scope::Host,
        Some(Protocol::Ip4(ip)) if ip.is_private() || ip.is_link_local() => Scope::Private,
        Some(Protocol::Ip6(ip)) if ip.is_unique_local() => Scope::Private,
        _ => Scope::Public,
    }
}

/// The usable addresses, widest scope first, so that the list can be cut at any length.
pub(crate) fn usable_by_scope<'a>(addresses: impl IntoIterator<Item = &'a Multiaddr>) -> Vec<Multiaddr> {
    let mut usable_by_scope: Vec<Multiaddr> =
        addresses.into_iter().filter(|address| usable(address).is_some()).cloned().collect();
    usable_by_scope.sort_by(|a, b| (scope(a), a).cmp(&(scope(b), b)));
    usable_by_scope
}

/// Returns true if the address goes through a relay.
pub(crate) fn is_relayed(address: &Multiaddr) -> bool {
    address.iter().any(|part| part == Protocol::P2pCircuit)
}

/// Parses `ADDRESS/p2p/RELAY/p2p-circuit`.
pub(crate) fn parse_relayed(text: &str) -> Option<Multiaddr> {
    dialable_multiaddr(text.strip_suffix("/p2p-circuit")?).ok()?.peer?;
    text.parse().ok()
}

/// `address` without its `/p2p` part.
pub(crate) fn without_peer(address: &Multiaddr) -> Multiaddr {
    address.iter().filter(|part| !matches!(part, Protocol::P2p(_))).collect()
}

pub(crate) fn is_loopback(address: &Multiaddr) -> bool {
    match address.iter().next() {
        Some(Protocol::Ip4(ip)) => ip.is_loopback(),
        Some(Protocol::Ip6(ip)) => ip.is_loopback(),
        _ => false,
    }
}

/// The socket address of a TCP listen address. Returns `None` for other transports.
pub(crate) fn tcp_socket(address: &Multiaddr) -> Option<SocketAddr> {
    match shape(address).filter(|_| TransportKind::of(address) == TransportKind::Tcp)? {
        Shape { host: Protocol::Ip4(ip), port, .. } => Some((ip, port).into()),
        Shape { host: Protocol::Ip6(ip), port, .. } => Some((ip, port).into()),
        _ => None,
    }
}

/// Trims the text and checks its length.
fn trim_and_check_length(text: &str) -> Result<&str, AddressError> {
    let text = text.trim();
    match text.len() {
        0 => Err(AddressError::Empty),
        1..=ADDRESS_CHARACTERS_MAX => Ok(text),
        _ => Err(AddressError::TooLong),
    }
}

fn read_multiaddr(text: &str) -> Result<Multiaddr, AddressError> {
    text.parse().map_err(|error: libp2p::multiaddr::Error| AddressError::BadMultiaddr {
        address: text.to_owned(),
        reason: error.to_string(),
    })
}

fn dialable_multiaddr(text: &str) -> Result<Target, AddressError> {
    let address = read_multiaddr(text)?;
    let shape = shape(&address).filter(|shape| shape.port != 0);
    let shape = shape.ok_or_else(|| AddressError::Unsupported { address: address.to_string() })?;
    named(&address)?;
    let foreign = || AddressError::ForeignPeer { address: address.to_string() };
    let peer = match shape.peer {
        Some(peer) => Some(peer_id::author_key(&peer).ok_or_else(foreign)?),
        None => None,
    };
    Ok(Target { peer, address: without_peer(&address) })
}

/// The components of a supported multiaddr.
struct Shape<'a> {
    host: Protocol<'a>,
    has_tls: bool,
    port: u16,
    peer: Option<libp2p::PeerId>,
}

fn shape(address: &Multiaddr) -> Option<Shape<'_>> {
    let mut parts = address.iter().peekable();
    let host = parts.next().filter(|part| {
        use Protocol::{Dns, Dns4, Dns6, Ip4, Ip6};
        matches!(part, Ip4(_) | Ip6(_) | Dns(_) | Dns4(_) | Dns6(_))
    })?;
    let (tcp, port) = match parts.next()? {
        Protocol::Tcp(port) => (true, port),
        Protocol::Udp(port) if parts.next() == Some(Protocol::QuicV1) => (false, port),
        _ => return None,
    };
    let is_tls = tcp && parts.next_if_eq(&Protocol::Tls).is_some();
    // The path goes into an HTTP request as it is.
    let is_path = |path: &str| path.starts_with('/') && path.bytes().all(|byte| byte.is_ascii_graphic());
    let has_tls = match parts.next_if(|part| tcp && matches!(part, Protocol::Ws(_) | Protocol::Wss(_))) {
        Some(Protocol::Ws(path)) if is_path(&path) => is_tls,
        Some(Protocol::Wss(path)) if is_path(&path) && !is_tls => true,
        None if !is_tls => false,
        _ => return None,
    };
    let peer = match parts.next() {
        None => None,
        Some(Protocol::P2p(peer)) => Some(peer),
        Some(_) => return None,
    };
    parts.next().is_none().then_some(Shape { host, has_tls, port, peer })
}

/// Rejects a wildcard address.
fn named(address: &Multiaddr) -> Result<(), AddressError> {
    let unspecified = match address.iter().next() {
        Some(Protocol::Ip4(ip)) => ip.is_unspecified(),
        Some(Protocol::Ip6(ip)) => ip.is_unspecified(),
        _ => false,
    };
    if unspecified {
        return Err(AddressError::Unspecified { address: address.to_string() });
    }
    Ok(())
}

/// Groups the addresses among the `join` values by host and port.
pub(crate) fn seed_hosts(join: &[String], advertise: &[String]) -> Vec<SeedHost> {
    let endpoint = |text: &String| {
        let address = parse(text).ok()?.first()?.address.to_string();
        // The form is `/PROTOCOL/HOST/TRANSPORT/PORT/...`. A relayed address, or a WebSocket with a path
        // (`x-parity-ws`), is kept whole, because its host and port can lead to several nodes.
        let parts = Vec::from_iter(address.split('/'));
        Some(match parts[..] {
            [_, _, host, _, port, ..] if !parts.contains(&"p2p-circuit") && !address.contains("-ws") => {
                format!("{host} {port}")
            }
            _ => address,
        })
    };
    let own = Vec::from_iter(advertise.iter().filter_map(endpoint));
    let mut hosts = std::collections::BTreeMap::<_, SeedHost>::new();
    for (endpoint, address) in join
        .iter()
        .filter_map(|text| endpoint(text).zip(starling_crdt::base::address::Address::new(text.clone()).ok()))
    {
        let is_own = own.contains(&endpoint);
        hosts.entry(endpoint).or_insert(SeedHost { addresses: Vec::new(), is_own }).addresses.push(address);
    }
    hosts.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: &str = "12D3KooWEyoppNCUx8Yx66oV9fJnriXwCcXwDDUA2kj6vnc6iDEp";

    #[test]
    fn user_addresses_become_multiaddrs() {
        let rows: &[(&str, &[&str])] = &[
            ("/ip4/192.0.2.7/tcp/4710", &["/ip4/192.0.2.7/tcp/4710"]),
            ("/dns4/host/udp/1/quic-v1", &["/dns4/host/udp/1/quic-v1"]),
            ("/dns6/host/tcp/1", &["/dns6/host/tcp/1"]),
            ("/dns/host/tcp/1/wss", &["/dns/host/tcp/1/wss"]),
            ("wss://host", &["/dns/host/tcp/443/tls/ws"]),
            ("ws://[::1]:8/", &["/ip6/::1/tcp/8/ws"]),
            ("wss://host/a/b", &["/dns/host/tcp/443/tls/x-parity-ws/%2Fa%2Fb"]),
            (" 192.0.2.7:99 ", &["/ip4/192.0.2.7/tcp/99", "/ip4/192.0.2.7/udp/99/quic-v1"]),
            ("192.0.2.7", &["/ip4/192.0.2.7/tcp/4710", "/ip4/192.0.2.7/udp/4710/quic-v1"]),
            ("::1", &["/ip6/::1/tcp/4710", "/ip6/::1/udp/4710/quic-v1"]),
            ("[::1]", &["/ip6/::1/tcp/4710", "/ip6/::1/udp/4710/quic-v1"]),
            ("[2001:db8::1]:5", &["/ip6/2001:db8::1/tcp/5", "/ip6/2001:db8::1/udp/5/quic-v1"]),
            ("host-1", &["/dns/host-1/tcp/4710", "/dns/host-1/udp/4710/quic-v1"]),
            ("a.example.:80", &["/dns/a.example./tcp/80", "/dns/a.example./udp/80/quic-v1"]),
            ("node_1.lan:65535", &["/dns/node_1.lan/tcp/65535", "/dns/node_1.lan/udp/65535/quic-v1"]),
        ];
        for (text, expected) in rows {
            let expected: Vec<String> = expected.iter().map(ToString::to_string).collect();
            assert_eq!(normalise(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn a_named_peer_is_kept_apart_and_comes_back() {
        let text = format!("/ip4/192.0.2.7/tcp/4710/p2p/{PEER}");
        let parsed = parse(&text).expect("an address");
        let author = author_of_peer_id(PEER).expect("an ed25519 peer");
        assert_eq!(parsed[0].peer, Some(author));
        assert_eq!(parsed[0].address, "/ip4/192.0.2.7/tcp/4710");
        assert_eq!(parsed[0].to_string(), text);
        assert_eq!(peer_id_text(&author), PEER);
    }

    #[test]
    fn invalid_addresses_give_specific_errors() {
        use AddressError as E;
        type Matches = fn(&AddressError) -> bool;
        let rows: &[(&str, Matches)] = &[
            ("", |e| matches!(e, E::Empty)),
            ("  ", |e| matches!(e, E::Empty)),
            ("host:", |e| matches!(e, E::BadPort { .. })),
            ("host:0", |e| matches!(e, E::BadPort { .. })),
            ("host:65536", |e| matches!(e, E::BadPort { .. })),
            ("host:+80", |e| matches!(e, E::BadPort { .. })),
            ("host:80:90", |e| matches!(e, E::BadPort { .. })),
            (":80", |e| matches!(e, E::BadHost { .. })),
            ("http://host", |e| e.to_string().starts_with("http:// in place of wss://")),
            ("wss://u:se/cret@host/x", |e| {
                e.to_string().starts_with("a user or password in an address is not")
            }),
            ("host/path", |e| matches!(e, E::BadHost { .. })),
            ("300.1.1.1", |e| matches!(e, E::BadHost { .. })),
            ("1.2.3", |e| matches!(e, E::BadHost { .. })),
            ("-host", |e| matches!(e, E::BadHost { .. })),
            ("two words", |e| matches!(e, E::BadHost { .. })),
            ("höst", |e| matches!(e, E::BadHost { .. })),
            ("[::1", |e| matches!(e, E::BadHost { .. })),
            ("[::1]80", |e| matches!(e, E::BadHost { .. })),
            ("0.0.0.0:80", |e| matches!(e, E::Unspecified { .. })),
            ("/ip6/::/tcp/1", |e| matches!(e, E::Unspecified { .. })),
            ("/ip4/1.2.3/tcp/1", |e| matches!(e, E::BadMultiaddr { .. })),
            ("/nonsense", |e| matches!(e, E::BadMultiaddr { .. })),
            ("/ip4/192.0.2.7", |e| matches!(e, E::Unsupported { .. })),
            ("/ip4/192.0.2.7/tcp/0", |e| matches!(e, E::Unsupported { .. })),
            ("/ip4/192.0.2.7/udp/1", |e| matches!(e, E::Unsupported { .. })),
            ("/ip4/192.0.2.7/udp/1/quic", |e| matches!(e, E::Unsupported { .. })),
            ("/ip4/192.0.2.7/tcp/1/tls", |e| matches!(e, E::Unsupported { .. })),
            ("/ip4/192.0.2.7/udp/1/quic-v1/ws", |e| matches!(e, E::Unsupported { .. })),
            ("/dns/host/tcp/1/x-parity-ws/%2F%0D%0Aa", |e| matches!(e, E::Unsupported { .. })),
            ("wss://host/a b", |e| matches!(e, E::Unsupported { .. })),
            ("wss://", |e| matches!(e, E::BadHost { .. })),
            ("/memory/1", |e| matches!(e, E::Unsupported { .. })),
            ("/ip4/192.0.2.7/tcp/1/p2p/QmYyQSo1c1Ym7orWxLYvCrM2EmxFTANf8wXmmE7DWjhx5N", |e| {
                matches!(e, E::ForeignPeer { .. })
            }),
        ];
        for (text, matches) in rows {
            let error = parse(text).expect_err(text);
            assert!(matches(&error), "{text}: {error:?}");
            assert!(!error.to_string().is_empty());
        }
        let long = format!("/dns/{}/tcp/1", "x".repeat(2_000));
        assert_eq!(parse(&long), Err(E::TooLong));
    }

    #[test]
    fn only_addresses_of_this_host_can_be_listened_on() {
        for good in ["/ip4/0.0.0.0/tcp/0", "/ip6/::/udp/4710/quic-v1", "/ip4/127.0.0.1/tcp/1/ws"] {
            assert!(listenable(good).is_ok(), "{good}");
        }
        let named = format!("/ip4/0.0.0.0/tcp/1/p2p/{PEER}");
        for bad in [
            "/dns/host/tcp/1",
            "/ip4/0.0.0.0/udp/1",
            "/ip4/0.0.0.0/tcp/1/tls/ws",
            "host:1",
            "",
            named.as_str(),
        ] {
            assert!(listenable(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn the_useful_address_of_a_container_host_comes_first() {
        let veths = (1..400).map(|n| format!("/ip6/fe80::{n}/tcp/1"));
        let others = ["/ip4/127.0.0.1/tcp/1", "/ip4/172.17.0.1/tcp/1", "/ip4/192.0.2.7/tcp/1"];
        let all: Vec<Multiaddr> =
            veths.chain(others.map(str::to_owned)).map(|text| text.parse().expect("a multiaddr")).collect();
        assert_eq!(usable_by_scope(&all).iter().rev().map(ToString::to_string).collect::<Vec<_>>(), others);
    }

    #[test]
    fn unusable_announced_addresses_are_filtered() {
        let usable = |text: &str| usable(&text.parse().expect("a multiaddr"));
        assert!(usable("/ip4/192.0.2.7/tcp/1").is_some());
        assert!(usable("/dns/host/tcp/1").is_some());
        for useless in [
            "/ip4/0.0.0.0/tcp/1",
            "/ip6/fe80::1/tcp/1",
            "/ip4/192.0.2.7/tcp/0",
            "/ip4/192.0.2.7/tcp/1/http",
            "/p2p-circuit",
        ] {
            assert!(usable(useless).is_none(), "{useless}");
        }
    }
}
