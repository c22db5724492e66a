//! The scenario runner: executes one seed, or many in parallel.
//!
//! A run is a pure function of (binary, scenario, seed). The real clock is read only to report the elapsed time.

mod blame;
mod commands;
mod erasing;
mod expected;
pub mod fleet;
mod injection;
mod joins;
mod observe;
mod operator;
mod retention;
mod run;
mod sample;
mod scripted;
mod setup;
pub(crate) mod summarise;
mod sweeps;
mod writes;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Instant;

use starling_crdt::base::identity::with_signature_cache;
use starling_crdt::base::locks::{lock, unpoisoned};

use crate::checks::properties::Property;
use crate::checks::properties::determinism;
use crate::checks::properties::exceptions::Exceptions;
use crate::record::{RunRecord, Verdict, Violation};
use crate::scenario::layout::{self, Layout};
use crate::scenario::{Loaded, Scenario};
use crate::world::faults;
use crate::world::faults::PlannedFault;
use crate::world::founding::{FoundedSpace, Founding};
use crate::world::log::EventLog;

/// A run could not start.
#[derive(Debug, thiserror::Error)]
#[error("cannot start the run: {0}")]
pub struct RunError(String);

/// The name of the defect injected into this process, if any.
pub fn planted() -> Option<&'static str> {
    starling_crdt::base::planted::chosen()
}

/// A prepared scenario with its initial fleet state, reusable for any number of seeds.
pub struct Stage<'a> {
    scenario: &'a Scenario,
    /// The complete scenario text, which is saved in each run record.
    toml: String,
    founding: Founding,
    layout: Arc<Layout>,
    /// The initial state of each space of the layout.
    spaces: Vec<FoundedSpace>,
    pub(crate) exceptions: Exceptions,
}

impl<'a> Stage<'a> {
    /// Creates the fleet of a loaded scenario.
    ///
    /// # Errors
    /// [`RunError`] when the core refuses it, or if it is a drill.
    pub fn load(loaded: &'a Loaded) -> Result<Self, RunError> {
        if loaded.is_drill() {
            return Err(RunError("a drill (bootstrap = true) needs `sim processes`".into()));
        }
        Self::found(&loaded.scenario, loaded.toml.clone())
    }

    fn found(scenario: &'a Scenario, toml: String) -> Result<Self, RunError> {
        let mut plans = layout::spaces(scenario);
        plans[layout::SHARED].data = scenario.application.documents().into_iter().collect();
        plans[layout::SHARED].gone_after =
            scenario.ephemeral.map(|time| std::time::Duration::from_secs(time.0.div_ceil(1_000_000).max(1)));
        let layout = Layout::new(plans).map_err(|error| RunError(error.to_string()))?;
        let (founding, spaces) =
            with_signature_cache(|| Founding::of_spaces(&layout.spaces, scenario.secret, scenario.keys))
                .map_err(|error| RunError(error.to_string()))?;
        let exceptions = Exceptions::default();
        Ok(Self { scenario, toml, founding, layout: Arc::new(layout), spaces, exceptions })
    }

    /// Runs one seed.
    ///
    /// # Errors
    /// [`RunError`] if a node's store cannot be created.
    pub fn run(&self, seed: u64) -> Result<RunRecord, RunError> {
        self.run_and_blame(seed, None)
    }

    /// Runs one seed, and repeats it with less going wrong to find the cause of each violation.
    pub(crate) fn run_and_blame(&self, seed: u64, log: Option<EventLog>) -> Result<RunRecord, RunError> {
        let faults = faults::plan(self.scenario, seed);
        let mut record = self.execute(seed, faults.clone(), log)?;
        blame::verify(&mut record, |suspect| {
            // The fault keeps its index, so the others make the same random choices.
            let mut faults = faults.clone();
            faults[suspect as usize].occurrences.clear();
            self.execute(seed, faults, None)
        })?;
        if let Some(lossless) = blame::without_loss(self.scenario).filter(|_| !record.violations.is_empty()) {
            let control = Stage::found(&lossless, String::new())?.run_once(seed)?;
            blame::verify_loss(&mut record, &control);
        }
        Ok(record)
    }

    /// Runs one seed once or twice. Different traces are a determinism violation.
    pub(crate) fn run_turns(&self, seed: u64, turns: Repetitions) -> Result<RunRecord, RunError> {
        let record = self.run(seed)?;
        Ok(match turns {
            Repetitions::Once => record,
            Repetitions::Twice => compared(record, &self.run_once(seed)?),
        })
    }

    /// Runs one seed without the extra runs that establish which fault caused a violation.
    ///
    /// # Errors
    /// [`RunError`] if a node's store cannot be created.
    pub fn run_once(&self, seed: u64) -> Result<RunRecord, RunError> {
        self.execute(seed, faults::plan(self.scenario, seed), None)
    }

    fn execute(
        &self,
        seed: u64,
        faults: Vec<PlannedFault>,
        log: Option<EventLog>,
    ) -> Result<RunRecord, RunError> {
        let began = Instant::now();
        let run = || run::Run::new(self, seed, faults, log).map(|run| run.finish(&self.toml, began));
        with_signature_cache(run).map_err(RunError)
    }
}

/// Does each task on one of `jobs` threads, and returns the results in the order of the tasks.
pub(crate) fn in_parallel<T: Sync, R: Send>(
    tasks: &[T],
    jobs: usize,
    work: impl Fn(&T) -> R + Sync,
) -> Vec<R> {
    let next = AtomicUsize::new(0);
    let results = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for _ in 0..jobs.clamp(1, tasks.len().max(1)) {
            scope.spawn(|| {
                while let place = next.fetch_add(1, Ordering::Relaxed)
                    && let Some(task) = tasks.get(place)
                {
                    let result = work(task);
                    lock(&results).push((place, result));
                }
            });
        }
    });
    let mut results = unpoisoned(results.into_inner());
    results.sort_by_key(|(place, _)| *place);
    results.into_iter().map(|(_, result)| result).collect()
}

/// Number of runs per seed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Repetitions {
    /// Once.
    #[default]
    Once,
    /// Twice, comparing the traces.
    Twice,
}

/// Adds the result of the determinism check to the first of two runs with the same seed.
fn compared(mut first: RunRecord, second: &RunRecord) -> RunRecord {
    let found = determinism::check(&first.trace_hash, &second.trace_hash);
    if let Some(count) =
        first.properties.iter_mut().find(|count| count.number == Property::Determinism.number())
    {
        count.checks += 1;
        count.violations += u64::from(found.is_some());
    }
    if let Some(found) = found {
        first.violations.push(Violation {
            property: Some(found.property.number()),
            name: found.property.name().to_owned(),
            at_us: first.timings.virtual_us,
            words: found.words,
            ..Violation::default()
        });
        first.verdict = Verdict::Violated;
    }
    first
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::PropertyCount;

    #[test]
    fn two_runs_of_one_seed_that_went_different_ways_are_a_violation() {
        let count = PropertyCount { number: Property::Determinism.number(), ..PropertyCount::default() };
        let first = RunRecord {
            trace_hash: "a".into(),
            verdict: Verdict::Held,
            properties: vec![count],
            ..RunRecord::default()
        };
        let same = compared(first.clone(), &first);
        assert_eq!((same.verdict, same.properties[0].checks), (Verdict::Held, 1));
        let other = compared(first.clone(), &RunRecord { trace_hash: "b".into(), ..first });
        assert_eq!((other.verdict, other.properties[0].violations), (Verdict::Violated, 1));
        assert_eq!(other.violations[0].property, Some(Property::Determinism.number()));
    }
}
