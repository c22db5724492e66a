//! The libp2p behaviour of the push protocol: one long-lived stream in each direction of a connection.
//!
//! A stream carries batches, each after its length in four bytes. The receiver acknowledges every [`ACK_BYTES`] with
//! one byte. The sender stays about a second ahead of those, so that a slow link's backlog remains in the queue, where
//! it can be dropped, and not in the transport's buffers.

use std::collections::VecDeque;
use std::io;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{AsyncReadExt as _, AsyncWriteExt as _, FutureExt as _, StreamExt as _};
use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::core::upgrade::ReadyUpgrade;
use libp2p::swarm::handler::ConnectionEvent;
use libp2p::swarm::{
    ConnectionDenied, ConnectionHandler, ConnectionHandlerEvent, ConnectionId, FromSwarm, NetworkBehaviour,
    NotifyHandler, SubstreamProtocol, ToSwarm,
};
use libp2p::{Multiaddr, PeerId, Stream, StreamProtocol};
use tokio::time::Instant;

use crate::network::limits::PUSH_BATCH_BYTES_MAX;

const STREAM_PROTOCOL: StreamProtocol = StreamProtocol::new("/starling/push/1");

/// Bytes of batches for each acknowledgement.
const ACK_BYTES: usize = 16 * 1024;
/// Each acknowledgement widens the sender's window by [`ACK_BYTES`] for this long.
const WINDOW_TIME: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) enum StreamEvent {
    Received(Vec<u8>),
    /// The batch was written, and the next may follow.
    Sent,
    /// The batch may be lost. The next one opens a new stream.
    Failed,
}

/// The caller gives it one batch for each peer at a time.
#[derive(Default)]
pub(crate) struct PushStreams(VecDeque<ToSwarm<(PeerId, StreamEvent), Vec<u8>>>);

impl PushStreams {
    pub(crate) fn send(&mut self, peer_id: PeerId, batch: Vec<u8>) {
        self.0.push_back(ToSwarm::NotifyHandler { peer_id, handler: NotifyHandler::Any, event: batch });
    }
}

impl NetworkBehaviour for PushStreams {
    type ConnectionHandler = Handler;
    type ToSwarm = (PeerId, StreamEvent);

    fn handle_established_inbound_connection(
        &mut self,
        _: ConnectionId,
        _: PeerId,
        _: &Multiaddr,
        _: &Multiaddr,
    ) -> Result<Handler, ConnectionDenied> {
        Ok(Handler::default())
    }

    fn handle_established_outbound_connection(
        &mut self,
        _: ConnectionId,
        _: PeerId,
        _: &Multiaddr,
        _: Endpoint,
        _: PortUse,
    ) -> Result<Handler, ConnectionDenied> {
        Ok(Handler::default())
    }

