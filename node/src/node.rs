//! A running node, and its shutdown. `builder` starts it.

mod builder;
pub(crate) mod config_check;
mod drain;
mod error;
mod seeds;

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use starling_crdt::base::id::AuthorKey;

use crate::config::{Config, ConfigFault, Explained};
use crate::driver::Inbox;
use crate::driver::handle::NodeHandle;
use crate::http::Http;
use crate::monitoring::logging::LogLevel;
use crate::network::NetworkHandle;
use crate::process::shutdown::{Shutdown, ShutdownTrigger};
use crate::process::systemd::Watchdog;
use crate::process::{Owner, systemd};
use crate::service::Service;
use crate::storage::store_lock::DirectoryLock;

pub use crate::storage::data_dir::{STORE_FILE, bytes_on_disk};
pub use builder::NodeBuilder;
pub use error::{StartError, StopError};

/// Timeout for the replica thread to exit. With one second for the network, shutdown stays within five.
const REPLICA_STOP_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum time for writing the sync record and the expiring entries during a shutdown.
const SYNC_RECORD_TIMEOUT: Duration = Duration::from_millis(500);

/// Maximum wait for listeners at startup. The node runs without those that do not come up.
const ADDRESSES_WAIT_MAX: Duration = Duration::from_secs(1);
/// Poll interval while waiting for listeners.
const ADDRESSES_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A running node. It must run on [`runtime`](crate::runtime), whose stacks fit long histories.
///
/// [`Embedded`](crate::Embedded) is simpler, and works under any tokio runtime.
pub struct Node {
    handle: NodeHandle,
    network: NetworkHandle,
    inbox: CloseInboxOnDrop,
    replica: JoinHandle<()>,
    http: Http,
    service: Service,
    /// Ends the service's watches and batches, also when the node is dropped.
    stop_service: ShutdownTrigger,
    drain_timeout: Duration,
    owner: Owner,
    _directory: DirectoryLock,
}

/// Closes the inbox when the node is dropped. The replica thread exits only after that, and dropping the runtime waits
/// for the task that joins the thread.
struct CloseInboxOnDrop(Arc<Inbox>);

impl Drop for CloseInboxOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl Node {
    /// Prepares a node with all of its settings. `starling up`, `starlingd` and [`Embedded`](crate::Embedded) start here.
    ///
    /// # Errors
    /// Every invalid setting.
    pub fn from_settings(settings: &Explained) -> Result<NodeBuilder, Vec<ConfigFault>> {
        let faults = settings.faults();
        if faults.is_empty() { Ok(Self::builder(settings.config.clone())) } else { Err(faults) }
    }

