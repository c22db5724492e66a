//! `sim shrink`: reduces a saved failing run to a minimal scenario file that fails the same check.

use starling_api::command::quote;
use std::io;
use std::path::PathBuf;

use clap::Args;
use serde_json::json;

use super::{Console, FAILED, HELD, OutputFormat, USAGE};
use crate::command::shrinker::Shrinker;
use crate::report::terminal::sanitise;
use crate::report::{descriptions, stored};
use crate::scenario::formatting::pluralise;
use crate::scenario::{self, Scenario};

/// Arguments of `shrink`.
#[derive(Clone, Debug, Args)]
pub struct ShrinkArgs {
    /// A JSON file saved by `sim run`, with at least one violation.
    #[arg(value_name = "RUN")]
    run: PathBuf,
    /// The scenario file to create (default: next to the run, ending in .min.toml).
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Stop after this many simulations and keep the smallest scenario so far.
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = clap::value_parser!(u64).range(1..))]
    runs_max: u64,
}

pub(super) fn shrink(args: &ShrinkArgs, console: &mut Console<'_>) -> io::Result<u8> {
    let record = match super::stored::read(&args.run, console)? {
        Ok(record) => record,
        Err(code) => return Ok(code),
    };
    let Some(violation) = record.violations.first() else {
        return console
            .fail(USAGE, format!("{} has no violation, so there is nothing to shrink", args.run.display()));
    };
    let target = args.out.clone().unwrap_or_else(|| args.run.with_extension("min.toml"));
    if target.exists() {
        return console.fail(USAGE, format!("{} already exists; remove it or use --out", target.display()));
    }
    let original = match scenario::load_text(&record.scenario, &record.scenario_toml, None) {
        Ok(loaded) => loaded,
        Err(complaints) => return console.complain(USAGE, &complaints),
    };
    if let Some(defect) = &record.planted {
        // In a build that cannot inject it, the violation does not reproduce, which is reported below.
        starling_crdt::base::planted::plant(defect);
    }
    let mut shrinker = match Shrinker::new(&original, record.seed, &violation.name, args.runs_max) {
        Ok(shrinker) => shrinker,
        Err(error) => return console.fail(FAILED, sanitise(&error.to_string())),
    };
    let title = descriptions::title(violation);
    // Saving every improvement keeps the result of an interrupted search.
    loop {
        if let Err(error) = stored::write(&target, &format!("# Violates {title}.\n{}", shrinker.text())) {
            return console.fail(FAILED, error);
        }
        if console.progress {
            write!(
                console.err,
                "\r\u{1b}[K{}: {}",
                pluralise(shrinker.runs(), "run"),
                size(shrinker.scenario())
            )?;
        }
        if !shrinker.improve() {
            break;
        }
    }
    if console.progress {
        write!(console.err, "\r\u{1b}[K")?;
    }
    let file = target.to_string_lossy();
    let (before, after) = (size(&original.scenario), size(shrinker.scenario()));
    writeln!(
        console.err,
        "reduced {before} to {after} in {}; it still violates {title}",
        pluralise(shrinker.runs(), "run")
    )?;
    if shrinker.is_exhausted() {
        writeln!(console.err, "stopped at --runs-max; a smaller scenario may exist")?;
    }
    writeln!(console.err, "next: {} run {} --report", console.program, quote(&file))?;
    match console.format {
        OutputFormat::Table => writeln!(console.out, "{file}")?,
        OutputFormat::Json => {
            let runs = shrinker.runs();
            let minimal = !shrinker.is_exhausted();
            let result = json!({ "version": 1, "file": file, "violation": violation.name, "runs": runs, "minimal": minimal });
            writeln!(console.out, "{result:#}")?;
        }
    }
    Ok(HELD)
}

fn size(scenario: &Scenario) -> String {
    let nodes = pluralise(scenario.nodes().len() as u64, "node");
    let faults = pluralise(scenario.faults.len() as u64, "fault");
    let random = if scenario.random.is_some() { " plus random ones" } else { "" };
    format!("({nodes}, {faults}{random}, {})", scenario.duration)
}
