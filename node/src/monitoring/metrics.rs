//! The node's metrics, in Prometheus text format. This is the only module that imports the registry crate.
//!
//! Label cardinality is bounded by type: each kind, code or route is a `&'static str`. [`table`] describes every
//! metric.

mod collected;
mod fleet;
mod last_event;
mod shortage;
pub mod table;

use std::{
    sync::{Arc, Mutex, atomic::Ordering},
    time::Duration,
};

use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::{
    encoding::{EncodeLabelSet, text},
    metrics::{
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
};

pub(crate) use collected::register_network_events;
use last_event::LastEvent;
pub use prometheus_client::registry::Registry;
use shortage::ThrashDetector;
use starling_crdt::base::id::AuthorKey;
use starling_crdt::base::locks::lock;
use starling_crdt::view::Built;

use crate::monitoring::certificate_expiry::ChainStatus;

/// Media type of the output of [`Metrics::render`].
pub const METRICS_MEDIA_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Kind {
    kind: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Code {
    code: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct DirectionLabel {
    direction: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct HttpLabels {
    route: &'static str,
    status: u16,
}

/// The direction of network traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    /// From a peer to this node.
    In,
    /// From this node to a peer.
    Out,
}

impl Traffic {
    const fn label(self) -> DirectionLabel {
        DirectionLabel {
            direction: match self {
                Self::In => "in",
                Self::Out => "out",
            },
        }
    }
}

/// All of the node's metrics. Clones share the same values.
#[derive(Clone)]
pub struct Metrics(Arc<Instruments>);

struct Instruments {
    registry: Mutex<Registry>,
    steps: Counter,
    step_seconds: Histogram,
    inputs: Family<Kind, Counter>,
    commits: Counter,
    commit_seconds: Histogram,
    writes: Counter,
    deltas_admitted: Counter,
    deltas_refused: Family<Code, Counter>,
    offences: Family<Kind, Counter>,
    orphans: Counter,
    orphans_dropped: Counter,
    forks: Counter,
    quarantined: Counter,
    exchanges: Counter,
    screening_panics: Counter,
    exchange_bytes: Family<DirectionLabel, Counter>,
    gossip_messages: Family<DirectionLabel, Counter>,
    peers_connected: Gauge,
    mdns_enabled: Gauge,
    documents: Gauge,
    changes: Gauge,
    watchers: Gauge,
    watches_behind: Counter,
    inbox_depth: Gauge,
    store_bytes: Gauge,
    store_free_bytes: Gauge,
    http_requests: Family<HttpLabels, Counter>,
    certificate: LastEvent<ChainStatus>,
    certificate_expiry: Gauge,
    warnings: Family<Code, Gauge>,
    store_faults: Counter,
    log_lines_dropped: Counter,
    store_faulted: LastEvent<()>,
    store_fault_logged: LastEvent<()>,
    last_commit_failed: std::sync::atomic::AtomicBool,
    conflicted: OptionalGauge,
    built_bytes: Gauge,
    index_bytes: Gauge,
    memory_limit: Gauge,
    dropped: Counter,
    built_again: Counter,
    shortage: ThrashDetector,
    members: Family<[(&'static str, &'static str); 1], Gauge>,
    hosts: Family<[(&'static str, &'static str); 1], Gauge>,
    silent_hosts: fleet::SilentHosts,
    replication_lag: Gauge,
    member_lag: Gauge,
    member_lag_time: Gauge<f64, std::sync::atomic::AtomicU64>,
    last_prune: Gauge,
    prune_waiting: Gauge,
    change_bytes: Family<Kind, Gauge>,
    responsive: Gauge,
    busy: LastEvent<String>,
    doubled: LastEvent<(AuthorKey, String)>,
    turned_away: LastEvent<AuthorKey>,
    slow_watch: LastEvent<()>,
    slow_peer: LastEvent<AuthorKey>,
}

/// Minimum interval between log lines about store faults. `starling_store_faults` counts every fault.
const STORE_FAULT_LOG_INTERVAL: Duration = Duration::from_secs(1);

/// A latency histogram with doubling buckets from 100 µs (an fsync on an idle disk) to about 3 s (a serious stall).
fn durations() -> Histogram {
    Histogram::new(exponential_buckets(0.000_1, 2.0, 16))
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

/// A gauge that has no sample while its value is unknown.
#[derive(Clone, Debug, Default)]
struct OptionalGauge(Arc<Mutex<Option<usize>>>);

impl EncodeMetric for OptionalGauge {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> std::fmt::Result {
        lock(&self.0).map_or(Ok(()), |count| encoder.encode_gauge(&gauge(count as u64)))
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Gauge
    }
}

impl Metrics {
    /// Creates and registers all metrics, starting at zero.
    #[must_use]
    pub fn new() -> Self {
        let mut all = Registry::default();
        let registry = all.sub_registry_with_prefix("starling");
        macro_rules! registered {
            ($name:literal, $metric:expr) => {{
                let metric = $metric;
                registry.register($name, table::help($name), metric.clone());
                metric
            }};
        }
        Self(Arc::new(Instruments {
            steps: registered!("steps", Counter::default()),
            step_seconds: registered!("step_seconds", durations()),
            inputs: registered!("inputs", Family::default()),
            commits: registered!("commits", Counter::default()),
            commit_seconds: registered!("commit_seconds", durations()),
            writes: registered!("writes", Counter::default()),
            deltas_admitted: registered!("deltas_admitted", Counter::default()),
            deltas_refused: registered!("deltas_refused", Family::default()),
            offences: registered!("offences", Family::default()),
            orphans: registered!("orphans", Counter::default()),
            orphans_dropped: registered!("orphans_dropped", Counter::default()),
            forks: registered!("forks", Counter::default()),
            quarantined: registered!("quarantined", Counter::default()),
            exchanges: registered!("exchanges", Counter::default()),
            screening_panics: registered!("screening_panics", Counter::default()),
            exchange_bytes: registered!("exchange_bytes", Family::default()),
            gossip_messages: registered!("gossip_messages", Family::default()),
            peers_connected: registered!("peers_connected", Gauge::default()),
            mdns_enabled: registered!("mdns_enabled", Gauge::default()),
            documents: registered!("documents", Gauge::default()),
            changes: registered!("changes", Gauge::default()),
            watchers: registered!("watchers", Gauge::default()),
            watches_behind: registered!("watches_behind", Counter::default()),
            inbox_depth: registered!("inbox_depth", Gauge::default()),
            store_bytes: registered!("store_bytes", Gauge::default()),
            store_free_bytes: registered!("store_room_bytes", Gauge::default()),
            http_requests: registered!("http_requests", Family::default()),
            certificate: LastEvent::default(),
            certificate_expiry: registered!("certificate_expiry_timestamp_seconds", Gauge::default()),
            warnings: registered!("warnings", Family::default()),
            store_faults: registered!("store_faults", Counter::default()),
            log_lines_dropped: registered!("log_lines_dropped", Counter::default()),
            store_faulted: LastEvent::default(),
            store_fault_logged: LastEvent::default(),
            last_commit_failed: false.into(),
            conflicted: registered!("conflicted_documents", OptionalGauge::default()),
            built_bytes: registered!("documents_built_bytes", Gauge::default()),
            index_bytes: registered!("index_bytes", Gauge::default()),
            memory_limit: registered!("memory_limit_bytes", Gauge::default()),
            dropped: registered!("documents_dropped", Counter::default()),
            built_again: registered!("documents_built_again", Counter::default()),
            shortage: ThrashDetector::default(),
            members: registered!("members", Family::default()),
            hosts: registered!("hosts", Family::default()),
            silent_hosts: fleet::SilentHosts {
                stopped: registered!("hosts_stopped", Gauge::default()),
                seconds: registered!("host_silent_seconds", Family::default()),
                series: Default::default(),
            },
            replication_lag: registered!("replication_lag_changes", Gauge::default()),
            member_lag: registered!("member_lag_changes", Gauge::default()),
            member_lag_time: registered!("member_lag_seconds", Gauge::default()),
            last_prune: registered!("last_prune_timestamp_seconds", Gauge::default()),
            prune_waiting: registered!("prune_waiting_members", Gauge::default()),
            change_bytes: registered!("change_bytes", Family::default()),
            responsive: registered!("responsive", Gauge::default()),
            busy: LastEvent::default(),
            doubled: LastEvent::default(),
            turned_away: LastEvent::default(),
            slow_watch: LastEvent::default(),
            slow_peer: LastEvent::default(),
            // Must be last, because the other fields register themselves in it.
            registry: Mutex::new(all),
        }))
    }

    /// Lets another component, such as the network, register its own metrics.
    pub fn register<T>(&self, with: impl FnOnce(&mut Registry) -> T) -> T {
        // Registration only appends, so the registry is consistent even if the lock is poisoned.
        with(&mut lock(&self.0.registry))
    }

    /// Records whether the node uses mDNS.
    pub(crate) fn mdns_enabled(&self, enabled: bool) {
        self.0.mdns_enabled.set(enabled.into());
    }

    /// Records a replica step and its duration.
    pub fn step(&self, took: Duration) {
        self.0.steps.inc();
        self.0.step_seconds.observe(took.as_secs_f64());
    }

    /// Counts processed inputs of one kind.
    pub fn inputs(&self, kind: &'static str, count: u64) {
        self.0.inputs.get_or_create(&Kind { kind }).inc_by(count);
    }

    /// Records a durable commit and its duration.
    pub fn commit(&self, took: Duration) {
        self.0.commits.inc();
        self.0.commit_seconds.observe(took.as_secs_f64());
    }

    /// Counts acknowledged local writes.
    pub fn writes(&self, count: u64) {
        self.0.writes.inc_by(count);
    }

    /// Counts remote changes admitted to history.
    pub fn deltas_admitted(&self, count: u64) {
        self.0.deltas_admitted.inc_by(count);
    }

    /// Counts a rejected remote delta, by reason.
    pub fn delta_refused(&self, code: &'static str) {
        self.0.deltas_refused.get_or_create(&Code { code }).inc();
    }

    /// Counts a protocol violation by a peer.
    pub fn offence(&self, kind: &'static str) {
        self.0.offences.get_or_create(&Kind { kind }).inc();
    }

    /// Counts deltas that arrived before their dependencies.
    pub fn orphans(&self, count: u64) {
        self.0.orphans.inc_by(count);
    }

    /// Counts orphans dropped from a full buffer. Anti-entropy fetches them again.
    pub fn orphans_dropped(&self, count: u64) {
        self.0.orphans_dropped.inc_by(count);
    }

    /// Counts detected forks.
    pub fn forks(&self, count: u64) {
        self.0.forks.inc_by(count);
    }

    /// Counts newly quarantined changes.
    pub fn quarantined(&self, count: u64) {
        self.0.quarantined.inc_by(count);
    }

    /// Counts started anti-entropy sessions.
    pub fn sync_sessions(&self, count: u64) {
        self.0.exchanges.inc_by(count);
    }

    /// Counts a panic during message validation.
    pub fn validation_panicked(&self) {
        self.0.screening_panics.inc();
    }

    /// Counts bytes of anti-entropy traffic.
    pub fn sync_bytes(&self, way: Traffic, bytes: u64) {
        self.0.exchange_bytes.get_or_create(&way.label()).inc_by(bytes);
    }

    /// Counts a gossip message.
    pub fn gossip_message(&self, way: Traffic) {
        self.0.gossip_messages.get_or_create(&way.label()).inc();
    }

    /// Sets the number of connected peers.
    pub fn peers_connected(&self, count: usize) {
        self.0.peers_connected.set(gauge(count as u64));
    }

    /// Sets the numbers of stored documents and changes.
    pub fn held(&self, documents: u64, changes: u64) {
        self.0.documents.set(gauge(documents));
        self.0.changes.set(gauge(changes));
    }

    pub(crate) fn memory_limit(&self, bytes: u64) {
        self.0.memory_limit.set(gauge(bytes));
    }

    pub(crate) fn set_index_bytes(&self, bytes: u64) {
        self.0.index_bytes.set(gauge(bytes));
    }

    /// The estimated size of the sync index, as of the last step.
    pub(crate) fn index_bytes(&self) -> u64 {
        self.0.index_bytes.get().unsigned_abs()
    }

    /// Sets the number of queued inputs.
    pub fn inbox_depth(&self, count: usize) {
        self.0.inbox_depth.set(gauge(count as u64));
    }

    /// Sets the size of the store file and, if known, the free space on its file system.
    pub fn store_space(&self, bytes: u64, free_bytes: Option<u64>) {
        self.0.store_bytes.set(gauge(bytes));
        if let Some(free_bytes) = free_bytes {
            self.0.store_free_bytes.set(gauge(free_bytes));
        }
    }

    /// Counts an open watch until the guard is dropped.
    #[must_use]
    pub fn watcher(&self) -> WatcherGuard {
        self.0.watchers.inc();
        WatcherGuard(self.0.watchers.clone())
    }

    /// Counts a store fault. Returns true if it should be logged. Logging is rate-limited because every write fails on
    /// a full disk.
    pub fn store_fault(&self) -> bool {
        self.0.store_faults.inc();
        self.0.store_faulted.record(());
        let recently_logged =
            self.0.store_fault_logged.last().is_some_and(|(ago, ())| ago < STORE_FAULT_LOG_INTERVAL);
        if !recently_logged {
            self.0.store_fault_logged.record(());
        }
        !recently_logged
    }

    /// Time since the last store fault, if any.
    #[must_use]
    pub fn store_fault_age(&self) -> Option<Duration> {
        self.0.store_faulted.last().map(|(ago, ())| ago)
    }

    pub(crate) fn set_commits_fail(&self, fail: bool) {
        self.0.last_commit_failed.store(fail, std::sync::atomic::Ordering::Relaxed);
    }

    /// Returns true from a failed commit until the disk takes a write again.
    pub(crate) fn commits_fail(&self) -> bool {
        self.0.last_commit_failed.load(std::sync::atomic::Ordering::Relaxed)
    }

    pub(crate) fn conflicted_documents(&self, count: Option<usize>) {
        *lock(&self.0.conflicted.0) = count;
    }

    /// Updates the document cache metrics.
    pub fn built(&self, built: Built) {
        self.0.built_bytes.set(gauge(built.bytes as u64));
        // These totals are monotonic, and several threads may report them concurrently.
        self.0.dropped.inner().fetch_max(built.dropped, Ordering::Relaxed);
        self.0.built_again.inner().fetch_max(built.again, Ordering::Relaxed);
        self.0.shortage.sample(built.again);
    }

    /// Time since the document cache was last too small for the working set, if ever.
    #[must_use]
    pub fn cache_thrashing(&self) -> Option<Duration> {
        self.0.shortage.last()
    }

    /// Sets the number of active warnings with this code.
    pub fn warning(&self, code: &'static str, count: u64) {
        self.0.warnings.get_or_create(&Code { code }).set(gauge(count));
    }

    /// Counts an HTTP response. `route` is the router's pattern, never the request path.
    pub fn http_request(&self, route: &'static str, status: u16) {
        self.0.http_requests.get_or_create(&HttpLabels { route, status }).inc();
    }

    /// Records the state of the API's certificate chain after a load.
    pub(crate) fn set_certificate(&self, status: ChainStatus) {
        self.0.certificate_expiry.set(status.expiry().unwrap_or(0));
        self.0.certificate.record(status);
    }

    /// The state of the API's certificate chain, if it serves TLS.
    pub(crate) fn certificate(&self) -> Option<ChainStatus> {
        self.0.certificate.last().map(|(_, status)| status)
    }

    /// Renders all metrics as OpenMetrics text.
    #[must_use]
    pub fn render(&self) -> String {
        self.0
            .log_lines_dropped
            .inner()
            .fetch_max(crate::monitoring::logging::dropped_lines(), Ordering::Relaxed);
        let mut out = String::new();
        self.register(|registry| text::encode(&mut out, registry))
            .expect("writing to a string does not fail");
        out
    }
}

/// Guard that counts one open watch.
pub struct WatcherGuard(Gauge);

impl Drop for WatcherGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}

fn gauge(count: u64) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests;
