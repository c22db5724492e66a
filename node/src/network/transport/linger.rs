//! Keeps a one-way stream open until the peer has accepted it.
//!
//! A stream's first message is sent together with its protocol name. Kademlia registrations and identify pushes expect
//! no response, so libp2p drops their streams immediately. Without this module, the peer could not confirm the protocol
//! on the dropped stream, and would discard the message.

use std::time::Duration;

use futures::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, sink};
use tokio::runtime::Handle;
use tokio::time::timeout;

const TIME_MAX: Duration = Duration::from_secs(5);
/// Larger than any protocol confirmation.
const BYTES_MAX: u64 = 256;

/// Closes a stream in the background. Until then it counts against its connection's limit on streams.
pub(crate) fn linger(mut stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) {
    let drain = async move {
        stream.close().await?;
        copy(stream.take(BYTES_MAX), &mut sink()).await
    };
    if let Ok(runtime) = Handle::try_current() {
        runtime.spawn(async { timeout(TIME_MAX, drain).await });
    }
}
