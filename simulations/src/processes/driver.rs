//! The main loop of a run on real processes: plays the scheduled writes and faults in real time, and records what
//! happens.
//!
//! The schedule comes from `simulated`, the simulated run with the same seed. Confirmations and member states are
//! checked only while `Health` says that the fleet has been connected and free of faults for a while.

use std::collections::BTreeMap;

use starling_api::ClientError;
use starling_api::document::{WatchQuery, Written};
use starling_api::member::{Nodes, Waited};
use tokio::sync::mpsc;
use tokio::task::{JoinSet, spawn_local};

use super::application::Application;
use super::arrivals::Sighting;
use super::clients::{self, Report};
use super::fleet::Fleet;
use super::judge::{Acknowledged, Observed};
use super::timeline::{self, Action};
use super::{Clock, ProcessError, SPACE};
use crate::checks::properties::Property;
use crate::checks::properties::health::Health;
use crate::checks::properties::{Finding, availability, confirmation, idempotence, membership};
use crate::record::{RunRecord, SAMPLES_MAX};
use crate::scenario::Scenario;
use crate::world::founding::document_name;
use crate::world::queue::{MILLISECOND, SECOND, Time};
use crate::world::workload::PlannedWrite;

/// Interval between checks of processes and connections.
const TICK: Time = 100 * MILLISECOND;
/// Each node is asked for its members and metrics once in this many ticks.
const PROBE_TICKS: u64 = 50;
/// Maximum requests in flight. Beyond it, writes are skipped and the run is undecided.
const REQUESTS_MAX: usize = 1_024;
/// Maximum delay of an action before the run no longer represents its scenario.
const LATENESS_MAX: Time = 5 * SECOND;
/// Idle traffic is measured over this last part of a run.
const IDLE_SPAN: Time = 30 * SECOND;

/// A finished request to `node`. `at` is the time it was sent.
struct Done {
    node: usize,
    at: Time,
    reply: Reply,
}

enum Reply {
    Written(PlannedWrite, Result<Written, ClientError>),
    Confirmed { write: u64, asked: usize, result: Result<Waited, ClientError> },
    Probed { start: u64, result: Result<Report, ClientError> },
}

/// A run in progress.
pub(super) struct Driver<'a, 'sandbox> {
    fleet: &'a mut Fleet<'sandbox>,
    scenario: &'a Scenario,
    simulated: &'a RunRecord,
    clock: Clock,
    requests: JoinSet<Done>,
    /// The network's handles for active faults, by the timeline's ID.
    handles: BTreeMap<usize, u64>,
    /// The last time that each node was unable to serve.
    harmed: BTreeMap<usize, Time>,
    health: Health,
    /// The time and the byte count at the start of the idle measurement.
    idle_from: Option<(Time, u64)>,
    is_overloaded: bool,
    observed: Observed,
}

impl<'a, 'sandbox> Driver<'a, 'sandbox> {
    pub(super) fn new(
        fleet: &'a mut Fleet<'sandbox>,
        scenario: &'a Scenario,
        simulated: &'a RunRecord,
    ) -> Self {
        Self {
            fleet,
            scenario,
            simulated,
            clock: Clock::start(),
            requests: JoinSet::new(),
            handles: BTreeMap::new(),
            harmed: BTreeMap::new(),
            health: Health::default(),
            idle_from: None,
            is_overloaded: false,
            observed: Observed::default(),
        }
    }

    /// Runs to the end of the drain.
    pub(super) async fn run(mut self) -> Result<(Observed, Application), ProcessError> {
        let mut actions = timeline::plan(self.scenario, self.simulated).into_iter().peekable();
        let mut sightings = self.start_watches().await?;
        let application = Application::start(self.fleet, self.scenario, self.simulated.seed, self.clock);
        let setup_bytes = self.fleet.network().counts().bytes;
        let mut ticks = 0;
        while ticks * TICK <= self.scenario.end().0 {
            let due = actions.peek().map_or(Time::MAX, |(at, _)| *at).min(ticks * TICK);
            tokio::select! {
                Some(sighting) = sightings.recv() => self.observed.sightings.push(sighting),
                Some(done) = self.requests.join_next() => self.finished(done.map_err(std::io::Error::other)?),
                () = self.clock.sleep_until(due) => {
                    self.is_overloaded |= self.clock.now() > due + LATENESS_MAX;
                    if let Some((_, action)) = actions.next_if(|(at, _)| *at == due) {
                        self.act(action);
                    } else {
                        self.tick(ticks)?;
                        application.note_pauses(self.fleet);
                        ticks += 1;
                    }
                }
            }
        }
        Ok((self.finish(setup_bytes).await, application))
    }

