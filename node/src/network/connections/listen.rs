//! Binds the listeners for peer connections, and parses the configured listen and advertised addresses.
//!
//! An address that cannot be bound is retried, because it may appear later or its port may be freed.

use std::error::Error;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use libp2p::core::transport::ListenerId;
use libp2p::multiaddr::Protocol;
use libp2p::swarm::Swarm;
use libp2p::{Multiaddr, PeerId};
use rustix::io::Errno;
use socket2::{Domain, Socket, Type};
use tokio::time::Instant;

use crate::network::address::{self, AddressError};
use crate::network::behaviour::Protocols;
use crate::network::event::Event;
use crate::network::{Diagnostics, NetworkError, peer_id};

/// The delay between attempts to bind doubles from the first value to the second. An attempt sends nothing.
const RETRY: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(5));

/// Parses the configured listen addresses.
pub(crate) fn listen_addresses(texts: &[String]) -> Result<Vec<Multiaddr>, NetworkError> {
    texts.iter().map(|text| address::listenable(text).map_err(|source| bad("listen", text, source))).collect()
}

/// Parses the addresses to advertise. A `/p2p` part must name this node.
pub(crate) fn advertised(texts: &[String], local: PeerId) -> Result<Vec<Multiaddr>, NetworkError> {
    let mut addresses = Vec::new();
    for text in texts {
        let targets = address::dialable(text).map_err(|source| bad("advertise", text, source))?;
        for target in targets {
            if target.peer.is_some_and(|named| peer_id::peer_id(&named) != local) {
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

/// Fails if none of the addresses can be bound now or later, as starting the network would.
pub(crate) fn probe_listeners(texts: &[String]) -> Result<(), NetworkError> {
    let failure = |address: &Multiaddr| {
        let error = probe(address).err().filter(|error| !is_absent(error))?;
        Some(format!("{address}: {}", root_cause(&error)))
    };
    match listen_addresses(texts)?.iter().map(failure).collect::<Option<Vec<_>>>() {
        Some(failures) if !failures.is_empty() => Err(NetworkError::NothingListens(failures)),
        _ => Ok(()),
    }
}

/// Binds an address and releases it. libp2p sets SO_REUSEPORT on its listeners, so without this check a second node run
/// by the same user would silently share the port and get half of the connections.
fn probe(address: &Multiaddr) -> io::Result<()> {
    let mut parts = address.iter();
    let (ip, kind, port): (IpAddr, _, _) = match (parts.next(), parts.next()) {
        (Some(Protocol::Ip4(ip)), Some(Protocol::Tcp(port))) => (ip.into(), Type::STREAM, port),
        (Some(Protocol::Ip6(ip)), Some(Protocol::Tcp(port))) => (ip.into(), Type::STREAM, port),
        (Some(Protocol::Ip4(ip)), Some(Protocol::Udp(port))) => (ip.into(), Type::DGRAM, port),
        (Some(Protocol::Ip6(ip)), Some(Protocol::Udp(port))) => (ip.into(), Type::DGRAM, port),
        _ => return Ok(()),
    };
    let address = SocketAddr::new(ip, port);
    let socket = Socket::new(Domain::for_address(address), kind, None)?;
    if ip.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.set_reuse_address(kind == Type::STREAM)?;
    socket.bind(&address.into())
}

/// Returns true if no interface has the address, which one may get later.
fn is_absent(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::AddrNotAvailable
}

/// The configured listen addresses. One that cannot be bound is retried, since a VPN's or a DHCP address may appear
/// later, and a port may be freed.
pub(crate) struct Listeners {
    all: Vec<(Multiaddr, State)>,
    retry_at: Instant,
    retry_delay: Duration,
    diagnostics: Diagnostics,
}

enum State {
    Bound(ListenerId),
    /// Holds the reason.
    Unbound(String),
    /// The kernel lacks the address family.
    Unsupported,
}

impl Listeners {
    /// Listens on `addresses` and returns an event for each failure. Fails if none can be bound, now or later.
    pub(crate) fn start(
        swarm: &mut Swarm<Protocols>,
        addresses: Vec<Multiaddr>,
        diagnostics: Diagnostics,
    ) -> Result<(Self, Vec<Event>), NetworkError> {
        // Probe all addresses before binding any, because one may overlap another.
        let probes = Vec::from_iter(addresses.iter().map(probe));
        let mut has_hope =
            addresses.is_empty() || probes.iter().any(|probe| probe.as_ref().is_err_and(is_absent));
        let mut all = Vec::new();
        let mut failures = Vec::new();
        for (address, probe) in addresses.into_iter().zip(probes) {
            let is_unsupported =
                probe.as_ref().err().and_then(Errno::from_io_error) == Some(Errno::AFNOSUPPORT);
            let state = bind(swarm, &address, probe);
            match &state {
                State::Unbound(reason) => failures.push((address.to_string(), reason.clone())),
                _ => has_hope = true,
            }
            all.push((address, if is_unsupported { State::Unsupported } else { state }));
        }
        if !has_hope {
            let texts = failures.iter().map(|(address, reason)| format!("{address}: {reason}"));
            return Err(NetworkError::NothingListens(texts.collect()));
        }
        let listeners = Self { all, retry_at: Instant::now() + RETRY.0, retry_delay: RETRY.0, diagnostics };
        listeners.report();
        Ok((
            listeners,
            failures.into_iter().map(|(address, reason)| Event::ListenFailed { address, reason }).collect(),
        ))
    }

    pub(crate) fn on_closed(&mut self, listener: ListenerId, reason: &str) {
        for (_, state) in
            self.all.iter_mut().filter(|(_, state)| matches!(state, State::Bound(id) if *id == listener))
        {
            *state = State::Unbound(reason.to_owned());
        }
        self.report();
    }

    /// Tries the unbound addresses again, if that is due.
    pub(crate) fn retry(&mut self, swarm: &mut Swarm<Protocols>, now: Instant) {
        if now < self.retry_at || !self.all.iter().any(|(_, state)| matches!(state, State::Unbound(_))) {
            return;
        }
        for (address, state) in self.all.iter_mut().filter(|(_, state)| matches!(state, State::Unbound(_))) {
            *state = bind(swarm, address, probe(address));
        }
        self.retry_delay = RETRY.1.min(self.retry_delay * 2);
        self.retry_at = now + self.retry_delay;
        self.report();
    }

    fn report(&self) {
        let unbound = self.all.iter().filter_map(|(address, state)| match state {
            State::Unbound(reason) => Some((address.to_string(), reason.clone())),
            State::Bound(_) | State::Unsupported => None,
        });
        self.diagnostics.set_unbound(unbound.collect());
    }
}

fn bind(swarm: &mut Swarm<Protocols>, address: &Multiaddr, probe: io::Result<()>) -> State {
    match probe {
        Ok(()) => swarm
            .listen_on(address.clone())
            .map_or_else(|error| State::Unbound(root_cause(&error)), State::Bound),
        Err(error) if is_absent(&error) => {
            State::Unbound("no interface of this host has that address".to_owned())
        }
        Err(error) => State::Unbound(root_cause(&error)),
    }
}

/// The message of the root cause of `error`. The outer errors only repeat it.
pub(crate) fn root_cause(error: &(dyn Error + 'static)) -> String {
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
