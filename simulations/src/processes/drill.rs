//! Runs a drill: a rehearsal of the documented recovery procedures on real processes.
//!
//! A simulated operator follows the procedures through the CLI, among writes and network faults. The fleet, proxies and
//! schedule are those of an ordinary run. Actions run one at a time, and each ends when the members agree again, so the
//! seed fixes their order on a machine of any speed. Nodes are judged only by what their CLI and API show, so the same
//! checks apply to an earlier release.
//!
//! `Operator` takes each planned `Step`. `Site` holds the hosts and runs commands on them. `Agreement` knows the
//! expected membership and waits for the members to show it. Writes are checked in two ways: `Ledger` tracks which
//! hosts show each numbered write of the background workload, and `Documents` compares the operator's own documents
//! with the reference model in `model`. A `Halt` ends the drill early.

mod admin;
mod agreement;
mod arrival;
mod busy;
mod decisions;
mod documents;
mod effects;
mod ephemeral;
mod errands;
mod followers;
mod forgetting;
mod hosts;
mod intruders;
mod ledger;
mod model;
mod operator;
mod plan;
mod reading;
mod record;
mod repairs;
mod rounds;
mod script;
mod secrets;
mod shrink;
mod site;
mod traffic;
mod transfers;
mod writes;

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
use crate::checks::properties::Finding;
use crate::checks::properties::Property;
use crate::record::RunRecord;
use crate::record::coverage::Coverage;
use crate::runner::Stage;
use crate::scenario::drill::Step;
use crate::scenario::{Loaded, Span};

/// The reason that a drill ends early.
#[derive(Debug)]
enum Halt {
    /// The fleet is in a state from which the operator cannot go on.
    Violated(Vec<Finding>),
    Failed(ProcessError),
}

impl Halt {
    fn stuck(node: usize, words: impl Into<String>) -> Self {
        Self::Violated(vec![Finding::at(Property::Liveness, node, words)])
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

/// A finished drill.
pub(crate) struct Drilled {
    pub(crate) record: RunRecord,
    /// A shell script with the commands up to the first violation.
    pub(crate) script: String,
    /// The steps up to the first violation.
    steps: Vec<Step>,
}

/// One seed of a drill.
#[derive(Clone, Copy)]
pub(crate) struct Drill<'a> {
    pub(crate) loaded: &'a Loaded,
    pub(crate) seed: u64,
    pub(crate) binaries: Binaries<'a>,
}

impl Drill<'_> {
    pub(crate) fn run(self, logs: Option<&Path>) -> Result<Drilled, ProcessError> {
        let upgrade = self.binaries.old.map(|_| plan::Upgrade);
        self.take(&plan::steps(&self.loaded.scenario, self.seed, upgrade), logs)
    }

    /// Repeats a violated run with fewer steps, at most `trials` times, and returns the shortest script that also
    /// violates its first property.
    pub(crate) fn shrink(self, violated: &Drilled, trials: u32) -> String {
        let property =
            |drilled: &Drilled| drilled.record.violations.first().map(|violation| violation.property);
        let mut script = violated.script.clone();
        shrink::shrink(violated.steps.clone(), trials, |steps| {
            let drilled =
                self.take(steps, None).ok().filter(|drilled| property(drilled) == property(violated))?;
            script = drilled.script;
            Some(drilled.steps)
        });
        script
    }

    fn take(self, steps: &[Step], logs: Option<&Path>) -> Result<Drilled, ProcessError> {
        // The simulated run only schedules the faults, so it needs no operator and no writes.
        let mut quiet = self.loaded.clone();
        quiet.scenario.bootstrap = false;
        quiet.scenario.drain = Span::seconds(1);
        quiet.scenario.workload.rate = 0.0;
        let simulated = Stage::load(&quiet).and_then(|stage| stage.run_once(self.seed));
        let simulated = simulated.map_err(|error| ProcessError::Setup(error.to_string()))?;
        let sandbox = Sandbox::new(logs)?;
        let mut found = Default::default();
        let record = super::in_real_time(async {
            let Drilled { record, script, steps } = self.rehearse(&sandbox, &simulated, steps).await?;
            found = (script, steps);
            Ok(record)
        })?;
        Ok(Drilled { record, script: found.0, steps: found.1 })
    }

    async fn rehearse(
        self,
        sandbox: &Sandbox,
        simulated: &RunRecord,
        steps: &[Step],
    ) -> Result<Drilled, ProcessError> {
        let scenario = &self.loaded.scenario;
        let site = match Site::found(sandbox, scenario, self.seed, self.binaries).await {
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
            spawn_local(traffic::observe(Rc::clone(&ledger), node, site.fleet.follow_client(node)));
            if scenario.busy {
                spawn_local(busy::write(Rc::clone(&ledger), node, Rc::clone(client)));
            }
        }
        spawn_local(traffic::sample(Rc::clone(&ledger)));
        let network = Rc::clone(site.fleet.network());
        let script = Rc::clone(&site.script);
        spawn_local(traffic::play(Rc::clone(&ledger), schedule, network, clients, Rc::clone(&script)));

        let mut operator = Operator::new(site, Rc::clone(&ledger), scenario).await?;
        let mut actions = Vec::new();
        match operator.run(steps, &mut actions).await {
            Ok(()) => {}
            Err(Halt::Violated(findings)) => ledger.borrow_mut().report(findings),
            Err(Halt::Failed(error)) => return Err(error),
        }
        let (taken, observed) = operator.finish_script(steps.len());
        let record = record::record(scenario, simulated, observed, &actions, &mut ledger.borrow_mut());
        let played = ledger.borrow_mut().played.finish(record.timings.virtual_us);
        let mut coverage = Coverage::new(scenario, played);
        coverage.warnings.extend(record::delayed_actions(&actions, &coverage.faults, &ledger.borrow().names));
        let coverage = Some(coverage);
        let record = RunRecord { coverage, effects: ledger.borrow().effects.0.clone(), ..record };
        Ok(Drilled { record, script: script.borrow().render(), steps: steps[..taken].to_vec() })
    }
}
