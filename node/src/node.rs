//! Node startup and shutdown: assembles the identity, store, replica, network and HTTP server.

pub(crate) mod config_check;
mod drain;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use starling_crdt::address::Address;
use starling_crdt::charter::{Label, Ticket, TicketError};
use starling_crdt::id::{AuthorKey, StoreId};
use starling_crdt::identity::Identity;
use starling_crdt::replica::{Command, Options, Replica};
use starling_crdt::store::StoreError;
use starling_crdt::view::Reader;
use starling_store::{OpenError, StoreOptions};
use tokio::signal::unix::{SignalKind, signal};
use zeroize::Zeroizing;

use crate::bootstrap::Secrets;
use crate::config::memory_budget::MemoryBudget;
use crate::config::{ByteSize, Config, ConfigFault, Explained, Extras};
use crate::driver::handle::{AskError, NodeHandle};
use crate::driver::{self, Inbox, Intake, Outlet, Screening, Shared, TimedStore};
use crate::http::{Http, ListenError};
use crate::monitoring::logging::LogLevel;
use crate::monitoring::metrics::Metrics;
use crate::network::{self, Link, NetworkConfig, NetworkError, NetworkHandle, Patience};
use crate::process::Owner;
use crate::process::clock::Clock;
use crate::process::runtime::raise_open_file_limit;
use crate::process::shutdown::{self, Shutdown, ShutdownTrigger};
use crate::process::systemd::{self, Watchdog};
use crate::service::{Host, Service};
use crate::storage::identity::{self, IdentityError};
use crate::storage::store_lock::{self, DirectoryLock};
use crate::storage::sync_record::SyncRecord;

pub use crate::storage::data_dir::{STORE_FILE, bytes_on_disk};

/// Timeout for the replica thread to exit. With one second for the network, shutdown stays within five.
const REPLICA_STOP_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum time for writing the sync record and the expiring entries during a shutdown.
const SYNC_RECORD_TIMEOUT: Duration = Duration::from_millis(500);

