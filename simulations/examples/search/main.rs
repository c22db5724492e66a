//! The random search: draws a whole scenario from each seed, runs it, and shrinks the first violation to a file that
//! `sim run` replays. `simulations/search.sh` builds and runs it.

mod dice;
mod draw;
mod faults;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use std::{fs, thread};

use clap::Parser;
use mimalloc::MiMalloc;
use rustix::time::{ClockId, clock_gettime};
use starling_simulations::command::shrunk;
use starling_simulations::record::{RunRecord, Verdict};
use starling_simulations::runner::Stage;
use starling_simulations::scenario::{Loaded, load_text};

#[global_allocator]
static GLOBAL: MiMalloc = MiMalloc;

/// Draws a scenario from each seed, and runs it. Exits 1 at the first violation, which it shrinks and saves.
#[derive(Parser)]
#[command(name = "simulations/search.sh")]
struct Args {
    /// The first seed. Default: a new one, from the clock.
    #[arg(long, value_name = "SEED", default_value_t = fresh_seed(), hide_default_value = true, value_parser = clap::value_parser!(u64).range(..1 << 62))]
    from: u64,
    /// The number of seeds.
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(1..1 << 62))]
    seeds: u64,
    /// Simulations at once. Default: the number of cores.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1_024))]
    jobs: Option<u64>,
    /// The directory for the scenarios that fail.
    #[arg(long, value_name = "DIRECTORY", default_value = "starling-runs")]
    out: PathBuf,
    /// Go on after a violation, and save each failing scenario without shrinking it.
    #[arg(long)]
    keep_going: bool,
    /// Most simulations for shrinking the violation.
    #[arg(long, value_name = "N", default_value_t = 200)]
    shrink_runs: u64,
    /// Print the scenario of the first seed, and run nothing.
    #[arg(long)]
    show: bool,
    /// Inject this defect. `simulations/planted.sh` makes the build that has them.
    #[arg(long, value_name = "DEFECT")]
    plant: Option<String>,
}

/// Searches that start one after another do not overlap, because each runs far fewer than 1,000 seeds a second.
fn fresh_seed() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

/// The results so far.
#[derive(Default)]
struct Tally {
    held: u64,
    /// The number of undecided runs, by their first cause without its numbers.
    undecided: BTreeMap<String, u64>,
    /// The name of each failing seed's first violation.
    violated: BTreeMap<u64, String>,
}

impl Tally {
    fn add(&mut self, seed: u64, record: &RunRecord) {
        if let Some(violation) = record.violations.first() {
            let node = violation.node.map_or("the fleet", |node| &record.nodes[node as usize].name);
            println!("seed {seed} violates {}: {node} {}", violation.name, violation.words);
            self.violated.insert(seed, violation.name.clone());
        } else if record.verdict == Verdict::Held {
            self.held += 1;
        } else {
            let words = record.undecided.first().into_iter().flat_map(|cause| cause.split(' '));
            let words = Vec::from_iter(words.filter(|word| !word.contains(|c: char| c.is_ascii_digit())));
            *self.undecided.entry(words.join(" ")).or_default() += 1;
        }
    }

    fn print(&self, first: u64, elapsed: Duration) {
        let undecided: u64 = self.undecided.values().sum();
        let violated = self.violated.len();
        let runs = self.held + undecided + violated as u64;
        let cpu = clock_gettime(ClockId::ProcessCPUTime);
        let minutes = (cpu.tv_sec as f64 + cpu.tv_nsec as f64 / 1e9) / 60.0;
        println!("{runs} seeds from {first}: {} held, {undecided} undecided, {violated} violated", self.held);
        self.undecided.iter().for_each(|(cause, count)| println!("{count:>6} undecided: {cause}"));
        let seconds = elapsed.as_secs();
        println!("{seconds} s, {minutes:.1} CPU minutes, {:.0} seeds per CPU minute", runs as f64 / minutes);
    }
}

fn load(seed: u64) -> Result<Loaded, String> {
    load_text("search", &draw::scenario(seed), None)
        .map_err(|found| format!("seed {seed} is no scenario: {found:?}"))
}

fn run(seed: u64) -> Result<RunRecord, String> {
    let loaded = load(seed)?;
    Stage::load(&loaded)
        .and_then(|stage| stage.run_once(seed))
        .map_err(|error| format!("seed {seed}: {error}"))
}

fn search(args: &Args) -> Result<Tally, String> {
    let next = AtomicU64::new(args.from);
    let must_stop = AtomicBool::new(false);
    let tally = Mutex::new(Tally::default());
    let work = || {
        while !must_stop.load(Ordering::Relaxed)
            && let seed = next.fetch_add(1, Ordering::Relaxed)
            && seed < args.from + args.seeds
        {
            let record = run(seed).inspect_err(|_| must_stop.store(true, Ordering::Relaxed))?;
            must_stop.fetch_or(!args.keep_going && !record.violations.is_empty(), Ordering::Relaxed);
            tally.lock().expect("no job panics while it counts").add(seed, &record);
        }
        Ok::<(), String>(())
    };
    let jobs =
        args.jobs.unwrap_or_else(|| thread::available_parallelism().map_or(1, |cores| cores.get() as u64));
    thread::scope(|scope| {
        let jobs = Vec::from_iter((0..jobs).map(|_| scope.spawn(work)));
        jobs.into_iter().try_for_each(|job| job.join().map_err(|_| "a checker panicked".to_owned())?)
    })?;
    Ok(tally.into_inner().expect("no job panics while it counts"))
}

fn save(args: &Args, name: &str, text: &str) -> Result<PathBuf, String> {
    let path = args.out.join(name);
    let written = fs::create_dir_all(&args.out).and_then(|()| fs::write(&path, text));
    written.map_err(|error| format!("cannot write {}: {error}", path.display()))?;
    Ok(path)
}

/// Returns true if no seed violated anything.
fn search_and_shrink(args: &Args) -> Result<bool, String> {
    if args.plant.as_ref().is_some_and(|defect| !starling_crdt::base::planted::plant(defect)) {
        return Err("this build has no defects; run simulations/planted.sh DEFECT".to_owned());
    }
    let began = Instant::now();
    let tally = search(args)?;
    tally.print(args.from, began.elapsed());
    for seed in tally.violated.keys() {
        save(args, &format!("search-{seed}.toml"), &draw::scenario(*seed))?;
    }
    if let Some((seed, name)) = tally.violated.first_key_value().filter(|_| !args.keep_going) {
        let text = shrunk(&load(*seed)?, name, args.shrink_runs).map_err(|error| error.to_string())?;
        let path = save(args, &format!("search-{seed}.min.toml"), &format!("# Violates {name}.\n{text}"))?;
        println!("{text}\nreplay it with: starling sim run {}", path.display());
    }
    Ok(tally.violated.is_empty())
}

fn main() -> ExitCode {
    let args = Args::parse();
    if args.show {
        print!("{}", draw::scenario(args.from));
        return ExitCode::SUCCESS;
    }
    match search_and_shrink(&args) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}
