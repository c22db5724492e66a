//! `sim run`: simulates scenarios with a set of seeds and reports the verdict.

use starling_api::command::quote;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Mutex;

use clap::Args;
use serde_json::json;
use starling_crdt::base::locks::lock;

use super::keep::{self, Files, keep};
use super::sweep::Setting;
use super::{Console, FAILED, NOT_FOUND, OutputFormat, USAGE};
use crate::record::{RunRecord, Verdict};
use crate::report::terminal::{self, OutputFiles};
use crate::report::{stored, trace};
use crate::runner::{Repetitions, RunError, Stage, in_parallel};
use crate::scenario::{self, Loaded};
use crate::world::log::EventLog;

/// Maximum number of seeds per invocation.
const SEEDS_MAX: u64 = 1_000_000;

/// Arguments of `run`.
#[derive(Clone, Debug, Args)]
pub struct RunArgs {
    /// Scenario files, or names of built-in scenarios.
    #[arg(required = true)]
    pub scenarios: Vec<PathBuf>,
    /// Run N seeds starting at the scenario's seed, or the inclusive range A..B.
    #[arg(long, value_name = "N|A..B", conflicts_with = "seed")]
    pub seeds: Option<Seeds>,
    /// Run this seed (default: the scenario's seed).
    #[arg(long, value_name = "S")]
    pub seed: Option<u64>,
    /// Save every run here as JSON (default: only failing runs, in starling-runs).
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    /// Write an HTML report of each scenario's worst run.
    #[arg(long)]
    pub report: bool,
    /// Write the results as JUnit XML.
    #[arg(long, value_name = "FILE")]
    pub junit: Option<PathBuf>,
    /// Write every event as JSON Lines. This is much slower and runs one seed at a time.
    #[arg(long, value_name = "FILE")]
    pub trace: Option<PathBuf>,
    /// Run every seed twice to check determinism.
    #[arg(long, conflicts_with = "trace")]
    pub twice: bool,
    /// Number of parallel runs (default: one per core).
    #[arg(long, value_name = "N")]
    pub jobs: Option<usize>,
    /// Inject a defect (needs a build with STARLING_PLANTED=1).
    #[arg(long, value_name = "DEFECT", hide = true)]
    pub plant: Option<String>,
    /// Run with each of these values for a key, such as network.loss=0,0.2 or group.west.count=3,30. Repeat it to run
    /// every combination.
    #[arg(long, value_name = "KEY=VALUES")]
    pub(super) set: Vec<Setting>,
    /// Write the table of the combinations as CSV.
    #[arg(long, value_name = "FILE", requires = "set", conflicts_with = "trace")]
    pub(super) csv: Option<PathBuf>,
    /// Make a run with a warning undecided, such as one whose fault was cut short.
    #[arg(long)]
    pub(super) strict: bool,
    /// The width of the terminal that shows the table.
    #[arg(skip)]
    pub(super) columns: Option<usize>,
}

/// The seeds to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seeds {
    /// This many seeds, starting at the scenario's seed.
    Count(u64),
    /// An inclusive range.
    Range(u64, u64),
}

impl FromStr for Seeds {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let number = |part: &str| {
            part.parse::<u64>().map_err(|_| format!("expected a count or a range A..B, found {text:?}"))
        };
        let (seeds, count) = match text.split_once("..") {
            Some((first, last)) => {
                let (first, last) = (number(first)?, number(last.trim_start_matches('='))?);
                if last < first {
                    return Err(format!("the range {text:?} is empty"));
                }
                (Self::Range(first, last), (last - first).saturating_add(1))
            }
            None => {
                let count = number(text)?;
                (Self::Count(count), count)
            }
        };
        match count {
            0 => Err("at least one seed is required".into()),
            1..=SEEDS_MAX => Ok(seeds),
            _ => Err(format!("at most {SEEDS_MAX} seeds are allowed")),
        }
    }
}

impl RunArgs {
    pub(super) fn turns(&self) -> Repetitions {
        if self.twice { Repetitions::Twice } else { Repetitions::Once }
    }

    pub(super) fn seeds(&self, own: u64) -> Vec<u64> {
        chosen_seeds(self.seed, self.seeds, own)
    }
}

