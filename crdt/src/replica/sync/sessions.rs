//! Sync sessions: the requesting side of anti-entropy.
//!
//! Each peer has at most one session, which runs a queue of tasks in order. Only fetches are pipelined, so that the
//! peer reads the next deltas while this node validates the previous ones.
//!
//! A session starts on connect, when a dependency is missing, when a heartbeat shows a difference, and periodically. It
//! can be interrupted at any point: fetched changes are kept, and the next session requests only the rest.
//!
//! A *greeting* is the part of a `Hello` for one space: its statement and item fingerprints. A *stranger* is a peer
//! that is not a member of any space on this node.

mod backoff;
pub(crate) mod discovery;
pub(crate) mod failures;
mod fetch;
mod follow_up;
pub(crate) mod greetings;
pub(crate) mod listing;
mod outgoing;
mod pace;
pub(crate) mod peer;
mod pulls;
pub(crate) mod rounds;
mod schedule;
mod stall;
mod triggers;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::Rng;

use self::backoff::StoreBackoff;
pub(crate) use self::discovery::FEW_SPACES_MAX;
use self::failures::SyncFailures;
use self::listing::{ListTask, Listing};
use self::peer::Peer;
pub(crate) use self::pulls::Pull;
use self::rounds::Round;
use self::stall::Fingerprints;
use super::lag::ArrivalTimes;
use crate::base::address::Address;
use crate::base::backoff::Backoff;
use crate::base::id::{AuthorKey, SpaceId, StatementId};
use crate::base::identity::Identity;
use crate::base::limits::SYNC_SESSIONS_MAX;
use crate::base::time::Moment;
use crate::charter::Label;
use crate::history::ItemKey;
use crate::protocol::sync::{OfferedItem, Reconciliation};
use crate::replica::freshness::{Answer, Claimed};
use crate::replica::interface::options::Options;
use crate::replica::state::space::QuotaState;
use crate::replica::state::spaces::Spaces;
use crate::replica::state::step::Step;
use crate::store::StoreError;

/// Maximum doublings of the interval while nothing changes locally and sessions find nothing.
const IDLE_DOUBLINGS_MAX: u32 = 3;
/// Maximum interval between sessions with a peer, after scaling and backoff.
const SYNC_INTERVAL_MAX: Duration = Duration::from_secs(5 * 60);
/// Bounds on the delay after a heartbeat shows a difference, which gossip may be about to resolve.
const SYNC_LATER: (Duration, Duration) = (Duration::from_millis(500), Duration::from_millis(1_500));
/// Initial retry delay after a failed session. It doubles with each further failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Bounds on the retry delay that a busy peer can request.
const BUSY_DELAY: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(60));
/// Maximum doublings of the retry delay.
const RETRY_DOUBLINGS_MAX: u32 = 5;
/// Maximum fetches in flight per session, on a fast link. Each additional one is another lost response when the
/// connection breaks.
const FETCHES_MAX: usize = 2;
/// Time after which a session yields its slot to a waiting peer. It is three request timeouts, so that a session makes
/// progress even on a slow link.
const TIME_SLICE: Duration = Duration::from_secs(60);

/// One unit of work in a sync session. In the usual order:
///
/// - `Join` asks the peer to approve this node's pending join.
/// - `Hello` exchanges greetings, which determine the remaining tasks.
/// - `Statements` pulls the charter statements that this node lacks, and `Push` sends those that the peer lacks.
/// - `Retention` exchanges baselines and receipts if the space has opted in, and `Blobs` fetches a baseline.
/// - `List` pages through the peer's items in name order, if this node is far behind.
/// - `Reconcile` finds the items that differ.
/// - `Fetch` pulls deltas. `FetchAgain` retries items whose deltas lacked dependencies, and `Round` fetches a document
///   with too many items for one request.
/// - `Offer` lists the items that the peer lacks, for it to fetch in its own session.
pub(crate) enum Task {
    Hello,
    Join { space: SpaceId, invite: StatementId },
    Statements { space: SpaceId, pull: Pull },
    Push { space: SpaceId, ids: VecDeque<StatementId> },
    List(ListTask),
    Reconcile { space: SpaceId, fingerprints: Fingerprints, reconciliation: Box<Reconciliation> },
    Offer { space: SpaceId, items: Vec<OfferedItem> },
    Fetch { space: SpaceId, goals: Goals },
    FetchAgain { space: SpaceId, goals: Goals, productive_fetches: u64 },
    Round { space: SpaceId, round: Box<Round> },
    Retention { space: SpaceId },
    Blobs { space: SpaceId },
}

