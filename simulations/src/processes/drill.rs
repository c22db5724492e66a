//! Runs a drill: an operator follows the documented procedures through the CLI, among writes and network faults.
//!
//! The fleet, proxies and schedule are those of an ordinary run. Actions run one at a time, and each ends when the
//! members agree again, so the seed fixes their order on a machine of any speed. Nodes are judged only by what their
//! CLI and API show, so the same checks apply to an earlier release.

mod agreement;
mod forgetting;
mod intruders;
mod ledger;
mod operator;
mod plan;
mod record;
mod site;
mod traffic;

use std::io;
use std::path::Path;
use std::rc::Rc;

use starling_api::ClientError;
use tokio::task::spawn_local;

use self::ledger::Ledger;
use self::operator::Operator;
use self::site::Site;
use super::sandbox::Sandbox;
use super::{Binaries, ProcessError, timeline};
use crate::properties::Finding;
use crate::record::RunRecord;
use crate::runner::Stage;
use crate::scenario::extensions::Extensions;
use crate::scenario::{Loaded, Scenario, Span};

/// The property that a procedure violates by failing or by never finishing: liveness.
const PROGRESS: u32 = 2;

/// The reason that a drill ends early.
#[derive(Debug)]
enum Halt {
    /// The fleet is in a state from which the operator cannot go on.
    Violated(Vec<Finding>),
    Failed(ProcessError),
}

impl Halt {
    fn stuck(node: usize, words: impl Into<String>) -> Self {
        Self::Violated(vec![Finding::at(PROGRESS, node, words)])
    }
}

impl From<ProcessError> for Halt {
    fn from(error: ProcessError) -> Self {
        Self::Failed(error)
    }
}

impl From<io::Error> for Halt {
    fn from(error: io::Error) -> Self {
        Self::Failed(error.into())
    }
}

impl From<ClientError> for Halt {
    fn from(error: ClientError) -> Self {
        Self::Failed(error.into())
    }
}

/// Runs the drill of `loaded` with one seed.
pub(crate) fn run(
    loaded: &Loaded,
    seed: u64,
    binaries: Binaries<'_>,
    logs: Option<&Path>,
) -> Result<RunRecord, ProcessError> {
    let extensions = loaded.extensions().map_err(|error| ProcessError::Setup(error.to_string()))?;
    // The simulated run only schedules the faults, so it needs no writes.
    let mut quiet = Scenario { drain: Span::seconds(1), ..loaded.scenario.clone() };
    quiet.workload.rate = 0.0;
    let simulated = Stage::new(&quiet).and_then(|stage| stage.run_once(seed));
    let mut simulated = simulated.map_err(|error| ProcessError::Setup(error.to_string()))?;
    (simulated.scenario_toml, simulated.scenario_digest) = (loaded.toml.clone(), loaded.digest.clone());
    let sandbox = Sandbox::new(logs)?;
    super::in_real_time(rehearse(&sandbox, &loaded.scenario, &extensions, &simulated, binaries))
}

async fn rehearse(
    sandbox: &Sandbox,
    scenario: &Scenario,
    extensions: &Extensions,
    simulated: &RunRecord,
    binaries: Binaries<'_>,
) -> Result<RunRecord, ProcessError> {
    let steps = plan::steps(scenario, extensions, simulated.seed, binaries.old.map(|_| plan::Upgrade));
    let site = match Site::found(sandbox, scenario, extensions, simulated.seed, binaries).await {
        Ok(site) => site,
        Err(Halt::Failed(error)) => return Err(error),
        Err(Halt::Violated(findings)) => {
            let reasons: Vec<String> = findings.into_iter().map(|finding| finding.words).collect();
            return Err(ProcessError::Setup(reasons.join("; ")));
        }
    };
    let schedule = timeline::plan(scenario, simulated);
    let ledger = Ledger::new(scenario, simulated, &schedule);
    let clients: Vec<_> = (0..site.fleet.size()).map(|node| site.fleet.client(node)).collect();
    for (node, client) in clients.iter().enumerate() {
        spawn_local(traffic::observe(Rc::clone(&ledger), node, Rc::clone(client)));
    }
    spawn_local(traffic::sample(Rc::clone(&ledger)));
    spawn_local(traffic::play(Rc::clone(&ledger), schedule, Rc::clone(site.fleet.network()), clients));

    let mut operator = Operator::new(site, Rc::clone(&ledger), scenario).await?;
    let mut actions = Vec::new();
    match operator.run(&steps, &mut actions).await {
        Ok(()) => {}
        Err(Halt::Violated(findings)) => ledger.borrow_mut().report(findings),
        Err(Halt::Failed(error)) => return Err(error),
    }
    let observed = operator.into_observed();
    Ok(record::record(scenario, simulated, observed, &actions, &mut ledger.borrow_mut()))
}