    /// Watches every node from its current position, and starts the clock.
    async fn start_watches(&mut self) -> Result<mpsc::Receiver<Sighting>, ProcessError> {
        let mut queries = Vec::new();
        for node in 0..self.fleet.size() {
            let client = self.fleet.client(node);
            self.observed.version = client.status().await?.version;
            let watch = client.watch(SPACE, WatchQuery::default()).await?;
            queries.push(WatchQuery { prefix: None, since: watch.position().map(ToString::to_string) });
        }
        self.clock = Clock::start();
        let (sender, receiver) = mpsc::channel(REQUESTS_MAX);
        for (node, query) in queries.into_iter().enumerate() {
            spawn_local(clients::watch(self.fleet.client(node), node, query, self.clock, sender.clone()));
        }
        Ok(receiver)
    }

    async fn finish(mut self, setup_bytes: u64) -> Observed {
        let counts = self.fleet.network().counts();
        let nodes = self.fleet.size();
        self.observed.bytes = counts.bytes - setup_bytes;
        self.observed.idle_rate = self.idle_from.map(|(at, bytes)| {
            (counts.bytes - bytes) as f64 / ((self.clock.now() - at) as f64 / 1e6).max(1.0) / nodes as f64
        });
        (0..nodes).for_each(|node| self.probe(node));
        while let Some(Ok(done)) = self.requests.join_next().await {
            self.finished(done);
        }
        self.observed.fired.extend(counts.fired);
        self.observed.hubs = self.fleet.hubs().to_vec();
        self.observed.starts = (0..nodes).map(|node| self.fleet.starts(node)).collect();
        self.observed.findings.undecided.extend(counts.error);
        if self.is_overloaded {
            self.observed.findings.undecided.push("this machine could not keep up with the scenario".into());
        }
        self.observed
    }

    fn act(&mut self, action: Action) {
        self.observed.played.note(&action, self.clock.now());
        match action {
            Action::Write(write) => return self.write(write),
            Action::Down { fault, node, outage } => {
                self.harmed.insert(node, self.clock.now());
                *self.observed.fired.entry(fault).or_default() +=
                    u64::from(self.fleet.take_down(node, outage));
            }
            Action::Up { node, outage, .. } => self.fleet.bring_up(node, outage),
            fault => fault.change_links(self.fleet.network(), &mut self.handles),
        }
        self.health.disturb();
    }

    fn tick(&mut self, tick: u64) -> Result<(), ProcessError> {
        let now = self.clock.now();
        let nodes = self.fleet.size();
        let end = self.scenario.end().0;
        self.health.observe(now, nodes, self.fleet.network().healthy_connections());
        if self
            .simulated
            .faults
            .iter()
            .flat_map(|fault| &fault.spans)
            .any(|span| (span.from_us..span.to_us).contains(&now))
        {
            self.health.disturb();
        }
        for node in 0..nodes {
            if let Some(exit) = self.fleet.supervise(node)? {
                self.check(Property::NoPanic, Some(Finding::at(Property::NoPanic, node, exit)));
            }
            if !self.fleet.is_serving(node) {
                self.harmed.insert(node, now);
                self.health.disturb();
            } else if (tick + node as u64).is_multiple_of(PROBE_TICKS) {
                self.probe(node);
            }
        }
        if tick.is_multiple_of(PROBE_TICKS) {
            self.fleet.network().check_bypass();
        }
        if tick.is_multiple_of(end / TICK / SAMPLES_MAX as u64 + 1) {
            self.observed.running.push((now, (0..nodes).map(|node| self.fleet.is_running(node)).collect()));
        }
        if self.idle_from.is_none() && now >= end.saturating_sub(IDLE_SPAN).max(self.scenario.duration.0) {
            self.idle_from = Some((now, self.fleet.network().counts().bytes));
        }
        Ok(())
    }