/// The seeds that `--seed` and `--seeds` select for a scenario whose own seed is `own`.
pub(super) fn chosen_seeds(seed: Option<u64>, seeds: Option<Seeds>, own: u64) -> Vec<u64> {
    match (seed, seeds) {
        (Some(seed), _) => vec![seed],
        (None, Some(Seeds::Count(count))) => (own..own.saturating_add(count)).collect(),
        (None, Some(Seeds::Range(first, last))) => (first..=last).collect(),
        (None, None) => vec![own],
    }
}

/// An error that prevents runs from completing.
#[derive(Debug, thiserror::Error)]
pub(super) enum BatchError {
    /// A run could not start.
    #[error(transparent)]
    Run(#[from] RunError),
    /// The trace could not be written.
    #[error("cannot write the trace: {0}")]
    Trace(#[from] io::Error),
}

/// Loads the scenarios. On failure, prints the errors and returns the exit code.
pub(super) fn prepare(args: &RunArgs, console: &mut Console<'_>) -> io::Result<Result<Vec<Loaded>, u8>> {
    if let Some(defect) = args.plant.as_deref().filter(|defect| !starling_crdt::base::planted::plant(defect))
    {
        let why = format!("cannot inject {defect}: this needs a build with STARLING_PLANTED=1");
        return console.fail(USAGE, why).map(Err);
    }
    let mut loaded = Vec::new();
    for path in &args.scenarios {
        match load(path, console)? {
            Ok(scenario) if scenario.is_drill() => {
                let program = console.program;
                let label = quote(&scenario.label);
                let why = format!(
                    "{label} is a drill, which needs real processes\nnext: {program} processes {label}"
                );
                return console.fail(USAGE, why).map(Err);
            }
            Ok(scenario) => loaded.push(scenario),
            Err(code) => return Ok(Err(code)),
        }
    }
    if let Some(why) = duplicate_name(&loaded) {
        return console.fail(USAGE, why).map(Err);
    }
    Ok(Ok(loaded))
}

/// Runs scenarios that `options` may have changed.
pub(super) fn run_loaded(
    args: &RunArgs,
    loaded: &[Loaded],
    options: &str,
    console: &mut Console<'_>,
) -> io::Result<u8> {
    let records = match run_all(args, loaded, options, console) {
        Ok(records) => records,
        Err(why) => return console.fail(FAILED, why),
    };
    let files = Files { out: args.out.as_deref(), report: args.report, junit: args.junit.as_deref() };
    finish(&files, &records, console)
}

/// Loads a scenario. On failure, prints the errors and returns the exit code.
pub(super) fn load(path: &Path, console: &mut Console<'_>) -> io::Result<Result<Loaded, u8>> {
    match scenario::load(path) {
        Ok(loaded) => Ok(Ok(loaded)),
        Err(complaints) => {
            let there = path.exists() || scenario::shipped::find(&path.to_string_lossy()).is_some();
            console.complain(if there { USAGE } else { NOT_FOUND }, &complaints).map(Err)
        }
    }
}

/// Saves and prints finished runs, and returns their exit code.
pub(super) fn finish(files: &Files<'_>, records: &[RunRecord], console: &mut Console<'_>) -> io::Result<u8> {
    let (kept, failed) = match keep(files, records, console.program) {
        Ok(kept) => (kept, None),
        Err(error) => (Vec::new(), Some(error)),
    };
    match show(records, &kept, console) {
        // A closed pipe must not change the exit code.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {}
        shown => shown?,
    }
    match failed {
        None => Ok(crate::report::verdict(records).exit_code()),
        Some(error) => console.fail(FAILED, error),
    }
}

/// Returns an error message if two different scenarios share a name, because their saved runs would overwrite each
/// other.
fn duplicate_name(loaded: &[Loaded]) -> Option<String> {
    let mut known: BTreeMap<&str, &Loaded> = BTreeMap::new();
    let replaced = loaded.iter().find_map(|one| {
        let before = known.insert(&one.scenario.name, one)?;
        (before.digest != one.digest).then_some((before, one))
    });
    let (one, other) = replaced?;
    let first = &one.label;
    let second = &other.label;
    let name = &one.scenario.name;
    Some(format!("{first} and {second} are both called {name:?}: rename one, because runs are saved by name"))
}

/// Runs every scenario.
fn run_all(
    args: &RunArgs,
    loaded: &[Loaded],
    options: &str,
    console: &mut Console<'_>,
) -> Result<Vec<RunRecord>, String> {
    let trace = args.trace.as_deref().map(stored::create).transpose().map_err(|error| error.to_string())?;
    let mut records = Vec::new();
    let curves = args.out.is_some() || args.report || console.format == OutputFormat::Json;
    for scenario in loaded {
        let seeds = &args.seeds(scenario.scenario.seed);
        let turns = args.turns();
        let jobs = args.jobs;
        let trace = trace.as_ref();
        let batch = Batch {
            seeds,
            turns,
            jobs,
            trace,
            failing: Some(keep::directory(args.out.as_deref())),
            curves,
            options,
            strict: args.strict,
        };
        let runs = batch.out(scenario, console);
        records.extend(runs.map_err(|error| format!("{}: {error}", scenario.label))?);
    }
    Ok(records)
}

/// Options for the runs of one scenario.
pub(super) struct Batch<'a> {
    pub seeds: &'a [u64],
    /// Once or twice per seed. Traced runs always run once.
    pub turns: Repetitions,
    /// Number of parallel runs; `None` means one per core.
    pub jobs: Option<usize>,
    /// The trace file. Traced runs are sequential.
    pub trace: Option<&'a File>,
    /// Directory in which a run that did not hold is saved immediately, so that it survives an interruption.
    pub failing: Option<&'a Path>,
    /// True to keep time series even for runs that held.
    pub curves: bool,
    /// The `--set` options that changed the scenario, for the command that repeats a run.
    pub options: &'a str,
    pub strict: bool,
}

impl Batch<'_> {
    /// Runs every seed, showing progress on a terminal.
    pub(super) fn out(
        &self,
        loaded: &Loaded,
        console: &mut Console<'_>,
    ) -> Result<Vec<RunRecord>, BatchError> {
        let name = terminal::sanitise(&loaded.scenario.name).replace('\n', " ");
        let all = self.seeds.len();
        let shown = console.progress;
        let program = console.program;
        let progress = Mutex::new((&mut *console.err, 0usize, 0usize));
        let show_progress = |record: Option<&RunRecord>| {
            let mut state = lock(&progress);
            let (err, done, failed) = &mut *state;
            if let Some(record) = record {
                *done += 1;
                *failed += usize::from(record.verdict != Verdict::Held);
            }
            if shown {
                let bad = if *failed > 0 { format!(", {failed} did not hold") } else { String::new() };
                // Progress output is best effort.
                let _ = write!(err, "\r\u{1b}[K{name}: {done} of {all} runs{bad}");
                let _ = err.flush();
            }
        };
        let done = |record: &mut RunRecord| {
            if self.strict {
                record.make_strict();
            }
            if record.verdict == Verdict::Held && !self.curves {
                record.forget_details();
            }
            if let Some(directory) = self.failing.filter(|_| record.verdict != Verdict::Held) {
                let mut record = record.clone();
                complete(&mut record, loaded, self.options, program);
                // The run is saved again at the end, and any error is reported then.
                let _ = keep::store(directory, &record);
            }
            show_progress(Some(&*record));
        };
        show_progress(None);
        let runs = match self.trace {
            Some(trace) => traced(loaded, self.seeds, trace, done),
            None => {
                let runs = Stage::load(loaded).and_then(|stage| {
                    let run = |seed: &u64| {
                        let mut record = stage.run_turns(*seed, self.turns)?;
                        done(&mut record);
                        Ok(record)
                    };
                    in_parallel(self.seeds, jobs(self.jobs), run).into_iter().collect()
                });
                runs.map_err(BatchError::from)
            }
        };
        if shown {
            let _ = write!(console.err, "\r\u{1b}[K");
        }
        let mut runs = runs?;
        for record in &mut runs {
            complete(record, loaded, self.options, program);
        }
        Ok(runs)
    }
}

