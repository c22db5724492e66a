//! Runs a scenario on real `starling` processes, in real time, without root.
//!
//! Nodes listen on loopback and advertise a TCP proxy, which applies the scenario's links, partitions and NAT. Writes
//! and faults are those of the simulated run with the same seed. Nodes are observed only through their HTTP API, and
//! the result is an ordinary [`RunRecord`]. No process or data directory outlives the run.

mod application;
mod arrivals;
mod clients;
pub(crate) mod drill;
mod driver;
mod fleet;
mod judge;
pub(crate) mod lab;
mod played;
mod proxy;
mod sandbox;
mod scripted;
mod sockets;
pub(crate) mod support;
mod timeline;

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use starling_api::ClientError;
use tokio::time::Instant;

use self::application::{Contents, Recorded};
use self::driver::Driver;
use self::fleet::Fleet;
use self::sandbox::Sandbox;
use crate::record::RunRecord;
use crate::record::coverage::Coverage;
use crate::scenario::Loaded;
use crate::world::queue::Time;

pub use self::lab::{
    AssertionState, AssertionStatus, Judgement, Lab, LabError, LinkState, LinkStatus, NodeChange, NodeState,
    NodeStatus, Plan, Status,
};

/// The name of the space that the fleet shares.
const SPACE: &str = "fleet";
/// The pause between attempts to reach a starting node.
const POLL: Duration = Duration::from_millis(20);

/// An error that prevents a run. A misbehaving node is reported as a violation instead.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProcessError {
    #[error("cannot run {}: {error}\nnext: give the path of `starling` with --binary", binary.display())]
    Spawn { binary: PathBuf, error: io::Error },
    #[error("cannot set up the fleet: {0}")]
    Setup(String),
    #[error("a request to a node failed: {0}")]
    Api(#[from] ClientError),
    #[error("cannot run the fleet: {0}")]
    Io(#[from] io::Error),
}

/// The programs that nodes run.
#[derive(Clone, Copy)]
pub(crate) struct Binaries<'a> {
    pub(crate) new: &'a Path,
    /// An earlier release, on which the hosts of a drill start.
    pub(crate) old: Option<&'a Path>,
}

/// Microseconds since a start.
#[derive(Clone, Copy)]
struct Clock(Instant);

impl Clock {
    fn start() -> Self {
        Self(Instant::now())
    }

    fn now(self) -> Time {
        self.0.elapsed().as_micros() as Time
    }

    async fn sleep_until(self, at: Time) {
        if at > self.now() {
            tokio::time::sleep_until(self.0 + Duration::from_micros(at)).await;
        }
    }
}

/// Repeats the `simulated` run of a scenario on processes of `binary`, which write their logs into `logs`.
pub(crate) fn run(
    loaded: &Loaded,
    simulated: &RunRecord,
    binary: &Path,
    logs: Option<&Path>,
) -> Result<RunRecord, ProcessError> {
    let scenario = &loaded.scenario;
    if simulated.timings.virtual_us < scenario.end().0 {
        return Err(ProcessError::Setup("the simulated run, which schedules the faults, ended early".into()));
    }
    let sandbox = Sandbox::new(logs)?;
    in_real_time(async {
        let mut fleet = Fleet::start(&sandbox, scenario, simulated.seed, binary).await?;
        application::load(&fleet, scenario).await?;
        let (mut observed, application) = Driver::new(&mut fleet, scenario, simulated).run().await?;
        let contents = Contents::read(fleet.serving()).await?;
        let Recorded { journal, counts, acknowledged } = application.finish(&contents).await?;
        observed.add_writes(counts, acknowledged);
        let coverage = Coverage::new(scenario, observed.played.finish(scenario.end().0));
        let record = judge::record(scenario, simulated, observed, &contents);
        Ok(journal.finish(record, coverage, |document, change| contents.dependencies(document, change)))
    })
}

/// Executes a run on this thread, and records how long it took.
fn in_real_time(
    run: impl Future<Output = Result<RunRecord, ProcessError>>,
) -> Result<RunRecord, ProcessError> {
    let began = Clock::start();
    let mut record = block_on(run)?;
    record.timings.real_us = began.now();
    Ok(record)
}

/// Runs a fleet's tasks on this thread until `run` ends.
fn block_on<T>(run: impl Future<Output = Result<T, ProcessError>>) -> Result<T, ProcessError> {
    // The proxies hold two sockets for every connection in the fleet.
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files }).map_err(io::Error::from)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    tokio::task::LocalSet::new().block_on(&runtime, run)
}
