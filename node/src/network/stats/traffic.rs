//! Byte counters for each peer and for the node, and a timeout for closing connections.
//!
//! Protocol bytes are counted under the peer's authenticated key. As in `libp2p_bandwidth_bytes`, encryption and
//! transport overhead are excluded. A peer's counters are dropped with its last connection, so the connection limit
//! bounds their number. The metrics hold the totals for all peers, past and present.
//!
//! Closing a connection takes at most [`CLOSE_TIMEOUT`], whatever the peer does.
//!
//! An outbound stream that is dropped before its first read lingers: it is closed in the background. libp2p drops a
//! one-way stream right after writing, and the peer would otherwise fail to confirm the protocol and discard the
//! message.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, ready};

use futures::io::{AsyncRead, AsyncWrite, IoSlice, IoSliceMut};
use libp2p::core::muxing::{StreamMuxer, StreamMuxerEvent};
use libp2p::{Multiaddr, PeerId};
use starling_crdt::base::id::AuthorKey;
use starling_crdt::base::locks::lock;
use tokio::time::{Sleep, sleep};

use crate::network::address::without_peer;
use crate::network::limits::CLOSE_TIMEOUT;
use crate::network::peer_id;
use crate::network::transport::linger::linger;

/// Payload of a full packet.
const PACKET_BYTES: usize = 1_400;
/// The IP and TCP headers of a packet, and of the acknowledgement that every second one needs.
const HEADER_BYTES: usize = 78;

/// Bytes transferred over the open connections to one peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PeerBytes {
    /// From the peer.
    pub received: u64,
    /// To the peer.
    pub sent: u64,
}

/// The live counts behind [`PeerBytes`].
#[derive(Debug, Default)]
struct Counts {
    received: AtomicU64,
    sent: AtomicU64,
    /// Bytes added for each packet, of which a read or a write is assumed to take as few as possible.
    header_bytes: usize,
}

impl Counts {
    fn receive(&self, bytes: usize) {
        self.received.fetch_add(self.with_headers(bytes), Ordering::Relaxed);
    }

    fn send(&self, bytes: usize) {
        self.sent.fetch_add(self.with_headers(bytes), Ordering::Relaxed);
    }

    fn with_headers(&self, bytes: usize) -> u64 {
        (bytes + bytes.div_ceil(PACKET_BYTES) * self.header_bytes) as u64
    }

    fn read(&self) -> PeerBytes {
        PeerBytes { received: self.received.load(Ordering::Relaxed), sent: self.sent.load(Ordering::Relaxed) }
    }
}

/// An estimate of the bytes that all connections have put on the wire. Clones share the counts.
#[derive(Debug, Clone)]
pub(crate) struct Totals(Arc<Counts>);

impl Default for Totals {
    fn default() -> Self {
        Self(Arc::new(Counts { header_bytes: HEADER_BYTES, ..Counts::default() }))
    }
}

impl Totals {
    pub(crate) fn read(&self) -> PeerBytes {
        self.0.read()
    }

    /// Wraps a TCP stream, beneath all encryption.
    pub(crate) fn counted<S>(&self, stream: S) -> CountedStream<S> {
        CountedStream { inner: Some(stream), counts: self.0.clone(), on_drop: None }
    }

    /// Wraps a QUIC connection, whose socket libp2p does not expose.
    pub(crate) fn counted_quic<M>(&self, inner: M) -> CountedMuxer<M> {
        CountedMuxer { inner, counts: self.0.clone(), closing: None, lingers: false }
    }
}

/// Bytes by connected peer. Clones share the counts.
#[derive(Debug, Clone, Default)]
pub struct TrafficByPeer(Arc<Mutex<BTreeMap<AuthorKey, Weak<Counts>>>>);

impl TrafficByPeer {
    /// The bytes exchanged with `peer`, or `None` if it is not connected.
    pub fn read(&self, peer: AuthorKey) -> Option<PeerBytes> {
        // Every update is a single insert, so the map is consistent even if the lock is poisoned.
        let all = lock(&self.0);
        Some(all.get(&peer)?.upgrade()?.read())
    }

