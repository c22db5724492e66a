//! Outbound connection settings (the allowed transports and the HTTP proxy), and the dialler that applies them.
//!
//! The dialler opens the byte stream of a TCP or WebSocket connection, directly or through the proxy. The node and
//! `starling doctor` share it, so the diagnosis takes the same path as a real dial. An error names the hop that failed.

use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;
use socket2::SockRef;
use tokio::net::{TcpSocket, TcpStream, lookup_host};
use tokio::time::{Instant, timeout_at};
use tokio_util::compat::TokioAsyncReadCompatExt as _;

use super::no_proxy::Bypass;
use super::proxy::{Logins, Proxy, authority};
use super::websocket;
use crate::network::address::host::text_of;
use crate::network::address::{self, TransportKind};
use crate::network::stats::traffic::Totals;

/// TCP segment size after a connection has stalled. With headers it fits the 1,280 bytes that every IPv6 path carries.
const SMALL_SEGMENT_BYTES: u32 = 1_200;

/// The length-prefixed multistream-select header, which both sides of a libp2p connection send first.
const HEADER: &[u8] = b"\x13/multistream/1.0.0\n";

pub(crate) trait Duplex: AsyncRead + AsyncWrite + Send {}
impl<S: AsyncRead + AsyncWrite + Send> Duplex for S {}

/// A byte stream to a peer, before authentication.
pub(crate) type Stream = Pin<Box<dyn Duplex>>;

/// The transports that a node dials, parsed from a list of `tcp`, `quic` and `websocket`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transports(Vec<TransportKind>);

/// Error from parsing [`Transports`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected one or more of tcp, quic and websocket, separated by commas")]
#[non_exhaustive]
pub struct TransportsError;

impl Default for Transports {
    fn default() -> Self {
        Self(TransportKind::ALL.to_vec())
    }
}

impl Transports {
    /// The default of a metered node. A QUIC dial to a dead host costs 30 times as much as one over TCP.
    pub(crate) fn without_quic() -> Self {
        Self(vec![TransportKind::Tcp, TransportKind::WebSocket])
    }
}

impl FromStr for Transports {
    type Err = TransportsError;

    fn from_str(text: &str) -> Result<Self, TransportsError> {
        let named = |name: &str| TransportKind::ALL.into_iter().find(|kind| kind.name() == name.trim());
        text.split([',', '\n']).map(named).collect::<Option<_>>().map(Self).ok_or(TransportsError)
    }
}

impl fmt::Display for Transports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.0.iter().map(|kind| kind.name())).join(","))
    }
}

/// A node's settings for outbound connections. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Egress {
    proxy: Option<Proxy>,
    pub(crate) bypass: Bypass,
    pub(crate) ignores_certificate_dates: bool,
    logins: Logins,
    transports: Transports,
    uses_small_segments: Arc<AtomicBool>,
    pub(crate) totals: Totals,
}

impl Egress {
    /// Creates the settings.
    #[must_use]
    pub fn new(proxy: Option<Proxy>, transports: Transports) -> Self {
        Self { proxy, transports, ..Self::default() }
    }

    /// These settings with another proxy and other transports.
    #[must_use]
    pub fn with(&self, proxy: Option<Proxy>, transports: Transports) -> Self {
        Self { proxy, transports, ..self.clone() }
    }

    /// The proxy that a connection to this multiaddr passes, if any.
    #[must_use]
    pub fn proxy_for(&self, address: &str) -> Option<&Proxy> {
        self.proxy_to(&address.parse().ok()?)
    }

    /// Hosts are listed as they are dialled: by name, if the address has one.
    pub(crate) fn proxy_to(&self, address: &Multiaddr) -> Option<&Proxy> {
        let host = address.iter().map_while(|part| text_of(&part)).last();
        self.proxy.as_ref().filter(|_| !host.is_some_and(|host| self.bypass.has(&host)))
    }

    /// The proxy that outbound connections pass, except those to the hosts of `no_proxy`.
    #[must_use]
    pub fn proxy(&self) -> Option<&Proxy> {
        self.proxy.as_ref()
    }

    pub(crate) fn transports(&self) -> &Transports {
        &self.transports
    }

    /// Returns the reason if the settings do not allow a dial to this multiaddr.
    #[must_use]
    pub fn refusal(&self, address: &str) -> Option<String> {
        self.refusal_of(TransportKind::of(&address.parse().ok()?))
    }

    pub(crate) fn refusal_of(&self, kind: TransportKind) -> Option<String> {
        match &self.proxy {
            _ if !self.transports.0.contains(&kind) => Some(format!(
                "{} is not dialled, because dial_transports is {}",
                kind.name(),
                self.transports
            )),
            Some(_) if kind == TransportKind::Quic => {
                Some("quic cannot pass the proxy, so no host is dialled with it".to_owned())
            }
            _ => None,
        }
    }

    pub(crate) fn dials_nothing(&self) -> bool {
        TransportKind::ALL.into_iter().all(|kind| self.refusal_of(kind).is_some())
    }

