//! The HTTP API, on a Unix socket and optionally on TCP. No other module uses axum.
//!
//! Every error response is a problem document with a stable code. No client input causes a panic or unbounded memory
//! use. Requests in progress get a grace period at shutdown. The meaning of requests is implemented in
//! [`crate::service`].

mod answer;
mod batch;
mod charter;
mod cors;
mod documents;
mod exposure;
mod guard;
mod input;
mod limits;
mod listen;
mod maintenance;
mod openapi;
mod past;
mod peers;
mod routes;
mod serve;
mod spaces;
mod status;
mod targets;
mod tokens;
mod transactions;
mod undo;
mod watch;
mod writes;

use std::{io, net::SocketAddr, sync::Arc};

use axum::{Extension, Router, http::Uri, middleware};
use starling_api::{Code, Problem, route};
use tokio::net::TcpListener;

pub(crate) use exposure::Exposure;
pub use listen::ListenError;
use tokens::WithoutToken;

use crate::config::{Config, Origins};
use crate::driver::handle::NodeHandle;
use crate::monitoring::metrics::Metrics;
use crate::process::Owner;
use crate::process::clock::Clock;
use crate::process::shutdown::Shutdown;
pub use crate::service::verified;
use crate::service::{Host, Service, ServiceError, refused};

/// The router of each listener.
struct Routers {
    unix: Router,
    tcp: Router,
    monitoring: Router,
    /// The service of the callers on the first two.
    service: Option<Service>,
}

/// The API's listeners, bound but not yet served. Connections wait in the backlog until then.
pub struct Http {
    unix: Option<listen::OwnSocket>,
    tcp: Option<TcpListener>,
    exposure: Exposure,
    origins: Origins,
    monitoring: Option<TcpListener>,
    config: Config,
    owner: Owner,
}

impl Http {
    /// Binds the configured listeners.
    ///
    /// # Errors
    /// [`ListenError`] if a listener cannot be bound.
    pub async fn bind(config: &Config) -> Result<Self, ListenError> {
        let mut http = Self::bind_tcp(config, Owner::Node).await?;
        http.bind_socket().await?;
        Ok(http)
    }

    /// Opens the TCP listeners. Changes nothing on disk.
    pub(crate) async fn bind_tcp(config: &Config, owner: Owner) -> Result<Self, ListenError> {
        let mut http = Self {
            unix: None,
            tcp: None,
            monitoring: None,
            exposure: Exposure::Loopback,
            origins: Origins::default(),
            config: config.clone(),
            owner,
        };
        if let Some(configured) = config.http {
            let address = configured.socket_addr();
            http.exposure = Exposure::of(config)
                .map_err(|(_, message)| ListenError::Tcp { address, source: io::Error::other(message) })?;
            http.origins = config.allow_origin.clone().unwrap_or_default();
            http.tcp = Some(listen::tcp(address).await?);
        }
        if let Some(address) = config.metrics_listen {
            let failed = |source| ListenError::Tcp { address, source };
            let listener = TcpListener::bind(address).await.map_err(failed)?;
            let address = listener.local_addr().map_err(failed)?;
            tracing::info!(event = "metrics_listening", %address, "serving metrics and health checks");
            http.monitoring = Some(listener);
        }
        Ok(http)
    }

    pub(crate) async fn bind_socket(&mut self) -> Result<(), ListenError> {
        let config = &self.config;
        let group = config.api_socket_group.as_deref();
        if let Some(group) = group.filter(|_| config.api_socket.parent() == Some(&config.data_dir)) {
            listen::allow_group_traversal(&config.data_dir, group)?;
        }
        self.unix = Some(listen::unix(&config.api_socket, group).await?);
        Ok(())
    }

    /// The bound TCP address. If port 0 was configured, it has the port that the system chose.
    #[must_use]
    pub fn tcp_address(&self) -> Option<SocketAddr> {
        self.tcp.as_ref().and_then(|listener| listener.local_addr().ok())
    }

    /// Serves the node until shutdown is requested and requests in progress have ended.
    pub async fn serve(self, handle: NodeHandle, metrics: Metrics, clock: Clock, shutdown: Shutdown) {
        let service = Service::new(
            handle,
            Host::new(
                &self.config,
                crate::config::memory_budget::MemoryBudget::new(None, self.config.documents_memory),
                crate::storage::sync_record::SyncRecord::default(),
                metrics.clone(),
                clock,
                shutdown.clone(),
            ),
        );
        self.run(service, metrics, shutdown).await;
    }