/// The number of parallel runs: as asked, or one per core.
pub(super) fn jobs(asked: Option<usize>) -> usize {
    asked.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, std::num::NonZero::get))
}

/// Runs the seeds sequentially and writes their events to `trace`.
fn traced(
    loaded: &Loaded,
    seeds: &[u64],
    mut trace: &File,
    done: impl Fn(&mut RunRecord),
) -> Result<Vec<RunRecord>, BatchError> {
    let stage = Stage::load(loaded)?;
    let mut records = Vec::new();
    for seed in seeds {
        trace.write_all(trace::begins(&loaded.scenario, &loaded.digest, *seed).as_bytes())?;
        let log = EventLog::new(Box::new(BufWriter::new(trace.try_clone()?)));
        let mut record = stage.run_and_blame(*seed, Some(log.clone()))?;
        let written = log.finish()?;
        trace.write_all(trace::ends(&record, &written).as_bytes())?;
        done(&mut record);
        records.push(record);
    }
    Ok(records)
}

/// Adds the command that repeats the run, which only the caller knows.
pub(super) fn complete(record: &mut RunRecord, loaded: &Loaded, options: &str, program: &str) {
    let plant = record.planted.as_ref().map_or(String::new(), |defect| format!(" --plant {defect}"));
    let strict = if record.is_strict() { " --strict" } else { "" };
    record.replay =
        format!("{program} run {}{options} --seed {}{plant}{strict}", quote(&loaded.label), record.seed);
}

