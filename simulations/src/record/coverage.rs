//! The coverage section of a run record: the faults and writes that the run exercised, beside those that its scenario
//! declares.
//!
//! It is saved as the member `coverage` of a run. The assertions are in [`super::data`].

use serde::{Deserialize, Serialize};

use crate::scenario::{Scenario, Transport, clipping};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Coverage {
    /// One for each table, in the order of the file.
    pub(crate) faults: Vec<FaultTable>,
    pub(crate) writes: Vec<WriteTable>,
    /// The transport whose retransmission delay the run had.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) transport: Option<Transport>,
    /// The parts that the run exercised only in part. They make it undecided if it is `strict`.
    pub(crate) warnings: Vec<String>,
    pub(crate) strict: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct FaultTable {
    pub(crate) kind: String,
    pub(crate) declared_from_us: u64,
    /// From [`clipping::declared_end`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) declared_to_us: Option<u64>,
    /// The periods in which it was active, in order.
    pub(crate) actual: Vec<Period>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Period {
    pub(crate) from_us: u64,
    pub(crate) to_us: u64,
}

/// The outcomes of a table's writes. Those from `made` to `missed` add up to `planned`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct WriteTable {
    pub(crate) planned: u64,
    pub(crate) made: u64,
    /// Accepted, but the document had that value already.
    pub(crate) unchanged: u64,
    /// Not tried, because their `if` did not match.
    pub(crate) unmatched: u64,
    pub(crate) refused: u64,
    /// Without an answer, because their node was down or died, or the run ended first.
    pub(crate) missed: u64,
    /// The longest time for which a write waited for a pause or for earlier writes.
    pub(crate) delay_max_us: u64,
    /// For a table with `confirm`, how many of the accepted writes were confirmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) confirmed: Option<u64>,
}

impl Coverage {
    /// The coverage of a run without writes. `played` has the index of a fault with each period in which it was active.
    pub(crate) fn new(scenario: &Scenario, mut played: Vec<(usize, Period)>) -> Self {
        let mut faults = Vec::from_iter(scenario.faults.iter().map(|fault| FaultTable {
            kind: fault.kind.name().to_owned(),
            declared_from_us: fault.at.0,
            declared_to_us: clipping::declared_end(fault).map(|end| end.0),
            actual: Vec::new(),
        }));
        played.sort_unstable();
        for (fault, period) in played {
            // Random faults have no table.
            let Some(table) = faults.get_mut(fault) else { continue };
            match table.actual.last_mut() {
                Some(last) if period.from_us <= last.to_us => last.to_us = last.to_us.max(period.to_us),
                _ => table.actual.push(period),
            }
        }
        Self { faults, warnings: clipping::warnings(scenario), ..Self::default() }
    }
}