    /// Makes all later TCP connections use small segments, in both directions. That gets through a path which drops
    /// large packets without an ICMP error, and costs 1 % more headers.
    pub(crate) fn use_small_segments(&self) {
        self.uses_small_segments.store(true, Ordering::Relaxed);
    }

    /// Checks that a libp2p node answers at a TCP or WebSocket multiaddr. It does not verify the node's key.
    ///
    /// # Errors
    /// A message that names the hop that failed.
    pub async fn probe(&self, address: &str, time_max: Duration) -> Result<(), String> {
        let address: Multiaddr = address.parse().map_err(|error| format!("invalid address: {error}"))?;
        let deadline = Instant::now() + time_max;
        let mut stream = self.open(&address, deadline).await.map_err(|error| error.to_string())?;
        let mut answer = [0; HEADER.len()];
        let greeting = async {
            stream.write_all(HEADER).await?;
            stream.flush().await?;
            stream.read_exact(&mut answer).await
        };
        match timeout_at(deadline, greeting).await {
            Ok(Ok(())) if answer == *HEADER => Ok(()),
            Ok(_) => Err("the connection opens, but another program answers, not a Starling node".to_owned()),
            Err(_) => Err("the connection opens, but no Starling node answers in time".to_owned()),
        }
    }

    /// Opens a stream to a TCP or WebSocket address, which may start with the IP address that its name resolved to.
    pub(crate) async fn open(&self, address: &Multiaddr, deadline: Instant) -> io::Result<Stream> {
        let port =
            address.iter().find_map(|part| if let Protocol::Tcp(port) = part { Some(port) } else { None });
        let (host, port) =
            address.iter().next().as_ref().and_then(text_of).zip(port).ok_or(io::ErrorKind::Unsupported)?;
        let target = authority(&host, port);
        let stream: Stream = match self.proxy_to(address) {
            None => {
                let silence = || "no answer: the host is down, or a firewall drops the traffic".to_owned();
                Box::pin(
                    self.totals.counted(within(deadline, silence, self.connect(&host, port)).await?.compat()),
                )
            }
            Some(proxy) => {
                self.logins.check(&target, Instant::now())?;
                let connecting =
                    within(deadline, || "no answer".to_owned(), self.connect(&proxy.host, proxy.port));
                let failed =
                    |error| io::Error::other(format!("cannot connect to the proxy {proxy}: {error}"));
                let stream = connecting.await.map_err(failed)?;
                let silence = || format!("the proxy {proxy} opens no tunnel to {target} in time");
                Box::pin(self.totals.counted(
                    within(deadline, silence, proxy.tunnel(stream, &target, &self.logins)).await?.compat(),
                ))
            }
        };
        if TransportKind::of(address) != TransportKind::WebSocket {
            return Ok(stream);
        }
        let silence = || "the connection opens, but the TLS or WebSocket handshake gets no answer".to_owned();
        within(
            deadline,
            silence,
            websocket::upgrade(stream, address::without_peer(address), self.ignores_certificate_dates),
        )
        .await
    }

    async fn connect(&self, host: &str, port: u16) -> io::Result<TcpStream> {
        let sockets: Vec<SocketAddr> = match host.parse::<IpAddr>() {
            Ok(ip) => vec![(ip, port).into()],
            Err(_) => {
                let failed = |error| io::Error::other(format!("cannot look up the host {host}: {error}"));
                lookup_host((host, port)).await.map_err(failed)?.collect()
            }
        };
        let attempts = sockets.into_iter().map(|address| async move {
            let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            socket.set_nodelay(true)?;
            if self.uses_small_segments.load(Ordering::Relaxed) {
                // Only a hint: macOS refuses it before the connection exists.
                let _ = SockRef::from(&socket).set_tcp_mss(SMALL_SEGMENT_BYTES);
            }
            let stream = socket.connect(address).await?;
            crate::process::platform::limit_unsent_bytes(&stream, crate::network::limits::UNSENT_BYTES_MAX);
            Ok(stream)
        });
        super::dns::first_to_connect(attempts).await
    }
}

/// Runs one hop of a dial. `silence` describes a timeout.
async fn within<T>(
    deadline: Instant,
    silence: impl FnOnce() -> String,
    hop: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    timeout_at(deadline, hop)
        .await
        .unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, silence())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_transports_and_a_proxy_limit_what_is_dialled() {
        let addresses = ["/dns/hub/tcp/1", "/dns/hub/udp/1/quic-v1", "/dns/hub/tcp/1/tls/ws"];
        for (proxy, transports, allowed) in [
            (None, "tcp, quic,websocket", [true, true, true]),
            (None, "quic", [false, true, false]),
            (None, "websocket\ntcp", [true, false, true]),
            (Some("proxy:1"), "quic,websocket", [false, false, true]),
        ] {
            let egress = Egress::new(
                proxy.map(|text| text.parse().expect(text)),
                transports.parse().expect(transports),
            );
            assert_eq!(addresses.map(|address| egress.refusal(address).is_none()), allowed, "{transports}");
        }
        for bad in ["", "udp", "tcp,"] {
            assert_eq!(bad.parse::<Transports>(), Err(TransportsError), "{bad}");
        }
    }
}