/// The fetch goal for each wanted item.
pub(crate) type Goals = BTreeMap<ItemKey, Goal>;

/// The connected peers.
pub(crate) type Connected = BTreeMap<AuthorKey, Peer>;

/// The changes to fetch for one item.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Goal {
    /// All changes up to this sequence number.
    Reach(u64),
    /// The peer's conflicting change at this sequence number, which proves a fork.
    ProveFork(u64),
}

/// A request in flight, with the state needed to handle its response. In `Fetch`, `goals` were requested at time `at`,
/// and `rest` did not fit in the request.
pub(crate) enum InFlight {
    Notice,
    Task(Task),
    Fetch { space: SpaceId, goals: Goals, rest: Goals, round: Option<Box<Round>>, at: Moment },
    Confirm(super::waits::Batch),
    Inclusion(SpaceId, u64),
    Compare(super::compare::PendingRequest),
}

/// Anti-entropy state: the connected peers and the sync session with each.
#[derive(Default)]
pub(crate) struct AntiEntropy {
    peers: Connected,
    /// Items being fetched, and from which peer, so that two peers do not send the same deltas.
    fetching: BTreeMap<(SpaceId, ItemKey), AuthorKey>,
    listings: BTreeMap<SpaceId, Listing>,
    last_request_id: u64,
    /// Backoff while commits fail.
    backoff: StoreBackoff,
    failures: SyncFailures,
    arrivals: ArrivalTimes,
    is_leaf: bool,
    is_metered: bool,
    /// Sum of all spaces' charter and item fingerprints at the last step, to detect local changes.
    last_fingerprint: u64,
    /// The sessions that completed in this step.
    completed: Vec<(SpaceId, AuthorKey, Answer)>,
}

/// The parts of the replica that sync sessions use.
pub(crate) struct Context<'a> {
    pub(crate) identity: &'a Identity,
    pub(crate) options: &'a Options,
    pub(crate) spaces: &'a Spaces,
    pub(crate) rng: &'a mut ChaCha8Rng,
    pub(crate) now: Moment,
}

/// [`AntiEntropy`] together with its [`Context`]. It plans and sends requests, and cannot change a space.
pub(crate) struct Sessions<'a> {
    state: &'a mut AntiEntropy,
    context: Context<'a>,
}

impl AntiEntropy {
    pub(crate) fn sessions<'a>(&'a mut self, context: Context<'a>) -> Sessions<'a> {
        Sessions { state: self, context }
    }

    pub(crate) fn set_metered(&mut self) {
        self.is_metered = true;
    }

    pub(crate) fn set_leaf(&mut self) {
        self.is_leaf = true;
    }

    /// Discards state that may derive from a failed commit, and records the peers whose data was lost with it.
    pub(crate) fn reload(&mut self, lost_from: impl Iterator<Item = AuthorKey>) {
        // Every field is named, so that a new one cannot be missed. Requests in flight still get their responses.
        let Self {
            peers,
            backoff,
            completed,
            failures: _,
            arrivals: _,
            is_leaf: _,
            is_metered: _,
            fetching: _,
            listings: _,
            last_request_id: _,
            last_fingerprint: _,
        } = self;
        backoff.record_lost(lost_from);
        completed.clear();
        for peer in peers.values_mut() {
            peer.stalls.clear();
            peer.covered.clear();
        }
    }