    /// Serves a service, and runs its warning monitor, until both are stopped.
    pub(crate) async fn run(self, service: Service, metrics: Metrics, shutdown: Shutdown) {
        let routes = Routers {
            unix: routes::routes(),
            tcp: routes::routes(),
            monitoring: routes::monitoring().layer(Extension(service.read_only())),
            service: Some(service.clone()),
        };
        tokio::join!(service.monitor(), self.serve_routes(routes, metrics, shutdown));
    }

    /// Serves routes until shutdown is requested and requests in progress have ended.
    async fn serve_routes(self, routes: Routers, metrics: Metrics, shutdown: Shutdown) {
        if let Exposure::Tls(certificate) = &self.exposure {
            metrics.set_certificate(certificate.status());
        }
        // Each listener has its own limits, so that TCP clients cannot lock the operator out of the socket.
        let guard = |service, without_token| guard::Guard::new(metrics.clone(), service, without_token);
        let on_unix = guarded(routes.unix, guard(routes.service.clone(), WithoutToken::Everything));
        let unix = async {
            if let Some(socket) = &self.unix {
                serve::serve(&socket.listener, on_unix, shutdown.clone()).await;
            }
        };
        let mut tcp_guard = guard(routes.service, self.exposure.serves());
        tcp_guard.rejects_cross_origin = matches!(self.exposure, Exposure::LoopbackWithoutToken);
        let origins = if tcp_guard.rejects_cross_origin { &Origins::default() } else { &self.origins };
        let on_tcp = cors::allow(guarded(routes.tcp, tcp_guard), origins);
        let tcp = self.serve_tcp(on_tcp, &metrics, shutdown.clone());
        let monitoring = async {
            if let Some(listener) = &self.monitoring {
                let routes = guarded(routes.monitoring, guard(None, WithoutToken::Everything));
                serve::serve(listener, routes, shutdown.clone()).await;
            }
        };
        tokio::join!(unix, tcp, monitoring);
    }

    async fn serve_tcp(&self, routes: Router, metrics: &Metrics, shutdown: Shutdown) {
        let Some(listener) = &self.tcp else { return };
        if !matches!(self.exposure, Exposure::LoopbackWithoutToken) {
            listen::close_stalled_connections(listener);
        }
        match &self.exposure {
            Exposure::LoopbackWithoutToken | Exposure::Loopback | Exposure::BehindProxy => {
                serve::serve(listener, routes, shutdown).await
            }
            Exposure::Tls(certificate) => {
                let listener = exposure::TlsListener(listener, certificate);
                tokio::select! {
                    () = serve::serve(&listener, routes, shutdown) => {}
                    () = certificate.keep_current(metrics, self.owner) => {}
                }
            }
        }
    }
}

/// Checks that the group exists on this host.
///
/// # Errors
/// A message if it does not.
pub(crate) fn socket_group_exists(group: &str) -> Result<(), String> {
    listen::group_fault(group).map_or(Ok(()), Err)
}

/// Adds the common middleware, and problem responses for unknown paths and methods.
fn guarded(routes: Router, guard: guard::Guard) -> Router {
    routes
        .fallback(|uri: Uri| async move { no_route(uri.path()) })
        .method_not_allowed_fallback(|| async {
            refused(Code::MethodNotAllowed, "the route exists, but not for this method")
        })
        .layer(middleware::from_fn_with_state(Arc::new(guard), guard::handle))
}

fn no_route(path: &str) -> ServiceError {
    // A path that ends where the document name should begin has an empty name; the route itself is valid.
    if route::ALL.iter().any(|pattern| lacks_name(pattern, path)) {
        return Problem::new(Code::BadDocumentName, "the document's name is empty")
            .with_hint("give a document name; check for an unset shell variable")
            .into();
    }
    refused(Code::UnknownRoute, "nothing is served at this path")
}

/// Returns true if `path` matches a document route's pattern but has an empty name.
fn lacks_name(pattern: &str, path: &str) -> bool {
    let Some(before_name) = pattern.strip_suffix("{*name}") else { return false };
    let fits = |(asked, part): (&str, &str)| asked == part || part.starts_with('{') && !asked.is_empty();
    before_name.split('/').count() == path.split('/').count()
        && path.split('/').zip(before_name.split('/')).all(fits)
}

#[cfg(test)]
mod tests;
