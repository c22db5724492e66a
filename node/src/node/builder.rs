//! Starts a node: assembles the identity, store, replica, network and HTTP server.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use starling_crdt::base::address::Address;
use starling_crdt::base::id::{AuthorKey, StoreId};
use starling_crdt::base::identity::Identity;
use starling_crdt::charter::{Label, Ticket};
use starling_crdt::replica::{LocalRequest, Options, Replica};
use starling_crdt::store::StoreError;
use starling_crdt::view::Reader;
use starling_store::{RedbStore, StoreOptions};
use tokio::signal::unix::{SignalKind, signal};
use zeroize::Zeroizing;

use super::error::StartError;
use super::seeds::{dial_seed_hosts, seeds};
use super::{CloseInboxOnDrop, Node};
use crate::bootstrap::Secrets;
use crate::config::memory_budget::MemoryBudget;
use crate::config::{ByteSize, Config, Profile};
use crate::driver::handle::{NodeHandle, RequestError};
use crate::driver::{Inbox, Intake, Outlet, Shared, TimedStore, Validation};
use crate::http::{Http, ListenError};
use crate::monitoring::metrics::Metrics;
use crate::network::{Link, NetworkConfig, NetworkHandle};
use crate::process::clock::Clock;
use crate::process::runtime::raise_open_file_limit;
use crate::process::shutdown::Shutdown;
use crate::process::{Owner, shutdown};
use crate::service::{Host, Service};
use crate::storage::data_dir::STORE_FILE;
use crate::storage::store_lock::DirectoryLock;
use crate::storage::sync_record::SyncRecord;
use crate::storage::{identity, store_lock};
use crate::{driver, network};

/// Starts a node inside another program. Created by [`Node::builder`].
#[must_use]
pub struct NodeBuilder {
    config: Config,
    api_socket: bool,
    raise_file_limit: bool,
    wait_for_store: Option<Shutdown>,
    owner: Owner,
}

impl NodeBuilder {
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
    /// The start still fails with [`starling_store::OpenError::AlreadyOpen`] if another node keeps the store for two seconds, or if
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
    pub async fn start(mut self) -> Result<Node, StartError> {
        let (tickets, addresses) = seeds(&self.config.join)?;
        if self.raise_file_limit {
            raise_open_file_limit();
        }
        // Detect configuration errors before writing anything.
        let mut http = Http::bind_tcp(&self.config, self.owner).await?;
        let paths = self.config.bootstrap.clone();
        let directories = Vec::from_iter(paths.iter().filter(|path| path.is_dir()).cloned());
        // Listen first, so that no file is missed that arrives during the start.
        let hangups = (self.owner == Owner::Node && !directories.is_empty())
            .then(|| signal(SignalKind::hangup()))
            .transpose();
        let hangups = hangups.map_err(|source| StartError::System { what: "signal handler", source })?;
        let mut secrets = Secrets::read(&paths).map_err(unusable_secret)?;
        let mut storage = self.open_storage().await?;
        self.bind_socket(&mut http, &mut storage.store).await?;
        let name = label(self.config.name.as_str());
        let joining = Arc::new((Identity::from_seed(&storage.author.seed()), name));
        let node = self.spawn(storage, http, addresses, &mut secrets)?;
        tokio::join!(
            node.await_addresses(self.config.listen.len()),
            node.service.save_sync_record(),
            node.service.restore_entries()
        );
        join_by_tickets(&node, tickets).await?;
        if !paths.is_empty() {
            self.join_by_secrets(&node, secrets, &paths, joining.clone()).await?;
        }
        if let Some(hangups) = hangups {
            tokio::spawn(node.service().reload_secrets(hangups, directories, joining));
        }
        Ok(node)
    }