    /// Starts or extends the backoff after a store failure.
    pub(crate) fn store_failed(&mut self, now: Moment, rng: &mut ChaCha8Rng) {
        self.backoff.store_failed(now, rng);
    }

    /// Returns `due`, or the end of the backoff if that is later.
    pub(crate) fn after_backoff(&self, due: Moment) -> Moment {
        self.backoff.after(due)
    }

    /// The time at which a failed store is to be probed.
    pub(crate) fn probe_due(&self) -> Option<Moment> {
        self.backoff.probe_due()
    }

    pub(crate) fn peers(&self) -> &Connected {
        &self.peers
    }

    pub(crate) fn arrivals(&self) -> &ArrivalTimes {
        &self.arrivals
    }

    pub(crate) fn record_arrival(&mut self, now: Moment, arrival: u64) {
        self.arrivals.record(now, arrival);
    }

    pub(crate) fn connect(&mut self, now: Moment, key: AuthorKey, address: Address, inbound: bool) {
        self.peers.insert(key, Peer::new(address, inbound, now));
    }

    pub(crate) fn set_version(&mut self, key: AuthorKey, version: Label) {
        self.peers.entry(key).and_modify(|peer| peer.version = Some(version));
    }

    /// Removes a peer. Returns its requests in flight.
    pub(crate) fn disconnect(&mut self, key: AuthorKey) -> Vec<InFlight> {
        self.fetching.retain(|_, by| *by != key);
        self.peers.remove(&key).into_iter().flat_map(|peer| peer.in_flight.into_values()).collect()
    }

    pub(crate) fn forget_space(&mut self, id: SpaceId) {
        self.fetching.retain(|(space, _), _| *space != id);
        self.listings.remove(&id);
        self.peers.values_mut().for_each(|peer| peer.forget_space(id));
    }

    /// Records a message from a peer. Returns true if it is the first since the peer gave its version.
    pub(crate) fn note_message(&mut self, key: AuthorKey) -> bool {
        self.peers
            .get_mut(&key)
            .is_some_and(|peer| peer.version.is_some() && !std::mem::replace(&mut peer.has_sent, true))
    }

    /// Removes a request in flight.
    pub(crate) fn take_in_flight(&mut self, key: AuthorKey, id: u64) -> Option<InFlight> {
        self.peers.get_mut(&key)?.in_flight.remove(&id)
    }

    /// Records the latest ping time.
    pub(crate) fn note_round_trip(&mut self, key: AuthorKey, time: Duration) {
        if let Some(peer) = self.peers.get_mut(&key) {
            peer.round_trip = Some(time);
        }
    }

    /// Delays confirmation requests to a peer that responded "busy".
    pub(crate) fn delay_confirming(&mut self, key: AuthorKey, until: Moment) {
        if let Some(peer) = self.peers.get_mut(&key) {
            peer.confirm_not_before = until;
        }
    }

    /// Allows statements to be pushed again after a failed request, which may have carried them.
    pub(crate) fn introduce_again(&mut self, key: AuthorKey) {
        if let Some(peer) = self.peers.get_mut(&key) {
            peer.introduced.clear();
            peer.pushed.clear();
            peer.awaits_pull.clear();
            peer.discovery.probed.clear();
        }
    }

    pub(crate) fn take_completed(&mut self) -> Vec<(SpaceId, AuthorKey, Answer)> {
        std::mem::take(&mut self.completed)
    }

    /// Records that the current session with a peer leaves some of a space's changes unfetched.
    pub(crate) fn leave_incomplete(&mut self, key: AuthorKey, space: SpaceId) {
        if let Some(peer) = self.peers.get_mut(&key) {
            peer.covered.remove(&space);
        }
    }

    /// Records that the quota keeps the current session with a peer from fetching some of a space's changes.
    fn leave_over_quota(&mut self, key: AuthorKey, space: SpaceId) {
        if let Some(coverage) = self.coverage(key, space) {
            coverage.is_partial = true;
        }
    }

