//! The connections to one node: `hyper-util`'s pool, with a connector for Unix sockets, TCP and TLS.
//!
//! The pool moves a request to another connection only if no byte of it was written. Connections run on the background
//! runtime, because a caller's runtime may be idle or gone when another caller reuses them.

use std::{
    error::Error,
    fmt, io,
    pin::Pin,
    sync::OnceLock,
    task::{Context, Poll},
    time::Duration,
};

use hyper::{
    Request, Response, Uri,
    body::{Body, Bytes, Frame, Incoming, SizeHint},
    http::uri::{Authority, Scheme},
};
use hyper_util::{
    client::legacy::{
        self,
        connect::{Connected, Connection},
    },
    rt::{TokioExecutor, TokioIo},
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpStream, UnixStream, lookup_host},
    sync::mpsc,
    task::{AbortHandle, JoinSet},
};

use super::batch::LINES_WAITING_MAX;
use super::error::{Attempt, ClientError, HandshakeError};
use crate::NodeAddress;
use crate::typed::background;

/// Maximum number of idle connections. Further ones are closed. Each connection serves one caller at a time.
const IDLE_CONNECTIONS_MAX: usize = 8;

/// A connection that has been idle for longer is not reused. A node closes it after 60 s, and a request that crosses
/// that close is lost. The pool checks the age when it takes a connection, so it needs no timer.
const IDLE_TIME_MAX: Duration = Duration::from_secs(30);

/// Timeout for opening a connection.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(10);
/// Time after which a name's next address is tried too (RFC 8305).
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);

type Pool = legacy::Client<Connector, RequestBody>;

/// A request body: either complete, or a stream of lines.
pub(super) enum RequestBody {
    Whole(Option<Bytes>),
    Lines(mpsc::Receiver<Bytes>),
}

impl RequestBody {
    pub(super) const fn empty() -> Self {
        Self::Whole(None)
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        match self.get_mut() {
            Self::Whole(bytes) => Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes)))),
            Self::Lines(lines) => {
                let mut waiting = Vec::new();
                lines.poll_recv_many(context, &mut waiting, LINES_WAITING_MAX).map(|_| match waiting.len() {
                    0 => None,
                    1 => waiting.pop().map(|line| Ok(Frame::data(line))),
                    _ => Some(Ok(Frame::data(waiting.concat().into()))),
                })
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Whole(None))
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Whole(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64)),
            Self::Lines(_) => SizeHint::default(),
        }
    }
}

/// The connections of one client.
pub(super) struct Connections {
    pub(super) connector: Connector,
    /// Created by the first request.
    pool: OnceLock<Box<Pool>>,
}

impl Clone for Connections {
    fn clone(&self) -> Self {
        Self { connector: self.connector.clone(), pool: OnceLock::new() }
    }
}

impl Connections {
    pub(super) const fn new(address: NodeAddress) -> Self {
        let connector = Connector {
            address,
            #[cfg(feature = "tls")]
            tls: None,
        };
        Self { connector, pool: OnceLock::new() }
    }

    pub(super) const fn address(&self) -> &NodeAddress {
        &self.connector.address
    }

    /// Sends a request over an idle connection or a new one. The connection returns to the pool once the response has
    /// been read to the end, and closes if the response is dropped before it has arrived in full.
    pub(super) async fn send(
        &self,
        mut request: Request<RequestBody>,
    ) -> Result<Response<Incoming>, ClientError> {
        *request.uri_mut() = absolute(request.uri())?;
        let response = self.pool().request(request);
        let task = background::spawn(async {
            // The runtime polls its sockets before it resumes this task. The pool then knows of every connection that
            // the node closed before this call, and does not lose the request on one.
            tokio::task::yield_now().await;
            response.await
        });
        let _abort = AbortOnDrop(task.abort_handle());
        let outcome = task.await.expect("a request does not panic, and its runtime outlives the caller");
        outcome.map_err(|error| match error.is_connect() {
            true => self.unreachable(&error),
            false => self.lost(SendError(error)),
        })
    }

    pub(super) fn lost(&self, source: impl Error + Send + Sync + 'static) -> ClientError {
        ClientError::Lost { address: self.address().clone(), source: source.into() }
    }

    fn unreachable(&self, error: &legacy::Error) -> ClientError {
        let cause = error.source().and_then(|cause| cause.downcast_ref());
        let error = cause.map_or_else(|| io::Error::other(error.to_string()), copy_of);
        ClientError::Unreachable(vec![Attempt { address: self.address().clone(), error }])
    }

