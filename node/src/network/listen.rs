//! Listen addresses and advertised addresses.

use std::error::Error;
use std::io;
use std::net::{IpAddr, TcpListener, UdpSocket};

use libp2p::multiaddr::Protocol;
use libp2p::swarm::Swarm;
use libp2p::{Multiaddr, PeerId};

use super::address::{self, AddressError};
use super::behaviour::Protocols;
use super::event::Event;
use super::{NetworkError, peer};

/// Parses the configured listen addresses.
pub(super) fn listen_addresses(texts: &[String]) -> Result<Vec<Multiaddr>, NetworkError> {
    texts.iter().map(|text| address::listenable(text).map_err(|source| bad("listen", text, source))).collect()
}

/// Parses the addresses to advertise. A `/p2p` part must name this node.
pub(super) fn advertised(texts: &[String], local: PeerId) -> Result<Vec<Multiaddr>, NetworkError> {
    let mut addresses = Vec::new();
    for text in texts {
        let targets = address::dialable(text).map_err(|source| bad("advertise", text, source))?;
        for target in targets {
            if target.peer.is_some_and(|named| peer::peer_id(&named) != local) {
                return Err(NetworkError::AdvertisesAnother(text.clone()));
            }
            addresses.push(target.address);
        }
    }
    Ok(addresses)
}

fn bad(purpose: &'static str, text: &str, source: AddressError) -> NetworkError {
    NetworkError::Address { purpose, text: text.to_owned(), source }
}

/// Fails if none of the addresses can be bound, as starting the network would.
pub(crate) fn probe_listeners(texts: &[String]) -> Result<(), NetworkError> {
    let failure = |address: &Multiaddr| {
        let mut parts = address.iter();
        let ip: IpAddr = match parts.next()? {
            Protocol::Ip4(ip) => ip.into(),
            Protocol::Ip6(ip) => ip.into(),
            _ => return None,
        };
        let error = match parts.next()? {
            Protocol::Tcp(port) => TcpListener::bind((ip, port)).err()?,
            Protocol::Udp(port) => UdpSocket::bind((ip, port)).err()?,
            _ => return None,
        };
        Some(format!("{address}: {}", root_cause(&error)))
    };
    match listen_addresses(texts)?.iter().map(failure).collect::<Option<Vec<_>>>() {
        Some(failures) if !failures.is_empty() => Err(NetworkError::NothingListens(failures)),
        _ => Ok(()),
    }
}

/// Listens on `addresses` and returns an event for each failure. Fails if all of them fail.
pub(super) fn listen(
    swarm: &mut Swarm<Protocols>,
    addresses: &[Multiaddr],
) -> Result<Vec<Event>, NetworkError> {
    // Probe all addresses before binding any, because a probe of `[::]` would collide with this node's `0.0.0.0`.
    let taken: Vec<bool> = addresses.iter().map(in_use).collect();
    let mut failures = Vec::new();
    for (address, taken) in addresses.iter().zip(taken) {
        let result = if taken {
            Err(root_cause(&io::Error::from(io::ErrorKind::AddrInUse)))
        } else {
            swarm.listen_on(address.clone()).map(drop).map_err(|error| root_cause(&error))
        };
        if let Err(reason) = result {
            failures.push((address.to_string(), reason));
        }
    }
    if !addresses.is_empty() && failures.len() == addresses.len() {
        let texts = failures.iter().map(|(address, reason)| format!("{address}: {reason}"));
        return Err(NetworkError::NothingListens(texts.collect()));
    }
    let event = |(address, reason)| Event::ListenFailed { address, reason };
    Ok(failures.into_iter().map(event).collect())
}

/// Returns true if another socket listens on this TCP port. libp2p sets SO_REUSEPORT on its listeners, so a second node
/// run by the same user would silently share the port and get half of the connections.
fn in_use(address: &Multiaddr) -> bool {
    let socket = address::tcp_socket(address).filter(|socket| socket.port() != 0);
    let probe = socket.map(TcpListener::bind);
    matches!(probe, Some(Err(error)) if error.kind() == io::ErrorKind::AddrInUse)
}

/// The message of the root cause of `error`. The outer errors only repeat it.
pub(super) fn root_cause(error: &(dyn Error + 'static)) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    let in_use =
        cause.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::AddrInUse);
    if in_use {
        return "the port is in use; stop the process that uses it, or choose another port".to_owned();
    }
    cause.to_string()
}
