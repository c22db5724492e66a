//! Entry points that take a [`Scenario`], and so run without the keys added after release 0.1.0.

use super::{RunError, Stage, Turns};
use crate::record::RunRecord;
use crate::scenario::Scenario;

/// Runs one seed of a scenario.
///
/// # Errors
/// [`RunError`] when it could not begin.
pub fn run(scenario: &Scenario, seed: u64) -> Result<RunRecord, RunError> {
    Stage::new(scenario)?.run(seed)
}

/// Runs seeds of a scenario on `jobs` threads, telling of each when it is done, in no order. The
/// records come back in the order of the seeds, as whoever was told left them.
///
/// # Errors
/// [`RunError`] when any could not begin.
pub fn run_seeds(
    scenario: &Scenario,
    seeds: &[u64],
    turns: Turns,
    jobs: usize,
    done: impl Fn(&mut RunRecord) + Sync,
) -> Result<Vec<RunRecord>, RunError> {
    Stage::new(scenario)?.run_seeds(seeds, turns, jobs, done)
}
