//! The libp2p transport for TCP and WebSocket.
//!
//! libp2p's own transports listen. Dials go through [`Egress`], the outbound connection settings, so that they can use
//! a proxy. Hole punching is the exception: libp2p dials from the listening port.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use libp2p::core::transport::{
    Boxed, DialOpts, ListenerId, OrTransport, PortUse, Transport, TransportError, TransportEvent,
};
use libp2p::{Multiaddr, tcp};
use libp2p_websocket as websocket;
use tokio::time::Instant;

use super::egress::{Egress, Stream};
use super::websocket::MESSAGE_BYTES_MAX;
use crate::network::address::{TransportKind, is_relayed};
use crate::network::limits::{OPEN_TIMEOUT, UNSENT_BYTES_MAX};

pub(crate) struct Streams {
    listening: Boxed<Stream>,
    egress: Egress,
}

impl Streams {
    pub(crate) fn new(egress: Egress) -> Self {
        let tcp = || {
            let totals = egress.totals.clone();
            let plain = tcp::tokio::Transport::new(tcp::Config::default().nodelay(true));
            plain.map(move |stream, _| {
                crate::process::platform::limit_unsent_bytes(&stream.0, UNSENT_BYTES_MAX);
                Box::pin(totals.counted(stream)) as Stream
            })
        };
        let mut websocket = websocket::Config::new(tcp());
        websocket.set_max_data_size(MESSAGE_BYTES_MAX);
        let both = OrTransport::new(websocket, tcp()).map(|stream, _| Box::pin(stream) as Stream);
        Self { listening: both.boxed(), egress }
    }
}

impl Transport for Streams {
    type Output = Stream;
    type Error = io::Error;
    type ListenerUpgrade = <Boxed<Stream> as Transport>::ListenerUpgrade;
    type Dial = BoxFuture<'static, io::Result<Stream>>;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        self.listening.listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.listening.remove_listener(id)
    }

    fn dial(
        &mut self,
        address: Multiaddr,
        options: DialOpts,
    ) -> Result<Self::Dial, TransportError<io::Error>> {
        let kind = TransportKind::of(&address);
        if kind == TransportKind::Quic || is_relayed(&address) {
            return Err(TransportError::MultiaddrNotSupported(address));
        }
        // Hole punching dials from the listening port.
        if kind == TransportKind::Tcp && options.port_use == PortUse::Reuse && self.egress.proxy().is_none() {
            return self.listening.dial(address, options);
        }
        let egress = self.egress.clone();
        Ok(async move { egress.open(&address, Instant::now() + OPEN_TIMEOUT).await }.boxed())
    }

    fn poll(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
        Pin::new(&mut self.listening).poll(context)
    }
}
