//! Writes the output files of `sim run`: saved runs, HTML reports and JUnit XML.

use starling_api::command::quote;
use std::path::{Path, PathBuf};

use crate::record::{RunRecord, Verdict};
use crate::report::page;
use crate::report::stored::{self, StoredError};
use crate::report::terminal::OutputFiles;
use crate::report::{self, junit};

/// Default directory for runs that did not hold or that have a report.
const DIRECTORY: &str = "starling-runs";

/// The files that a command was asked to write.
pub(super) struct Files<'a> {
    pub out: Option<&'a Path>,
    pub report: bool,
    pub junit: Option<&'a Path>,
}

/// The directory for saved runs, given `--out`.
pub(super) fn directory(out: Option<&Path>) -> &Path {
    out.unwrap_or(Path::new(DIRECTORY))
}

/// Saves one run and returns its path.
pub(super) fn store(directory: &Path, record: &RunRecord) -> Result<PathBuf, StoredError> {
    let path = stored::path_of(directory, record, "json");
    stored::write(&path, &stored::json(record))?;
    Ok(path)
}

/// Writes the requested files. Returns the files written for each run.
pub(super) fn keep(
    args: &Files<'_>,
    records: &[RunRecord],
    program: &str,
) -> Result<Vec<OutputFiles>, StoredError> {
    let directory = directory(args.out);
    let pages = if args.report { most_informative(records) } else { Vec::new() };
    let mut kept = vec![OutputFiles::default(); records.len()];
    for (place, record) in records.iter().enumerate() {
        if pages.contains(&place) {
            kept[place] = with_page(directory, record, &beside(record, records), program)?;
        } else if args.out.is_some() || record.verdict != Verdict::Held {
            kept[place].explain = Some(explain(&store(directory, record)?, program));
        }
    }
    if let Some(path) = args.junit {
        stored::write(path, &junit::junit(records))?;
    }
    Ok(kept)
}

/// Saves a run and its report. `beside` has all runs of its scenario.
pub(super) fn with_page(
    directory: &Path,
    record: &RunRecord,
    beside: &[&RunRecord],
    program: &str,
) -> Result<OutputFiles, StoredError> {
    let explain = Some(explain(&store(directory, record)?, program));
    let path = stored::path_of(directory, record, "html");
    stored::write(&path, &page::page(record, beside))?;
    Ok(OutputFiles { explain, page: Some(path.to_string_lossy().into_owned()) })
}

fn explain(path: &Path, program: &str) -> String {
    format!("{program} explain {}", quote(&path.to_string_lossy()))
}

/// The index of each scenario's worst run.
fn most_informative(records: &[RunRecord]) -> Vec<usize> {
    let mut most: Vec<usize> = Vec::new();
    for (place, record) in records.iter().enumerate() {
        match most.iter_mut().find(|best| same(&records[**best], record)) {
            Some(best) if report::severity(record) > report::severity(&records[*best]) => *best = place,
            Some(_) => {}
            None => most.push(place),
        }
    }
    most
}

fn beside<'a>(record: &RunRecord, records: &'a [RunRecord]) -> Vec<&'a RunRecord> {
    records.iter().filter(|other| same(record, other)).collect()
}

fn same(one: &RunRecord, other: &RunRecord) -> bool {
    one.scenario_digest == other.scenario_digest
}

#[cfg(test)]
mod tests {
    use super::super::super::report::sample::{held, violated};
    use super::*;

    #[test]
    fn the_worst_run_of_each_scenario_gets_the_report() {
        let mut other = held();
        other.scenario_digest = "another".into();
        assert_eq!(most_informative(&[held(), violated(), other, held()]), [1, 2]);
    }
}