    fn pool(&self) -> &Pool {
        self.pool.get_or_init(|| {
            let pool = legacy::Client::builder(TokioExecutor::new())
                .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
                .pool_idle_timeout(IDLE_TIME_MAX)
                .build(self.connector.clone());
            Box::new(pool)
        })
    }
}

/// Adds the origin that the pool requires as its key. It is never sent: the request line has only the path and query,
/// and each request has its own `Host` header.
fn absolute(target: &Uri) -> Result<Uri, ClientError> {
    let mut parts = target.clone().into_parts();
    parts.scheme = Some(Scheme::HTTP);
    parts.authority = Some(Authority::from_static("node"));
    Uri::from_parts(parts).map_err(|error| ClientError::BadRequest(error.to_string()))
}

/// Copies a connector's error, of which the pool gives only a reference.
fn copy_of(error: &io::Error) -> io::Error {
    if let Some(code) = error.raw_os_error() {
        return io::Error::from_raw_os_error(code);
    }
    match error.get_ref().and_then(|inner| inner.downcast_ref::<HandshakeError>()) {
        Some(handshake) => io::Error::new(error.kind(), handshake.clone()),
        None => io::Error::new(error.kind(), error.to_string()),
    }
}

/// Cancels a request when its caller is cancelled or times out.
struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The pool's error without its own message, which is only "client error (SendRequest)".
#[derive(Debug)]
struct SendError(legacy::Error);

impl fmt::Display for SendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self.0.source().unwrap_or(&self.0), f)
    }
}

impl Error for SendError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.0.source()?.source()
    }
}

/// Opens connections to one node.
#[derive(Clone)]
pub(super) struct Connector {
    address: NodeAddress,
    #[cfg(feature = "tls")]
    pub(super) tls: Option<super::tls::Tls>,
}

impl Connector {
    async fn open(self) -> io::Result<Box<dyn Stream>> {
        match &self.address {
            NodeAddress::Unix(path) => Ok(Box::new(UnixStream::connect(path).await?)),
            NodeAddress::Http { host, port } => {
                let stream =
                    first_to_connect(lookup_host((host.as_str(), *port)).await?.map(TcpStream::connect))
                        .await?;
                stream.set_nodelay(true)?;
                #[cfg(feature = "tls")]
                if let Some(tls) = &self.tls {
                    return Ok(Box::new(tls.connect(host, stream).await?));
                }
                Ok(Box::new(stream))
            }
        }
    }
}

impl tower::Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Stream>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let opened = tokio::time::timeout(CONNECT_TIME_MAX, self.clone().open());
        Box::pin(async { opened.await.map_err(|_| io::ErrorKind::TimedOut)?.map(TokioIo::new) })
    }
}

/// A Unix, TCP or TLS stream.
pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

impl Connection for Box<dyn Stream> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

/// Starts each attempt once the one before has failed or is slow. Slow ones go on.
///
/// `hyper-util`'s connector races only IPv6 against IPv4. Within a family, a silent address would use up its whole share
/// of the timeout.
async fn first_to_connect<S: Send + 'static>(
    attempts: impl Iterator<Item = impl Future<Output = io::Result<S>> + Send + 'static>,
) -> io::Result<S> {
    let mut attempts = attempts.fuse();
    let mut running = JoinSet::new();
    let mut failure = io::Error::other("the name has no address");
    loop {
        if let Some(attempt) = attempts.next() {
            running.spawn(attempt);
        }
        let Ok(ended) = tokio::time::timeout(NEXT_ADDRESS_DELAY, running.join_next()).await else { continue };
        match ended.transpose()? {
            Some(Ok(stream)) => return Ok(stream),
            Some(Err(error)) => failure = error,
            None => return Err(failure),
        }
    }
}

#[cfg(test)]
#[tokio::test]
async fn a_silent_or_refusing_address_gives_way_to_the_next() {
    let attempt = |host| async move {
        match host {
            "silent" => std::future::pending().await,
            "refusing" => Err(io::ErrorKind::ConnectionRefused.into()),
            _ => Ok(host),
        }
    };
    assert_eq!(
        first_to_connect(["silent", "refusing", "good"].into_iter().map(attempt)).await.ok(),
        Some("good")
    );
    let refused = first_to_connect(["refusing"; 2].into_iter().map(attempt)).await;
    assert_eq!(refused.map_err(|error| error.kind()), Err(io::ErrorKind::ConnectionRefused));
}
