//! `sim processes`: runs a scenario on real `starling` processes instead of simulated nodes.

use starling_api::command::quote;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, mpsc};
use std::thread;

use clap::Args;

use super::keep::{self, Files};
use super::run::{Seeds, chosen_seeds, finish, load};
use super::{Console, FAILED, USAGE};
use crate::processes::drill::{Drill, Drilled};
use crate::processes::{self, Binaries, support};
use crate::record::RunRecord;
use crate::report::stored;
use crate::report::terminal::sanitise;
use crate::runner::Stage;
use crate::scenario::Loaded;
use crate::scenario::drill::Kind;
use crate::scenario::formatting::{pluralise, time};

/// Arguments of `processes`.
#[derive(Clone, Debug, Args)]
pub struct ProcessesArgs {
    /// A scenario file, or the name of a built-in scenario.
    scenario: PathBuf,
    /// The seed that chooses writes and faults (default: the scenario's seed).
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    /// Run N seeds starting at the scenario's seed, or the inclusive range A..B.
    #[arg(long, value_name = "N|A..B", conflicts_with = "seed")]
    seeds: Option<Seeds>,
    /// Number of fleets to run at once.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    jobs: u8,
    /// Save the run here as JSON (default: only if it fails, in starling-runs).
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Write an HTML report.
    #[arg(long)]
    report: bool,
    /// Write the result as JUnit XML.
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Keep each node's log in this directory; with --seeds, in one subdirectory per seed.
    #[arg(long, value_name = "DIR")]
    logs: Option<PathBuf>,
    /// The `starling` program to run (default: this one; for starling-sim, the one next to it).
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// An earlier release on which the hosts of a drill start. Its `upgrade` actions move them to --binary.
    #[arg(long, value_name = "FILE")]
    old_binary: Option<PathBuf>,
    /// Repeat the first violated drill at most N times with fewer actions, to shorten its script.
    #[arg(long, value_name = "N", default_value_t = 10)]
    shrink: u32,
    /// Make a run with a warning undecided, such as one whose fault was cut short.
    #[arg(long)]
    strict: bool,
}

pub(super) fn run(args: &ProcessesArgs, console: &mut Console<'_>) -> io::Result<u8> {
    let loaded = match load(&args.scenario, console)? {
        Ok(loaded) => loaded,
        Err(code) => return Ok(code),
    };
    let program = console.program;
    let seeds = chosen_seeds(args.seed, args.seeds, loaded.scenario.seed);
    if let Some(why) = refusal(args, &loaded, &seeds, program) {
        return console.fail(USAGE, why);
    }
    if let Some(reason) = support::unmeasured(&loaded.scenario.expect) {
        writeln!(console.err, "warning: {reason}, so the run will be undecided at best")?;
    }
    let binary = match &args.binary {
        Some(binary) => binary.clone(),
        None if program == "starling sim" => std::env::current_exe()?,
        None => std::env::current_exe()?.with_file_name("starling"),
    };
    let nodes = pluralise(loaded.scenario.nodes().len() as u64, "node");
    let length = match loaded.is_drill() {
        true => format!("at least {}", time(loaded.scenario.duration.0)),
        false => time(loaded.scenario.end().0),
    };
    writeln!(console.err, "running {nodes} for {length} of real time")?;
    let (runs, mut errors) = run_seeds(args, &loaded, &binary, &seeds, console)?;
    errors += keep_scripts(args, &loaded, &binary, &runs, console)?;
    let mut records = Vec::from_iter(runs.into_iter().map(Run::into_record));
    if records.is_empty() {
        return Ok(FAILED);
    }
    records.sort_by_key(|record| record.seed);
    for record in &mut records {
        record.replay = replay(args, &loaded, record.seed, program);
        if args.strict {
            record.make_strict();
            record.replay += " --strict";
        }
    }
    print_effects(&records, console)?;
    let files = Files { out: args.out.as_deref(), report: args.report, junit: args.junit.as_deref() };
    let code = finish(&files, &records, console)?;
    Ok(if errors > 0 { code.max(FAILED) } else { code })
}

/// Prints how often the actions and outcomes of drills took effect, in all seeds together.
fn print_effects(records: &[RunRecord], console: &mut Console<'_>) -> io::Result<()> {
    let mut counts = BTreeMap::<&str, u64>::new();
    for (name, count) in records.iter().flat_map(|record| &record.effects) {
        *counts.entry(name).or_default() += count;
    }
    let taken = counts.iter().filter(|(_, count)| **count > 0).map(|(name, count)| format!("{name} {count}"));
    let missed = counts.iter().filter(|(_, count)| **count == 0).map(|(name, _)| name.to_string());
    for (title, words) in [("took effect", Vec::from_iter(taken)), ("never took effect", missed.collect())] {
        if !words.is_empty() {
            writeln!(console.err, "{title}: {}", words.join(", "))?;
        }
    }
    Ok(())
}

/// The result of one seed.
enum Run {
    Scenario(RunRecord),
    Drill(Drilled),
}

impl Run {
    fn into_record(self) -> RunRecord {
        match self {
            Self::Scenario(record) => record,
            Self::Drill(drilled) => drilled.record,
        }
    }
}

fn drill<'a>(args: &'a ProcessesArgs, loaded: &'a Loaded, binary: &'a Path, seed: u64) -> Drill<'a> {
    Drill { loaded, seed, binaries: Binaries { new: binary, old: args.old_binary.as_deref() } }
}

