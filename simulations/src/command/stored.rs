//! `sim replay`, `sim report` and `sim explain`: repeat a saved run, render its report, or explain its result.

use starling_api::command::quote;
use std::io;
use std::path::Path;

use serde_json::json;

use super::{Console, FAILED, HELD, NOT_FOUND, OutputFormat, USAGE, run};
use crate::record::RunRecord;
use crate::report::terminal::{OutputFiles, sanitise};
use crate::report::{explain, page, stored};
use crate::runner::Repetitions;
use crate::scenario;

/// Reads a saved run. On failure, prints the error and returns the exit code.
pub(super) fn read(path: &Path, console: &mut Console<'_>) -> io::Result<Result<RunRecord, u8>> {
    match stored::read(path) {
        Ok(record) => Ok(Ok(record)),
        Err(error) => console.fail(if path.exists() { USAGE } else { NOT_FOUND }, error).map(Err),
    }
}

pub(super) fn explain(path: &Path, console: &mut Console<'_>) -> io::Result<u8> {
    let record = match read(path, console)? {
        Ok(record) => record,
        Err(code) => return Ok(code),
    };
    if console.format == OutputFormat::Json {
        let explained = json!({
            "version": 1, "verdict": record.verdict, "cause": crate::report::descriptions::cause(&record),
            "violations": record.violations, "missed": record.missed,
            "missed_total": record.missed_total, "waits": crate::report::descriptions::waits(&record), "replay": record.replay,
            "data": record.data, "coverage": record.coverage,
        });
        writeln!(console.out, "{explained:#}")?;
    } else {
        write!(console.out, "{}", sanitise(&explain::explain(&record)))?;
    }
    Ok(HELD)
}

pub(super) fn report(path: &Path, out: Option<&Path>, console: &mut Console<'_>) -> io::Result<u8> {
    let record = match read(path, console)? {
        Ok(record) => record,
        Err(code) => return Ok(code),
    };
    let target = out.map_or_else(|| path.with_extension("html"), Path::to_path_buf);
    match stored::write(&target, &page::page(&record, &[])) {
        Ok(()) => {
            writeln!(console.out, "{}", target.display())?;
            Ok(HELD)
        }
        Err(error) => console.fail(FAILED, error),
    }
}

pub(super) fn replay(path: &Path, console: &mut Console<'_>) -> io::Result<u8> {
    let before = match read(path, console)? {
        Ok(record) => record,
        Err(code) => return Ok(code),
    };
    if before.is_real() {
        return console.fail(
            USAGE,
            sanitise(&format!("a run on real processes has no trace to replay\nnext: {}", before.replay)),
        );
    }
    let loaded = match scenario::load_text(&before.scenario, &before.scenario_toml, None) {
        Ok(loaded) => loaded,
        Err(complaints) => return console.complain(USAGE, &complaints),
    };
    let seeds = &[before.seed];
    let turns = Repetitions::Once;
    let batch = run::Batch {
        seeds,
        turns,
        jobs: None,
        trace: None,
        failing: None,
        curves: true,
        options: "",
        strict: before.is_strict(),
    };
    let mut again = match batch.out(&loaded, console) {
        Ok(records) => records,
        Err(error) => return console.fail(FAILED, error),
    };
    for record in &mut again {
        record.replay.clone_from(&before.replay);
    }
    let kept = OutputFiles {
        explain: Some(format!("{} explain {}", console.program, quote(&path.to_string_lossy()))),
        page: None,
    };
    run::show(&again, &[kept], console)?;
    let same = again.iter().all(|record| record.trace_hash == before.trace_hash);
    if same {
        writeln!(console.err, "the replay has the same trace as the saved run")?;
        return Ok(crate::report::verdict(&again).exit_code());
    }
    let planted = before.planted.as_ref();
    let planted = planted.map_or(String::new(), |planted| format!(" with the injected defect {planted}"));
    let binary = &before.binary;
    let own = env!("CARGO_PKG_VERSION");
    let why =
        format!("the trace differs: the run was saved by starling {binary}{planted}, and this is {own}");
    console.fail(FAILED, sanitise(&why))
}
