//! The table of all metrics, from which `/metrics` help texts and `docs/reference/metrics.md` are generated.
//!
//! The table lists exactly the registered metrics. Every label has a bounded set of values that is fixed in the
//! program. A test checks that `docs/reference/metrics.md` equals [`reference()`].

use std::fmt::Write as _;

/// The metric type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A monotonic total that resets at each start.
    Counter,
    /// A value that can rise and fall.
    Gauge,
    /// A distribution of observed values.
    Histogram,
}

impl Kind {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }
}

/// The description of one metric.
#[derive(Clone, Copy, Debug)]
pub struct MetricDescription {
    /// The name, without the suffix that its type adds.
    pub name: &'static str,
    /// The metric type.
    pub kind: Kind,
    /// The unit.
    pub unit: &'static str,
    /// The label names.
    pub labels: &'static [&'static str],
    /// The help text.
    pub meaning: &'static str,
    /// The condition that calls for investigation.
    pub worry: &'static str,
}

macro_rules! metric_table {
    ($( $name:literal $kind:ident $unit:literal [$($label:literal),*] $meaning:literal, $worry:literal; )+) => {
        /// All metrics, in documentation order.
        pub const METRICS: &[MetricDescription] = &[
            $( MetricDescription {
                name: $name,
                kind: Kind::$kind,
                unit: $unit,
                labels: &[$($label),*],
                meaning: $meaning,
                worry: $worry,
            }, )+
        ];
    };
}

