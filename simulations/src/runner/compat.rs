//! Backward-compatible entry points of the simulator.
//!
//! They take a [`Scenario`], and so run without the scenario keys added after release 0.1.0.

use super::{RunError, Stage, Turns};
use crate::record::RunRecord;
use crate::scenario::Scenario;

/// Runs one seed of a scenario.
///
/// # Errors
/// [`RunError`] if the run could not start.
pub fn run(scenario: &Scenario, seed: u64) -> Result<RunRecord, RunError> {
    Stage::new(scenario)?.run(seed)
}

/// Runs seeds of a scenario on `jobs` threads and calls `done` as each finishes, in any order. Returns the records in
/// seed order, including any changes that `done` made.
///
/// # Errors
/// [`RunError`] if any run could not start.
pub fn run_seeds(
    scenario: &Scenario,
    seeds: &[u64],
    turns: Turns,
    jobs: usize,
    done: impl Fn(&mut RunRecord) + Sync,
) -> Result<Vec<RunRecord>, RunError> {
    Stage::new(scenario)?.run_seeds(seeds, turns, jobs, done)
}
