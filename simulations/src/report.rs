//! Reports of a run, generated from its [`RunRecord`] alone.
//!
//! `descriptions` builds sentences. `summary` has the verdicts and counts, `terminal` prints them, and `page` renders a
//! self-contained HTML file. `junit`, `stored` and `trace` are machine-readable.

pub(crate) mod coverage;
pub(crate) mod data;
pub mod descriptions;
pub mod explain;
pub mod junit;
pub mod page;
mod seeds;
pub mod stored;
mod summary;
pub(crate) mod sweep;
pub mod terminal;
pub mod trace;

use crate::record::{RunRecord, Verdict};

/// The combined verdict: violated if any run is, else undecided if any run is, else held. An empty list is undecided.
pub fn verdict(records: &[RunRecord]) -> Verdict {
    records.iter().map(|record| record.verdict).max().unwrap_or_default()
}

/// The run with the worst verdict. Ties go to the one that lost most, and then to the slowest to converge.
pub fn worst(records: &[RunRecord]) -> Option<&RunRecord> {
    records.iter().max_by_key(|record| severity(record))
}

/// The severity of a run, as a sort key: its verdict, its losses, then its convergence time.
pub fn severity(record: &RunRecord) -> (Verdict, u64, u64) {
    (record.verdict, summary::gone(record), record.timings.convergence_us.unwrap_or(u64::MAX))
}

#[cfg(test)]
pub(crate) mod sample {
    //! A sample record that exercises every part of the reports.

    use crate::record::{RunRecord, Verdict};

    /// A run with violations.
    pub(crate) fn violated() -> RunRecord {
        serde_json::from_str(include_str!("../tests/sample-record.json")).expect("the sample is a record")
    }

    /// The same run without its violations.
    pub(crate) fn held() -> RunRecord {
        let mut record = violated();
        record.verdict = Verdict::Held;
        record.violations.clear();
        record.expectations.iter_mut().for_each(|judged| judged.held = true);
        record.timings.convergence_us = Some(2_400_000);
        record
    }

    #[test]
    fn no_runs_at_all_prove_nothing() {
        assert_eq!(super::verdict(&[]), Verdict::Undecided);
        assert_eq!(super::verdict(&[held(), violated(), held()]), Verdict::Violated);
        assert_eq!(super::verdict(&[held()]), Verdict::Held);
    }

    #[test]
    fn the_worst_run_is_shown() {
        assert_eq!(super::worst(&[held(), violated()]).map(|record| record.verdict), Some(Verdict::Violated));
    }
}
