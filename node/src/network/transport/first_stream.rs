//! Accepts an inbound connection only once its dialler uses it.
//!
//! A dial races all of a peer's addresses and drops the losers, which the listener may have authenticated before the
//! winner. There a loser would take one of the peer's places and its first messages, and its end would look like a
//! restart of the peer. Only the winner opens a stream.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use libp2p::core::muxing::{
    StreamMuxer, StreamMuxerBox, StreamMuxerEvent, StreamMuxerExt as _, SubstreamBox,
};

/// Time after which an open connection is accepted without a stream, for a client that only listens. A node opens
/// streams at once, so its winner is accepted before a loser whose close was lost.
const FIRST_STREAM_TIMEOUT: Duration = Duration::from_secs(2);

/// Waits for the first inbound stream. Fails if the connection closes before it.
pub(super) async fn once_used(mut inner: StreamMuxerBox) -> io::Result<StreamMuxerBox> {
    let first = poll_fn(|context| inner.poll_inbound_unpin(context));
    let first = tokio::time::timeout(FIRST_STREAM_TIMEOUT, first).await.ok().transpose()?;
    Ok(StreamMuxerBox::new(Peeked { inner, first }))
}

/// A connection whose first inbound stream has been taken already.
struct Peeked {
    inner: StreamMuxerBox,
    first: Option<SubstreamBox>,
}

impl StreamMuxer for Peeked {
    type Substream = SubstreamBox;
    type Error = io::Error;

    fn poll_inbound(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<SubstreamBox>> {
        match self.first.take() {
            Some(first) => Poll::Ready(Ok(first)),
            None => self.inner.poll_inbound_unpin(context),
        }
    }

    fn poll_outbound(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<SubstreamBox>> {
        self.inner.poll_outbound_unpin(context)
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.inner.poll_close_unpin(context)
    }

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<StreamMuxerEvent>> {
        self.inner.poll_unpin(context)
    }
}
