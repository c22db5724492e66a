//! The result table of a parameter sweep (`sim run --set`): one row for each combination of settings.

use std::collections::BTreeSet;

use serde::{Serialize, Serializer};

use super::stored;
use crate::record::{RunRecord, Verdict};
use crate::scenario::formatting;

/// The runs of one combination. A measurement is the median of them unless its name says otherwise.
#[derive(Debug, Serialize)]
pub(crate) struct Row {
    #[serde(serialize_with = "as_map")]
    pub(super) set: Vec<(String, String)>,
    /// The worst of them, and the file name of that run's report.
    #[serde(skip)]
    pub(super) verdict: Verdict,
    #[serde(skip)]
    pub(super) page: String,
    pub(super) runs: u64,
    pub(super) held: u64,
    /// `None` if the fleet never converged.
    pub(super) convergence_us: Option<u64>,
    pub(super) convergence_max_us: Option<u64>,
    pub(super) conflicts: u64,
    pub(super) bytes: u64,
    /// The number of runs in which an assertion failed.
    pub(super) failed_assertions: u64,
    /// The most acknowledged writes that one run lost with a disk.
    pub(super) lost_with_disks_max: u64,
    /// Sentences about lost writes, missing entries and distinct outcomes.
    pub(crate) notes: Vec<String>,
    /// The distinct warnings of the runs, and the reasons why some are undecided.
    pub(crate) warnings: BTreeSet<String>,
}

fn as_map<S: Serializer>(pairs: &[(String, String)], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(pairs.iter().map(|(key, value)| (key, value)))
}

impl Row {
    pub(super) fn settings(&self) -> String {
        Vec::from_iter(self.set.iter().map(|(key, value)| format!("{key}={value}"))).join(" ")
    }

    /// The worst run comes first.
    pub(crate) fn of(keys: &[&str], values: &[String], runs: &[RunRecord]) -> Self {
        let sorted = |measure: &dyn Fn(&RunRecord) -> u64| {
            let mut all = Vec::from_iter(runs.iter().map(measure));
            all.sort_unstable();
            all
        };
        let median = |all: &[u64]| all.get(all.len() / 2).copied().unwrap_or_default();
        let convergence = sorted(&|run| run.timings.convergence_us.unwrap_or(u64::MAX));
        let failed = runs.iter().flat_map(|run| &run.data).filter(|data| data.failed_assertions() > 0);
        Self {
            set: keys.iter().map(|key| (*key).to_owned()).zip(values.iter().cloned()).collect(),
            verdict: super::verdict(runs),
            page: runs
                .iter()
                .take(1)
                .map(|run| stored::path_of("".as_ref(), run, "html").display().to_string())
                .collect(),
            runs: runs.len() as u64,
            held: runs.iter().filter(|run| run.verdict == Verdict::Held).count() as u64,
            convergence_us: Some(median(&convergence)).filter(|us| *us < u64::MAX),
            convergence_max_us: convergence.last().copied().filter(|us| *us < u64::MAX),
            conflicts: median(&sorted(&|run| run.data.as_ref().map_or(0, |data| data.conflicts_total))),
            bytes: median(&sorted(&|run| {
                run.bytes.last().map_or(0, |sent| sent.useful + sent.redundant + sent.control)
            })),
            failed_assertions: failed.count() as u64,
            lost_with_disks_max: runs.iter().map(|run| run.writes.lost_with_disks).max().unwrap_or_default(),
            notes: super::seeds::lines(runs).into_iter().map(|(_, text)| text).collect(),
            warnings: runs
                .iter()
                .flat_map(|run| run.warnings().iter().chain(&run.undecided))
                .cloned()
                .collect(),
        }
    }
}

fn time_or_never(us: Option<u64>) -> String {
    us.map_or_else(|| "never".to_owned(), formatting::time)
}

/// The head and the rows: the settings, and then these columns.
fn cells<const N: usize>(
    rows: &[Row],
    head: [&str; N],
    columns: impl Fn(&Row) -> [String; N],
) -> Vec<Vec<String>> {
    let keys = rows.iter().take(1).flat_map(|row| &row.set).map(|(key, _)| key.as_str());
    let body =
        rows.iter().map(|row| row.set.iter().map(|(_, value)| value.clone()).chain(columns(row)).collect());
    [keys.chain(head).map(str::to_owned).collect()].into_iter().chain(body).collect()
}

