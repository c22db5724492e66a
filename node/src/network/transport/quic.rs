//! QUIC with one socket for all outgoing connections.
//!
//! libp2p opens a socket for each dial that asks for a new port, and each has a receive buffer of 3 MB. Dialling from
//! the listening socket would avoid that too, but AutoNAT's dial-backs would then pass the NAT they are meant to
//! detect.

use std::pin::Pin;
use std::task::{Context, Poll};

use libp2p::Multiaddr;
use libp2p::core::transport::{DialOpts, ListenerId, PortUse, Transport, TransportError, TransportEvent};
use libp2p::quic::Config;
use libp2p::quic::tokio::Transport as Inner;

/// A QUIC transport with separate sockets for listening and dialling.
pub(crate) struct Quic {
    /// Also used for hole punching dials.
    listening: Inner,
    /// Never listens, so the port that it reuses is its own.
    dialling: Inner,
}

impl Quic {
    pub(crate) fn new(config: Config) -> Self {
        Self { listening: Inner::new(config.clone()), dialling: Inner::new(config) }
    }
}

impl Transport for Quic {
    type Output = <Inner as Transport>::Output;
    type Error = <Inner as Transport>::Error;
    type ListenerUpgrade = <Inner as Transport>::ListenerUpgrade;
    type Dial = <Inner as Transport>::Dial;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<Self::Error>> {
        self.listening.listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.listening.remove_listener(id)
    }

    fn dial(
        &mut self,
        address: Multiaddr,
        options: DialOpts,
    ) -> Result<Self::Dial, TransportError<Self::Error>> {
        if options.role.is_dialer() && options.port_use == PortUse::New {
            return self.dialling.dial(address, DialOpts { port_use: PortUse::Reuse, ..options });
        }
        self.listening.dial(address, options)
    }

    fn poll(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, Self::Error>> {
        Pin::new(&mut self.get_mut().listening).poll(context)
    }
}
