//! Reduces a failing scenario by greedy delta debugging.
//!
//! A smaller file is kept if it passes lint and fails the same check with the same seed. The result is minimal in that
//! no single edit of [`edits`] keeps the failure. Limits and timeouts are never tightened.

mod edits;

use std::collections::BTreeSet;

use toml::Value;

use self::edits::Edit;
use crate::checks::journal::ASSERTION;
use crate::record::RunRecord;
use crate::runner::{RunError, Stage};
use crate::scenario::fault::Shape;
use crate::scenario::rng::RandomSource;
use crate::scenario::{FaultKind, Loaded, Scenario, Selector, load_text};
use crate::world::faults;

/// Shrinking could not start.
#[derive(Debug, thiserror::Error)]
pub enum ShrinkError {
    /// The scenario does not fail that check.
    #[error(
        "the simulator does not reproduce {0}: the run may come from another version or from real processes"
    )]
    NotReproduced(String),
    /// TOML has no such integer.
    #[error("seed {0} is too large for a scenario file")]
    Seed(u64),
    /// The scenario cannot run.
    #[error(transparent)]
    Run(#[from] RunError),
}

/// The failure that a smaller scenario must reproduce.
#[derive(PartialEq, Eq)]
struct Failure {
    name: String,
    /// An expectation also fails when there is nothing left to measure, which is a different failure.
    is_vacuous: bool,
    /// An assertion on a total also fails when its writes are removed, but then it needs no fault.
    needs_fault: bool,
}

impl Failure {
    fn find(loaded: &Loaded, record: &RunRecord, name: &str) -> Option<Self> {
        let is_vacuous = match name {
            "writes_accepted_min" => record.writes.asked == record.writes.unanswered,
            "offences_min" => {
                record.nodes.iter().all(|node| node.behaviour == "honest")
                    && record.faults.iter().all(|fault| fault.kind != "hostile" || fault.fired == 0)
            }
            _ => record.expectations.iter().any(|judged| judged.name == name && judged.measured.is_none()),
        };
        let violates = |record: &RunRecord| record.violations.iter().any(|violation| violation.name == name);
        let holds_without_faults = || {
            let mut healthy = loaded.clone();
            healthy.scenario.faults = Vec::new();
            healthy.scenario.random = None;
            Stage::load(&healthy)
                .and_then(|stage| stage.run_once(record.seed))
                .is_ok_and(|run| !violates(&run))
        };
        violates(record).then(|| Self {
            name: name.to_owned(),
            is_vacuous,
            needs_fault: name.starts_with(ASSERTION) && holds_without_faults(),
        })
    }
}

/// A search, and the smallest failing scenario that it has found.
pub(crate) struct Shrinker {
    file: Value,
    loaded: Loaded,
    failure: Failure,
    /// Digests of scenarios that were already simulated.
    tried: BTreeSet<String>,
    /// The edit to try next. Starting over after each success would retry the ones that just failed.
    cursor: usize,
    runs_max: u64,
}

impl Shrinker {
    /// Checks that `original` violates `name` with `seed`, and starts a search of at most `runs_max` simulations.
    pub(crate) fn new(original: &Loaded, seed: u64, name: &str, runs_max: u64) -> Result<Self, ShrinkError> {
        let file = with_seed(original, seed).ok_or(ShrinkError::Seed(seed))?;
        let loaded = load(&file).ok_or(ShrinkError::Seed(seed))?;
        let record = Stage::load(&loaded)?.run_once(seed)?;
        let failure = Failure::find(&loaded, &record, name)
            .ok_or_else(|| ShrinkError::NotReproduced(name.to_owned()))?;
        let tried = BTreeSet::from([loaded.digest.clone()]);
        let mut shrinker = Self { file, loaded, failure, tried, cursor: 0, runs_max };
        if let Some(pinned) = shrinker.with_faults_pinned() {
            shrinker.keep_if(pinned, Self::still_fails);
        }
        Ok(shrinker)
    }