    /// Creates or opens the data directory, its key and its store.
    async fn open_storage(&mut self) -> Result<Storage, StartError> {
        let config = &self.config;
        // Skip the probe if the store exists, so that a second node on the directory reports the lock, not a port
        // conflict.
        if !config.data_dir.join(STORE_FILE).exists() {
            network::probe_listeners(&config.listen)?;
        }
        make_data_dir(&config.data_dir)?;
        crate::storage::data_dir::undo_fs_group(&config.data_dir);
        // A store never exists without a key.
        identity::load_or_make(&config.data_dir)?;
        let memory = MemoryBudget::new(config.memory_limit, config.documents_memory);
        let options = StoreOptions { cache_bytes: memory.pages, ..StoreOptions::create(StoreId(random()?)) };
        let (mut store, lock) =
            store_lock::open(config, options, self.wait_for_store.take(), self.owner).await?;
        crate::storage::scrub::finish_at_start(&mut store, &config.data_dir, self.owner);
        // The command that had the store open may have rotated the key.
        let author = identity::load_or_make(&config.data_dir)?;
        Ok(Storage { store, lock, author, memory })
    }

    /// Opens the API's Unix socket, if it is wanted, and then reserves disk space for the store.
    async fn bind_socket(&self, http: &mut Http, store: &mut RedbStore) -> Result<(), StartError> {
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
        Ok(())
    }

    fn open_replica(
        &self,
        store: TimedStore<RedbStore>,
        author: Identity,
        seeds: Vec<Address>,
        clock: Clock,
    ) -> Result<Replica<TimedStore<RedbStore>>, StartError> {
        let config = &self.config;
        let options = Options {
            name: label(config.name.as_str()),
            version: label(env!("CARGO_PKG_VERSION")),
            seeds,
            space_bytes_max: config.space_quota.map(ByteSize::bytes),
        };
        // Panic if the random source fails, since the node could otherwise reuse an actor ID.
        let nonces = Box::new(|| {
            let mut nonce = [0; 16];
            getrandom::fill(&mut nonce).expect("the system gave randomness at the start");
            nonce
        });
        let mut replica = Replica::open(store, author, options, random()?, nonces, clock.now())?;
        replica.set_seed_hosts(network::address::seed_hosts(&config.join, &config.advertise));
        replica.begin_run(u32::from_le_bytes(random()?));
        match config.profile {
            Profile::Metered => replica.set_metered(),
            Profile::Leaf => replica.set_leaf(),
            Profile::Lan | Profile::Wan | Profile::Local => {}
        }
        Ok(replica)
    }

    /// Starts the replica's thread, the network and the service.
    fn spawn(
        &self,
        Storage { store, lock, author, memory }: Storage,
        http: Http,
        seeds: Vec<Address>,
        secrets: &mut Secrets,
    ) -> Result<Node, StartError> {
        let config = &self.config;
        let clock = Clock::start();
        let metrics = Metrics::new();
        let seed = author.seed();
        let mut replica = self.open_replica(TimedStore::new(store, metrics.clone()), author, seeds, clock)?;
        // Half for the replica thread's document cache, half for the readers' cache.
        let documents_bytes = memory.documents / 2;
        replica.set_memory_budget(documents_bytes);
        replica.bound_histories(memory.histories);
        metrics.memory_limit(memory.limit);
        let inbox = Arc::new(Inbox::default());
        let reader = Reader::new(replica.store_reader(), documents_bytes);
        let sync_record = open_sync_record(config, &reader, secrets, replica.key())?;
        // The replica must know which spaces await a sync before any peer can ask.
        for space in sync_record.spaces(|_| true) {
            replica.await_sync(space, sync_record.entry(space).awaited());
        }
        let shared = Shared::default();
        let link = Link {
            egress: config.egress(),
            is_leaf: config.profile.is_leaf(),
            is_metered: config.profile == Profile::Metered,
            ..Link::default()
        };
        let handle =
            NodeHandle::new(replica.key(), inbox.clone(), shared.clone(), reader, metrics.clone(), clock)
                .with_link(link);
        // No read may come before the replica's first report.
        for space in replica.revoked_spaces() {
            let mut report = sync_record.entry(space).report();
            report.is_revoked = true;
            handle.recovery().set_freshness(space, report);
        }
        let network = start_network(config, seed, &replica.validator(), &handle, &inbox, &shared)?;
        let outlet =
            Outlet { network: network.clone(), shared, inbox: inbox.clone(), handle: handle.clone() };
        let replica = driver::start(replica, clock, inbox.clone(), outlet, metrics)
            .map_err(|source| StartError::System { what: "thread", source })?;
        let (stop_service, stopping) = shutdown::channel();
        let host = Host::new(config, memory, sync_record, handle.metrics().clone(), clock, stopping);
        Ok(Node {
            service: Service::new(handle.clone(), host),
            handle,
            network,
            inbox: CloseInboxOnDrop(inbox),
            replica,
            http,
            stop_service,
            drain_timeout: config.drain_timeout.unwrap_or_default().0,
            owner: self.owner,
            _directory: lock,
        })
    }

