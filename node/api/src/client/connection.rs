//! A pool of connections to one node, opened on demand and reused.

use std::{
    io,
    pin::Pin,
    sync::{Mutex, PoisonError},
    task::{Context, Poll},
    time::Duration,
};

use hyper::{
    Request, Response,
    body::{Body, Bytes, Frame, Incoming, SizeHint},
    client::conn::http1::{self, SendRequest},
};
use hyper_util::rt::TokioIo;
use tokio::{
    net::{TcpStream, UnixStream, lookup_host},
    runtime::{self, Handle},
    sync::mpsc,
    task::JoinSet,
    time::Instant,
};

use super::batch::LINES_WAITING_MAX;
use super::error::{Attempt, ClientError};
use crate::NodeAddress;

/// Maximum number of idle connections. The oldest is closed first. Each connection serves one caller at a time.
pub(super) const IDLE_CONNECTIONS_MAX: usize = 8;

/// A connection that has been idle for longer is not reused. A node closes it after 60 s, and a request that crosses
/// that close is lost.
const IDLE_TIME_MAX: Duration = Duration::from_secs(30);

/// Timeout for opening a connection.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(10);
/// Time after which a name's next address is tried too (RFC 8305).
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);

pub(super) type Connection = SendRequest<RequestBody>;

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
    address: NodeAddress,
    /// Each with the time at which it became idle, and the runtime of its task. Only that runtime reuses it, because the
    /// task stalls while its runtime is not being driven.
    idle: Mutex<Vec<(Connection, Instant, runtime::Id)>>,
    #[cfg(feature = "tls")]
    pub(super) tls: Option<std::sync::Arc<super::tls::Tls>>,
}

impl Clone for Connections {
    fn clone(&self) -> Self {
        Self {
            address: self.address.clone(),
            idle: Mutex::default(),
            #[cfg(feature = "tls")]
            tls: self.tls.clone(),
        }
    }
}

impl Connections {
    pub(super) const fn new(address: NodeAddress) -> Self {
        Self {
            address,
            idle: Mutex::new(Vec::new()),
            #[cfg(feature = "tls")]
            tls: None,
        }
    }

    pub(super) const fn address(&self) -> &NodeAddress {
        &self.address
    }

    /// Sends a request over an idle connection or a new one. If the node has closed an idle connection and the request
    /// comes back unsent, the next connection is tried.
    pub(super) async fn send(
        &self,
        mut request: Request<RequestBody>,
    ) -> Result<(Response<Incoming>, Connection), ClientError> {
        while let Some(mut connection) = self.take_idle() {
            // If the caller has kept the runtime busy, the connection's task has not yet seen a close.
            tokio::task::yield_now().await;
            if connection.ready().await.is_err() {
                continue;
            }
            match connection.try_send_request(request).await {
                Ok(response) => return Ok((response, connection)),
                Err(mut error) => match error.take_message() {
                    Some(unsent) => request = unsent,
                    None => return Err(self.lost(error.into_error())),
                },
            }
        }
        let mut connection = self.open().await?;
        match connection.send_request(request).await {
            Ok(response) => Ok((response, connection)),
            Err(source) => Err(self.lost(source)),
        }
    }

    pub(super) async fn open(&self) -> Result<Connection, ClientError> {
        let opened = tokio::time::timeout(CONNECT_TIME_MAX, open(self)).await;
        opened
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
            .map_err(|error| ClientError::Unreachable(vec![Attempt { address: self.address.clone(), error }]))
    }

    /// Returns a connection to the pool. Its response must have been read to the end.
    pub(super) fn keep(&self, connection: Connection) {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        if !connection.is_closed() {
            idle.push((connection, Instant::now(), Handle::current().id()));
        }
        if idle.len() > IDLE_CONNECTIONS_MAX {
            idle.remove(0);
        }
    }

    pub(super) fn lost(&self, source: hyper::Error) -> ClientError {
        ClientError::Lost { address: self.address.clone(), source }
    }

    fn take_idle(&self) -> Option<Connection> {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        idle.retain(|(_, since, _)| since.elapsed() < IDLE_TIME_MAX);
        let current = Handle::current().id();
        let index = idle.iter().rposition(|(_, _, runtime)| *runtime == current)?;
        Some(idle.remove(index).0)
    }
}

async fn open(to: &Connections) -> io::Result<Connection> {
    match &to.address {
        NodeAddress::Unix(path) => shake_hands(UnixStream::connect(path).await?).await,
        NodeAddress::Http { host, port } => {
            let stream =
                first_to_connect(lookup_host((host.as_str(), *port)).await?.map(TcpStream::connect)).await?;
            stream.set_nodelay(true)?;
            #[cfg(feature = "tls")]
            if let Some(tls) = &to.tls {
                return shake_hands(tls.connect(host, stream).await?).await;
            }
            shake_hands(stream).await
        }
    }
}

/// Starts each attempt once the one before has failed or is slow. Slow ones go on.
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

async fn shake_hands<S>(stream: S) -> io::Result<Connection>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Send + Unpin + 'static,
{
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    // The task ends with the connection, which closes when its sender is dropped. Errors reach the caller that awaits
    // the response.
    tokio::spawn(connection);
    Ok(sender)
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
