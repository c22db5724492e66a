//! Sync sessions: the requesting side of anti-entropy.
//!
//! Each peer has at most one session, which runs a queue of tasks in order. Only fetches are pipelined, so that the
//! peer reads the next deltas while this node validates the previous ones.
//!
//! A session starts on connect, when a dependency is missing, when a heartbeat shows a difference, and periodically. It
//! can be interrupted at any point: fetched changes are kept, and the next session requests only the rest.
//!
//! A *run* is one actor's consecutive changes to one document, and an item summarises it. A *stranger* is a peer that
//! is not a member of any space on this node.

mod answers;
mod fetch;
pub(crate) mod greetings;
mod pace;
pub(crate) mod peer;
mod questions;
mod rest;
pub(crate) mod rounds;
mod standoff;
mod triggers;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::Rng;

use self::peer::Peer;
use self::rest::Rest;
use self::rounds::Round;
use self::standoff::Holdings;
use crate::address::Address;
use crate::charter::Charter;
use crate::exchange::{OfferedItem, Reconciliation};
use crate::history::ItemKey;
use crate::id::{AuthorKey, DocumentName, SpaceId, StatementId};
use crate::identity::Identity;
use crate::jitter::between;
use crate::limits::EXCHANGES_MAX;
use crate::replica::effect::Counted;
use crate::replica::options::Options;
use crate::replica::space::Room;
use crate::replica::spaces::Spaces;
use crate::replica::step::Step;
use crate::store::StoreError;
use crate::time::Moment;

/// Bounds on the interval between sessions with a peer, before scaling for peer count and idle backoff.
const REPAIR_PERIOD: (Duration, Duration) = (Duration::from_secs(20), Duration::from_secs(40));
/// Peer count above which the interval grows proportionally. A node then starts a session about every seven seconds,
/// and serves as many.
const REPAIR_PEERS: u32 = 4;
/// Maximum doublings of the interval while nothing changes locally and sessions find nothing.
const REPAIR_CALM_DOUBLINGS: u32 = 3;
/// Maximum interval between sessions with a peer, after scaling and backoff.
const REPAIR_PAUSE_MAX: Duration = Duration::from_secs(5 * 60);
/// Bounds on the delay after missing data is detected. Most of it is already on its way by gossip.
const REPAIR_SOON: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(250));
/// Bounds on the delay after a heartbeat shows a difference, which gossip may be about to resolve.
const REPAIR_LATER: (Duration, Duration) = (Duration::from_millis(500), Duration::from_millis(1_500));
/// Initial retry delay after a failed session. It doubles with each further failure.
const REPAIR_RETRY: Duration = Duration::from_secs(1);
/// Bounds on the retry delay that a busy peer can request.
const REPAIR_BUSY: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(60));
/// Maximum doublings of the retry delay.
const REPAIR_RETRY_DOUBLINGS: u32 = 5;
/// Maximum fetches in flight per session, on a fast link. Each additional one is another lost response when the
/// connection breaks.
const FETCHES_MAX: usize = 2;
/// Time after which a session yields its slot to a waiting peer. It is three request timeouts, so that a session makes
/// progress even on a slow link.
const REPAIR_TURN: Duration = Duration::from_secs(60);

/// One unit of work in a sync session.
pub(crate) enum Task {
    Hello,
    Join { space: SpaceId, request: Vec<u8> },
    Statements { space: SpaceId, pull: Pull },
    Push { space: SpaceId, ids: VecDeque<StatementId> },
    Reconcile { space: SpaceId, holdings: Holdings, run: Box<Reconciliation> },
    Offer { space: SpaceId, items: Vec<OfferedItem> },
    Fetch { space: SpaceId, goals: Goals },
    FetchAgain { space: SpaceId, goals: Goals, brought: u64 },
    Round { space: SpaceId, round: Box<Round> },
}

/// A cursor for paging through a peer's statements. The tips stay those of the first request, so that the offset
/// remains valid while this node's charter grows.
pub(crate) struct Pull {
    pub(crate) tips: Vec<StatementId>,
    pub(crate) after: u64,
}

impl Pull {
    pub(crate) fn new(charter: &Charter) -> Self {
        Self { tips: charter.told_tips(), after: 0 }
    }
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
    Contradict(u64),
}

/// A request in flight, with the state needed to handle its response.
pub(crate) enum Asked {
    Notice,
    Task(Task),
    Fetch { space: SpaceId, goals: Goals, rest: Goals, round: Option<Box<Round>>, at: Moment },
    Confirm(super::waits::waiter::Question),
    Compare(super::compare::Question),
}

