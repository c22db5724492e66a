//! The client's side of libp2p's WebSocket transport, on a stream that is already open.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::future::{Pending, Ready, ready};
use libp2p::Multiaddr;
use libp2p::core::Endpoint;
use libp2p::core::transport::{DialOpts, ListenerId, PortUse, Transport, TransportError, TransportEvent};
use libp2p::multiaddr::Protocol;
use libp2p_websocket::{self as websocket, error::Error, tls};

use super::egress::Stream;
use super::listen::root_cause;

/// Maximum size of an inbound WebSocket message. One carries one Noise message, of at most 64 KiB.
pub(super) const MESSAGE_BYTES_MAX: usize = 128 * 1024;

/// Performs the TLS handshake, if the address has one, and the WebSocket handshake.
pub(super) async fn upgrade(stream: Stream, address: Multiaddr) -> io::Result<Stream> {
    let mut transport = websocket::Config::new(Opened(Some(stream)));
    if address.iter().any(|part| matches!(part, Protocol::Tls | Protocol::Wss(_))) {
        transport.set_tls_config(tokio::task::spawn_blocking(trust).await?);
    }
    let options = DialOpts { role: Endpoint::Dialer, port_use: PortUse::New };
    let dial = transport.dial(address, options).map_err(|error| io::Error::other(root_cause(&error)))?;
    match dial.await {
        Ok(stream) => Ok(Box::pin(stream)),
        Err(error) => Err(io::Error::other(explain(&error))),
    }
}

/// Trusts the public roots and the system's. They are read for each dial, so that an added CA needs no restart.
fn trust() -> tls::Config {
    let mut builder = tls::Config::builder();
    for certificate in rustls_native_certs::load_native_certs().certs {
        // A root that cannot be parsed is not trusted.
        builder.add_trust(&tls::Certificate::new(certificate.to_vec())).ok();
    }
    builder.finish()
}

fn explain(error: &Error<io::Error>) -> String {
    let cause = root_cause(error);
    match error {
        Error::Tls(_) => {
            let advice = match cause.to_lowercase() {
                text if text.contains("unknownissuer") || text.contains("badsignature") => {
                    "add the issuing CA to this host's trust store, or name it in SSL_CERT_FILE"
                }
                text if text.contains("not valid for name") => "use a host name that the certificate lists",
                text if text.contains("expired") || text.contains("not valid yet") => {
                    "renew the certificate, or correct this host's clock"
                }
                text if text.contains("causedasendentity") || text.contains("unsupportedcertversion") => {
                    "the server needs an X.509 v3 certificate that is not a CA's"
                }
                _ => "check that the port serves TLS",
            };
            format!("the TLS handshake failed: {cause}; {advice}")
        }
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
