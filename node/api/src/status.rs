//! Request and response types for node status, health and the log level.
//!
//! A member is *written off* when an operator declares it lost without revoking it. A *seed* is an address that a node
//! dials to find peers.

use serde::{Deserialize, Serialize};

use crate::{Position, fleet::Host, retention::Usage, space::Space};

/// A condition that needs an operator's attention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Warning {
    /// A stable code: one of [`crate::warning::ALL`].
    pub code: String,
    /// A description of the condition, with names and measurements.
    pub message: String,
    /// Its impact.
    pub why: String,
    /// A command that fixes or diagnoses it.
    pub command: String,
    /// IDs of the spaces that it is limited to; absent if it may concern any.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub spaces: Vec<String>,
}

/// Store metrics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StoreStatus {
    /// Bytes on disk.
    pub bytes: u64,
    /// Free bytes available to this user on its file system; absent if unknown.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub room: Option<u64>,
    /// Bytes by which it grew since the node started; absent for a stopped node.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub grown: Option<u64>,
    /// The current position.
    pub position: Position,
}

/// Replication lag in a space, based on each member's last heartbeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Lag {
    /// ID of the space.
    pub space: String,
    /// Members besides this node, except those that were written off.
    pub others: u64,
    /// Number of those members that had exactly this node's current data.
    pub in_sync: u64,
    /// The member with the fewest changes, if any lags behind this node.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub behind: Option<Distance>,
    /// The member with the most changes, if this node lags behind any.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub ahead: Option<Distance>,
}

/// The replication lag between one member and this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Distance {
    /// Its node name.
    pub name: String,
    /// The difference in the number of changes.
    pub changes: u64,
    /// Milliseconds since its last heartbeat.
    pub age_ms: u64,
}

/// A document whose history grows quickly.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct GrowingDocument {
    /// ID of its space.
    pub space: String,
    /// Its name.
    pub doc: String,
    /// Bytes of its changes.
    pub bytes: u64,
    /// Daily growth in bytes over the last day or two.
    pub bytes_per_day: u64,
}

/// The progress of a space's first sync since a join or a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct SyncProgress {
    /// ID of the space.
    pub space: String,
    /// Changes that this node has.
    pub changes: u64,
    /// The most changes that a connected member has reported; absent if none has.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub total: Option<u64>,
    /// Estimated milliseconds left, at the rate of the last 30 seconds; absent if no changes arrived in that time.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub left_ms: Option<u64>,
}

/// A node's outbound settings, its recent traffic and its failed dials.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Network {
    /// True with the profile `metered`.
    pub metered: bool,
    /// True with the profiles `leaf` and `metered`.
    #[serde(default)]
    pub leaf: bool,
    /// The HTTP proxy for peer connections, without its credentials; absent if there is none.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub proxy: Option<String>,
    /// The transports that it may dial, separated by commas.
    pub dial_transports: String,
    /// Milliseconds that the byte counts cover: the last day, or the time since the start.
    pub window_ms: u64,
    /// Bytes sent to peers, with an estimate of the packet headers.
    pub sent_bytes: u64,
    /// Bytes received from peers, counted likewise.
    pub received_bytes: u64,
    /// The sum of both, scaled to a day.
    pub bytes_per_day: u64,
    /// Up to 16 recent dials that failed and have not succeeded since, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dial_failures: Vec<DialFailure>,
}

/// How current a node's copy of a space is. A complete sync with a current member *confirms* it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct SpaceFreshness {
    /// The space's ID.
    pub space: String,
    /// The state of the copy.
    pub state: FreshnessState,
    /// Milliseconds since the last confirmation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age_ms: Option<u64>,
    /// True if that was since the node started.
    pub this_run: bool,
    /// If so, the key of the member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// While the copy is waiting, the configured seeds that have not answered.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_seeds: Vec<String>,
    /// Likewise, the names of the members that have not synced, or that wait for seeds of their own.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_members: Vec<String>,
}

/// The state of a node's copy of a space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
#[serde(rename_all = "kebab-case")]
pub enum FreshnessState {
    /// A member has confirmed it.
    Confirmed,
    /// The node assumes that it is the fleet's first host. Only releases up to 0.8.0 do that.
    Assumed,
    /// The node awaits its first sync since a join or a restore.
    Waiting,
    /// The node awaits no sync and has recorded no confirmation, for example because it created the space.
    #[default]
    #[serde(other)]
    Unconfirmed,
}

/// A dial that failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct DialFailure {
    /// The addresses that were dialled.
    pub addresses: Vec<String>,
    /// True for an address from `join`, a ticket or `peers add`, and false for those that a member announced.
    pub seed: bool,
    /// The failure at each address, which names the hop.
    pub reason: String,
    /// Milliseconds since the failure.
    pub age_ms: u64,
}

/// The documents of a space that no other host is known to have. It is an upper bound, unless a host has lost data since.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Unconfirmed {
    /// Documents with overdue edits, or whose last change or deletion no lasting member is known to have stored.
    #[serde(rename = "unconfirmed_documents")]
    pub documents: u64,
    /// True if the count stopped at 10,000.
    #[serde(rename = "unconfirmed_partial", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_partial: bool,
}

/// Response of `GET /v1/status`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Status {
    /// The node's name.
    pub name: String,
    /// Version of the program.
    pub version: String,
    /// Public key, hex.
    pub key: String,
    /// The libp2p peer ID of the key.
    pub peer_id: String,
    /// Addresses it listens at.
    pub listen: Vec<String>,
    /// Addresses it advertises.
    #[serde(default)]
    pub advertise: Vec<String>,
    /// The spaces it holds.
    pub spaces: Vec<Space>,
    /// Peers connected now.
    pub peers: u64,
    /// Replication lag of each space that has other members.
    #[serde(default)]
    pub lag: Vec<Lag>,
    /// Store metrics.
    pub store: StoreStatus,
    /// Active warnings, most urgent first.
    #[serde(default)]
    pub warnings: Vec<Warning>,
    /// Start time, RFC 3339.
    pub started: String,
    /// Milliseconds since then.
    pub uptime_ms: u64,
    /// The fastest-growing documents with long histories, fastest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub growing: Vec<GrowingDocument>,
    /// The contents of the store, for each space.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub usage: Vec<Usage>,
    /// The other members of all spaces, each once and worst first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<Host>,
    /// The spaces whose first sync has not finished.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub first_syncs: Vec<SyncProgress>,
    /// How current the copy of each space is.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub freshness: Vec<SpaceFreshness>,
    /// Outbound settings, traffic and failed dials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<Network>,
}

/// Response of `GET /v1/log-level`, body and response of `PUT /v1/log-level`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LogLevel {
    /// The filter: a level (`error`, `warn`, `info`, `debug`, `trace`), or `TARGET=LEVEL` parts with
    /// commas between them.
    pub filter: String,
}

/// Response of `GET /healthz` and `GET /readyz`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Health {
    /// Always `ok`. Any other state is returned as a problem.
    pub status: String,
}