/// Prints the runs and the files written for them.
pub(super) fn show(records: &[RunRecord], kept: &[OutputFiles], console: &mut Console<'_>) -> io::Result<()> {
    match console.format {
        OutputFormat::Table => {
            write!(console.out, "{}", terminal::summary(records, kept, console.colour))
        }
        OutputFormat::Json => {
            let verdict = crate::report::verdict(records);
            writeln!(console.out, "{:#}", json!({ "version": 1, "verdict": verdict, "runs": records }))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::terminal::Colour;

    /// Runs a short scenario with this traffic limit. Returns the record and its saved copy, if any.
    fn run_short(bytes_max: &str) -> (RunRecord, Option<RunRecord>) {
        let text = format!(
            "version = 1\nname = \"s\"\nsummary = \"s\"\nlearn = \"l\"\nduration = \"10s\"\ndrain = \"30s\"\n\
             [[group]]\nname = \"n\"\ncount = 2\n[expect]\nbytes_max = \"{bytes_max}\"\n"
        );
        let loaded = scenario::load_text("s.toml", &text, None).expect("it loads");
        let name = format!("starling-failing-{}-{bytes_max}", std::process::id());
        let directory = std::env::temp_dir().join(name);
        std::fs::create_dir_all(&directory).expect("a directory for this test");
        let mut out = Vec::<u8>::new();
        let mut err = Vec::<u8>::new();
        let mut console = Console {
            out: &mut out,
            err: &mut err,
            format: OutputFormat::Table,
            colour: Colour::Off,
            progress: false,
            program: "starling-sim",
        };
        let failing = Some(directory.as_path());
        let batch = Batch {
            seeds: &[7],
            turns: Repetitions::Once,
            jobs: None,
            trace: None,
            failing,
            curves: false,
            options: "",
            strict: false,
        };
        let run = batch.out(&loaded, &mut console).expect("it runs").remove(0);
        let stored = stored::read(&stored::path_of(&directory, &run, "json")).ok();
        std::fs::remove_dir_all(&directory).expect("the directory goes");
        (run, stored)
    }

    #[test]
    fn a_run_that_did_not_hold_is_stored_whole_as_soon_as_it_is_done() {
        let (run, stored) = run_short("1B");
        assert!(run.lag.at_us.len() > 1);
        assert_eq!(stored, Some(run));
    }

    #[test]
    fn a_run_that_held_keeps_only_its_summary_in_memory() {
        let (run, stored) = run_short("1GiB");
        assert_eq!((run.verdict, run.lag.at_us.len(), run.bytes.len(), stored), (Verdict::Held, 0, 1, None));
    }

    #[test]
    pub(super) fn seeds_are_a_count_or_a_range_and_never_none() {
        assert_eq!("20".parse(), Ok(Seeds::Count(20)));
        assert_eq!("5..7".parse(), Ok(Seeds::Range(5, 7)));
        for wrong in ["0", "7..5", "x", "1..", "1..99999999999"] {
            assert!(wrong.parse::<Seeds>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_command_to_paste_survives_any_file_name() {
        assert_eq!(quote("dir/two-datacentres-split.toml"), "dir/two-datacentres-split.toml");
        assert_eq!(quote("it's mine.toml"), "'it'\\''s mine.toml'");
    }
}
