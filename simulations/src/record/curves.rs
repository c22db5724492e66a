//! The time series and the latency distribution of a run record.

use serde::{Deserialize, Serialize};

/// Maximum samples per time series, which is enough for a full-width chart.
pub const SAMPLES_MAX: usize = 400;

/// The number of writes that each node lacked, over time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lag {
    /// The sample times.
    pub at_us: Vec<u64>,
    /// For each node in fleet order, and each sample time: the number of acknowledged writes that it lacked, or -1 if
    /// its process was down.
    pub missing: Vec<Vec<i64>>,
}

/// One sample of the fleet's divergence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Divergence {
    /// The sample time.
    pub at_us: u64,
    /// Distinct states among running honest nodes; 1 means convergence.
    pub states: u64,
    /// Pairs of (node, write) missing, over all honest nodes.
    pub missing: u64,
}

/// Time from a write to its arrival at another node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Propagation {
    /// The number of arrivals.
    pub arrivals: u64,
    /// The number of deliveries that never happened.
    pub missing: u64,
    /// Quantiles of the distribution, in ascending order.
    #[serde(default)]
    pub points: Vec<Quantile>,
}

/// One point of a distribution.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Quantile {
    /// Fraction of arrivals, from 0 to 1.
    pub share: f64,
    /// The latency within which that fraction arrived.
    pub us: u64,
}

/// Bytes sent since the start by all nodes together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bytes {
    /// The sample time.
    pub at_us: u64,
    /// Bytes of changes that the receiver lacked.
    pub useful: u64,
    /// Bytes of changes that the receiver already had.
    pub redundant: u64,
    /// All other bytes: heartbeats, summaries, fetch requests and announcements.
    pub control: u64,
}

/// Memory and queues at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resources {
    /// The sample time.
    pub at_us: u64,
    /// The most bytes of state held by any node.
    pub memory_max: u64,
    /// Bytes of state held by all nodes.
    pub memory_all: u64,
    /// The longest input queue at any node since the previous sample.
    pub inbox_max: u64,
    /// The most orphan bytes at any node since the previous sample.
    pub orphans_max: u64,
    /// Frames in flight in the whole fleet.
    pub frames: u64,
}