/// Anti-entropy state: the connected peers and the sync session with each.
#[derive(Default)]
pub(crate) struct Repair {
    peers: Connected,
    /// Items being fetched, and from which peer, so that two peers do not send the same deltas.
    fetching: BTreeMap<(SpaceId, ItemKey), AuthorKey>,
    questions: u64,
    /// Backoff while commits fail.
    rest: Rest,
    /// Sum of all spaces' charter and item fingerprints at the last step, to detect local changes.
    held_at_last_step: u64,
}

/// The parts of the replica that sync sessions use.
pub(crate) struct Context<'a> {
    pub(crate) identity: &'a Identity,
    pub(crate) options: &'a Options,
    pub(crate) spaces: &'a Spaces,
    pub(crate) rng: &'a mut ChaCha8Rng,
    pub(crate) now: Moment,
}

/// [`Repair`] together with its [`Context`]. It plans and sends requests, and cannot change a space.
pub(crate) struct Sessions<'a> {
    state: &'a mut Repair,
    context: Context<'a>,
}

impl Repair {
    pub(crate) fn sessions<'a>(&'a mut self, context: Context<'a>) -> Sessions<'a> {
        Sessions { state: self, context }
    }

    /// Discards state that may derive from a failed commit, and records the peers whose data was lost with it.
    pub(crate) fn reload(&mut self, lost_from: impl Iterator<Item = AuthorKey>) {
        // Every field is named, so that a new one cannot be missed. Requests in flight still get their responses.
        let Self { peers, rest, fetching: _, questions: _, held_at_last_step: _ } = self;
        rest.lose(lost_from);
        peers.values_mut().for_each(|peer| peer.standoffs.clear());
    }

    /// Starts or extends the backoff after a store failure.
    pub(crate) fn store_failed(&mut self, now: Moment, rng: &mut ChaCha8Rng) {
        self.rest.store_failed(now, rng);
    }

    /// Returns `due`, or the end of the backoff if that is later.
    pub(crate) fn after_backoff(&self, due: Moment) -> Moment {
        self.rest.after(due)
    }

    pub(crate) fn peers(&self) -> &Connected {
        &self.peers
    }

    pub(crate) fn connect(&mut self, now: Moment, key: AuthorKey, address: Address, inbound: bool) {
        self.peers.insert(key, Peer::new(address, inbound, now));
    }

    /// Removes a peer. Returns its requests in flight.
    pub(crate) fn disconnect(&mut self, key: AuthorKey) -> Vec<Asked> {
        self.fetching.retain(|_, by| *by != key);
        self.peers.remove(&key).into_iter().flat_map(|peer| peer.asked.into_values()).collect()
    }

    pub(crate) fn forget_space(&mut self, id: SpaceId) {
        self.fetching.retain(|(space, _), _| *space != id);
        self.peers.values_mut().for_each(|peer| peer.forget_space(id));
    }

    /// Records a message from a peer. Returns true if it is the first on this connection.
    pub(crate) fn first_heard(&mut self, key: AuthorKey) -> bool {
        self.peers.get_mut(&key).is_some_and(|peer| !std::mem::replace(&mut peer.spoke, true))
    }

