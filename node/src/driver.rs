//! The driver loop: drain the inbox, step the replica, release the effects.
//!
//! The replica runs on its own thread. Each step takes all queued inputs, up to a limit, which gives batching and group
//! commit under load. Signatures are checked beforehand on the `validation` threads. Effects are released only after the
//! step's commit.
//!
//! A message from a peer travels: network, `Intake`, `Validation`, `Inbox`, replica. The resulting effects leave through
//! `Outlet`. Local requests enter the `Inbox` directly.

mod effects;
pub(crate) mod entry_cache;
pub mod handle;
mod inbox;
mod intake;
mod lanes;
pub(crate) mod latest_reports;
pub(crate) mod notifier;
mod precedence;
mod report;
mod shared;
mod timed;
mod validation;
pub(crate) mod value_cache;

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Instant;

use starling_crdt::base::limits::STEP_INPUTS_MAX;
use starling_crdt::replica::{Input, Output, Replica};
use starling_crdt::store::{Store, StoreError};

use crate::monitoring::metrics::Metrics;
use crate::process::clock::Clock;
use crate::process::runtime::BUILDING_STACK_BYTES;

pub(crate) use effects::Outlet;
pub(crate) use inbox::Inbox;
pub(crate) use intake::Intake;
pub(crate) use shared::Shared;
pub(crate) use timed::TimedStore;
pub(crate) use validation::Validation;

/// Retry delay after the store could not be read.
const STORE_RETRY: std::time::Duration = std::time::Duration::from_millis(500);
/// Interval between passes that evict cached documents not read since the previous pass.
const DROP_IDLE_EVERY: std::time::Duration = std::time::Duration::from_secs(15);
/// Age at which the log's names are read again. A heartbeat can change a name without any output.
const NAMES_AGE_MAX: std::time::Duration = std::time::Duration::from_secs(10);

/// Starts the replica thread. When the inbox is closed, the thread sends a leave announcement and exits.
///
/// # Errors
/// If the thread cannot be spawned.
pub(crate) fn start<S: Store + Send + 'static>(
    replica: Replica<S>,
    clock: Clock,
    inbox: Arc<Inbox>,
    outlet: Outlet,
    metrics: Metrics,
) -> std::io::Result<JoinHandle<()>> {
    let driver = Driver { replica, clock, inbox, outlet, metrics, names_read_at: Instant::now() };
    let thread = std::thread::Builder::new().name("replica".into()).stack_size(BUILDING_STACK_BYTES);
    thread.spawn(move || driver.run())
}

struct Driver<S: Store> {
    replica: Replica<S>,
    clock: Clock,
    inbox: Arc<Inbox>,
    outlet: Outlet,
    metrics: Metrics,
    names_read_at: Instant,
}

impl<S: Store> Driver<S> {
    fn run(mut self) {
        self.replica.report_single_members();
        crate::monitoring::logging::recognise_peer_ids(crate::network::address::author_of_peer_id);
        self.read_names();
        // The first step names the members. No topic may be announced for lack of them.
        self.outlet.network.set_topic_members(Vec::new());
        self.outlet.release(self.replica.startup_outputs());
        self.report_size();
        let mut drop_idle_at = Instant::now() + DROP_IDLE_EVERY;
        loop {
            self.inbox.record_turn();
            self.replica.take_loads().into_iter().for_each(|load| self.outlet.load(load));
            let now = Instant::now();
            if now >= drop_idle_at {
                // Skip missed passes after a long wait.
                drop_idle_at = now + DROP_IDLE_EVERY;
                self.outlet.handle.reader().drop_idle();
            }
            if !is_ready(&mut self.replica, &self.clock, &self.metrics) {
                if self.inbox.is_closed() {
                    break;
                }
                std::thread::sleep(STORE_RETRY);
                continue;
            }
            let wait = self.clock.until(self.replica.next_wakeup());
            let (mut inputs, closed) = self.inbox.take(STEP_INPUTS_MAX, wait);
            // Snapshots go first, so that a write in this step can load from one.
            inputs.splice(..0, self.outlet.handle.reader().take_snapshots().into_iter().map(Input::Snapshot));
            self.step(inputs);
            if closed && self.inbox.is_empty() {
                break;
            }
        }
        match self.replica.leave(self.clock.now()) {
            Ok(outputs) => self.outlet.release(outputs),
            Err(error) => {
                tracing::error!(event = "store_unreadable", %error, "stopping without notifying peers")
            }
        }
        self.inbox.fail_waiting();
    }

    fn step(&mut self, inputs: Vec<Input>) {
        let began = Instant::now();
        let kinds = kinds(&inputs);
        match self.replica.advance(self.clock.now(), inputs) {
            Ok(outputs) => {
                self.metrics.step(began.elapsed());
                for (kind, count) in kinds {
                    self.metrics.inputs(kind, count);
                }
                if self.names_read_at.elapsed() >= NAMES_AGE_MAX || outputs.iter().any(brings_names) {
                    self.read_names();
                }
                self.outlet.release(outputs);
                self.report_size();
            }
            Err(error) => {
                report_unreadable(&self.metrics, &error);
                self.inbox.fail_waiting();
                std::thread::sleep(STORE_RETRY);
            }
        }
    }

    fn read_names(&mut self) {
        crate::monitoring::logging::remember_names(self.replica.names());
        self.names_read_at = Instant::now();
    }

    fn report_size(&self) {
        let (documents, changes) = self.replica.held();
        self.metrics.held(documents, changes);
        self.metrics.peers_connected(self.replica.peer_count());
        self.metrics.set_index_bytes(self.replica.index_bytes());
    }
}