    /// Wraps a connection so that it adds to the counters of `peer`. A peer without an author key is not counted, and
    /// is refused later.
    pub(crate) fn counted<M: StreamMuxer>(&self, peer: PeerId, inner: M) -> CountedMuxer<M> {
        let counts = peer_id::author_key(&peer).map(|author| self.counts(author)).unwrap_or_default();
        CountedMuxer { inner, counts, closing: None, lingers: true }
    }

    fn counts(&self, author: AuthorKey) -> Arc<Counts> {
        let mut all = lock(&self.0);
        if let Some(counts) = all.get(&author).and_then(Weak::upgrade) {
            return counts;
        }
        all.retain(|_, counts| counts.strong_count() > 0);
        let counts = Arc::default();
        all.insert(author, Arc::downgrade(&counts));
        counts
    }
}

/// The counts of new connections, until the swarm reports them and the network task takes them. Clones share the list.
#[derive(Clone, Default)]
pub(crate) struct NewConnections(Arc<Mutex<Vec<NewConnection>>>);

struct NewConnection {
    remote: (PeerId, Multiaddr),
    counts: Weak<Counts>,
}

/// The bytes of one connection.
#[derive(Debug, Default)]
pub(crate) struct ConnectionBytes(Arc<Counts>);

impl ConnectionBytes {
    pub(crate) fn received(&self) -> u64 {
        self.0.read().received
    }
}

impl NewConnections {
    pub(crate) fn counted<M>(&self, peer: PeerId, address: &Multiaddr, inner: M) -> CountedMuxer<M> {
        let mut all = lock(&self.0);
        let counts = Arc::default();
        all.retain(|new| new.counts.strong_count() > 0);
        all.push(NewConnection { remote: (peer, without_peer(address)), counts: Arc::downgrade(&counts) });
        CountedMuxer { inner, counts, closing: None, lingers: false }
    }

    pub(crate) fn take(&self, peer: PeerId, address: &Multiaddr) -> ConnectionBytes {
        let mut all = lock(&self.0);
        let remote = (peer, without_peer(address));
        let at = all.iter().position(|new| new.remote == remote && new.counts.strong_count() > 0);
        ConnectionBytes(at.and_then(|at| all.remove(at).counts.upgrade()).unwrap_or_default())
    }
}

/// A connection whose streams are counted.
pub(crate) struct CountedMuxer<M> {
    inner: M,
    counts: Arc<Counts>,
    /// The deadline for a graceful close.
    closing: Option<Pin<Box<Sleep>>>,
    /// False beneath another such wrapper, which makes the streams linger.
    lingers: bool,
}

impl<M: Unpin> CountedMuxer<M> {
    fn inner(self: Pin<&mut Self>) -> Pin<&mut M> {
        Pin::new(&mut self.get_mut().inner)
    }
}

