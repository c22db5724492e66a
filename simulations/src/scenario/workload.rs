//! The workload: the writes that a scenario performs.

use serde::{Deserialize, Serialize};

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
            retries: 0.0,
        }
    }
}

impl Default for Mix {
    fn default() -> Self {
        Self { map: 1, list: 0, text: 0, counter: 0 }
    }
}