    /// The peer's claim in the current session.
    pub(crate) fn claim_of(&self, key: AuthorKey, space: SpaceId) -> Option<Claimed> {
        self.peers.get(&key)?.covered.get(&space)?.theirs
    }

    fn coverage(&mut self, key: AuthorKey, space: SpaceId) -> Option<&mut Answer> {
        self.peers.get_mut(&key)?.covered.get_mut(&space)
    }

    pub(crate) fn is_fetching(&self, space: SpaceId) -> bool {
        self.fetching
            .range((space, ItemKey::LOWEST)..)
            .next()
            .is_some_and(|((fetched, _), _)| *fetched == space)
    }

    /// Schedules a session now, unless the last one failed and its backoff applies.
    pub(crate) fn request_session(&mut self, now: Moment, key: AuthorKey) {
        if let Some(peer) = self.peers.get_mut(&key).filter(|peer| peer.failures == 0) {
            peer.due = peer.due.min(now);
        }
    }

    /// Records a fetch that got no response.
    pub(crate) fn fetch_lost(&mut self, key: AuthorKey, space: SpaceId) {
        if let Some(peer) = self.peers.get_mut(&key) {
            peer.pace.lost(space);
        }
    }

    /// Records the latency of a full-sized fetch response.
    pub(crate) fn record_fetch_latency(&mut self, key: AuthorKey, took: Duration) {
        if let Some(peer) = self.peers.get_mut(&key) {
            peer.pace.on_full_response(took);
        }
    }

    /// Records that the peer's changes for an item, up to `seq`, were rejected.
    pub(crate) fn record_refused_item(
        &mut self,
        now: Moment,
        key: AuthorKey,
        item: (SpaceId, ItemKey),
        seq: u64,
    ) {
        if let Some(peer) = self.peers.get_mut(&key) {
            peer.record_refused(now, item, seq);
        }
    }

    /// Returns a predicate for the peers with which a session may start. Strangers share one slot, so that unresponsive
    /// ones cannot block members. That limit is lifted while a join is pending, because the node does not know the
    /// members yet.
    fn may_start(&self, spaces: &Spaces) -> impl Fn(&Peer) -> bool + use<> {
        let running = self.peers.values().filter(|peer| peer.running).count();
        let strangers = self.peers.values().filter(|peer| peer.running && !peer.member).count();
        let joining = strangers > 0 && is_joining(spaces);
        let free = running < SYNC_SESSIONS_MAX;
        move |peer| free && !peer.running && (peer.member || joining || strangers == 0) && peer.is_supported()
    }

    /// Returns the earliest time at which a session may start.
    pub(crate) fn wakeup(&self, spaces: &Spaces) -> Option<Moment> {
        let may_start = self.may_start(spaces);
        let due = self.peers.values().filter(|peer| may_start(peer)).map(|peer| peer.due).min();
        let pulls = self.peers.values().filter_map(|peer| peer.pull.waits_until());
        due.map(|due| self.backoff.after(due)).into_iter().chain(self.probe_due()).chain(pulls).min()
    }
}

/// Returns true if this node has a join that no member has approved yet.
fn is_joining(spaces: &Spaces) -> bool {
    spaces.awake().any(|space| space.ticket.is_some())
}