/// Maximum wait for listeners at startup. The node runs without those that do not come up.
const ADDRESSES_WAIT_MAX: Duration = Duration::from_secs(1);
/// Poll interval while waiting for listeners.
const ADDRESSES_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Error from starting a node. Nothing is left running.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory cannot be created.
    #[error("cannot create the data directory {path}: {source}; choose another with --data-dir", path = .path.display())]
    DataDir {
        /// The directory.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The identity file cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The store cannot be opened.
    #[error(transparent)]
    Store(#[from] OpenError),
    /// The store's contents cannot be read.
    #[error("cannot read part of the store: {0}")]
    Unreadable(#[from] StoreError),
    /// The network cannot start.
    #[error(transparent)]
    Network(#[from] NetworkError),
    /// The API's sockets cannot be opened.
    #[error(transparent)]
    Http(#[from] ListenError),
    /// A ticket in `join` is invalid.
    #[error(transparent)]
    Ticket(#[from] TicketError),
    /// An address in `join` is invalid, or the bootstrap secret cannot be used.
    #[error("cannot join {text:?}: {reason}")]
    Seed {
        /// The configured text.
        text: String,
        /// A description of the error.
        reason: String,
    },
    /// The operating system could not provide a basic resource, such as a thread or randomness.
    #[error("cannot get {what} from the operating system: {source}")]
    System {
        /// The resource.
        what: &'static str,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The replica rejected a request during startup.
    #[error("cannot join: {0}")]
    Join(#[from] AskError),
}

/// The node stopped unexpectedly or failed to shut down cleanly. The log has the cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the node stopped after an internal error; acknowledged writes are durable; see the log")]
pub struct NodeDied;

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

fn random<const N: usize>() -> Result<[u8; N], StartError> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes)
        .map_err(|error| StartError::System { what: "randomness", source: std::io::Error::other(error) })?;
    Ok(bytes)
}

fn make_data_dir(path: &Path) -> Result<(), StartError> {
    crate::storage::data_dir::create(path)
        .map_err(|source| StartError::DataDir { path: path.to_owned(), source })
}

fn open_sync_record(
    config: &Config,
    reader: &Reader,
    secrets: &mut Secrets,
    own: AuthorKey,
) -> Result<SyncRecord, StoreError> {
    let record =
        SyncRecord::open(&config.data_dir, reader).map_err(|error| StoreError::Io(error.to_string()))?;
    if let spaces @ 1.. = record.lost() {
        tracing::warn!(
            event = "store_lost",
            spaces,
            "this directory's earlier store was lost, so its spaces count as restored"
        );
    }
    record.set_name(config.name.as_str());
    record.skip_left(&mut secrets.found);
    secrets.found.iter().for_each(|(_, secret)| _ = record.add_secret(secret, reader, own));
    Ok(record)
}

/// Splits the `--join` values into tickets and seed addresses.
pub(crate) fn seeds(join: &[String]) -> Result<(Vec<Ticket>, Vec<Address>), StartError> {
    let mut tickets = Vec::new();
    let mut addresses = Vec::new();
    for text in join {
        if text.contains("starling-ticket") {
            tickets.push(Ticket::parse(text)?);
            continue;
        }
        let shown = if network::address::has_credentials(text) { "(hidden)" } else { text };
        let wrong = |reason: String| StartError::Seed { text: shown.to_owned(), reason };
        network::address::parse(text).map_err(|error| wrong(error.to_string()))?;
        addresses.push(Address::new(text.clone()).map_err(|error| wrong(error.to_string()))?);
    }
    Ok((tickets, addresses))
}

/// Checks that a `join` entry is a valid ticket or address.
///
/// # Errors
/// The reason, without the entry's text, which may be a secret.
pub(crate) fn check_join_value(text: &str) -> Result<(), String> {
    seeds(std::slice::from_ref(&text.to_owned())).map(drop).map_err(|error| match error {
        StartError::Seed { reason, .. } => reason,
        other => other.to_string(),
    })
}

/// Starts a node inside another program. Created by [`Node::builder`].
#[must_use]
pub struct NodeBuilder {
    config: Config,
    extras: Extras,
    api_socket: bool,
    raise_file_limit: bool,
    wait_for_store: Option<Shutdown>,
    owner: Owner,
}

impl NodeBuilder {
    /// Adds the settings that [`Config`] has no fields for. With TLS or a bootstrap directory, the node listens for
    /// SIGHUP.
    pub fn extras(mut self, extras: Extras) -> Self {
        self.extras = extras;
        self
    }

    /// Raises the process's open file limit to its hard limit at startup.
    pub fn raise_file_limit(mut self) -> Self {
        self.raise_file_limit = true;
        self
    }

    /// Does not open the API's Unix socket. The program uses [`Node::service`] instead.
    pub fn without_api_socket(mut self) -> Self {
        self.api_socket = false;
        self
    }

    /// Waits while a command such as `starling backup` has the store open, and reports that in the log and to systemd.
    /// The start still fails with [`OpenError::AlreadyOpen`] if another node keeps the store for two seconds, or if
    /// `shutdown` is requested during the wait.
    pub fn wait_for_store(mut self, shutdown: Shutdown) -> Self {
        self.wait_for_store = Some(shutdown);
        self
    }

    /// Leaves SIGHUP and systemd to the application.
    pub(crate) fn embedded(mut self) -> Self {
        self.owner = Owner::Application;
        self
    }

    /// Opens the store and starts replicating. [`Node::run`] serves HTTP and shuts down cleanly.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn start(self) -> Result<Node, StartError> {
        let config = &self.config;
        let (tickets, addresses) = seeds(&config.join)?;
        if self.raise_file_limit {
            raise_open_file_limit();
        }
        // Detect configuration errors before writing anything.
        let mut http = Http::bind_tcp(config, &self.extras, self.owner).await?;
        let unusable = |reason| StartError::Seed { text: "bootstrap".to_owned(), reason };
        let paths = self.extras.bootstrap_paths();
        let directories = Vec::from_iter(paths.iter().filter(|path| path.is_dir()).cloned());
        // Listen first, so that no file is missed that arrives during the start.
        let hangups = (self.owner == Owner::Node && !directories.is_empty())
            .then(|| signal(SignalKind::hangup()))
            .transpose();
        let hangups = hangups.map_err(|source| StartError::System { what: "signal handler", source })?;
        let mut secrets = Secrets::read(&paths).map_err(unusable)?;
        // Skip the probe if the store exists, so that a second node on the directory reports the lock, not a port
        // conflict.
        if !config.data_dir.join(STORE_FILE).exists() {
            network::probe_listeners(&config.listen)?;
        }
        make_data_dir(&config.data_dir)?;
        crate::storage::data_dir::undo_fs_group(&config.data_dir);
        // A store never exists without a key.
        identity::load_or_make(&config.data_dir)?;
        let memory = MemoryBudget::new(self.extras.memory_limit, config.documents_memory);
        let options = StoreOptions { cache_bytes: memory.pages, ..StoreOptions::create(StoreId(random()?)) };
        let (mut store, directory) =
            store_lock::open(config, options, self.wait_for_store, self.owner).await?;
        crate::storage::scrub::finish_at_start(&mut store, &config.data_dir, self.owner);
        // The command that had the store open may have rotated the key.
        let author = identity::load_or_make(&config.data_dir)?;
        let clock = Clock::start();
        if self.api_socket {
            match http.bind_socket().await {
                // XFS needs free blocks even to create a socket.
                Err(ListenError::Socket { source, .. })
                    if matches!(source.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
                        && store.release_reserve() =>
                {
                    http.bind_socket().await?;
                }
                bound => bound?,
            }
        }
        store.keep_reserve();
        let metrics = Metrics::new();
        let store = TimedStore::new(store, metrics.clone());
        let seed = author.seed();
        let joining = Arc::new((Identity::from_seed(&seed), label(config.name.as_str())));
        let options = Options {
            name: label(config.name.as_str()),
            version: label(env!("CARGO_PKG_VERSION")),
            seeds: addresses,
            space_bytes_max: config.space_quota.map(ByteSize::bytes),
        };
        // Panic if the random source fails, since the node could otherwise reuse an actor ID.
        let nonces = Box::new(|| {
            let mut nonce = [0; 16];
            getrandom::fill(&mut nonce).expect("the system gave randomness at the start");
            nonce
        });
        let mut replica = Replica::open(store, author, options, random()?, nonces, clock.now())?;
        starling_crdt::internal::set_seed_hosts(
            &mut replica,
            network::address::seed_hosts(&config.join, &config.advertise),
        );
        replica.begin_run(u32::from_le_bytes(random()?));
        if self.extras.is_metered {
            replica.set_metered();
        } else if self.extras.is_leaf {
            replica.set_leaf();
        }
        // Half for the replica thread's document cache, half for the readers' cache.
        let documents_bytes = memory.documents / 2;
        replica.bound_documents(documents_bytes);
        replica.bound_histories(memory.histories);
        metrics.memory_limit(memory.limit);
        let inbox = Arc::new(Inbox::default());
        let reader = Reader::new(replica.store_reader(), documents_bytes);
        let sync_record = open_sync_record(config, &reader, &mut secrets, replica.key())?;
        // The replica must know which spaces await a sync before any peer can ask.
        for space in sync_record.spaces(|_| true) {
            replica.await_sync(space, sync_record.entry(space).awaited());
        }
        let shared = Shared::default();
        let handle =
            NodeHandle::new(replica.key(), inbox.clone(), shared.clone(), reader, metrics.clone(), clock)
                .with_link(Link {
                    egress: self.extras.egress(),
                    is_leaf: self.extras.is_leaf || self.extras.is_metered,
                    is_metered: self.extras.is_metered,
                    ..Link::default()
                });
        let network =
            start_network(config, &self.extras, seed, &replica.screener(), &handle, &inbox, &shared)?;
        let outlet = Outlet {
            network: network.clone(),
            shared: shared.clone(),
            inbox: inbox.clone(),
            handle: handle.clone(),
        };
        let replica = driver::start(replica, clock, inbox.clone(), outlet, metrics)
            .map_err(|source| StartError::System { what: "thread", source })?;
        let (stop_service, stopping) = shutdown::channel();
        let host = Host::new(
            config,
            self.extras.declared_tokens.clone(),
            memory,
            sync_record,
            handle.metrics().clone(),
            clock,
            stopping,
        );
        let service = Service::new(handle.clone(), host);
        let node = Node {
            handle,
            network,
            inbox: CloseInboxOnDrop(inbox),
            replica,
            http,
            service,
            stop_service,
            drain_timeout: self.extras.drain_timeout.unwrap_or_default().0,
            owner: self.owner,
            _directory: directory,
        };
        tokio::join!(
            node.await_addresses(config.listen.len()),
            node.service.save_sync_record(),
            node.service.restore_entries()
        );
        for ticket in tickets {
            let space = ticket.genesis.space_id();
            let awaited = node.service.expect_first_sync(space).map_err(AskError::Refused)?;
            node.handle.command(space, Command::Join(Box::new(ticket), awaited)).await?;
        }
        if !paths.is_empty() {
            let failed = node
                .service
                .bootstrap(secrets, joining.clone())
                .await
                .map_err(|error| unusable(error.to_string()))?;
            if let Some((_, error)) = failed.into_iter().find(|(path, _)| paths.contains(path)) {
                return Err(unusable(error.to_string()));
            }
            if !self.extras.is_leaf && !self.extras.is_metered {
                let seeds = network::direct_seeds(&config.join, &self.extras.egress());
                tokio::spawn(dial_seed_hosts(node.service(), node.network.clone(), seeds));
            }
        }
        if let Some(hangups) = hangups {
            tokio::spawn(node.service().reload_secrets(hangups, directories, joining));
        }
        Ok(node)
    }
}

impl Node {
    /// Prepares a node with all of its settings. `starling up`, `starlingd` and [`Embedded`](crate::Embedded) start here.
    ///
    /// # Errors
    /// Every invalid setting.
    pub fn from_settings(settings: &Explained) -> Result<NodeBuilder, Vec<ConfigFault>> {
        let faults = settings.faults();
        if faults.is_empty() {
            Ok(Self::builder(settings.config.clone()).extras(settings.extras()))
        } else {
            Err(faults)
        }
    }

    /// Prepares a node that by default changes nothing process-wide: no limits, signal handlers or logger.
    pub fn builder(config: Config) -> NodeBuilder {
        NodeBuilder {
            config,
            extras: Extras::default(),
            api_socket: true,
            raise_file_limit: false,
            wait_for_store: None,
            owner: Owner::Node,
        }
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
    /// plus the [`Extras::drain_timeout`].
    ///
    /// # Errors
    /// [`NodeDied`] if a component failed. A service manager should restart the node.
    pub async fn run(self, mut shutdown: Shutdown) -> Result<(), NodeDied> {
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
            return Err(NodeDied);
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
        drain::drain(&self.handle, drain_deadline, &mut shutdown).await;
        drain::log_overdue(self.handle.reader());
        // The record names the last commit, so it is written while the replica still has the store open.
        let saving = async { tokio::join!(service.save_sync_record(), service.save_entries()) };
        tokio::time::timeout(SYNC_RECORD_TIMEOUT, saving).await.ok();
        self.inbox.0.close();
        let ended = match tokio::time::timeout(REPLICA_STOP_TIMEOUT, replica).await {
            Ok(Ok(Ok(()))) => Ok(()),
            Ok(_) => {
                tracing::error!(event = "replica_failed", "the replica stopped after an internal error");
                Err(NodeDied)
            }
            Err(_) => {
                tracing::error!(
                    event = "replica_stuck",
                    "the replica did not stop in time; the disk may be stalled"
                );
                Err(NodeDied)
            }
        };
        self.network.shutdown().await;
        tracing::info!(event = "stopped", "stopped");
        if served { ended } else { Err(NodeDied) }
    }
}

/// Dials hosts behind the seed names that are not known members of the largest space, until the node stops.
async fn dial_seed_hosts(service: Service, network: NetworkHandle, seeds: Vec<String>) {
    let member_addresses = || async {
        let spaces = service.spaces().await.unwrap_or_default().items;
        let Some(space) = spaces.iter().max_by_key(|space| space.members) else { return Vec::new() };
        let members = service.expected_members(&space.id).await.unwrap_or_default();
        members.items.into_iter().flat_map(|full| full.member.addresses).collect()
    };
    let mut stopping = service.stopping();
    tokio::select! {
            () = network::sweep_seeds(&network, &seeds, member_addresses) => {}
            () = stopping.requested() => {}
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

/// Converts already validated or built-in text to a label.
fn label(text: &str) -> Label {
    Label::new(text).or_else(|_| Label::new("node")).expect("`node` is a label")
}

fn start_network(
    config: &Config,
    extras: &Extras,
    seed: Zeroizing<[u8; 32]>,
    screener: &starling_crdt::gossip::Screener,
    handle: &NodeHandle,
    inbox: &Arc<Inbox>,
    shared: &Shared,
) -> Result<NetworkHandle, StartError> {
    let (screening, _threads) = Screening::start(screener, inbox, handle.metrics())
        .map_err(|source| StartError::System { what: "thread", source })?;
    let mut intake = Intake {
        shared: shared.clone(),
        inbox: inbox.clone(),
        screening,
        metrics: handle.metrics().clone(),
        advertise: config.advertise.clone(),
        link: handle.link().clone(),
        own: handle.key(),
        peer_count: 0,
    };
    let mut network = NetworkConfig {
        listen: config.listen.clone(),
        advertise: config.advertise.clone(),
        mdns: config.mdns,
        patience: config.profile.timeouts(),
        connections: extras
            .max_connections
            .map(|total| network::ConnectionLimits::with_total(total.get()))
            .unwrap_or_default(),
        traffic: handle.traffic().clone(),
        ..NetworkConfig::new(seed)
    };
    if extras.is_metered {
        // Each further connection to a hub would be pinged too.
        network.patience = Patience::METERED;
        network.connections.per_peer = 1;
    }
    handle.metrics().mdns_enabled(config.mdns);
    let deliver = move |event| intake.take(event);
    let started = handle.metrics().register(|registry| {
        network::start_on(
            handle.link().clone(),
            &tokio::runtime::Handle::current(),
            &network,
            registry,
            deliver,
        )
    });
    Ok(started?)
}

#[cfg(test)]
mod tests;
