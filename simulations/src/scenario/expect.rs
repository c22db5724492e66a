//! Expectations: a scenario's limits in addition to the invariants.
//!
//! The invariants are always checked. An expectation is checked only if it is set, and failing it makes the verdict
//! `violated`.

use serde::{Deserialize, Serialize};

use super::quantity::{Size, Span};

/// The expectations of a scenario; at least one is set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Expect {
    /// Maximum time from the last heal until all honest nodes converge.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub converges_within: Option<Span>,
    /// Requires every write acknowledged by an honest node to reach every honest node, unless its only copy was on a
    /// lost disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub no_lost_writes: Option<bool>,
    /// Maximum acknowledged writes that only lost disks held.
    #[serde(skip_serializing)]
    pub(crate) lost_with_disks_max: Option<u64>,
    /// Maximum open conflicts at the end.
    #[serde(skip_serializing)]
    pub(crate) conflicts_max: Option<u64>,
    /// Minimum fraction of attempted writes that running, healthy nodes acknowledge, from 0 to 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub writes_accepted_min: Option<f64>,
    /// Maximum 99th percentile of delivery latency. Writes that never arrive are ignored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub propagation_p99_max: Option<Span>,
    /// Maximum bytes sent by the whole fleet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_max: Option<Size>,
    /// Maximum redundant bytes per useful byte.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redundancy_max: Option<f64>,
    /// Maximum bytes per second and node in the last 30 s, after writes have stopped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idle_bytes_per_second_max: Option<f64>,
    /// Maximum queued inputs at any node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue_max: Option<u64>,
    /// Maximum bytes of orphans at any node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub orphan_bytes_max: Option<Size>,
    /// Minimum protocol violations that honest nodes attribute to hostile ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offences_min: Option<u64>,
    /// Maximum protocol violations that honest nodes attribute to honest ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub false_offences_max: Option<u64>,
    /// Maximum away and back reports per observer and real outage.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reports_per_outage_max: Option<u64>,
    /// Maximum number of times that a node marks a member away although it has been reachable for ten seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub false_aways_max: Option<u64>,
    /// Maximum time from a process's end until every node that could reach it marks it away or left.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub away_within: Option<Span>,
}