/// Saves the script of each violated drill. The first is shrunk and printed. Returns the number of errors.
fn keep_scripts(
    args: &ProcessesArgs,
    loaded: &Loaded,
    binary: &Path,
    runs: &[Run],
    console: &mut Console<'_>,
) -> io::Result<usize> {
    let violated = runs.iter().filter_map(|run| match run {
        Run::Drill(drilled) if !drilled.record.violations.is_empty() => Some(drilled),
        _ => None,
    });
    for (index, drilled) in violated.enumerate() {
        let seed = drilled.record.seed;
        let mut script = drilled.script.clone();
        if index == 0 {
            writeln!(
                console.err,
                "shortening the commands of seed {seed}, in at most {} more runs",
                args.shrink
            )?;
            script = drill(args, loaded, binary, seed).shrink(drilled, args.shrink);
            script.lines().try_for_each(|line| writeln!(console.err, "{}", sanitise(line)))?;
        }
        let path = stored::path_of(keep::directory(args.out.as_deref()), &drilled.record, "sh");
        match stored::write(&path, &script) {
            Ok(()) => writeln!(console.err, "script: {}", path.display())?,
            Err(error) => return console.fail(FAILED, error).map(usize::from),
        }
    }
    Ok(0)
}

/// The reason that these seeds cannot run as asked, if there is one.
fn refusal(args: &ProcessesArgs, loaded: &Loaded, seeds: &[u64], program: &str) -> Option<String> {
    let mut unsupported = seeds.iter().map(|seed| support::unsupported(loaded, *seed).join(", "));
    if let Some(unsupported) = unsupported.find(|names| !names.is_empty()) {
        let other = if loaded.is_drill() {
            String::new()
        } else {
            format!(", or use `{program} run {}`", quote(&loaded.label))
        };
        return Some(format!(
            "real processes do not support: {unsupported}\nnext: change the scenario{other}"
        ));
    }
    let upgrades = loaded.scenario.actions.iter().any(|action| action.kind == Kind::Upgrade);
    match &args.old_binary {
        None if upgrades => {
            Some("this drill upgrades hosts\nnext: name the earlier release with --old-binary".into())
        }
        Some(_) if !loaded.is_drill() => Some("--old-binary needs a drill (bootstrap = true)".into()),
        _ => None,
    }
}

/// Runs the seeds, `--jobs` at a time, and reports each as it ends. Returns the records and the number of errors.
fn run_seeds(
    args: &ProcessesArgs,
    loaded: &Loaded,
    binary: &Path,
    seeds: &[u64],
    console: &mut Console<'_>,
) -> io::Result<(Vec<Run>, usize)> {
    let waiting = Mutex::new(seeds.iter().copied());
    let (sender, results) = mpsc::channel();
    let next = || waiting.lock().ok()?.next();
    thread::scope(|scope| {
        for sender in vec![sender; args.jobs.into()] {
            scope.spawn(move || {
                while let Some(seed) = next()
                    && sender.send((seed, run_seed(args, loaded, binary, seed))).is_ok()
                {}
            });
        }
        let mut records = Vec::new();
        let mut errors = 0;
        for (seed, result) in results {
            let prefix = if seeds.len() > 1 { format!("seed {seed}: ") } else { String::new() };
            let (Ok((_, words)) | Err(words)) = &result;
            writeln!(console.err, "{prefix}{}", sanitise(words))?;
            errors += usize::from(result.is_err());
            records.extend(result.map(|(record, _)| record));
        }
        Ok((records, errors))
    })
}

/// Runs one seed. Returns its result and a line of progress.
fn run_seed(
    args: &ProcessesArgs,
    loaded: &Loaded,
    binary: &Path,
    seed: u64,
) -> Result<(Run, String), String> {
    let logs = args
        .logs
        .as_ref()
        .map(|logs| args.seeds.map_or_else(|| logs.clone(), |_| logs.join(seed.to_string())));
    if loaded.is_drill() {
        let drilled =
            drill(args, loaded, binary, seed).run(logs.as_deref()).map_err(|error| error.to_string())?;
        let RunRecord { verdict, timings, violations, .. } = &drilled.record;
        let first = violations.first().map(|first| format!(": {}, {}", first.name, first.words));
        let words =
            format!("{} after {}{}", verdict.word(), time(timings.real_us), first.unwrap_or_default());
        return Ok((Run::Drill(drilled), words));
    }
    let simulated =
        Stage::load(loaded).and_then(|stage| stage.run_once(seed)).map_err(|error| error.to_string())?;
    let record =
        processes::run(loaded, &simulated, binary, logs.as_deref()).map_err(|error| error.to_string())?;
    let [real, simulated] =
        [&record, &simulated].map(|record| record.timings.convergence_us.map_or("never".to_owned(), time));
    Ok((
        Run::Scenario(record),
        format!("convergence after the last heal: {real} real, {simulated} simulated"),
    ))
}

/// The command that repeats one seed.
fn replay(args: &ProcessesArgs, loaded: &Loaded, seed: u64, program: &str) -> String {
    let binaries = [("--binary", &args.binary), ("--old-binary", &args.old_binary)].map(|(flag, binary)| {
        binary
            .as_ref()
            .map_or(String::new(), |binary| format!(" {flag} {}", quote(&binary.to_string_lossy())))
    });
    format!("{program} processes {} --seed {seed}{}", quote(&loaded.label), binaries.concat())
}