    fn request(&mut self, node: usize, reply: impl Future<Output = Reply> + 'static) {
        let at = self.clock.now();
        if self.requests.len() < REQUESTS_MAX {
            self.requests.spawn_local(async move { Done { node, at, reply: reply.await } });
        } else {
            self.is_overloaded = true;
        }
    }

    fn probe(&mut self, node: usize) {
        let client = self.fleet.client(node);
        let start = self.fleet.starts(node);
        self.request(node, async move { Reply::Probed { start, result: clients::probe(&client).await } });
    }

    fn write(&mut self, write: PlannedWrite) {
        self.observed.writes.asked += 1;
        if self.fleet.is_running(write.node) {
            let client = self.fleet.client(write.node);
            let bytes = self.scenario.workload.value.0;
            self.request(write.node, async move {
                let result = clients::write(&client, &write, bytes).await;
                Reply::Written(write, result)
            });
        }
    }

    fn finished(&mut self, Done { node, at, reply }: Done) {
        let is_healthy = self.health.holds_since(at);
        match reply {
            Reply::Written(write, result) => self.written(at, &write, result),
            Reply::Confirmed { write, asked, result } if is_healthy => {
                let finding = match result {
                    Ok(waited) => {
                        confirmation::check(node, write, waited.holders.len().saturating_sub(1), asked)
                    }
                    Err(error) => Some(Finding::at(
                        Property::Confirmations,
                        node,
                        format!("cannot confirm write {write}: {error}"),
                    )),
                };
                self.check(Property::Confirmations, finding);
            }
            Reply::Probed { start, result: Ok(report) } => {
                self.observed.offences.insert((node, start), report.offences);
                let absent = (0..self.fleet.size())
                    .filter(|other| report.absent.contains(&self.simulated.nodes[*other].name));
                let absent: Vec<usize> = absent.collect();
                if is_healthy {
                    self.check(Property::Membership, membership::check(node, &absent));
                }
            }
            Reply::Confirmed { .. } | Reply::Probed { .. } => {}
        }
    }

    fn written(&mut self, sent: Time, write: &PlannedWrite, result: Result<Written, ClientError>) {
        let node = write.node;
        let now = self.clock.now();
        let harmed = self.harmed.get(&node).is_some_and(|last| *last >= sent);
        let refused = result.as_ref().err().map(ToString::to_string);
        self.check(
            Property::Availability,
            availability::check(&availability::RequestOutcome { node, took: now - sent, refused, harmed }),
        );
        self.observed.healthy_writes += u64::from(!harmed);
        self.observed.healthy_acknowledged += u64::from(!harmed && result.is_ok());
        self.observed.writes.refused += u64::from(matches!(result, Err(ClientError::Refused(_))));
        let Ok(written) = result else { return };
        self.observed.writes.acknowledged += 1;
        let document = document_name(write.document).as_str().to_owned();
        let heads = written.heads.into();
        if let Some(first) = self.observed.acknowledged.get(&write.number) {
            let differs = (first.heads != heads).then(|| {
                Finding::at(Property::Idempotence, node, idempotence::DIFFERENT_REPLY).in_document(&document)
            });
            return self.check(Property::Idempotence, differs);
        }
        self.confirm(node, write.number, &document);
        self.observed.acknowledged.insert(write.number, Acknowledged { node, at: now, document, heads });
    }

    fn confirm(&mut self, node: usize, write: u64, document: &str) {
        let Some(confirm) = self.scenario.workload.confirmation(write) else { return };
        let asked = match confirm.nodes {
            Nodes::All | Nodes::Reachable => self.fleet.size() - 1,
            Nodes::AtLeast(count) => count as usize,
        };
        let mut wait = clients::confirmation(document, confirm);
        wait.doc.take_if(|_| self.scenario.workload.confirm_space);
        let client = self.fleet.client(node);
        self.request(node, async move {
            Reply::Confirmed { write, asked, result: client.wait(SPACE, &wait).await }
        });
    }

    fn check(&mut self, property: Property, finding: Option<Finding>) {
        self.observed.findings.count_checks(property, 1);
        if let Some(finding) = finding {
            self.observed
                .findings
                .add(finding, self.clock.now(), |node| self.simulated.node_name(node as u32));
        }
    }
}