/// Returns true if the list of members has changed, or the log lacks the name of a member that has come or gone.
fn brings_names(output: &Output) -> bool {
    match output {
        Output::MemberChanged { change, .. } => {
            !change.is_suspicion() && !crate::monitoring::logging::knows_name(change.author)
        }
        output => matches!(output, Output::Members(_)),
    }
}

/// Reloads the replica if a failed commit made that necessary. Returns false if the store is still unreadable.
fn is_ready<S: Store>(replica: &mut Replica<S>, clock: &Clock, metrics: &Metrics) -> bool {
    let ready = replica.ready(clock.now());
    if let Err(error) = &ready {
        report_unreadable(metrics, error);
    }
    ready.is_ok()
}

fn report_unreadable(metrics: &Metrics, error: &StoreError) {
    metrics.store_fault();
    tracing::error!(event = "store_unreadable", %error, "the store cannot be read; trying again");
}

/// Counts inputs by their metric label.
fn kinds(inputs: &[Input]) -> [(&'static str, u64); 4] {
    let mut kinds = [("request", 0), ("gossip", 0), ("exchange", 0), ("other", 0)];
    for input in inputs {
        let kind = match input {
            Input::Local { .. } => 0,
            Input::Gossip { .. } => 1,
            Input::Request { .. } | Input::Response { .. } => 2,
            _ => 3,
        };
        kinds[kind].1 += 1;
    }
    kinds
}

#[cfg(test)]
use starling_testkit::mesh::failing;

#[cfg(test)]
mod tests {
    use starling_crdt::base::id::{AuthorKey, Position, SpaceId, StoreId, Topic};
    use starling_crdt::base::identity::Identity;
    use starling_crdt::base::seal::EpochKey;
    use starling_crdt::charter::Label;
    use starling_crdt::replica::{DocumentChange, LocalRequest, LogEvent, Options, RequestTicket};
    use starling_crdt::store::MemoryStore;
    use starling_crdt::view::Reader;
    use tokio::runtime::Runtime;
    use zeroize::Zeroizing;

    use super::failing::{Failing, How};
    use super::*;
    use crate::driver::handle::NodeHandle;
    use crate::monitoring::metrics::Registry;
    use crate::network::{self, NetworkConfig};

    #[test]
    fn every_try_to_read_a_store_that_is_gone_counts_as_a_fault() {
        let clock = Clock::start();
        let metrics = Metrics::new();
        let name = Label::new("n").expect("a name");
        let options =
            Options { name: name.clone(), version: name.clone(), seeds: Vec::new(), space_bytes_max: None };
        let store = Failing::new(MemoryStore::new(StoreId([1; 16])));
        let identity = Identity::from_seed(&[1; 32]);
        let nonces = Box::new(|| [1_u8; 16]);
        let mut replica = Replica::open(store.clone(), identity, options, [1; 32], nonces, clock.now())
            .expect("it is there");
        assert!(is_ready(&mut replica, &clock, &metrics));

        store.now(How::Unreadable);
        let epoch_key = EpochKey::from_bytes([9; 32]);
        let request = LocalRequest::CreateSpace { name, nonce: [1; 16], epoch_key };
        let inputs = vec![Input::Local { ticket: RequestTicket(1), request }];
        replica.advance(clock.now(), inputs).expect("it is refused");
        assert!(!is_ready(&mut replica, &clock, &metrics));
        assert!(!is_ready(&mut replica, &clock, &metrics));
        store.now(How::Works);
        assert!(is_ready(&mut replica, &clock, &metrics));
        assert!(metrics.render().contains("starling_store_faults_total 2\n"), "{}", metrics.render());
    }

    #[test]
    fn watchers_reread_the_store_before_changes_that_follow_an_uncertain_commit() {
        let runtime = Runtime::new().expect("threads");
        let config = NetworkConfig::new(Zeroizing::new([1; 32]));
        let network = network::start(runtime.handle(), &config, &mut Registry::default(), |_| Ok(()));
        let own = AuthorKey([1; 32]);
        let store = StoreId([1; 16]);
        let inbox = Arc::<Inbox>::default();
        let reader = Reader::new(MemoryStore::new(store).reader(), 0);
        let shared = Shared::default();
        let handle =
            NodeHandle::new(own, inbox.clone(), shared.clone(), reader, Metrics::new(), Clock::start());
        let mut changes = handle.changes();
        let outlet = Outlet { network: network.expect("a network"), shared, inbox, handle };
        let change = DocumentChange {
            space: SpaceId([1; 32]),
            document: "doc".parse().expect("a name"),
            heads: Vec::new(),
            author: own,
            position: Position { store, commit: 9 },
            deleted: false,
        };
        let fault = LogEvent::StoreFault { error: StoreError::Full };
        let topic = Topic([1; 32]);
        for trigger in [Output::LogEvent(fault), Output::Subscribe(topic), Output::Unsubscribe(topic)] {
            outlet.release(vec![Output::Changed(change.clone()), trigger]);
            let batch_sizes = [changes.try_recv(), changes.try_recv()].map(|step| step.expect("told").len());
            assert_eq!(batch_sizes, [0, 1]);
        }
    }

    #[test]
    fn inputs_are_counted_by_kind() {
        let peer = AuthorKey([1; 32]);
        let answered = || Input::Response { peer, id: 1, answer: Err("gone".to_owned()) };
        let given_up = Input::Cancelled { ticket: RequestTicket(1), space: None };
        let counted = kinds(&[answered(), Input::PeerDown { peer }, answered(), given_up]);
        assert_eq!(counted, [("request", 0), ("gossip", 0), ("exchange", 2), ("other", 2)]);
    }
}
