//! Stream multiplexing with Yamux, using short frames and a short write buffer to limit head-of-line blocking.
//!
//! Noise buffers about 200 KiB before it makes a writer wait. A confirmation or ping would queue behind all of it, for
//! 25 s at 64 kbit/s. With a short buffer the backlog stays in Yamux, where streams take turns by frame.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::{AsyncRead, AsyncWrite};
use libp2p::core::muxing::{StreamMuxer, StreamMuxerEvent};
use libp2p::core::upgrade::{InboundConnectionUpgrade, OutboundConnectionUpgrade, UpgradeInfo};
use libp2p::yamux;

use crate::network::limits::{STREAMS_MAX, UNFLUSHED_BYTES_MAX};

#[derive(Clone)]
pub(crate) struct Multiplexer(yamux::Config);

impl Multiplexer {
    pub(crate) fn new() -> Self {
        let mut config = yamux::Config::default();
        config.set_max_num_streams(STREAMS_MAX);
        Self(config)
    }
}

impl UpgradeInfo for Multiplexer {
    type Info = <yamux::Config as UpgradeInfo>::Info;
    type InfoIter = <yamux::Config as UpgradeInfo>::InfoIter;

    fn protocol_info(&self) -> Self::InfoIter {
        self.0.protocol_info()
    }
}

impl<C: AsyncRead + AsyncWrite + Send + Unpin + 'static> InboundConnectionUpgrade<C> for Multiplexer {
    type Output = yamux::Muxer<Flushing<C>>;
    type Error = io::Error;
    type Future = <yamux::Config as InboundConnectionUpgrade<Flushing<C>>>::Future;

    fn upgrade_inbound(self, inner: C, info: Self::Info) -> Self::Future {
        self.0.upgrade_inbound(Flushing::new(inner), info)
    }
}

impl<C: AsyncRead + AsyncWrite + Send + Unpin + 'static> OutboundConnectionUpgrade<C> for Multiplexer {
    type Output = yamux::Muxer<Flushing<C>>;
    type Error = io::Error;
    type Future = <yamux::Config as OutboundConnectionUpgrade<Flushing<C>>>::Future;

    fn upgrade_outbound(self, inner: C, info: Self::Info) -> Self::Future {
        self.0.upgrade_outbound(Flushing::new(inner), info)
    }
}

/// A connection whose streams write short frames.
pub(crate) struct ShortFrames<M>(pub(crate) M);

impl<M: StreamMuxer<Substream: Unpin> + Unpin> StreamMuxer for ShortFrames<M> {
    type Substream = Flushing<M::Substream>;
    type Error = M::Error;

    fn poll_inbound(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Result<Self::Substream, M::Error>> {
        Pin::new(&mut self.0).poll_inbound(context).map_ok(Flushing::new)
    }

    fn poll_outbound(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Result<Self::Substream, M::Error>> {
        Pin::new(&mut self.0).poll_outbound(context).map_ok(Flushing::new)
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<(), M::Error>> {
        Pin::new(&mut self.0).poll_close(context)
    }

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<StreamMuxerEvent, M::Error>> {
        Pin::new(&mut self.0).poll(context)
    }
}

/// A stream that accepts no more than [`UNFLUSHED_BYTES_MAX`] between flushes.
pub(crate) struct Flushing<C> {
    inner: C,
    unflushed: usize,
}

impl<C> Flushing<C> {
    fn new(inner: C) -> Self {
        Self { inner, unflushed: 0 }
    }
}

impl<C: AsyncRead + Unpin> AsyncRead for Flushing<C> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_read(context, buffer)
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for Flushing<C> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.unflushed == UNFLUSHED_BYTES_MAX {
            ready!(self.as_mut().poll_flush(context))?;
        }
        let length = bytes.len().min(UNFLUSHED_BYTES_MAX - self.unflushed);
        let written = ready!(Pin::new(&mut self.inner).poll_write(context, &bytes[..length]))?;
        self.unflushed += written;
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.inner).poll_flush(context))?;
        self.unflushed = 0;
        Poll::Ready(Ok(()))
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_close(context)
    }
}

#[cfg(test)]
mod tests {
    use futures::io::BufWriter;
    use futures::{AsyncWriteExt as _, FutureExt as _};

    use super::*;

    #[test]
    fn a_large_write_is_whole_and_leaves_little_in_the_buffer() {
        let bytes = Vec::from_iter((0..=u8::MAX).cycle().take(10 * UNFLUSHED_BYTES_MAX + 5));
        let mut stream = Flushing::new(BufWriter::with_capacity(1 << 20, Vec::new()));
        stream.write_all(&bytes).now_or_never().unwrap().unwrap();
        assert_eq!(stream.inner.buffer().len(), 5);
        stream.flush().now_or_never().unwrap().unwrap();
        assert_eq!(stream.inner.into_inner(), bytes);
    }
}