    /// Joins the spaces of the bootstrap secrets. Only a secret that the settings name itself fails the start.
    async fn join_by_secrets(
        &self,
        node: &Node,
        secrets: Secrets,
        paths: &[PathBuf],
        joining: Arc<(Identity, Label)>,
    ) -> Result<(), StartError> {
        let failed = node.service.bootstrap(secrets, joining).await.map_err(unusable_secret)?;
        if let Some((_, error)) = failed.into_iter().find(|(path, _)| paths.contains(path)) {
            return Err(unusable_secret(error));
        }
        if !self.config.profile.is_leaf() {
            let seeds = network::direct_seeds(&self.config.join, &self.config.egress());
            tokio::spawn(dial_seed_hosts(node.service(), node.network.clone(), seeds));
        }
        Ok(())
    }
}

impl Node {
    /// Prepares a node that by default changes no limit of the process and installs no logger. With TLS or a bootstrap
    /// directory, it listens for SIGHUP.
    pub fn builder(config: Config) -> NodeBuilder {
        NodeBuilder {
            config,
            api_socket: true,
            raise_file_limit: false,
            wait_for_store: None,
            owner: Owner::Node,
        }
    }
}

/// An open data directory.
struct Storage {
    store: RedbStore,
    lock: DirectoryLock,
    author: Identity,
    memory: MemoryBudget,
}

async fn join_by_tickets(node: &Node, tickets: Vec<Ticket>) -> Result<(), StartError> {
    for ticket in tickets {
        let space = ticket.genesis.space_id();
        let awaited = node.service.expect_first_sync(space).map_err(RequestError::Refused)?;
        node.handle.request(LocalRequest::Join { ticket: Box::new(ticket), awaited: Some(awaited) }).await?;
    }
    Ok(())
}

fn unusable_secret(reason: impl ToString) -> StartError {
    StartError::Seed { text: "bootstrap".to_owned(), reason: reason.to_string() }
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
    record.adopt_assumed(reader, &config.join);
    record.set_name(config.name.as_str());
    record.skip_left(&mut secrets.found);
    secrets.found.iter().for_each(|(_, secret)| _ = record.add_secret(secret, reader, own));
    Ok(record)
}

/// Converts already validated or built-in text to a label.
pub(super) fn label(text: &str) -> Label {
    Label::new(text).or_else(|_| Label::new("node")).expect("`node` is a label")
}

fn start_network(
    config: &Config,
    seed: Zeroizing<[u8; 32]>,
    validator: &starling_crdt::protocol::gossip::MessageValidator,
    handle: &NodeHandle,
    inbox: &Arc<Inbox>,
    shared: &Shared,
) -> Result<NetworkHandle, StartError> {
    let (validation, _threads) = Validation::start(validator, inbox, handle.metrics())
        .map_err(|source| StartError::System { what: "thread", source })?;
    let mut intake = Intake {
        shared: shared.clone(),
        inbox: inbox.clone(),
        validation,
        metrics: handle.metrics().clone(),
        advertise: config.advertise.clone(),
        link: handle.link().clone(),
        own: handle.key(),
    };
    let mut network = NetworkConfig {
        listen: config.listen.clone(),
        advertise: config.advertise.clone(),
        mdns: config.mdns,
        timeouts: config.profile.timeouts(),
        connections: config
            .max_connections
            .map(|total| network::ConnectionLimits::with_total(total.get()))
            .unwrap_or_default(),
        traffic: handle.traffic().clone(),
        link: handle.link().clone(),
        ..NetworkConfig::new(seed)
    };
    if config.profile == Profile::Metered {
        // Each further connection to a hub would be pinged too.
        network.connections.per_peer = 1;
    }
    handle.metrics().mdns_enabled(config.mdns);
    let deliver = move |event| intake.take(event);
    let started = handle
        .metrics()
        .register(|registry| network::start(&tokio::runtime::Handle::current(), &network, registry, deliver));
    Ok(started?)
}
