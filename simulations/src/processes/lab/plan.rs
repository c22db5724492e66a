//! Loads the scenario for `starling lab`, checks that real processes can run it, and schedules its faults.

use std::path::Path;

use super::LabError;
use crate::processes::support;
use crate::processes::timeline::{self, Action};
use crate::runner::Stage;
use crate::scenario::{self, Loaded};
use crate::world::faults;
use crate::world::queue::Time;

const DEFAULT_SCENARIO: &str = include_str!("default.toml");

/// A scenario that real processes can run.
pub struct Plan {
    pub(super) loaded: Loaded,
    /// Starts and ends of faults, in time order.
    pub(super) schedule: Vec<(Time, Action)>,
}

impl Plan {
    /// Loads the groups, links, data and assertions of a scenario file, a built-in scenario or the default one.
    ///
    /// # Errors
    /// If the scenario is missing or invalid, or real processes cannot run it.
    pub fn without_faults(path: Option<&Path>) -> Result<Self, LabError> {
        let mut loaded = load(path)?;
        loaded.scenario.faults.clear();
        loaded.scenario.random = None;
        loaded.scenario.application.writes.clear();
        check_support(&loaded)?;
        Ok(Self { loaded, schedule: Vec::new() })
    }

    /// Also schedules the scenario's faults, which takes a simulated run.
    ///
    /// # Errors
    /// As for [`Plan::without_faults`].
    pub fn with_faults(path: Option<&Path>) -> Result<Self, LabError> {
        let loaded = load(path)?;
        check_support(&loaded)?;
        let schedule = schedule(&loaded)?;
        Ok(Self { loaded, schedule })
    }
}

fn load(path: Option<&Path>) -> Result<Loaded, LabError> {
    let loaded = path.map_or_else(|| scenario::load_text("lab", DEFAULT_SCENARIO, None), scenario::load);
    loaded.map_err(|complaints| {
        let exists =
            |path: &Path| path.exists() || scenario::shipped::find(&path.to_string_lossy()).is_some();
        if path.is_none_or(exists) {
            LabError::InvalidScenario(complaints.iter().map(ToString::to_string).collect())
        } else {
            LabError::MissingScenario(
                complaints.iter().map(|it| format!("{}: {}", it.place.file, it.words)).collect(),
            )
        }
    })
}

fn check_support(loaded: &Loaded) -> Result<(), LabError> {
    let mut unsupported = support::unsupported(loaded, loaded.scenario.seed);
    if loaded.is_drill() {
        unsupported.push("drills (bootstrap = true)".to_owned());
    }
    if unsupported.is_empty() {
        return Ok(());
    }
    Err(LabError::InvalidScenario(vec![format!("a lab does not support: {}", unsupported.join(", "))]))
}

fn schedule(loaded: &Loaded) -> Result<Vec<(Time, Action)>, LabError> {
    let scenario = &loaded.scenario;
    if faults::plan(scenario, scenario.seed).is_empty() {
        return Ok(Vec::new());
    }
    let simulated = Stage::load(loaded)
        .and_then(|stage| stage.run_once(scenario.seed))
        .map_err(|error| LabError::Failed(format!("cannot schedule the faults: {error}")))?;
    if simulated.timings.virtual_us < scenario.end().0 {
        return Err(LabError::Failed("the simulated run, which schedules the faults, ended early".into()));
    }
    let mut actions = timeline::plan(scenario, &simulated);
    actions.retain(|(_, action)| !matches!(action, Action::Write(_)));
    Ok(actions)
}
