//! The lab: a test fleet of real processes into which `starling lab` injects faults on request.
//!
//! A lab has a scenario's groups, links and data, and none of its random workload. Its stages are [`Lab::open`],
//! [`Lab::play`], [`Lab::finish`] and [`Lab::judge`]. It has no user interface: the `starling` program serves the API
//! and the page.

mod agreement;
mod judgement;
mod links;
mod nodes;
mod plan;
mod schedule;
mod status;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use jiff::Timestamp;
use starling_api::Client;
use tokio::time::{Instant, sleep};

pub use self::judgement::Judgement;
use self::judgement::Origin;
use self::links::{Links, Pair};
use self::nodes::Nodes;
pub use self::plan::Plan;
use self::schedule::Schedule;
pub use self::status::{
    AssertionState, AssertionStatus, LinkState, LinkStatus, NodeState, NodeStatus, Status,
};
use super::application::{self, Application, Contents};
use super::fleet::Fleet;
use super::played::Target;
use super::sandbox::Sandbox;
use super::timeline::Action;
use super::{Clock, POLL, ProcessError, SPACE, block_on};
use crate::scenario::{Loaded, Selector};
use crate::world::queue::Time;

/// Interval between checks of the processes, and of agreement.
const TICK: Duration = Duration::from_millis(50);
/// Ticks between checks that every connection passes through a proxy.
const BYPASS_CHECK_TICKS: u32 = 100;
/// Timeout for a node to serve after a start, and for a new fleet to agree.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest delay. No connection survives one that is anywhere near it.
const DELAY_MAX: Duration = Duration::from_secs(60);
/// The longest wait for agreement.
const WAIT_MAX: Duration = Duration::from_secs(3600);

/// A refused or failed request to a lab.
#[derive(Debug, thiserror::Error)]
pub enum LabError {
    /// The scenario does not exist.
    #[error("{}", .0.join("; "))]
    MissingScenario(Vec<String>),
    /// The scenario has errors, or needs something that a lab lacks.
    #[error("{}", .0.join("; "))]
    InvalidScenario(Vec<String>),
    /// A name is not in the scenario.
    #[error("unknown name {name:?}: expected one of {}", known.join(", "))]
    UnknownName {
        /// The name in the request.
        name: String,
        /// The names that the request accepts.
        known: Vec<String>,
    },
    /// The request's arguments are out of range. Nothing has changed.
    #[error("{0}")]
    BadRequest(String),
    /// The request needs a running node. Nothing has changed.
    #[error("{node} is {}", state.word())]
    NotRunning {
        /// The node's name.
        node: String,
        /// Its state.
        state: NodeState,
    },
    /// The nodes did not agree in time.
    #[error("the nodes do not agree: {0}")]
    NotAgreed(String),
    /// A process or the system failed.
    #[error("{0}")]
    Failed(String),
}

impl From<ProcessError> for LabError {
    fn from(error: ProcessError) -> Self {
        Self::Failed(match error {
            // Its own message suggests a flag that a lab does not have.
            ProcessError::Spawn { binary, error } => format!("cannot run {}: {error}", binary.display()),
            other => other.to_string(),
        })
    }
}

/// A change to a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeChange {
    /// Sends SIGKILL. The node keeps its data.
    Kill,
    /// Makes the node run, whatever its state.
    Start,
    /// Sends SIGSTOP.
    Pause,
    /// Sends SIGCONT.
    Resume,
}

/// A running lab. Its methods may run concurrently on one thread: none holds a borrow while it waits.
///
/// A *selection* is the name of a node, the name of a group, or `all`.
pub struct Lab<'a> {
    loaded: &'a Loaded,
    sandbox: &'a Sandbox,
    nodes: RefCell<Nodes<'a>>,
    links: RefCell<Links>,
    schedule: RefCell<Schedule>,
    /// The changes that loaded the scenario's data.
    loads: Vec<String>,
    /// The scenario's writes and assertions, once they have started.
    application: RefCell<Option<(Application, Origin)>>,
}