    fn on_swarm_event(&mut self, _: FromSwarm<'_>) {}

    fn on_connection_handler_event(&mut self, peer: PeerId, _: ConnectionId, event: StreamEvent) {
        self.0.push_back(ToSwarm::GenerateEvent((peer, event)));
    }

    fn poll(&mut self, _: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, Vec<u8>>> {
        self.0.pop_front().map_or(Poll::Pending, Poll::Ready)
    }
}

#[derive(Default)]
pub(crate) struct Handler {
    /// The peer's latest stream.
    inbound: Option<BoxStream<'static, io::Result<Vec<u8>>>>,
    outbound: Outbound,
    batch: Option<Vec<u8>>,
}

#[derive(Default)]
enum Outbound {
    #[default]
    Closed,
    Opening,
    Idle(Box<Writer>),
    Writing(BoxFuture<'static, io::Result<Box<Writer>>>),
    Failed,
}

type Upgrade = ReadyUpgrade<StreamProtocol>;
type HandlerEvent = ConnectionHandlerEvent<Upgrade, (), StreamEvent>;

impl Handler {
    fn poll_outbound(&mut self, context: &mut Context<'_>) -> Option<HandlerEvent> {
        self.outbound = match (std::mem::take(&mut self.outbound), self.batch.take()) {
            (Outbound::Idle(writer), Some(batch)) => Outbound::Writing(writer.write(batch).boxed()),
            (Outbound::Failed, _) => return Some(HandlerEvent::NotifyBehaviour(StreamEvent::Failed)),
            (state, batch) => {
                self.batch = batch;
                state
            }
        };
        match &mut self.outbound {
            Outbound::Closed if self.batch.is_some() => {
                self.outbound = Outbound::Opening;
                Some(HandlerEvent::OutboundSubstreamRequest { protocol: self.listen_protocol() })
            }
            Outbound::Writing(writing) => {
                let Poll::Ready(written) = writing.poll_unpin(context) else { return None };
                let event = if written.is_ok() { StreamEvent::Sent } else { StreamEvent::Failed };
                self.outbound = written.map_or(Outbound::Closed, Outbound::Idle);
                Some(HandlerEvent::NotifyBehaviour(event))
            }
            _ => None,
        }
    }
}

impl ConnectionHandler for Handler {
    type FromBehaviour = Vec<u8>;
    type ToBehaviour = StreamEvent;
    type InboundProtocol = Upgrade;
    type OutboundProtocol = Upgrade;
    type InboundOpenInfo = ();
    type OutboundOpenInfo = ();

    fn listen_protocol(&self) -> SubstreamProtocol<Upgrade> {
        SubstreamProtocol::new(ReadyUpgrade::new(STREAM_PROTOCOL), ())
    }

    fn on_behaviour_event(&mut self, batch: Vec<u8>) {
        self.batch = Some(batch);
    }

    fn on_connection_event(&mut self, event: ConnectionEvent<'_, Upgrade, Upgrade>) {
        match event {
            ConnectionEvent::FullyNegotiatedInbound(opened) => self.inbound = Some(batches(opened.protocol)),
            ConnectionEvent::FullyNegotiatedOutbound(opened) => {
                let writer = Writer { stream: opened.protocol, unacknowledged: 0, acks: VecDeque::new() };
                self.outbound = Outbound::Idle(Box::new(writer));
            }
            ConnectionEvent::DialUpgradeError(_) => self.outbound = Outbound::Failed,
            _ => {}
        }
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<HandlerEvent> {
        if let Some(event) = self.poll_outbound(context) {
            return Poll::Ready(event);
        }
        let Some(inbound) = &mut self.inbound else { return Poll::Pending };
        if let Some(Ok(batch)) = std::task::ready!(inbound.poll_next_unpin(context)) {
            return Poll::Ready(HandlerEvent::NotifyBehaviour(StreamEvent::Received(batch)));
        }
        self.inbound = None;
        Poll::Pending
    }
}

/// Reads and acknowledges batches.
fn batches(stream: Stream) -> BoxStream<'static, io::Result<Vec<u8>>> {
    let next = |(mut stream, unacknowledged): (Stream, usize)| async move {
        if unacknowledged >= ACK_BYTES {
            stream.write_all(&vec![0; unacknowledged / ACK_BYTES]).await?;
            stream.flush().await?;
        }
        let mut length = [0; 4];
        stream.read_exact(&mut length).await?;
        let length = u32::from_be_bytes(length) as usize;
        if length > PUSH_BATCH_BYTES_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut batch = vec![0; length];
        stream.read_exact(&mut batch).await?;
        Ok(Some((batch, (stream, unacknowledged % ACK_BYTES + length))))
    };
    stream::try_unfold((stream, 0), next).boxed()
}

struct Writer {
    stream: Stream,
    unacknowledged: usize,
    /// The times of the acknowledgements within [`WINDOW_TIME`].
    acks: VecDeque<Instant>,
}

impl Writer {
    /// Writes a batch, and waits until the window has room.
    async fn write(mut self: Box<Self>, batch: Vec<u8>) -> io::Result<Box<Self>> {
        let length = u32::try_from(batch.len()).map_err(io::Error::other)?;
        self.stream.write_all(&[&length.to_be_bytes(), &batch[..]].concat()).await?;
        self.stream.flush().await?;
        self.unacknowledged += batch.len();
        while self.acks.front().is_some_and(|at| at.elapsed() > WINDOW_TIME) {
            self.acks.pop_front();
        }
        while self.unacknowledged > (2 + self.acks.len()) * ACK_BYTES {
            self.stream.read_exact(&mut [0]).await?;
            self.unacknowledged -= ACK_BYTES;
            self.acks.push_back(Instant::now());
        }
        Ok(self)
    }
}