    /// Removes a request in flight.
    pub(crate) fn take_question(&mut self, key: AuthorKey, id: u64) -> Option<Asked> {
        self.peers.get_mut(&key)?.asked.remove(&id)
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
            peer.confirms_from = until;
        }
    }

    /// Allows this node's join to be pushed again after a failed request, which may have carried it.
    pub(crate) fn introduce_again(&mut self, key: AuthorKey) {
        if let Some(peer) = self.peers.get_mut(&key) {
            peer.introduced.clear();
        }
    }

    /// Records a fetch that got no response.
    pub(crate) fn fetch_lost(&mut self, key: AuthorKey, space: SpaceId) {
        if let Some(peer) = self.peers.get_mut(&key) {
            peer.pace.lost(space);
        }
    }

    /// Records the latency of a full-sized fetch response.
    pub(crate) fn fetch_filled(&mut self, key: AuthorKey, took: Duration) {
        if let Some(peer) = self.peers.get_mut(&key) {
            peer.pace.filled(took);
        }
    }

    /// Records that the peer's changes for an item, up to `seq`, were rejected.
    pub(crate) fn run_refused(&mut self, now: Moment, key: AuthorKey, item: (SpaceId, ItemKey), seq: u64) {
        if let Some(peer) = self.peers.get_mut(&key) {
            peer.refuse(now, item, seq);
        }
    }

    /// Returns a predicate for the peers with which a session may start. Strangers share one slot, so that unresponsive
    /// ones cannot block members. That limit is lifted while a join is pending, because the node does not know the
    /// members yet.
    fn may_start(&self, spaces: &Spaces) -> impl Fn(&Peer) -> bool + use<> {
        let running = self.peers.values().filter(|peer| peer.running).count();
        let strangers = self.peers.values().filter(|peer| peer.running && !peer.member).count();
        let joining = is_joining(spaces);
        let free = running < EXCHANGES_MAX;
        move |peer| free && !peer.running && (peer.member || joining || strangers == 0)
    }

    /// Returns the earliest time at which a session may start.
    pub(crate) fn wakeup(&self, spaces: &Spaces) -> Option<Moment> {
        let may_start = self.may_start(spaces);
        let due = self.peers.values().filter(|peer| may_start(peer)).map(|peer| peer.due).min();
        due.map(|due| self.rest.after(due))
    }
}

/// Returns true if this node has a join that is not witnessed yet.
fn is_joining(spaces: &Spaces) -> bool {
    spaces.values().any(|space| space.ticket.is_some())
}