    /// Raises the process's open file limit and starts a node with its API socket. [`Node::run`] serves it.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn start(config: &Config) -> Result<Self, StartError> {
        Self::builder(config.clone()).raise_file_limit().start().await
    }

    /// The node's typed API, with full access.
    pub fn service(&self) -> Service {
        self.service.clone()
    }

    /// Lets the API read and change the log filter.
    #[must_use]
    pub fn with_log_level(self, level: LogLevel) -> Self {
        self.service.expose_log_level(level);
        self
    }

    /// Feeds systemd's watchdog (`WatchdogSec`) while the replica makes progress, until the node stops. Does nothing if
    /// the service has no watchdog.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    #[must_use]
    pub fn with_watchdog(self) -> Self {
        if let Some(watchdog) = Watchdog::from_environment() {
            let inbox = self.inbox.0.clone();
            let mut stopping = self.service.stopping();
            tokio::spawn(async move {
                tokio::select! {
                    () = watchdog.feed(|| inbox.replica_made_progress()) => {}
                    () = stopping.requested() => {}
                }
            });
        }
        self
    }

    /// Waits for the listeners, so that the first announcement has every address.
    async fn await_addresses(&self, wanted: usize) {
        let give_up = tokio::time::Instant::now() + ADDRESSES_WAIT_MAX;
        while self.listening().len() < wanted && tokio::time::Instant::now() < give_up {
            tokio::time::sleep(ADDRESSES_POLL_INTERVAL).await;
        }
    }

    /// The handle for sending requests to this node.
    pub fn handle(&self) -> &NodeHandle {
        &self.handle
    }

    /// The node's key.
    pub fn key(&self) -> AuthorKey {
        self.handle.key()
    }

    /// The current libp2p listen addresses, with loopback addresses last.
    pub fn listening(&self) -> Vec<String> {
        self.handle.listening()
    }

    /// The API's TCP address, if there is one.
    pub fn http_address(&self) -> Option<std::net::SocketAddr> {
        self.http.tcp_address()
    }

    /// Serves until shutdown is requested. Then sends a leave announcement and closes everything, within five seconds
    /// plus the [`drain_timeout`](crate::config::Config::drain_timeout).
    ///
    /// # Errors
    /// See [`StopError`].
    pub async fn run(self, mut shutdown: Shutdown) -> Result<(), StopError> {
        let metrics = self.handle.metrics().clone();
        let service = self.service.clone();
        let mut serving = tokio::spawn(self.http.run(self.service, metrics, shutdown.clone()));
        let mut replica = tokio::task::spawn_blocking(move || self.replica.join());
        let end = wait_for_stop(&mut shutdown, &mut serving, &mut replica, self.network.ended()).await;
        self.stop_service.request();
        if let StopCause::Replica | StopCause::Network = end {
            if end == StopCause::Network {
                tracing::error!(event = "network_failed", "the network task stopped after an internal error");
            } else {
                tracing::error!(event = "replica_failed", "the replica stopped after an internal error");
            }
            serving.abort();
            self.inbox.0.close();
            if end == StopCause::Network {
                // The replica is healthy, so let it finish its queued inputs.
                tokio::time::timeout(REPLICA_STOP_TIMEOUT, &mut replica).await.ok();
            }
            self.inbox.0.fail_waiting();
            self.network.shutdown().await;
            return Err(StopError::Died);
        }
        tracing::info!(event = "stopping", "stopping");
        if !self.drain_timeout.is_zero() {
            systemd::notify_draining(self.owner, self.drain_timeout);
        }
        let drain_deadline = tokio::time::Instant::now() + self.drain_timeout;
        // Finish requests in progress, then let the replica announce its departure, then close the network.
        let served = match end {
            StopCause::Requested => (&mut serving).await.is_ok(),
            end => matches!(end, StopCause::ApiFinished),
        };
        if !served {
            tracing::error!(event = "http_failed", "the API server stopped after an internal error");
        }
        let drained = drain::drain(&self.handle, drain_deadline, &mut shutdown).await;
        drain::log_overdue(self.handle.reader());
        // The record names the last commit, so it is written while the replica still has the store open.
        let saving = async { tokio::join!(service.save_sync_record(), service.save_entries()) };
        tokio::time::timeout(SYNC_RECORD_TIMEOUT, saving).await.ok();
        self.inbox.0.close();
        let ended = match tokio::time::timeout(REPLICA_STOP_TIMEOUT, replica).await {
            Ok(Ok(Ok(()))) => Ok(()),
            Ok(_) => {
                tracing::error!(event = "replica_failed", "the replica stopped after an internal error");
                Err(StopError::Died)
            }
            Err(_) => {
                tracing::error!(
                    event = "replica_stuck",
                    "the replica did not stop in time; the disk may be stalled"
                );
                Err(StopError::Died)
            }
        };
        self.network.shutdown().await;
        tracing::info!(event = "stopped", "stopped");
        if served { ended.and(drained) } else { Err(StopError::Died) }
    }
}

/// The event that started the shutdown.
#[derive(Debug, PartialEq, Eq)]
enum StopCause {
    /// Shutdown was requested.
    Requested,
    /// The API stopped cleanly after a shutdown request, and this task saw that first.
    ApiFinished,
    /// The API stopped unexpectedly. A node without its API should restart.
    ApiFailed,
    /// The replica thread exited.
    Replica,
    /// The network task exited. A node without its network should restart.
    Network,
}

/// Waits for a shutdown request or for a component to stop. A requested stop is not a failure.
async fn wait_for_stop<A, R>(
    shutdown: &mut Shutdown,
    serving: &mut tokio::task::JoinHandle<A>,
    replica: &mut tokio::task::JoinHandle<R>,
    network: impl Future<Output = ()>,
) -> StopCause {
    tokio::select! {
        biased;
        () = shutdown.requested() => StopCause::Requested,
        served = serving => {
            if served.is_ok() && shutdown.is_requested() { StopCause::ApiFinished } else { StopCause::ApiFailed }
        }
        _ = replica => StopCause::Replica,
        () = network => StopCause::Network,
    }
}

#[cfg(test)]
mod tests;
