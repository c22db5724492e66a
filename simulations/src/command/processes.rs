//! `processes`: a scenario on real `starling` processes.

use std::io;
use std::path::PathBuf;

use clap::Args;

use super::keep::Files;
use super::run::{finish, load, quoted};
use super::{Console, FAILED, USAGE};
use crate::processes::{self, support};
use crate::record::RunRecord;
use crate::report::figures::{several, time};
use crate::report::terminal::harmless;
use crate::runner::Stage;

/// Arguments of `processes`.
#[derive(Clone, Debug, Args)]
pub struct ProcessesArgs {
    /// A scenario file, or the name of a built-in scenario.
    scenario: PathBuf,
    /// The seed that chooses writes and faults (default: the scenario's seed).
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    /// Save the run here as JSON (default: only if it fails, in starling-runs).
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Write an HTML report.
    #[arg(long)]
    report: bool,
    /// Write the result as JUnit XML.
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Keep each node's log in this directory.
    #[arg(long, value_name = "DIR")]
    logs: Option<PathBuf>,
    /// The `starling` program to run (default: this one; for starling-sim, the one next to it).
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

pub(super) fn run(args: &ProcessesArgs, console: &mut Console<'_>) -> io::Result<u8> {
    let loaded = match load(&args.scenario, console)? {
        Ok(loaded) => loaded,
        Err(code) => return Ok(code),
    };
    let (program, label) = (console.program, quoted(&loaded.label));
    let seed = args.seed.unwrap_or(loaded.scenario.seed);
    let unsupported = support::unsupported(&loaded, seed).join(", ");
    if !unsupported.is_empty() {
        return console.fail(USAGE, format!("real processes do not support: {unsupported}\nnext: change the scenario, or use `{program} run {label}`"));
    }
    if let Some(reason) = support::unmeasured(&loaded.scenario.expect) {
        writeln!(console.err, "warning: {reason}, so the run will be undecided at best")?;
    }
    let binary = match &args.binary {
        Some(binary) => binary.clone(),
        None if program == "starling sim" => std::env::current_exe()?,
        None => std::env::current_exe()?.with_file_name("starling"),
    };
    let nodes = several(loaded.scenario.nodes().len() as u64, "node");
    writeln!(console.err, "running {nodes} for {} of real time", time(loaded.scenario.end().0))?;
    let simulated = match Stage::load(&loaded).and_then(|stage| stage.run_once(seed)) {
        Ok(record) => record,
        Err(error) => return console.fail(FAILED, error),
    };
    let mut record = match processes::run(&loaded, &simulated, &binary, args.logs.as_deref()) {
        Ok(record) => record,
        Err(error) => return console.fail(FAILED, harmless(&error.to_string())),
    };
    let binary = args
        .binary
        .as_ref()
        .map_or(String::new(), |binary| format!(" --binary {}", quoted(&binary.to_string_lossy())));
    record.replay = format!("{program} processes {label} --seed {seed}{binary}");
    let convergence = |record: &RunRecord| record.timings.convergence_us.map_or("never".to_owned(), time);
    writeln!(
        console.err,
        "convergence after the last heal: {} real, {} simulated",
        convergence(&record),
        convergence(&simulated)
    )?;
    finish(
        &Files { out: args.out.as_deref(), report: args.report, junit: args.junit.as_deref() },
        &[record],
        console,
    )
}