impl<'a> Lab<'a> {
    /// The name of the space that the nodes share.
    pub const SPACE: &'static str = SPACE;

    /// Starts the nodes as processes of `binary`, and calls `session` once they are ready. No process or data directory
    /// outlives the call.
    ///
    /// # Errors
    /// If the fleet cannot start.
    pub fn open<T>(
        plan: Plan,
        binary: &Path,
        session: impl AsyncFnOnce(&Lab<'_>) -> T,
    ) -> Result<T, LabError> {
        let Plan { loaded, schedule } = plan;
        let sandbox = Sandbox::new(None).map_err(ProcessError::from)?;
        Ok(block_on(async {
            let lab = Lab::start(&loaded, &sandbox, binary, schedule).await?;
            tokio::select! {
                result = session(&lab) => Ok(result),
                never = lab.supervise() => match never {},
            }
        })?)
    }

    async fn start(
        loaded: &'a Loaded,
        sandbox: &'a Sandbox,
        binary: &Path,
        schedule: Vec<(Time, Action)>,
    ) -> Result<Self, ProcessError> {
        let mut scenario = loaded.scenario.clone();
        scenario.workload.documents = 0;
        let fleet = Fleet::start(sandbox, &scenario, scenario.seed, binary).await?;
        let loads = application::load(&fleet, &scenario).await?;
        let lab = Self {
            loaded,
            loads,
            application: RefCell::default(),
            sandbox,
            links: RefCell::new(Links::new(Rc::clone(fleet.network()))),
            nodes: RefCell::new(Nodes::new(fleet)),
            schedule: RefCell::new(Schedule::new(schedule)),
        };
        lab.wait_until_agreed(START_TIMEOUT).await.map_err(|error| ProcessError::Setup(error.to_string()))?;
        Ok(lab)
    }

    async fn supervise(&self) -> Infallible {
        loop {
            for _ in 0..BYPASS_CHECK_TICKS {
                self.nodes.borrow_mut().supervise();
                if let Some((application, _)) = &*self.application.borrow() {
                    application.note_pauses(&self.nodes.borrow().fleet);
                }
                sleep(TICK).await;
            }
            self.nodes.borrow().fleet.network().check_bypass();
        }
    }

    /// Starts the scenario's writes and assertions, and returns a future that plays its faults until it is dropped. Times
    /// count from this call.
    pub fn play(&self) -> impl Future<Output = Infallible> {
        let clock = self.schedule.borrow_mut().start();
        let scenario = &self.loaded.scenario;
        let origin = Origin { time: Timestamp::now(), changes: self.loads.clone() };
        let application = Application::start(&self.nodes.borrow().fleet, scenario, scenario.seed, clock);
        self.application.replace(Some((application, origin)));
        // A fault at 0 s precedes the command.
        self.play_due();
        self.play_faults(clock)
    }

    async fn play_faults(&self, clock: Clock) -> Infallible {
        while let Some(at) = self.play_due() {
            clock.sleep_until(at).await;
        }
        std::future::pending().await
    }

    /// Returns the time of the next action.
    fn play_due(&self) -> Option<Time> {
        let mut schedule = self.schedule.borrow_mut();
        let fleet = &mut self.nodes.borrow_mut().fleet;
        while let Some(action) = schedule.take_due() {
            match action {
                Action::Down { fault, node, outage } => {
                    schedule.fired.extend(fleet.take_down(node, outage).then_some(fault))
                }
                Action::Up { node, outage, .. } => fleet.bring_up(node, outage),
                fault => self.links.borrow_mut().play(fault),
            }
        }
        schedule.next_time()
    }

    /// Records that the command under test has ended, so that later faults do not test it.
    pub fn note_command_end(&self) {
        self.schedule.borrow_mut().note_command_end();
    }

    /// Returns true if one of the scenario's writes is still to be made.
    pub fn is_writing(&self) -> bool {
        self.application.borrow_mut().as_mut().is_some_and(|(application, _)| application.is_writing())
    }

    /// Waits until the scenario's writes have been made.
    pub async fn wait_for_writes(&self) {
        while self.is_writing() {
            sleep(TICK).await;
        }
    }

    /// Ends the scenario's writes and every fault, and waits until all nodes agree.
    ///
    /// # Errors
    /// If they do not agree within `timeout`, or the proxies have failed.
    pub async fn finish(&self, timeout: Duration) -> Result<(), LabError> {
        self.application.borrow_mut().iter_mut().for_each(|(application, _)| application.stop_writing());
        self.schedule.borrow_mut().stop();
        self.links.borrow_mut().heal_all();
        self.change("all", NodeChange::Start).await?;
        let status = self.wait_until_agreed(timeout.min(WAIT_MAX)).await?;
        status.error.map_or(Ok(()), |error| Err(LabError::Failed(error)))
    }

    /// Reads the final documents, and checks the assertions. The result is empty unless [`Lab::play`] was called.
    ///
    /// # Errors
    /// If a running node does not answer.
    pub async fn judge(&self) -> Result<Judgement, LabError> {
        let Some((application, origin)) = self.application.take() else { return Ok(Judgement::default()) };
        let nodes = self.status().await.nodes;
        let mut serving = self.nodes.borrow().fleet.serving();
        serving.retain(|node, _| !nodes[*node].revoked);
        let contents = Contents::read(serving).await.map_err(ProcessError::from)?;
        let judgement = judgement::judge(self, application, &contents, &origin).await;
        Ok(judgement.map_err(ProcessError::from)?)
    }

    /// Waits until all nodes that are not stopped, paused or revoked have the same changes, entries and membership.
    ///
    /// # Errors
    /// If they do not within `timeout`, or that is over an hour.
    pub async fn wait_until_agreed(&self, timeout: Duration) -> Result<Status, LabError> {
        if timeout > WAIT_MAX {
            return Err(LabError::BadRequest(format!("the timeout can be {WAIT_MAX:?} at most")));
        }
        let deadline = Instant::now() + timeout;
        loop {
            let status = self.status().await;
            if status.agreed {
                return Ok(status);
            }
            if Instant::now() >= deadline {
                return Err(LabError::NotAgreed(status.describe_agreement()));
            }
            sleep(TICK).await;
        }
    }

    /// Blocks the links between two selections. Beside another selection, `all` stands for the other nodes.
    ///
    /// # Errors
    /// If a name is unknown, or both select the same single node.
    pub fn cut(&self, a: &str, b: &str) -> Result<(), LabError> {
        self.crossing_pairs(a, b)?.into_iter().for_each(|pair| self.links.borrow_mut().cut(pair));
        Ok(())
    }

    /// Sets the latency between two selections, in each direction. Zero restores the scenario's.
    ///
    /// # Errors
    /// As for [`Lab::cut`], or if the delay is over a minute.
    pub fn slow(&self, a: &str, b: &str, delay: Duration) -> Result<(), LabError> {
        if delay > DELAY_MAX {
            return Err(LabError::BadRequest(format!("the delay can be {DELAY_MAX:?} at most")));
        }
        self.crossing_pairs(a, b)?.into_iter().for_each(|pair| self.links.borrow_mut().slow(pair, delay));
        Ok(())
    }

    /// Removes the cuts and delays between two selections. Between `all` and `all`, it also ends the scenario's active
    /// link faults.
    ///
    /// # Errors
    /// As for [`Lab::cut`].
    pub fn heal(&self, a: &str, b: &str) -> Result<(), LabError> {
        if [a, b] == ["all"; 2] {
            self.schedule.borrow_mut().interrupt(|target| matches!(target, Target::Links(_)));
            self.links.borrow_mut().heal_all();
        } else {
            self.pairs(a, b)?.into_iter().for_each(|pair| self.links.borrow_mut().heal(pair));
        }
        Ok(())
    }

    /// Changes the processes of a selection, and waits for those that start.
    ///
    /// # Errors
    /// If the name is unknown, every node to pause or resume is stopped, or a node does not start.
    pub async fn change(&self, selection: &str, change: NodeChange) -> Result<(), LabError> {
        let nodes = self.select(selection)?;
        self.nodes.borrow_mut().change(&nodes, change)?;
        let is_freed = |target| matches!(target, Target::Node(node) if self.nodes.borrow().fleet.outages(node).is_empty());
        self.schedule.borrow_mut().interrupt(is_freed);
        if change == NodeChange::Start {
            for node in nodes {
                self.wait_until_started(node).await?;
            }
        }
        Ok(())
    }

    async fn wait_until_started(&self, node: usize) -> Result<(), LabError> {
        let deadline = Instant::now() + START_TIMEOUT;
        while self.nodes.borrow().state(node) == NodeState::Starting && Instant::now() < deadline {
            sleep(POLL).await;
        }
        let nodes = self.nodes.borrow();
        let is_late = nodes.state(node) == NodeState::Starting;
        let reason =
            nodes.exit(node).or_else(|| is_late.then(|| format!("did not start within {START_TIMEOUT:?}")));
        reason.map_or(Ok(()), |reason| Err(LabError::Failed(format!("{} {reason}", nodes.fleet.name(node)))))
    }

    /// The API client of a running node.
    ///
    /// # Errors
    /// If the name is unknown or the node does not run.
    pub fn client(&self, name: &str) -> Result<Rc<Client>, LabError> {
        let nodes = self.nodes.borrow();
        let names = || (0..nodes.fleet.size()).map(|node| nodes.fleet.name(node));
        let Some(node) = names().position(|known| known == name) else {
            return Err(LabError::UnknownName {
                name: name.to_owned(),
                known: names().map(str::to_owned).collect(),
            });
        };
        match nodes.state(node) {
            NodeState::Running => Ok(nodes.fleet.client(node)),
            state => Err(LabError::NotRunning { node: name.to_owned(), state }),
        }
    }

    /// A path for the caller's own files, which is removed with the lab.
    pub fn scratch_path(&self) -> PathBuf {
        self.sandbox.path("scratch")
    }

    fn select(&self, name: &str) -> Result<Vec<usize>, LabError> {
        let scenario = &self.loaded.scenario;
        let of = if name == "all" { Vec::new() } else { vec![name.to_owned()] };
        let nodes = Selector { of, ..Selector::all() }.candidates(scenario);
        if nodes.is_empty() {
            let groups = scenario.groups.iter().map(|group| group.name.clone());
            let known =
                groups.chain(scenario.nodes().into_iter().map(|node| node.name)).chain(["all".to_owned()]);
            return Err(LabError::UnknownName { name: name.to_owned(), known: known.collect() });
        }
        Ok(nodes)
    }

    /// Like `pairs`, without the links within a selection that stands against `all`.
    fn crossing_pairs(&self, a: &str, b: &str) -> Result<BTreeSet<Pair>, LabError> {
        let mut pairs = self.pairs(a, b)?;
        if let ([name, "all"] | ["all", name], false) = ([a, b], a == b) {
            let inside = self.select(name)?;
            pairs.retain(|(one, other)| inside.contains(one) != inside.contains(other));
            if pairs.is_empty() {
                return Err(LabError::BadRequest(format!("there are no nodes outside {name}")));
            }
        }
        Ok(pairs)
    }

    fn pairs(&self, a: &str, b: &str) -> Result<BTreeSet<Pair>, LabError> {
        let ones = self.select(a)?;
        let others = self.select(b)?;
        let pairs =
            ones.iter().flat_map(|one| others.iter().map(move |other| (*one.min(other), *one.max(other))));
        let pairs: BTreeSet<Pair> = pairs.filter(|(one, other)| one != other).collect();
        if pairs.is_empty() {
            return Err(LabError::BadRequest(format!("{a} and {b} are the same node, and a link needs two")));
        }
        Ok(pairs)
    }
}