impl<'a> Sessions<'a> {
    pub(crate) fn spaces(&self) -> &'a Spaces {
        self.context.spaces
    }

    /// Returns true if the space has used up its quota on this node.
    fn is_full(&self, space: SpaceId) -> bool {
        let Context { spaces, options, .. } = self.context;
        spaces.get(&space).is_some_and(|space| space.room(options.space_bytes_max) == Room::UsedUp)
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

    pub(crate) fn repair_now(&mut self, now: Moment, peer: AuthorKey) {
        self.repair_by(peer, now);
    }

    pub(crate) fn repair_soon(&mut self, now: Moment, peer: AuthorKey) {
        let at = now + between(self.context.rng, REPAIR_SOON.0, REPAIR_SOON.1);
        self.repair_by(peer, at);
    }

    pub(crate) fn repair_later(&mut self, now: Moment, peer: AuthorKey) {
        let at = now + between(self.context.rng, REPAIR_LATER.0, REPAIR_LATER.1);
        self.repair_by(peer, at);
    }

    fn repair_by(&mut self, peer: AuthorKey, at: Moment) {
        if let Some(peer) = self.state.peers.get_mut(&peer) {
            peer.due = peer.due.min(at);
        }
    }

    /// Schedules an immediate sync with every peer after changes to a document were lost or cut here. Clears stalls and
    /// the document's rejected items, because local corruption may have caused the rejections.
    pub(crate) fn ask_again(&mut self, now: Moment, space: SpaceId, document: &DocumentName) {
        let (first, past) = ItemKey::range_of(document);
        let is_of = |item: &ItemKey| *item >= first && past.is_none_or(|past| *item < past);
        for peer in self.state.peers.values_mut() {
            peer.standoffs.remove(&space);
            peer.refused.retain(|(of, item), _| *of != space || !is_of(item));
            peer.due = now;
        }
    }

    /// Returns a jittered interval between sessions, scaled by the number of peers.
    fn repair_pause(&mut self) -> Duration {
        let peers = u32::try_from(self.state.peers.len()).unwrap_or(u32::MAX).max(REPAIR_PEERS);
        between(self.context.rng, REPAIR_PERIOD.0, REPAIR_PERIOD.1).saturating_mul(peers) / REPAIR_PEERS
    }

    /// Resets every peer's idle backoff if local state has changed, because gossip may have failed to deliver the
    /// change.
    pub(crate) fn repair_news(&mut self, now: Moment) {
        let held = self.context.spaces.values().fold(0, |sum: u64, space| {
            let statements = u64::from_be_bytes(space.charter.fingerprint());
            sum.wrapping_add(statements).wrapping_add(space.items.fingerprint())
        });
        if std::mem::replace(&mut self.state.held_at_last_step, held) == held {
            return;
        }
        let calm = self.state.peers.iter().filter(|(_, peer)| peer.calm > 0).map(|(key, _)| *key);
        for key in calm.collect::<Vec<_>>() {
            let pause = self.repair_pause();
            if let Some(peer) = self.state.peers.get_mut(&key) {
                peer.calm = 0;
                if !peer.running {
                    peer.due = peer.due.min(now + pause);
                }
            }
        }
    }

    /// Recomputes which peers are members of at least one space.
    pub(crate) fn admit_peers(&mut self) {
        for (key, peer) in &mut self.state.peers {
            peer.member = self.context.spaces.values().any(|space| space.charter.is_member(*key));
        }
    }

    /// Starts the sessions that are due, longest overdue first.
    pub(crate) fn repair_tick(&mut self, step: &mut Step<'_>) -> Result<(), StoreError> {
        if self.context.spaces.is_empty() || self.state.rest.after(step.now.monotonic) > step.now.monotonic {
            return Ok(());
        }
        let running = self.state.peers.values().filter(|peer| peer.running).count();
        let may_start = self.state.may_start(self.context.spaces);
        let mut due: Vec<(bool, Moment, AuthorKey)> = self
            .state
            .peers
            .iter()
            .filter(|(_, peer)| may_start(peer) && peer.due <= step.now.monotonic)
            .map(|(key, peer)| (!peer.member, peer.due, *key))
            .collect();
        // Members go first. Strangers run one at a time, unless a join is pending.
        due.sort_unstable();
        let mut strangers = 0;
        let joining = is_joining(self.context.spaces);
        due.retain(|(stranger, _, _)| {
            strangers += usize::from(*stranger);
            !stranger || joining || strangers == 1
        });
        for (_, _, key) in due.into_iter().take(EXCHANGES_MAX.saturating_sub(running)) {
            let mut tasks: VecDeque<Task> = self.join_tasks().into();
            tasks.push_back(Task::Hello);
            if let Some(peer) = self.state.peers.get_mut(&key) {
                peer.running = true;
                peer.begun = step.now.monotonic;
                // Fetches queued by an offer go first.
                peer.tasks.append(&mut tasks);
            }
            step.count(Counted::Exchanges, 1);
            self.next_task(step, key)?;
        }
        Ok(())
    }

    /// Returns true if the session has used its time slice and another peer is waiting for the slot.
    fn gives_way(&self, now: Moment, key: AuthorKey) -> bool {
        let had_its_turn =
            self.state.peers.get(&key).is_some_and(|peer| now.since(peer.begun) >= REPAIR_TURN);
        let joining = is_joining(self.context.spaces);
        let waits = |peer: &Peer| !peer.running && peer.due < now && (peer.member || joining);
        had_its_turn
            && self.state.peers.values().filter(|peer| peer.running).count() >= EXCHANGES_MAX
            && self.state.peers.values().any(waits)
    }

    /// Sends the session's next requests. If no work remains, ends the session and schedules the next one.
    pub(crate) fn next_task(&mut self, step: &mut Step<'_>, key: AuthorKey) -> Result<(), StoreError> {
        let gives_way = self.gives_way(step.now.monotonic, key);
        if let Some(peer) = self.state.peers.get_mut(&key).filter(|peer| gives_way && peer.running) {
            // Requeue behind the waiting peers. The next session reconciles again.
            peer.tasks.clear();
            peer.due = step.now.monotonic;
        }
        while let Some(task) = self.state.peers.get_mut(&key).and_then(Peer::take_task) {
            if let Some(peer) = self.state.peers.get_mut(&key) {
                // These tasks do not count as work. A reconciliation counts at its end, if it found something new.
                let compares = matches!(task, Task::Hello | Task::Reconcile { .. } | Task::Offer { .. });
                peer.busy |= !compares;
            }
            if let Some((asked, request)) = self.question(key, task) {
                self.ask(step, key, asked, &request);
            }
        }
        if self.state.peers.get(&key).is_some_and(Peer::is_waiting) {
            return Ok(());
        }
        let pause = self.repair_pause();
        if let Some(peer) = self.state.peers.get_mut(&key).filter(|peer| peer.running) {
            let pause = pause.saturating_mul(1 << peer.calm).min(REPAIR_PAUSE_MAX);
            let busy = std::mem::take(&mut peer.busy);
            peer.calm = if busy { 0 } else { REPAIR_CALM_DOUBLINGS.min(peer.calm + 1) };
            peer.running = false;
            peer.failures = 0;
            peer.pace.settled();
            peer.greeting = false;
            peer.forget_left();
            // Keep an earlier sync that was requested during this session.
            peer.due = peer.due.min(step.now.monotonic + pause);
        }
        Ok(())
    }
}