impl<M> StreamMuxer for CountedMuxer<M>
where
    M: StreamMuxer + Unpin,
    M::Substream: Unpin + Send + 'static,
{
    type Substream = CountedStream<M::Substream>;
    type Error = M::Error;

    fn poll_inbound(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Self::Substream, Self::Error>> {
        let counts = self.counts.clone();
        let inner = ready!(self.inner().poll_inbound(cx))?;
        Poll::Ready(Ok(CountedStream { inner: Some(inner), counts, on_drop: None }))
    }

    fn poll_outbound(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Self::Substream, Self::Error>> {
        let counts = self.counts.clone();
        let on_drop = self.lingers.then_some(linger as fn(_));
        let inner = ready!(self.inner().poll_outbound(cx))?;
        Poll::Ready(Ok(CountedStream { inner: Some(inner), counts, on_drop }))
    }

    /// Closes with a timeout. libp2p reports the close only after this has flushed pending data, which for a dead host
    /// takes until the kernel gives up.
    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        if let Poll::Ready(closed) = self.as_mut().inner().poll_close(cx) {
            return Poll::Ready(closed);
        }
        let time = self.closing.get_or_insert_with(|| Box::pin(sleep(CLOSE_TIMEOUT)));
        Future::poll(time.as_mut(), cx).map(Ok)
    }

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<StreamMuxerEvent, Self::Error>> {
        self.inner().poll(cx)
    }
}

/// One stream of such a connection.
pub(crate) struct CountedStream<S> {
    inner: Option<S>,
    counts: Arc<Counts>,
    /// Holds `linger` on an outbound stream until the first read, which shows that the peer has accepted the stream.
    on_drop: Option<fn(S)>,
}

impl<S> Drop for CountedStream<S> {
    fn drop(&mut self) {
        if let Some((on_drop, stream)) = self.on_drop.zip(self.inner.take()) {
            on_drop(stream);
        }
    }
}

impl<S: Unpin> CountedStream<S> {
    fn inner(self: Pin<&mut Self>) -> Pin<&mut S> {
        Pin::new(self.get_mut().inner.as_mut().expect("only dropping takes it"))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for CountedStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, to: &mut [u8]) -> Poll<io::Result<usize>> {
        let bytes = ready!(self.as_mut().inner().poll_read(cx, to))?;
        self.counts.receive(bytes);
        self.on_drop = None;
        Poll::Ready(Ok(bytes))
    }

    fn poll_read_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        to: &mut [IoSliceMut<'_>],
    ) -> Poll<io::Result<usize>> {
        let bytes = ready!(self.as_mut().inner().poll_read_vectored(cx, to))?;
        self.counts.receive(bytes);
        self.on_drop = None;
        Poll::Ready(Ok(bytes))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CountedStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, from: &[u8]) -> Poll<io::Result<usize>> {
        let bytes = ready!(self.as_mut().inner().poll_write(cx, from))?;
        self.counts.send(bytes);
        Poll::Ready(Ok(bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        from: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let bytes = ready!(self.as_mut().inner().poll_write_vectored(cx, from))?;
        self.counts.send(bytes);
        Poll::Ready(Ok(bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.inner().poll_flush(cx)
    }

    fn poll_close(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.inner().poll_close(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures::io::Cursor;
    use libp2p::core::muxing::StreamMuxerExt;

    use super::*;

    /// A connection with a full socket, on which nothing completes, not even a close.
    struct Stuck;

    impl StreamMuxer for Stuck {
        type Substream = Cursor<Vec<u8>>;
        type Error = io::Error;

        fn poll_inbound(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<Self::Substream>> {
            Poll::Pending
        }

        fn poll_outbound(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<Self::Substream>> {
            Poll::Pending
        }

        fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Pending
        }

        fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<StreamMuxerEvent>> {
            Poll::Pending
        }
    }

    #[tokio::test]
    async fn a_connection_that_cannot_close_in_order_is_given_up() {
        let connection = TrafficByPeer::default().counted(PeerId::random(), Stuck);
        let closed = tokio::time::timeout(CLOSE_TIMEOUT * 20, connection.close()).await;
        assert!(matches!(closed, Ok(Ok(()))), "{closed:?}");
    }

    fn key(seed: u8) -> AuthorKey {
        AuthorKey([seed; 32])
    }

    #[test]
    fn counts_of_a_peer_are_shared_by_its_connections_and_go_with_the_last() {
        let traffic = TrafficByPeer::default();
        let one = traffic.counts(key(1));
        let two = traffic.counts(key(1));
        one.receive(3);
        two.receive(4);
        two.send(5);
        assert_eq!(traffic.read(key(1)), Some(PeerBytes { received: 7, sent: 5 }));
        drop(one);
        assert!(traffic.read(key(1)).is_some());
        drop(two);
        assert_eq!(traffic.read(key(1)), None);
        let _next = traffic.counts(key(1));
        assert_eq!(traffic.read(key(1)), Some(PeerBytes::default()), "the next begins anew");
    }

    #[test]
    fn counters_of_closed_connections_are_removed() {
        let traffic = TrafficByPeer::default();
        for seed in 0..100 {
            drop(traffic.counts(key(seed)));
        }
        let _held = traffic.counts(key(200));
        assert_eq!(traffic.0.lock().expect("nobody panics").len(), 1);
    }
}
