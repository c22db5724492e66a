//! Parsing of `HOST[:PORT]` into multiaddrs.

use std::net::{Ipv4Addr, Ipv6Addr};

use libp2p::multiaddr::{Multiaddr, Protocol};

use super::{AddressError, DEFAULT_PORT};

/// Returns TCP first: it fails immediately on a closed port, while blocked QUIC only times out.
pub(super) fn both_transports(host: &Protocol<'_>, port: u16) -> [Multiaddr; 2] {
    let host = Multiaddr::from(host.clone());
    let tcp = host.clone().with(Protocol::Tcp(port));
    let quic = host.with(Protocol::Udp(port)).with(Protocol::QuicV1);
    [tcp, quic]
}

/// Splits `HOST[:PORT]`. An IPv6 address with a port must be in brackets.
pub(super) fn split_host(text: &str) -> Result<(Protocol<'_>, u16), AddressError> {
    if let Ok(ip) = text.parse::<Ipv6Addr>() {
        return Ok((Protocol::Ip6(ip), DEFAULT_PORT));
    }
    let bad_host = || AddressError::BadHost { host: text.to_owned() };
    if let Some(rest) = text.strip_prefix('[') {
        let (ip, rest) = rest.split_once(']').ok_or_else(bad_host)?;
        let ip = ip.parse::<Ipv6Addr>().map_err(|_| bad_host())?;
        let port = match rest {
            "" => DEFAULT_PORT,
            _ => read_port(rest.strip_prefix(':').ok_or_else(bad_host)?)?,
        };
        return Ok((Protocol::Ip6(ip), port));
    }
    match text.split_once(':') {
        Some((host, port)) => Ok((read_host(host)?, read_port(port)?)),
        None => Ok((read_host(text)?, DEFAULT_PORT)),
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