    /// Applies one edit that keeps the failure. Returns false when there is none.
    pub(crate) fn improve(&mut self) -> bool {
        let edits = edits::all(&self.file);
        for index in (0..edits.len()).cycle().skip(self.cursor).take(edits.len()) {
            let Some(file) = edits[index].apply(&self.file) else { continue };
            let kept = match edits[index] {
                Edit::RemoveDefault(_) => self.keep_if(file, |_, _| false),
                _ => self.keep_if(file, Self::still_fails),
            };
            if kept {
                self.cursor = index;
                return true;
            }
        }
        false
    }

    /// The smallest scenario so far, as a file.
    pub(crate) fn text(&self) -> String {
        toml::to_string(&self.file).unwrap_or_default()
    }

    pub(crate) fn scenario(&self) -> &Scenario {
        &self.loaded.scenario
    }

    pub(crate) fn runs(&self) -> u64 {
        self.tried.len() as u64
    }

    pub(crate) fn is_exhausted(&self) -> bool {
        self.runs() >= self.runs_max
    }

    /// Keeps a valid `file` that means the same as the current one, or passes `test`.
    fn keep_if(&mut self, file: Value, test: fn(&mut Self, &Loaded) -> bool) -> bool {
        let Some(loaded) = load(&file) else { return false };
        let keep = loaded.digest == self.loaded.digest || test(self, &loaded);
        if keep {
            self.file = file;
            self.loaded = loaded;
        }
        keep
    }

    fn still_fails(&mut self, loaded: &Loaded) -> bool {
        if self.is_exhausted() || !self.tried.insert(loaded.digest.clone()) {
            return false;
        }
        let record = Stage::load(loaded).and_then(|stage| stage.run_once(loaded.scenario.seed));
        record.is_ok_and(|record| {
            Failure::find(loaded, &record, &self.failure.name).as_ref() == Some(&self.failure)
        })
    }

    /// The file with its random faults and random nodes written out, so that removing one fault does not move others.
    fn with_faults_pinned(&self) -> Option<Value> {
        let scenario = self.scenario();
        let nodes = scenario.nodes();
        let select = |chosen: &Vec<usize>| Selector {
            of: chosen.iter().map(|node| nodes[*node].name.clone()).collect(),
            ..Selector::all()
        };
        let mut all =
            [scenario.faults.clone(), faults::drawn(scenario, &RandomSource::new(scenario.seed))].concat();
        for (fault, planned) in all.iter_mut().zip(faults::plan(scenario, scenario.seed)) {
            let [once] = planned.occurrences.as_slice() else { continue };
            match &mut fault.kind {
                // The order of a swizzle-clog's nodes matters, and a selector has none.
                FaultKind::Partition(partition)
                    if partition.shape != Shape::SwizzleClog && partition.sides.is_empty() =>
                {
                    partition.sides = once.sides.iter().filter(|side| !side.is_empty()).map(select).collect();
                    partition.count = None;
                    fault.on = Selector::all();
                }
                _ if fault.on.percent.is_some() || fault.on.random.is_some() => {
                    fault.on = select(&once.nodes)
                }
                _ => {}
            }
        }
        let mut file = self.file.as_table()?.clone();
        file.remove("random");
        file.insert("fault".into(), Value::try_from(all).ok()?);
        let mut file = file.into();
        crate::scenario::verbatim::copy_fault_keys(&self.file, &mut file);
        Some(file)
    }
}

/// The smallest scenario file that at most `runs_max` simulations find, and that violates `name` like `original`.
///
/// # Errors
/// [`ShrinkError`] if `original` does not violate it with its own seed.
pub fn shrunk(original: &Loaded, name: &str, runs_max: u64) -> Result<String, ShrinkError> {
    let mut shrinker = Shrinker::new(original, original.scenario.seed, name, runs_max)?;
    while shrinker.improve() {}
    Ok(shrinker.text())
}

fn with_seed(loaded: &Loaded, seed: u64) -> Option<Value> {
    let mut file: toml::Table = toml::from_str(&loaded.toml).ok()?;
    file.insert("seed".into(), i64::try_from(seed).ok()?.into());
    // Its runs must not overwrite the one that it came from.
    file.insert("name".into(), format!("{}-min", loaded.scenario.name).into());
    Some(file.into())
}

fn load(file: &Value) -> Option<Loaded> {
    load_text("shrink", &toml::to_string(file).ok()?, None).ok()
}