/// The cells that the terminal and the page show.
pub(super) fn summary_cells(rows: &[Row]) -> Vec<Vec<String>> {
    cells(rows, ["held", "converged", "slowest", "conflicts", "traffic", "failed assertions"], |row| {
        [
            format!("{} of {}", row.held, row.runs),
            time_or_never(row.convergence_us),
            time_or_never(row.convergence_max_us),
            formatting::count(row.conflicts),
            formatting::bytes(row.bytes),
            formatting::pluralise(row.failed_assertions, "run"),
        ]
    })
}

/// A table that is wider than a terminal's `columns` becomes a block of lines for each row.
pub(crate) fn table(rows: &[Row], columns: Option<usize>) -> String {
    let cells = summary_cells(rows);
    let width = |column: usize| cells.iter().map(|row| row[column].chars().count()).max().unwrap_or_default();
    let widths = Vec::from_iter((0..cells[0].len()).map(width));
    let line = |row: &Vec<String>| {
        let padded = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}  "));
        format!("{}\n", padded.collect::<String>().trim_end())
    };
    let table = String::from_iter(cells.iter().map(line));
    if columns.is_none_or(|columns| table.lines().all(|line| line.chars().count() <= columns)) {
        return table;
    }
    let block = |(row, values): (&Row, &Vec<String>)| {
        let results = cells[0].iter().zip(values).skip(row.set.len());
        format!(
            "{}\n{}",
            row.settings(),
            String::from_iter(results.map(|(name, value)| format!("  {name:<17}  {value}\n")))
        )
    };
    rows.iter().zip(&cells[1..]).map(block).collect()
}

pub(crate) fn csv(rows: &[Row]) -> String {
    let head =
        ["runs", "held", "convergence_us", "convergence_max_us", "conflicts", "bytes", "failed_assertions"];
    let cells = cells(rows, head, |row| {
        let Row {
            runs, held, convergence_us, convergence_max_us, conflicts, bytes, failed_assertions, ..
        } = *row;
        [
            Some(runs),
            Some(held),
            convergence_us,
            convergence_max_us,
            Some(conflicts),
            Some(bytes),
            Some(failed_assertions),
        ]
        .map(|number| number.map(|number| number.to_string()).unwrap_or_default())
    });
    cells.iter().map(|row| Vec::from_iter(row.iter().map(|cell| field(cell))).join(",") + "\n").collect()
}

/// Quotes a field, and keeps a spreadsheet from reading it as a formula.
fn field(text: &str) -> String {
    let is_formula = text.starts_with(['=', '+', '-', '@', '\t', '\r']) && text.parse::<f64>().is_err();
    let text = if is_formula { format!("'{text}") } else { text.to_owned() };
    if text.contains([',', '"', '\n', '\r']) { format!("\"{}\"", text.replace('"', "\"\"")) } else { text }
}

#[cfg(test)]
mod tests {
    use super::super::sample::held;
    use super::*;

    #[test]
    fn a_run_that_never_converged_is_the_slowest_and_text_stays_text() {
        let runs = [Some(1), None, Some(5)].map(|us| {
            let mut run = held();
            run.timings.convergence_us = us;
            run.bytes = Vec::new();
            run
        });
        let rows = [Row::of(&["a", "b"], &["=1,2".into(), "-1".into()], &runs)];
        assert_eq!(csv(&rows).lines().nth(1), Some("\"'=1,2\",-1,3,3,5,,0,0,0"));
        assert!(table(&rows, None).contains("never"));
    }

    #[test]
    fn a_table_that_is_wider_than_the_terminal_becomes_blocks() {
        let rows = [Row::of(&["network.link.0.latency"], &["1ms".to_owned()], &[held()])];
        assert_eq!(table(&rows, Some(200)), table(&rows, None));
        assert!(
            table(&rows, Some(80)).starts_with("network.link.0.latency=1ms\n  held               1 of 1\n")
        );
    }
}
