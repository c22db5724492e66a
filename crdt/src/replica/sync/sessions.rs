//! The asking side of exchanges: with each peer one dialogue at a time, a task after another. Only fetches go side by
//! side, so that the peer reads the next deltas while this node checks the last.
//!
//! A dialogue starts when a connection comes up, when something is found missing, when a beacon
//! shows a difference, and now and then. It may end anywhere; what it brought is kept, and the next
//! one asks only for the rest.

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

/// Between two dialogues with a peer, while something happens and peers are few.
const REPAIR_PERIOD: (Duration, Duration) = (Duration::from_secs(20), Duration::from_secs(40));
/// Peers of whom each is asked once a period. With more, each is asked less often: this node asks
/// somebody every seven seconds, and is asked as often.
const REPAIR_PEERS: u32 = 4;
/// While nothing changes here and dialogues find nothing, the pause doubles at most so often.
const REPAIR_CALM_DOUBLINGS: u32 = 3;
/// Longest pause between two dialogues with a peer, however many peers there are and however calm it is.
const REPAIR_PAUSE_MAX: Duration = Duration::from_secs(5 * 60);
/// After something was found missing: most of it is on its way by gossip.
const REPAIR_SOON: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(250));
/// After a beacon showed a difference: it may be one that gossip is about to close.
const REPAIR_LATER: (Duration, Duration) = (Duration::from_millis(500), Duration::from_millis(1_500));
/// After a dialogue failed, doubled with each further failure.
const REPAIR_RETRY: Duration = Duration::from_secs(1);
/// After a peer said it is busy, whatever time it named: neither at once nor never.
const REPAIR_BUSY: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(60));
/// Doublings of the retry delay.
const REPAIR_RETRY_DOUBLINGS: u32 = 5;
/// Fetches that one dialogue has under way, once answers come fast: over a line that breaks again and again each more is
/// one more answer that is lost.
const FETCHES_MAX: usize = 2;
/// How long a dialogue may keep its place while others wait for one: what it brought until then is kept. Three times
/// as long as a single answer may take, so that also over a slow line something comes of it.
const REPAIR_TURN: Duration = Duration::from_secs(60);

/// One thing to ask a peer.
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

/// How far the statements of a peer were asked for. The tips stay those of the first question, so that
/// the peer goes on where it stopped, whatever this node learns meanwhile.
pub(crate) struct Pull {
    pub(crate) tips: Vec<StatementId>,
    pub(crate) after: u64,
}

impl Pull {
    pub(crate) fn new(charter: &Charter) -> Self {
        Self { tips: charter.told_tips(), after: 0 }
    }
}

/// What is wanted of each item.
pub(crate) type Goals = BTreeMap<ItemKey, Goal>;

/// The connected peers.
pub(crate) type Connected = BTreeMap<AuthorKey, Peer>;

/// How far an item is wanted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Goal {
    /// Up to this sequence number.
    Reach(u64),
    /// The peer's other change at this sequence number: it makes the proof of a fork.
    Contradict(u64),
}

/// A question that waits for its answer.
pub(crate) enum Asked {
    Notice,
    Task(Task),
    Fetch { space: SpaceId, goals: Goals, rest: Goals, round: Option<Box<Round>>, at: Moment },
    Confirm(super::waits::waiter::Question),
    Compare(super::compare::Question),
}

/// Connected peers and the state of the sync session with each.
#[derive(Default)]
pub(crate) struct Repair {
    peers: Connected,
    /// Items asked of a peer and not answered yet, so that no two peers send the same.
    fetching: BTreeMap<(SpaceId, ItemKey), AuthorKey>,
    questions: u64,
    /// Backoff while commits fail.
    rest: Rest,
    /// Fingerprints of everything held, summed, as of the last step.
    held_at_last_step: u64,
}

