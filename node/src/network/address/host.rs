//! Parsing of `HOST[:PORT]` and of WebSocket URLs into multiaddrs.

use std::net::{Ipv4Addr, Ipv6Addr};

use libp2p::multiaddr::{Multiaddr, Protocol};

use super::AddressError;

/// Returns TCP first: it fails immediately on a closed port, while blocked QUIC only times out.
pub(super) fn both_transports(host: &Protocol<'_>, port: u16) -> [Multiaddr; 2] {
    let host = Multiaddr::from(host.clone());
    let tcp = host.clone().with(Protocol::Tcp(port));
    let quic = host.with(Protocol::Udp(port)).with(Protocol::QuicV1);
    [tcp, quic]
}

/// Converts `ws://HOST[:PORT][/PATH]` or `wss://...`. Returns `None` for any other scheme.
pub(super) fn websocket_url(text: &str) -> Option<Result<Multiaddr, AddressError>> {
    let (rest, tls, port) = match text.split_once("://")? {
        ("ws", rest) => (rest, None, 80),
        ("wss", rest) => (rest, Some(Protocol::Tls), 443),
        _ => return None,
    };
    let (authority, path) = rest.find('/').map_or((rest, "/"), |at| rest.split_at(at));
    let parts = |(host, port)| [Some(host), Some(Protocol::Tcp(port)), tls, Some(Protocol::Ws(path.into()))];
    Some(split_host_or(authority, port).map(|both| parts(both).into_iter().flatten().collect()))
}

/// The IP address or name in the first part of a multiaddr.
pub(crate) fn text_of(host: &Protocol<'_>) -> Option<String> {
    match host {
        Protocol::Ip4(ip) => Some(ip.to_string()),
        Protocol::Ip6(ip) => Some(ip.to_string()),
        Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name) => Some(name.to_string()),
        _ => None,
    }
}

/// Splits `HOST[:PORT]`. An IPv6 address with a port must be in brackets.
pub(crate) fn split_host_or(text: &str, default_port: u16) -> Result<(Protocol<'_>, u16), AddressError> {
    if let Ok(ip) = text.parse::<Ipv6Addr>() {
        return Ok((Protocol::Ip6(ip), default_port));
    }
    let bad_host = || AddressError::BadHost { host: text.to_owned() };
    if let Some(rest) = text.strip_prefix('[') {
        let (ip, rest) = rest.split_once(']').ok_or_else(bad_host)?;
        let ip = ip.parse::<Ipv6Addr>().map_err(|_| bad_host())?;
        let port = match rest {
            "" => default_port,
            _ => read_port(rest.strip_prefix(':').ok_or_else(bad_host)?)?,
        };
        return Ok((Protocol::Ip6(ip), port));
    }
    match text.split_once(':') {
        Some((host, port)) => Ok((read_host(host)?, read_port(port)?)),
        None => Ok((read_host(text)?, default_port)),
    }
}

fn read_port(text: &str) -> Result<u16, AddressError> {
    let bad_port = || AddressError::BadPort { port: text.to_owned() };
    let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let port = digits.then(|| text.parse::<u16>().ok()).flatten();
    port.filter(|port| *port != 0).ok_or_else(bad_port)
}

/// Parses an IPv4 address or an RFC 1123 host name. Also accepts `_`, which is common in practice.
fn read_host(text: &str) -> Result<Protocol<'_>, AddressError> {
    if let Ok(ip) = text.parse::<Ipv4Addr>() {
        return Ok(Protocol::Ip4(ip));
    }
    let name = text.strip_suffix('.').unwrap_or(text);
    let label = |label: &str| {
        let inner = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        (1..=63).contains(&label.len()) && label.bytes().all(inner) && !label.starts_with('-')
    };
    let last_is_number =
        name.rsplit('.').next().is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit()));
    if name.len() > 253 || last_is_number || !name.split('.').all(label) {
        return Err(AddressError::BadHost { host: text.to_owned() });
    }
    // Keep a trailing dot: without it the resolver's search list applies.
    Ok(Protocol::Dns(text.into()))
}
