//! The accept loop, with connection limits, timeouts and graceful shutdown.

use std::{io, pin::pin, sync::Arc};

use axum::Router;
use futures::{
    FutureExt as _,
    future::{self, BoxFuture},
};
use hyper::{Request, body::Incoming, server::conn::http1};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, UnixListener},
    sync::Semaphore,
    task::JoinSet,
    time::{sleep, timeout},
};
use tower::util::MapRequest;

use super::{
    guard::Connection,
    limits::{
        ACCEPT_PAUSE, CONNECTIONS_MAX, EXCESS_CONNECTION_TIME_MAX, EXCESS_CONNECTIONS_MAX,
        HANDSHAKE_TIME_MAX, HEADER_TIME_MAX, STOP_TIME_MAX,
    },
    tokens::LatestCaller,
};
use crate::process::shutdown::Shutdown;

/// Completes an accepted connection. It runs in the connection's task, so that a slow client does not delay others.
pub(super) type Handshake<S> = BoxFuture<'static, io::Result<S>>;

/// One kind of listener.
pub(super) trait Listener {
    type Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static;

    fn accept(&self) -> impl Future<Output = io::Result<Handshake<Self::Stream>>> + Send;
}

impl Listener for UnixListener {
    type Stream = tokio::net::UnixStream;

    async fn accept(&self) -> io::Result<Handshake<Self::Stream>> {
        Self::accept(self).await.map(|(stream, _)| future::ok(stream).boxed())
    }
}

impl Listener for TcpListener {
    type Stream = tokio::net::TcpStream;

    async fn accept(&self) -> io::Result<Handshake<Self::Stream>> {
        let (stream, _) = Self::accept(self).await?;
        // A response is a single write, so Nagle's algorithm would only delay it.
        stream.set_nodelay(true)?;
        Ok(future::ok(stream).boxed())
    }
}

/// Serves until shutdown is requested, then gives requests in progress a grace period. A connection above the limit
/// gets one request, which the guard rejects unless it is for health or metrics.
pub(super) async fn serve<L: Listener>(listener: &L, router: Router, mut shutdown: Shutdown) {
    let connection_slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let excess = Arc::new(Semaphore::new(EXCESS_CONNECTIONS_MAX));
    // Otherwise axum builds a route's handler and layers again for each request.
    let router = router.with_state(());
    // By hyper's default, a client that half-closes its connection counts as disconnected. Its request is dropped, so
    // its write may or may not be applied.
    let mut protocol = http1::Builder::new();
    protocol.timer(TokioTimer::new()).header_read_timeout(HEADER_TIME_MAX);
    let mut one_request = protocol.clone();
    one_request.keep_alive(false);
    let mut tasks = JoinSet::new();
    loop {
        let next = async {
            // Acquire the permit before accepting: cancellation during this wait must not drop an accepted client.
            let excess_slot = excess.clone().acquire_owned().await;
            (listener.accept().await, excess_slot)
        };
        let (accepted, excess_slot) = tokio::select! {
            () = shutdown.requested() => break,
            next = next => next,
            Some(_) = tasks.join_next(), if !tasks.is_empty() => continue,
        };
        match accepted {
            Ok(stream) => {
                if let Ok(slot) = connection_slots.clone().try_acquire_owned() {
                    let connection =
                        connection(protocol.clone(), stream, (router.clone(), false), shutdown.clone());
                    tasks.spawn(async move {
                        connection.await;
                        drop(slot);
                    });
                } else {
                    let connection =
                        connection(one_request.clone(), stream, (router.clone(), true), shutdown.clone());
                    tasks.spawn(async move {
                        // A client that has sent no request by then gets no response.
                        timeout(EXCESS_CONNECTION_TIME_MAX, connection).await.ok();
                        drop(excess_slot);
                    });
                }
            }
            Err(error) if is_about_the_client(&error) => {}
            Err(error) => {
                tracing::warn!(event = "api_accept_failed", %error, "cannot accept an API connection");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    finish(tasks).await;
}

/// Waits for open connections to finish, up to the grace period.
async fn finish(mut tasks: JoinSet<()>) {
    let all_ended = async { while tasks.join_next().await.is_some() {} };
    if timeout(STOP_TIME_MAX, all_ended).await.is_err() {
        tracing::warn!(
            event = "api_connections_cut",
            count = tasks.len(),
            "closed API connections that did not finish in time"
        );
    }
}

fn is_about_the_client(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset | io::ErrorKind::NotConnected
    )
}

async fn connection<S>(
    protocol: http1::Builder,
    handshake: Handshake<S>,
    (router, is_excess): (Router, bool),
    mut shutdown: Shutdown,
) where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let stream = match timeout(HANDSHAKE_TIME_MAX, handshake).await.unwrap_or_else(|late| Err(late.into())) {
        Ok(stream) => stream,
        Err(error) => {
            tracing::debug!(event = "api_connection_ended", %error, "TLS handshake failed");
            return;
        }
    };
    // Authentication records each request's caller here. The connection is closed shortly after the latest caller's
    // token expires or is revoked, even if the client has stopped sending or reading.
    let caller = LatestCaller::none();
    let for_requests = Connection { is_excess, caller: caller.clone() };
    let router = MapRequest::new(router, move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(for_requests.clone());
        request
    });
    let mut connection =
        pin!(protocol.serve_connection(TokioIo::new(stream), TowerToHyperService::new(router)));
    let outcome = tokio::select! {
        outcome = connection.as_mut() => outcome,
        () = caller.lapsed() => Ok(()),
        () = shutdown.requested() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = outcome {
        // Clients often break connections, so log this only for debugging.
        tracing::debug!(event = "api_connection_ended", %error, "an API connection ended early");
    }
}
