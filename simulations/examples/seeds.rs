//! Runs (scenario, seed) pairs from `simulations/seeds.toml` and prints one row of the table of `planted.sh`.
//!
//! With an injected defect, only the pairs listed for that defect run, and at least two must end in a violation or a
//! panic. Without a defect, all pairs run and must hold.
//!
//! Usage: `seeds FILE [DEFECT [DIRECTORY]]`. Runs that do not hold are saved in `DIRECTORY`, for `explain`.
//!
//! Defects can only be injected into a build made with `STARLING_PLANTED=1`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::ExitCode;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use serde::Deserialize;
use starling_simulations::checks::properties::Property;
use starling_simulations::record::{RunRecord, Verdict};
use starling_simulations::report::stored;
use starling_simulations::runner;
use starling_simulations::scenario::{Loaded, load};

/// Maximum number of pairs in the file. All of them run for every release.
const PAIRS_MAX: usize = 200;
/// Timeout for one pair: many times the longest run without a defect.
const PAIR_MAX: Duration = Duration::from_secs(120);
/// Minimum number of pairs that must detect a defect.
const FINDERS_MIN: usize = 2;

#[derive(Deserialize)]
struct Pairs {
    pair: Vec<Pair>,
}

#[derive(Deserialize)]
struct Pair {
    scenario: String,
    seeds: Vec<u64>,
    finds: Vec<String>,
}

/// The outcome of a run.
enum Outcome {
    /// The run finished with a verdict.
    Judged(Box<RunRecord>),
    /// The run panicked outside any node's step, for example while reading a document.
    Panicked,
    /// The run exceeded [`PAIR_MAX`].
    Endless,
}

/// The result of one pair.
struct Shown {
    pair: String,
    outcome: Outcome,
}

impl Shown {
    fn held(&self) -> bool {
        matches!(&self.outcome, Outcome::Judged(record) if record.verdict == Verdict::Held)
    }

    /// Returns true if the run ended in a violation or a panic. A slow machine can cause a timeout too.
    fn found(&self) -> bool {
        match &self.outcome {
            Outcome::Judged(record) => record.verdict == Verdict::Violated,
            Outcome::Panicked => true,
            Outcome::Endless => false,
        }
    }

    /// Descriptions of the distinct failures.
    fn broken(&self) -> BTreeSet<String> {
        match &self.outcome {
            Outcome::Judged(record) => {
                let broken = record.violations.iter().map(|found| match found.property {
                    Some(number) => format!(
                        "{number} {}",
                        Property::ALL
                            .iter()
                            .find(|it| it.number() == number)
                            .map_or("unknown", |it| it.name())
                    ),
                    None => "an expectation".to_owned(),
                });
                broken.collect()
            }
            Outcome::Panicked => BTreeSet::from(["a panic outside any step".to_owned()]),
            Outcome::Endless => BTreeSet::from([format!("no end within {} s", PAIR_MAX.as_secs())]),
        }
    }

    fn first_words(&self) -> String {
        let Outcome::Judged(record) = &self.outcome else {
            return self.broken().into_iter().collect();
        };
        let why = record.violations.first().map(|first| format!("{}: {}", first.name, first.words));
        let why = why.or(record.undecided.first().cloned()).unwrap_or_default();
        format!("{} {why}", record.verdict.word())
    }
}

fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1);
    let path = arguments.next().expect("the file of pairs");
    if let Some(defect) = arguments.next().filter(|defect| !defect.is_empty()) {
        assert!(
            starling_crdt::base::planted::plant(&defect),
            "this build plants nothing: STARLING_PLANTED=1"
        );
    }
    let directory = arguments.next();
    let here = Path::new(&path).parent().expect("a file in a directory").to_owned();
    let text = std::fs::read_to_string(&path).expect("a readable file");
    let pairs: Pairs = toml::from_str(&text).expect("a table of pairs");
    let count: usize = pairs.pair.iter().map(|pair| pair.seeds.len()).sum();
    assert!(count <= PAIRS_MAX, "{count} pairs where {PAIRS_MAX} are the most");
    // These are not defects: they use snapshots and listings in small spaces, and every pair must still hold.
    let planted = runner::planted().filter(|name| !["snapshot-often", "list-often"].contains(name));
    let mut all = Vec::new();
    for pair in &pairs.pair {
        if planted.is_some_and(|name| !pair.finds.iter().any(|finds| finds == name)) {
            continue;
        }
        let loaded = load(&here.join(&pair.scenario)).expect("a sound scenario");
        for seed in &pair.seeds {
            let outcome = run(loaded.clone(), *seed);
            if let Outcome::Judged(record) = &outcome
                && let Some(directory) = directory.as_deref().filter(|_| record.verdict != Verdict::Held)
            {
                let path = stored::path_of(Path::new(directory), record, "json");
                stored::write(&path, &stored::json(record)).expect("a place to store the run");
            }
            let shown = Shown { pair: format!("{} {seed}", loaded.scenario.name), outcome };
            eprintln!("  {}: {}", shown.pair, shown.first_words());
            all.push(shown);
        }
    }
    let as_wanted = match planted {
        Some(name) => planted_row(name, &all),
        None => honest_row(&all),
    };
    ExitCode::from(u8::from(!as_wanted))
}

/// Runs one pair. The thread of a run that times out is leaked.
fn run(loaded: Loaded, seed: u64) -> Outcome {
    let (done, is_done) = mpsc::channel();
    thread::spawn(move || drop(done.send(runner::Stage::load(&loaded).and_then(|stage| stage.run(seed)))));
    match is_done.recv_timeout(PAIR_MAX) {
        Ok(record) => Outcome::Judged(Box::new(record.expect("a run"))),
        Err(RecvTimeoutError::Disconnected) => Outcome::Panicked,
        Err(RecvTimeoutError::Timeout) => Outcome::Endless,
    }
}

/// Prints the row for a defect. Returns true if enough pairs detected it.
fn planted_row(name: &str, all: &[Shown]) -> bool {
    let found: Vec<&Shown> = all.iter().filter(|one| one.found()).collect();
    let mut by: BTreeMap<String, usize> = BTreeMap::new();
    found.iter().flat_map(|one| one.broken()).for_each(|what| *by.entry(what).or_default() += 1);
    let by: Vec<String> = by.iter().map(|(what, times)| format!("{what} ({times})")).collect();
    let pairs: Vec<&str> = found.iter().map(|one| one.pair.as_str()).collect();
    let list = if pairs.is_empty() { "nothing".to_owned() } else { pairs.join(", ") };
    println!("| {name} | {} of {} | {list} | {} |", found.len(), all.len(), by.join(", "));
    found.len() >= FINDERS_MIN
}

/// Prints the row for the build without defects. Returns true if every pair held.
fn honest_row(all: &[Shown]) -> bool {
    let held = all.iter().filter(|one| one.held()).count();
    println!("| nothing | | {held} of {} pairs hold | |", all.len());
    held == all.len() && held > 0
}