impl<'a> Sessions<'a> {
    pub(crate) fn spaces(&self) -> &'a Spaces {
        self.context.spaces
    }

    /// The state of the space's quota on this node. A store that accepts no commit counts as an exhausted quota.
    fn quota_state(&self, space: SpaceId) -> QuotaState {
        let Context { spaces, options, .. } = self.context;
        match spaces.get(&space) {
            _ if self.state.backoff.is_unwritable() => QuotaState::Exhausted,
            Some(space) => space.quota_state(options.space_bytes_max),
            None => QuotaState::Available,
        }
    }

    /// Returns true if this node could not store further changes of the space.
    /// Returns true if an item is fetched although the quota is full.
    fn may_exceed_quota(&self, space: SpaceId, item: ItemKey) -> bool {
        !self.state.backoff.is_unwritable()
            && self
                .context
                .spaces
                .get(&space)
                .is_some_and(|held| held.retention.may_be_new_value(&held.items, item))
    }

    fn is_quota_exhausted(&self, space: SpaceId) -> bool {
        self.quota_state(space) == QuotaState::Exhausted
    }

    pub(crate) fn peers(&self) -> &Connected {
        &self.state.peers
    }

    /// Generates the salt for a reconciliation.
    pub(crate) fn draw_salt(&mut self) -> u64 {
        self.context.rng.next_u64()
    }

    pub(crate) fn own_key(&self) -> AuthorKey {
        self.context.identity.key()
    }

    /// Returns true if the session has used its time slice and another peer is waiting for the slot.
    fn should_yield(&self, now: Moment, key: AuthorKey) -> bool {
        let slice_expired =
            self.state.peers.get(&key).is_some_and(|peer| now.since(peer.session_started_at) >= TIME_SLICE);
        let waits = |peer: &Peer| {
            !peer.running
                && peer.due < now
                && peer.is_supported()
                && (peer.member || is_joining(self.context.spaces))
        };
        slice_expired
            && self.state.peers.values().filter(|peer| peer.running).count() >= SYNC_SESSIONS_MAX
            && self.state.peers.values().any(waits)
    }

    /// Sends the session's next requests. If no work remains, ends the session and schedules the next one.
    pub(crate) fn next_task(&mut self, step: &mut Step<'_>, key: AuthorKey) -> Result<(), StoreError> {
        let should_yield = self.should_yield(step.now.monotonic, key);
        if let Some(peer) = self.state.peers.get_mut(&key).filter(|peer| should_yield && peer.running) {
            // Requeue behind the waiting peers. The next session reconciles again.
            peer.tasks.clear();
            peer.covered.clear();
            peer.introduced.clear();
            peer.due = step.now.monotonic;
        }
        while let Some(task) = self.take_task(step.now.monotonic, key) {
            if let Some(peer) = self.state.peers.get_mut(&key) {
                // These tasks do not count as work. A reconciliation counts at its end, if it found something new.
                let compares = matches!(
                    task,
                    Task::Hello
                        | Task::Reconcile { .. }
                        | Task::Offer { .. }
                        | Task::Retention { .. }
                        | Task::Blobs { .. }
                );
                peer.found_work |= !compares;
            }
            if let Task::List(task) = task {
                if let Some((in_flight, request)) = self.list_request(key, task) {
                    self.ask(step, key, in_flight, &request);
                }
            } else if let Some((in_flight, request)) = self.retention_request(key, &task) {
                self.ask(step, key, in_flight, &request);
            } else if let Some((in_flight, request)) = self.task_request(key, task) {
                self.ask(step, key, in_flight, &request);
            }
        }
        if self.state.peers.get(&key).is_some_and(Peer::is_waiting) {
            return Ok(());
        }
        let pause = self.sync_interval();
        if let Some(peer) = self.state.peers.get_mut(&key).filter(|peer| peer.running) {
            let pause = Backoff::new(pause, SYNC_INTERVAL_MAX).delay(peer.idle_sessions);
            let found_work = std::mem::take(&mut peer.found_work);
            peer.idle_sessions = if found_work { 0 } else { IDLE_DOUBLINGS_MAX.min(peer.idle_sessions + 1) };
            peer.running = false;
            peer.failures = 0;
            peer.pace.clear_losses();
            peer.is_first_session = false;
            peer.expire_deferrals();
            if failures::is_long_lived(step.now.monotonic, peer.since) {
                self.state.failures.clear(step, key);
            }
            if self.state.backoff.is_unwritable() {
                peer.covered.clear();
            }
            // Keep an earlier sync that was requested during this session.
            peer.due = peer.due.min(step.now.monotonic + pause);
            for (space, coverage) in std::mem::take(&mut peer.covered) {
                // Items that were left to another peer arrive with that peer's session.
                if !self.state.is_fetching(space) {
                    self.state.completed.push((space, key, coverage));
                }
            }
        }
        Ok(())
    }
}
