//! The WebSocket client handshake. It runs libp2p's transport on an open stream, which may be a tunnel through a proxy.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::future::{Pending, Ready, ready};
use libp2p::Multiaddr;
use libp2p::core::Endpoint;
use libp2p::core::transport::{DialOpts, ListenerId, PortUse, Transport, TransportError, TransportEvent};
use libp2p::multiaddr::Protocol;
use libp2p_websocket::{self as websocket, error::Error};

use super::egress::Stream;
use super::tls;
use crate::network::address::host::text_of;
use crate::network::connections::listen::root_cause;

/// Maximum size of an inbound WebSocket message. One carries one Noise message, of at most 64 KiB.
pub(crate) const MESSAGE_BYTES_MAX: usize = 128 * 1024;

/// Performs the TLS handshake, if the address has one, and the WebSocket handshake.
pub(crate) async fn upgrade(
    mut stream: Stream,
    address: Multiaddr,
    ignores_dates: bool,
) -> io::Result<Stream> {
    if address.iter().any(|part| matches!(part, Protocol::Tls | Protocol::Wss(_))) {
        // The name follows the address that it resolved to.
        let host =
            address.iter().map_while(|part| text_of(&part)).last().ok_or(io::ErrorKind::Unsupported)?;
        stream = tls::connect(stream, host, ignores_dates).await?;
    }
    let without_tls = |part| match part {
        Protocol::Tls => None,
        Protocol::Wss(path) => Some(Protocol::Ws(path)),
        part => Some(part),
    };
    let address = address.iter().filter_map(without_tls).collect();
    let mut transport = websocket::Config::new(Opened(Some(stream)));
    let options = DialOpts { role: Endpoint::Dialer, port_use: PortUse::New };
    let dial = transport.dial(address, options).map_err(|error| io::Error::other(root_cause(&error)))?;
    match dial.await {
        Ok(stream) => Ok(Box::pin(stream)),
        Err(error) => Err(io::Error::other(explain(&error))),
    }
}

fn explain(error: &Error<io::Error>) -> String {
    let cause = root_cause(error);
    match error {
        Error::TooManyRedirects => {
            "the web server redirects the WebSocket request; use the final address".to_owned()
        }
        _ => match cause.rsplit_once("status code = ") {
            Some((_, status @ ("502" | "503" | "504"))) => {
                format!("the reverse proxy answers, but cannot reach the node behind it (HTTP {status})")
            }
            Some((_, status)) => format!(
                "the web server refuses the WebSocket (HTTP {status}); check the path, and that it passes on the Upgrade header"
            ),
            None => format!("the WebSocket handshake failed: {cause}"),
        },
    }
}

/// A transport whose only dial returns the given stream.
struct Opened(Option<Stream>);

impl Transport for Opened {
    type Output = Stream;
    type Error = io::Error;
    type ListenerUpgrade = Pending<io::Result<Stream>>;
    type Dial = Ready<io::Result<Stream>>;

    fn listen_on(&mut self, _: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        Err(TransportError::MultiaddrNotSupported(address))
    }

    fn remove_listener(&mut self, _: ListenerId) -> bool {
        false
    }

    fn dial(&mut self, _: Multiaddr, _: DialOpts) -> Result<Self::Dial, TransportError<io::Error>> {
        Ok(ready(self.0.take().ok_or_else(|| io::ErrorKind::NotConnected.into())))
    }

    fn poll(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
        Poll::Pending
    }
}