/// What sync sessions need from the rest of the replica.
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

    /// Discards what may come from a failed commit, and remembers the peers whose data was lost with it.
    pub(crate) fn reload(&mut self, lost_from: impl Iterator<Item = AuthorKey>) {
        // Every field is named, so that a new one cannot be missed. Requests in flight are still answered.
        let Self { peers, rest, fetching: _, questions: _, held_at_last_step: _ } = self;
        rest.lose(lost_from);
        peers.values_mut().for_each(|peer| peer.standoffs.clear());
    }

    /// Starts or extends the backoff.
    pub(crate) fn store_failed(&mut self, now: Moment, rng: &mut ChaCha8Rng) {
        self.rest.store_failed(now, rng);
    }

    /// `due`, or the end of the backoff if that is later.
    pub(crate) fn after_backoff(&self, due: Moment) -> Moment {
        self.rest.after(due)
    }

    pub(crate) fn peers(&self) -> &Connected {
        &self.peers
    }

    pub(crate) fn connect(&mut self, now: Moment, key: AuthorKey, address: Address, inbound: bool) {
        self.peers.insert(key, Peer::new(address, inbound, now));
    }

    /// Forgets a peer. Returns the requests it did not answer.
    pub(crate) fn disconnect(&mut self, key: AuthorKey) -> Vec<Asked> {
        self.fetching.retain(|_, by| *by != key);
        self.peers.remove(&key).into_iter().flat_map(|peer| peer.asked.into_values()).collect()
    }

    pub(crate) fn forget_space(&mut self, id: SpaceId) {
        self.fetching.retain(|(space, _), _| *space != id);
        self.peers.values_mut().for_each(|peer| peer.forget_space(id));
    }

    /// Notes a message from a peer. Returns whether it is the first on this connection.
    pub(crate) fn first_heard(&mut self, key: AuthorKey) -> bool {
        self.peers.get_mut(&key).is_some_and(|peer| !std::mem::replace(&mut peer.spoke, true))
    }

    /// Removes a request in flight.
    pub(crate) fn take_question(&mut self, key: AuthorKey, id: u64) -> Option<Asked> {
        self.peers.get_mut(&key)?.asked.remove(&id)
    }

    /// Records the latest ping.
    pub(crate) fn note_round_trip(&mut self, key: AuthorKey, time: Duration) {
        if let Some(peer) = self.peers.get_mut(&key) {
            peer.round_trip = Some(time);
        }
    }

    /// The peer answered a confirmation request with "busy".
    pub(crate) fn delay_confirming(&mut self, key: AuthorKey, until: Moment) {
        if let Some(peer) = self.peers.get_mut(&key) {
            peer.confirms_from = until;
        }
    }

    /// A request got no answer, so this node's join may not have reached the peer.
    pub(crate) fn introduce_again(&mut self, key: AuthorKey) {
        if let Some(peer) = self.peers.get_mut(&key) {
            peer.introduced.clear();
        }
    }

    /// A fetch got no answer.
    pub(crate) fn fetch_lost(&mut self, key: AuthorKey, space: SpaceId) {
        if let Some(peer) = self.peers.get_mut(&key) {
            peer.pace.lost(space);
        }
    }

    /// A fetch got a full-sized answer.
    pub(crate) fn fetch_filled(&mut self, key: AuthorKey, took: Duration) {
        if let Some(peer) = self.peers.get_mut(&key) {
            peer.pace.filled(took);
        }
    }

    /// The peer's run of an item, up to `seq`, was refused.
    pub(crate) fn run_refused(&mut self, now: Moment, key: AuthorKey, item: (SpaceId, ItemKey), seq: u64) {
        if let Some(peer) = self.peers.get_mut(&key) {
            peer.refuse(now, item, seq);
        }
    }

    /// Whether a dialogue with this peer may start now. Whoever no charter admits shares one place, so
    /// that strangers who never answer keep nobody waiting; a node that waits to be witnessed knows no
    /// members yet.
    fn may_start(&self, spaces: &Spaces) -> impl Fn(&Peer) -> bool + use<> {
        let running = self.peers.values().filter(|peer| peer.running).count();
        let strangers = self.peers.values().filter(|peer| peer.running && !peer.member).count();
        let joining = is_joining(spaces);
        let free = running < EXCHANGES_MAX;
        move |peer| free && !peer.running && (peer.member || joining || strangers == 0)
    }

    /// When the next dialogue may start.
    pub(crate) fn wakeup(&self, spaces: &Spaces) -> Option<Moment> {
        let may_start = self.may_start(spaces);
        let due = self.peers.values().filter(|peer| may_start(peer)).map(|peer| peer.due).min();
        due.map(|due| self.rest.after(due))
    }
}

