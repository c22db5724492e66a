//! The workload: the writes that a scenario performs.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use starling_api::client::Confirm;
use starling_api::member::Nodes;

use super::quantity::{Size, Span};
use super::selector::Selector;

/// Maximum expected number of writes per run, which bounds its length. Lint rejects more.
pub const WRITES_MAX: usize = 2_000_000;

/// The workload section: writes by all writers together.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Workload {
    /// Writes per second in the whole fleet, at random times.
    pub rate: f64,
    /// The number of documents.
    pub documents: u32,
    /// The Zipf exponent for choosing a document; 0 is uniform.
    pub skew: f64,
    /// Fraction of writes that race another node's write to the same place, from 0 to 1.
    pub conflicts: f64,
    /// The size of a written value.
    pub value: Size,
    /// The nodes that write. Readers among them are skipped.
    pub writers: Selector,
    /// The time at which writing starts.
    pub from: Span,
    /// The time at which writing stops. Defaults to the end of the scenario's duration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<Span>,
    /// The relative frequency of each kind of edit.
    pub mix: Mix,
    /// The number of extra documents that three nodes write concurrently.
    #[serde(skip_serializing)]
    pub(crate) races: usize,
    /// The number of expiring entries.
    #[serde(skip_serializing)]
    pub(crate) entries: usize,
    /// The nodes that must confirm a write.
    #[serde(skip_serializing)]
    pub(crate) confirm: Option<Nodes>,
    /// The time to wait for them.
    #[serde(skip_serializing)]
    pub(crate) confirm_timeout: Option<Span>,
    /// Fraction of writes that ask for confirmation, from 0 to 1.
    #[serde(skip_serializing)]
    pub(crate) confirm_share: Option<f64>,
    /// True if confirmations wait for the whole space.
    #[serde(skip_serializing)]
    pub(crate) confirm_space: bool,
    /// Fraction of writes sent a second time with the same request ID, from 0 to 1.
    pub retries: f64,
}

/// Relative weights of the kinds of edit. They need not be normalised.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Mix {
    /// Setting a member of a map.
    pub map: u32,
    /// Appending to a list.
    pub list: u32,
    /// Replacing a text.
    pub text: u32,
    /// Adding to a counter.
    pub counter: u32,
    /// A transaction between two counters.
    #[serde(skip_serializing)]
    pub(crate) transfer: u64,
}

impl Workload {
    /// The confirmation that the write with this number, counted from 1, asks for. Such writes are evenly spaced.
    pub(crate) fn confirmation(&self, write: u64) -> Option<Confirm> {
        let nodes = self.confirm?;
        let share = self.confirm_share.unwrap_or(1.0);
        let chosen_among = |writes: u64| (writes as f64 * share) as u64;
        (chosen_among(write) > chosen_among(write.saturating_sub(1)))
            .then(|| confirm(nodes, self.confirm_timeout))
    }
}

/// A confirmation with the default timeout of a scenario.
pub(super) fn confirm(nodes: Nodes, timeout: Option<Span>) -> Confirm {
    Confirm { nodes, timeout: Duration::from_micros(timeout.unwrap_or(Span::seconds(5)).0) }
}

impl Default for Workload {
    fn default() -> Self {
        Self {
            rate: 1.0,
            documents: 100,
            skew: 0.0,
            conflicts: 0.0,
            value: Size(100),
            writers: Selector::all(),
            from: Span(0),
            until: None,
            mix: Mix::default(),
            races: 0,
            entries: 0,
            confirm: None,
            confirm_timeout: None,
            confirm_share: None,
            confirm_space: false,
            retries: 0.0,
        }
    }
}

impl Default for Mix {
    fn default() -> Self {
        Self { map: 1, list: 0, text: 0, counter: 0, transfer: 0 }
    }
}