metric_table! {
    "starling_steps" Counter "steps" []
        "Replica steps (batches of inputs) processed",
        "flat while requests are queued: the disk is stalled";
    "starling_step_seconds" Histogram "seconds" []
        "Duration of a step, including its commit",
        "the 99th percentile stays above 0.1: writes wait that long";
    "starling_inputs" Counter "inputs" ["kind"]
        "Inputs processed, by kind: request, gossip, exchange (anti-entropy), other",
        "-";
    "starling_inbox_depth" Gauge "inputs" []
        "Inputs waiting for the replica",
        "above 1,000 for a minute: the disk cannot keep up; at 4,096, requests get 503";
    "starling_commits" Counter "commits" []
        "Durable store commits",
        "-";
    "starling_commit_seconds" Histogram "seconds" []
        "Duration of a durable commit",
        "the median stays above 0.05: the disk is slow or shared";
    "starling_writes" Counter "writes" []
        "Local writes acknowledged",
        "-";
    "starling_deltas_admitted" Counter "changes" []
        "Remote changes accepted",
        "flat while other nodes write: see `starling members`";
    "starling_deltas_refused" Counter "deltas" ["code"]
        "Remote deltas rejected, by reason",
        "rising: a peer is hostile or runs another version; see the log event `offence`";
    "starling_offences" Counter "offences" ["kind"]
        "Protocol violations by peers, by kind",
        "rising: the log event `offence` names the peer";
    "starling_orphans" Counter "deltas" []
        "Deltas that arrived before their dependencies",
        "rising much faster than `starling_deltas_admitted`: gossip is losing messages";
    "starling_orphans_dropped" Counter "deltas" []
        "Waiting deltas dropped because the buffer was full; anti-entropy fetches them again",
        "rising steadily: a peer sends deltas whose dependencies never arrive";
    "starling_forks" Counter "forks" []
        "Forks detected",
        "above 0: an author is malicious or runs twice; see `starling forks`";
    "starling_quarantined" Counter "changes" []
        "Changes quarantined",
        "above 0: see `starling quarantine`";
    "starling_exchanges" Counter "exchanges" []
        "Anti-entropy sessions started",
        "-";
    "starling_screening_panics" Counter "messages" []
        "Messages dropped after an internal error in validation",
        "above 0: report a bug with the log event `screening_panicked`";
    "starling_exchange_bytes" Counter "bytes" ["direction"]
        "Anti-entropy traffic",
        "rising quickly without writes: two nodes are not converging";
    "starling_gossip_messages" Counter "messages" ["direction"]
        "Gossip messages",
        "-";
    "starling_peers_connected" Gauge "peers" []
        "Connected peers",
        "0 for minutes in a space with other members: check firewalls and addresses";
    "starling_mdns_enabled" Gauge "boolean" []
        "1 if mDNS discovery is on, otherwise 0",
        "-";
    "starling_members" Gauge "members" ["state"]
        "Other members by state (alive, suspect, away, left, unknown), summed over spaces",
        "`away` is above 0: `starling members` names them";
    "starling_hosts" Gauge "hosts" ["state"]
        "Other hosts by their best state in any space, each counted once",
        "`away` is above 0: `starling status` names them";
    "starling_hosts_stopped" Gauge "hosts" []
        "Other hosts that shut down cleanly and are expected back",
        "Above 0 for an hour: `starling status` names them";
    "starling_host_silent_seconds" Gauge "seconds" ["host", "key"]
        "With `metrics_hosts`, the time since the last contact with each expected host; 0 while it is alive. Only the 2,048 most silent",
        "Above an hour on every hub";
    "starling_replication_lag_changes" Gauge "changes" []
        "Most changes by which this node trails the last heartbeat of a live member",
        "it stays above 0: run `starling compare`";
    "starling_member_lag_changes" Gauge "changes" []
        "Most changes by which the last heartbeat of a live member trails this node",
        "it keeps growing: `starling members` shows who is behind";
    "starling_member_lag_seconds" Gauge "seconds" []
        "Age of the oldest change that a live member lacked at its last sync or wait",
        "it stays above 10: `starling members` shows who is behind";
    "starling_responsive" Gauge "boolean" []
        "1 if the replica answered this scrape within 2 s; otherwise other gauges are stale",
        "0: the node is overloaded or its disk is stalled";
    "starling_network_events" Counter "events" ["event"]
        "Network events: gossip published, forwarded or dropped, requests accepted or dropped, refused \
         connections, failed accepts, directory lookups, slow peers",
        "`gossip_no_room`, `requests_no_room` or `events_dropped` rising: overload; `accept_failures`: \
         out of file descriptors; `connections_refused`: a blocked peer is retrying, or a limit is \
         reached";
    "starling_documents" Gauge "documents" []
        "Documents in all spaces",
        "-";
    "starling_changes" Gauge "changes" []
        "Changes stored in all spaces",
        "it outgrows the disk: see `starling_store_room_bytes`";
    "starling_watchers" Gauge "watches" []
        "Open watches",
        "near 256: further watches get 503";
    "starling_watches_behind" Counter "times" []
        "Times a watch fell behind the in-memory buffer and resumed from the store",
        "rising steadily: a slow watcher is causing disk reads";
    "starling_conflicted_documents" Gauge "documents" []
        "Documents with open conflicts, in all spaces; absent until they are counted after a start",
        "above 0: run `starling conflicts`";
    "starling_documents_built_bytes" Gauge "bytes" []
        "Estimated size of the document cache",
        "-";
    "starling_index_bytes" Gauge "bytes" []
        "Estimated size of the sync index, which stays in memory",
        "near half of the memory limit: raise the limit";
    "starling_memory_limit_bytes" Gauge "bytes" []
        "The memory limit that sizes the caches",
        "-";
    "starling_documents_dropped" Counter "documents" []
        "Documents and history indexes evicted from the cache",
        "-";
    "starling_documents_built_again" Counter "documents" []
        "Evicted cache entries that were soon loaded again",
        "rising steadily: the working set exceeds `documents_memory`";
    "starling_http_requests" Counter "requests" ["route", "status"]
        "HTTP requests, by route and status",
        "status 503 (overload), 507 (disk or quota full) or 500 (disk error or bug)";
    "starling_certificate_expiry_timestamp_seconds" Gauge "seconds" []
        "Unix time of the earliest expiry in the API's TLS certificate chain; 0 without TLS",
        "less than 30 days away: renew the certificate";
    "starling_store_bytes" Gauge "bytes" []
        "Size of the store file",
        "growing faster than planned";
    "starling_change_bytes" Gauge "bytes" ["kind"]
        "Bytes of stored changes, by kind: live (an estimate), history, deleted, quarantined",
        "`history` and `deleted` dominate and keep growing: see `starling space retention`";
    "starling_last_prune_timestamp_seconds" Gauge "seconds" []
        "Unix time of the last prune, the earliest among the spaces with a retention; 0 if there was none",
        "older than twice the retention while documents change: see `starling space retention`";
    "starling_prune_waiting_members" Gauge "members" []
        "Members that the next prune waits for, summed over spaces",
        "above 0 for days: `starling space retention` names them";
    "starling_store_room_bytes" Gauge "bytes" []
        "Free space on the store's file system",
        "under 256 MiB (`status` warns), or under a day's growth";
    "starling_warnings" Gauge "warnings" ["code"]
        "Active warnings, by code; see `warnings.md`",
        "above 0: see `starling status`";
    "starling_store_faults" Counter "faults" []
        "Failed store reads and writes",
        "above 0: check the disk and the log event `store_fault`";
    "starling_log_lines_dropped" Counter "lines" []
        "Log lines dropped because standard error was blocked or closed",
        "rising: check the log collector, or lower the log level";
    "libp2p_bandwidth_bytes" Counter "bytes" ["protocols", "direction"]
        "Traffic on all peer connections, including protocol overhead",
        "-";
}

/// Returns a metric's help text for `/metrics`.
///
/// # Panics
/// If no metric has this name. Such a bug shows at every start.
#[must_use]
pub fn help(name: &str) -> &'static str {
    let metric = METRICS.iter().find(|metric| metric.name.strip_prefix("starling_") == Some(name));
    metric.expect("every figure that is registered stands in the table").meaning
}

/// Generates `docs/reference/metrics.md`.
#[must_use]
pub fn reference() -> String {
    let mut text = String::from(
        "# Metrics\n\n\
         `GET /metrics` serves these in OpenMetrics text format, wherever the API listens. Counters reset at each\n\
         start and end in `_total`. Histograms end in `_bucket`, `_sum` and `_count`. Labels have a small, fixed set of\n\
         values and never contain document, space or peer names.\n\n\
         This page is generated from `node/src/monitoring/metrics/table.rs`.\n\n\
         | metric | type and labels | meaning | investigate when |\n\
         | --- | --- | --- | --- |\n",
    );
    for MetricDescription { name, kind, labels, meaning, worry, .. } in METRICS {
        let shape = [&[kind.name()], *labels].concat().join(", ");
        writeln!(text, "| `{name}` | {shape} | {meaning} | {worry} |")
            .expect("writing to a string does not fail");
    }
    text
}