/// Whether this node waits to be witnessed somewhere.
fn is_joining(spaces: &Spaces) -> bool {
    spaces.values().any(|space| space.ticket.is_some())
}

impl<'a> Sessions<'a> {
    pub(crate) fn spaces(&self) -> &'a Spaces {
        self.context.spaces
    }

    /// Whether the space has used up its quota on this node.
    fn is_full(&self, space: SpaceId) -> bool {
        let Context { spaces, options, .. } = self.context;
        spaces.get(&space).is_some_and(|space| space.room(options.space_bytes_max) == Room::UsedUp)
    }

    pub(crate) fn peers(&self) -> &Connected {
        &self.state.peers
    }

    /// Draws the salt of a reconciliation.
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

    /// Something of a document was lost here: every peer may have it, also one that had nothing new, or whose
    /// run was refused for the damage it met.
    pub(crate) fn ask_again(&mut self, now: Moment, space: SpaceId, document: &DocumentName) {
        let (first, past) = ItemKey::range_of(document);
        let is_of = |item: &ItemKey| *item >= first && past.is_none_or(|past| *item < past);
        for peer in self.state.peers.values_mut() {
            peer.standoffs.remove(&space);
            peer.refused.retain(|(of, item), _| *of != space || !is_of(item));
            peer.due = now;
        }
    }

    /// How long to leave a peer alone after a dialogue.
    fn repair_pause(&mut self) -> Duration {
        let peers = u32::try_from(self.state.peers.len()).unwrap_or(u32::MAX).max(REPAIR_PEERS);
        between(self.context.rng, REPAIR_PERIOD.0, REPAIR_PERIOD.1).saturating_mul(peers) / REPAIR_PEERS
    }

    /// When anything changed here: gossip may have lost it on its way to some peer, so none is left alone
    /// for longer than the period.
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

    /// Notes which peers a charter admits.
    pub(crate) fn admit_peers(&mut self) {
        for (key, peer) in &mut self.state.peers {
            peer.member = self.context.spaces.values().any(|space| space.charter.is_member(*key));
        }
    }

    /// Starts the dialogues that are due, the longest overdue first.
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
        // Members first; of the others one at a time, unless this node waits to be witnessed.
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
                // Fetches that an offer asked for come first.
                peer.tasks.append(&mut tasks);
            }
            step.count(Counted::Exchanges, 1);
            self.next_task(step, key)?;
        }
        Ok(())
    }

    /// Whether a dialogue had its turn and another one waits for its place.
    fn gives_way(&self, now: Moment, key: AuthorKey) -> bool {
        let had_its_turn =
            self.state.peers.get(&key).is_some_and(|peer| now.since(peer.begun) >= REPAIR_TURN);
        let joining = is_joining(self.context.spaces);
        let waits = |peer: &Peer| !peer.running && peer.due < now && (peer.member || joining);
        had_its_turn
            && self.state.peers.values().filter(|peer| peer.running).count() >= EXCHANGES_MAX
            && self.state.peers.values().any(waits)
    }

    /// Asks what the dialogue with a peer may ask now, or ends it.
    pub(crate) fn next_task(&mut self, step: &mut Step<'_>, key: AuthorKey) -> Result<(), StoreError> {
        let gives_way = self.gives_way(step.now.monotonic, key);
        if let Some(peer) = self.state.peers.get_mut(&key).filter(|peer| gives_way && peer.running) {
            // It goes on behind those who wait, with a new comparison.
            peer.tasks.clear();
            peer.due = step.now.monotonic;
        }
        while let Some(task) = self.state.peers.get_mut(&key).and_then(Peer::take_task) {
            if let Some(peer) = self.state.peers.get_mut(&key) {
                // Of a comparison its end says whether it found anything new.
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
            // What came up meanwhile stays due.
            peer.due = peer.due.min(step.now.monotonic + pause);
        }
        Ok(())
    }
}
