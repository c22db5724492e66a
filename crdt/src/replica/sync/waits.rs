//! The requesting side of write confirmation: waits until other members have stored what this node had of documents or
//! a whole space when the wait began. Only answers given during the wait count, and later writes do not delay them.
//!
//! | | Neighbours | Other members |
//! | --- | --- | --- |
//! | Documents | [`pushes`], then [`batches`] | [`polls`] |
//! | The same versions, and no other changes | [`polls`] | [`polls`] |
//! | The whole space | [`inclusion`] | [`polls`], which they answer in [`questions`] |
//! | The reverse: this node has what they had | [`carriers`] | [`carriers`], which they answer in [`handovers`] |
//!
//! The same wait precedes leaving a space, and is the drain before a stop. Such a node confirms nothing, so nodes that
//! go at the same time cannot rely on each other's copies. Before a prune, a keeper uses it to compare statements with
//! the other keepers.
//!
//! No wait succeeds while its [`scope`] has an overdue edit.

mod batches;
mod carriers;
mod difference;
mod evidence;
mod goal;
mod handovers;
mod inclusion;
mod liveness;
mod only_copy;
mod parts;
mod polls;
mod pushes;
mod questions;
mod scope;
mod waiter;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::Rng;

pub(crate) use self::batches::Batch;
use self::evidence::{Evidence, RETRY_DELAY};
use self::handovers::Handovers;
pub(crate) use self::inclusion::Context;
use self::inclusion::{Inclusion, Target};
use self::polls::Polls;
use self::pushes::Pushes;
use self::questions::Questions;
pub(crate) use self::waiter::Surroundings;
use self::waiter::{Outcome, Waiter};
use super::sessions::{AntiEntropy, Connected, InFlight, Sessions};
use super::slots::{Kind, Slots};
use crate::base::bucket::{Bucket, Rate};
use crate::base::id::{AuthorKey, SpaceId};
use crate::base::identity::Identity;
use crate::base::limits::WAITERS_MAX;
use crate::base::time::Moment;
use crate::protocol::connect::ConnectPolicy;
use crate::protocol::gossip::ValidatedResponse;
use crate::protocol::rate_limit::REQUESTS;
use crate::protocol::sync::confirm::{Ack, PushedAnswer, Signed};
use crate::protocol::sync::{Request, Response};
use crate::replica::documents::cache::Documents;
use crate::replica::interface::input::RequestTicket;
use crate::replica::interface::output::Reply;
use crate::replica::interface::refusal::Refusal;
use crate::replica::interface::request::WaitRequest;
use crate::replica::state::space::Space;
use crate::replica::state::spaces::Spaces;
use crate::replica::state::step::Step;

/// Timeout after which an unanswered request is repeated.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Time that gossip gets to deliver a write, before a wait starts a sync.
const GOSSIP_TIME: Duration = Duration::from_millis(250);
/// Maximum retry delay that a busy peer can request.
const BUSY_MAX: Duration = Duration::from_secs(5);
/// Rate limit on the requests of inclusion checks to one peer. It is half of what the peer accepts, so that
/// sync sessions get the rest.
const CHECKS: Rate = Rate { per_second: REQUESTS.per_second / 2, burst: REQUESTS.burst / 2 };
/// Most such requests in one step. Building one may hash every item, and a hub has hundreds of neighbours.
const CHECKS_PER_STEP_MAX: usize = 16;

/// The local requests that wait for confirmation.
#[derive(Default)]
pub(crate) struct Waits {
    waiters: Vec<Waiter>,
    pushes: Pushes,
    polls: Polls,
    questions: Questions,
    handovers: Handovers,
    /// The use of [`CHECKS`] for each connected peer.
    rates: BTreeMap<AuthorKey, Bucket>,
    /// True once this node has begun to stop.
    is_draining: bool,
    /// True if a simulated keeper prunes without asking the others, as before release 0.6.0.
    skips_keepers: bool,
}

/// A space that another node has confirmed in full. The caller leaves it and replies.
pub(crate) struct Departure {
    pub(crate) ticket: RequestTicket,
    pub(crate) space: SpaceId,
    pub(crate) holders: Vec<AuthorKey>,
}

impl Waits {
    /// Starts a client's wait.
    pub(crate) fn start(
        &mut self,
        step: &Step<'_>,
        space: &Space,
        documents: &mut Documents,
        node: Surroundings<'_>,
        ticket: RequestTicket,
        request: WaitRequest,
    ) -> Result<(), Refusal> {
        self.add(Waiter::for_request(step, space, documents, node, ticket, request)?)
    }

    /// Starts a wait that ends in leaving the space, once another node has confirmed all of it.
    pub(crate) fn start_leaving(
        &mut self,
        now: Moment,
        ticket: RequestTicket,
        space: &Space,
        timeout: Duration,
    ) -> Result<(), Refusal> {
        self.add(Waiter::for_leaving(ticket, space.id, now + timeout))
    }

    /// Starts the wait that precedes a stop. Returns true if it lasts even without a connection.
    pub(crate) fn start_draining(
        &mut self,
        now: Moment,
        ticket: RequestTicket,
        space: &Space,
        timeout: Duration,
    ) -> Result<bool, Refusal> {
        self.is_draining = true;
        let waiter = Waiter::for_drain(now, ticket, space, timeout);
        let must_dial = waiter.must_dial();
        self.add(waiter).map(|()| must_dial)
    }

    /// Starts the wait that precedes a prune, unless it is running. There is one for each space, outside the clients' limit.
    pub(crate) fn ask_keepers(
        &mut self,
        now: Moment,
        space: SpaceId,
        keepers: BTreeSet<AuthorKey>,
        policy: &ConnectPolicy,
    ) {
        if self.of(space).all(|waiter| waiter.ticket().is_some()) {
            self.waiters.push(Waiter::for_prune(now, space, keepers, policy));
        }
    }

    pub(crate) fn asks_keepers(&self) -> bool {
        !self.skips_keepers
    }

    pub(crate) fn skip_keepers(&mut self) {
        self.skips_keepers = true;
    }

    fn add(&mut self, waiter: Waiter) -> Result<(), Refusal> {
        if self.waiters.iter().filter_map(Waiter::ticket).count() >= WAITERS_MAX {
            return Err(Refusal::TooMany { what: "requests that wait for other nodes" });
        }
        self.waiters.push(waiter);
        Ok(())
    }

    /// Cancels the wait of a client that has gone away.
    pub(crate) fn cancel(&mut self, ticket: RequestTicket) {
        self.waiters.retain(|waiter| waiter.ticket() != Some(ticket));
    }

    fn of(&self, space: SpaceId) -> impl Iterator<Item = &Waiter> {
        self.waiters.iter().filter(move |waiter| waiter.space() == space)
    }

    fn of_mut(&mut self, space: SpaceId) -> impl Iterator<Item = &mut Waiter> {
        self.waiters.iter_mut().filter(move |waiter| waiter.space() == space)
    }

    /// Returns false if this node is stopping or leaving the space.
    pub(crate) fn is_staying(&self, space: SpaceId) -> bool {
        !self.is_draining && !self.of(space).any(Waiter::is_leaving)
    }

    /// Returns true if this node is handing over its last writes before it leaves the space.
    pub(crate) fn refuses_writes(&self, space: SpaceId) -> bool {
        self.of(space).any(Waiter::refuses_writes)
    }

    pub(crate) fn on_own_write(&mut self, space: SpaceId) {
        self.of_mut(space).for_each(Waiter::on_own_write);
    }

    pub(crate) fn on_peer_down(&mut self, peer: AuthorKey) {
        self.waiters
            .iter_mut()
            .flat_map(Waiter::evidence_mut)
            .for_each(|evidence| evidence.on_peer_down(peer));
        self.questions.on_peer_down(peer);
        self.handovers.on_peer_down(peer);
        self.rates.remove(&peer);
    }

    /// Forgets the results that relied on this node's store.
    pub(crate) fn commit_failed(&mut self) {
        self.waiters.iter_mut().for_each(Waiter::commit_failed);
        self.pushes = Pushes::default();
        self.questions = Questions::default();
        self.handovers = Handovers::default();
    }

    pub(crate) fn questions(&mut self) -> &mut Questions {
        &mut self.questions
    }

    pub(crate) fn handovers(&mut self) -> &mut Handovers {
        &mut self.handovers
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.waiters.is_empty() && self.questions.is_empty() && self.handovers.is_empty()
    }

    /// Returns the earliest time at which a request is due or a wait times out.
    pub(crate) fn wakeup(&self, now: Moment, spaces: &Spaces, peers: &Connected) -> Option<Moment> {
        if self.is_idle() {
            return None;
        }
        let needs_step =
            |waiter: &Waiter| spaces.get(&waiter.space()).is_none_or(|space| waiter.needs_target(space));
        if self.questions.has_confirmed() || self.waiters.iter().any(needs_step) {
            return Some(now);
        }
        let checks = self.waiters.iter().flat_map(Waiter::evidence).flat_map(Evidence::checks);
        let slots = Slots::new(peers);
        let checks = checks.chain(self.questions.checks()).chain(self.handovers.checks());
        checks
            .filter_map(|check| check_due(check, slots))
            .chain(self.waiters.iter().map(Waiter::wakeup))
            .chain(batches::next_requests(&self.waiters, peers).map(|(_, due)| due))
            .chain(self.polls.next(&self.waiters, peers).map(|(at, _)| at))
            .min()
    }

    /// Fixes the state that each new or restarted wait asks about. Unsigned writes have no arrival number yet, so a wait
    /// for their whole space is left to the start of the next step.
    pub(crate) fn set_targets(
        &mut self,
        step: &Step<'_>,
        spaces: &Spaces,
        rng: &mut ChaCha8Rng,
        arrival: u64,
    ) {
        for waiter in &mut self.waiters {
            if let Some(space) = spaces.get(&waiter.space())
                && waiter.needs_target(space)
                && (waiter.has_heads() || !step.has_unsigned(space.id))
            {
                waiter.begin(
                    || rng.next_u64(),
                    &Target::new(step.now.monotonic, space, arrival, step.commit - 1),
                );
            }
        }
    }

    /// On a leaf, returns the spaces in which a request for liveness is due, each with the number of earlier ones.
    pub(crate) fn take_liveness_requests(&mut self, now: Moment) -> BTreeMap<SpaceId, usize> {
        self.waiters
            .iter_mut()
            .filter_map(|waiter| Some((waiter.space(), waiter.take_liveness_request(now)?)))
            .collect()
    }

    /// Records that the states of a space's members are current.
    pub(crate) fn on_liveness(&mut self, space: SpaceId) {
        self.of_mut(space).for_each(Waiter::on_liveness);
    }

    /// Restarts the waits for the documents in which this step has saved or ended overdue edits.
    pub(crate) fn follow_overdue(&mut self, step: &mut Step<'_>, spaces: &Spaces, documents: &mut Documents) {
        let events = std::mem::take(&mut step.overdue);
        for (index, documents) in &events {
            for space in spaces.values().filter(|space| space.index == *index) {
                documents.keys().for_each(|name| self.handovers.on_overdue(space.id, name));
            }
        }
        self.waiters.retain_mut(|waiter| {
            let Some((space, ticket)) = spaces.get(&waiter.space()).zip(waiter.ticket()) else { return true };
            let followed = waiter.follow_overdue(step, space, documents, &events);
            followed.map_err(|error| step.reply(ticket, Err(error.into()))).is_ok()
        });
    }

    /// Replies to the waits that have ended. Stops at the first space that may be left, because leaving it changes the
    /// outcome of the other waits.
    pub(crate) fn finish(
        &mut self,
        step: &mut Step<'_>,
        spaces: &mut Spaces,
        node: Surroundings<'_>,
    ) -> Option<Departure> {
        let mut departure = None;
        self.waiters.retain_mut(|waiter| {
            let space = waiter.space();
            let Some(ticket) = waiter.ticket() else {
                let Some(space) = spaces.get_mut(&space) else { return false };
                let Some(answers) = waiter.keeper_answers(step.now.monotonic, space, node.peers) else {
                    return true;
                };
                space.retention.on_keeper_answers(step.now.monotonic, answers);
                return false;
            };
            let outcome = match spaces.get_mut(&space) {
                _ if departure.is_some() => None,
                Some(held) => waiter.check(step, held, node),
                None => Some(Outcome::Reply(Err(Refusal::UnknownSpace(space)))),
            };
            match outcome {
                None => return true,
                Some(Outcome::Reply(Ok(Reply::Waited(mut waited)))) => {
                    let listed =
                        [&waited.holders, &waited.missing, &waited.not_waited_for].into_iter().flatten();
                    let names = listed.filter_map(|key| Some((*key, spaces.name_of(*key, Some(space))?)));
                    waited.names = names.chain([(node.own, node.name.clone())]).collect();
                    step.reply(ticket, Ok(Reply::Waited(waited)));
                }
                Some(Outcome::Reply(reply)) => step.reply(ticket, reply),
                Some(Outcome::Leave(holders)) => departure = Some(Departure { ticket, space, holders }),
            }
            false
        });
        departure
    }

    /// Adds the first request of each new wait for documents to the step's deltas of its space.
    pub(crate) fn push_requests(
        &mut self,
        step: &mut Step<'_>,
        own: AuthorKey,
        spaces: &Spaces,
        rng: &mut ChaCha8Rng,
    ) {
        self.pushes.send(step, own, spaces, &mut self.waiters, rng);
    }

    /// Handles a neighbour's answer to a pushed request. Returns true if it needs a sync.
    pub(crate) fn on_pushed_answer(
        &mut self,
        now: Moment,
        spaces: &mut Spaces,
        id: SpaceId,
        answer: &PushedAnswer,
    ) -> bool {
        self.pushes.on_answer(now, spaces, &mut self.waiters, (id, answer))
    }

    /// Sends the requests about documents that are due to connected peers.
    pub(crate) fn send_requests(&mut self, step: &mut Step<'_>, sessions: &mut Sessions<'_>) {
        if self.waiters.is_empty() {
            return;
        }
        let now = step.now.monotonic;
        let due = batches::next_requests(&self.waiters, sessions.peers()).filter(|(_, due)| *due <= now);
        for (peer, _) in Vec::from_iter(due) {
            if Slots::new(sessions.peers()).has_room(peer, Kind::Confirm)
                && let Some((batch, documents)) =
                    Batch::to_send(step, &mut self.waiters, sessions.spaces(), peer)
            {
                let request = Request::Confirm { space: batch.space, documents, items: Some(batch.items) };
                sessions.ask(step, peer, InFlight::Confirm(batch), &request);
            }
        }
    }

    /// Advances the inclusion checks, and sends their requests that are due.
    pub(crate) fn run_checks(&mut self, step: &mut Step<'_>, sessions: &mut Sessions<'_>) {
        if self.is_idle() {
            return;
        }
        let now = step.now.monotonic;
        self.questions.tick(now, sessions.spaces());
        self.handovers.tick(now, sessions.spaces(), |peer| sessions.peers().contains_key(&peer));
        self.send_checks(step, sessions);
    }

    fn send_checks(&mut self, step: &mut Step<'_>, sessions: &mut Sessions<'_>) {
        let now = step.now.monotonic;
        let own = self.waiters.iter_mut().flat_map(Waiter::evidence_mut).flat_map(Evidence::checks_mut);
        let slots = Slots::new(sessions.peers());
        let mut due =
            Vec::from_iter(own.chain(self.questions.checks_mut()).chain(self.handovers.checks_mut()));
        due.retain(|check| check_due(check, slots).is_some_and(|due| due <= now));
        due.sort_by_key(|check| check.rank());
        for check in due.into_iter().take(CHECKS_PER_STEP_MAX) {
            // An earlier request may have taken the peer's last slot.
            let has_room = |peer| Slots::new(sessions.peers()).has_room(peer, Kind::Inclusion);
            let Some((peer, _)) = check.next_request().filter(|(peer, _)| has_room(*peer)) else { continue };
            // Hubs grant each other a far higher rate.
            let cost = u64::from(sessions.peers().get(&peer).is_some_and(|peer| !peer.discovery.is_hub()));
            match self.rates.entry(peer).or_insert(Bucket::full(now, CHECKS)).take(now, CHECKS, cost) {
                Ok(()) => check.send(step, sessions),
                Err(delay) => check.postpone(now + delay),
            }
        }
    }

    /// Handles the response to a request about documents, or its absence. Returns true if the peer needs a sync.
    pub(crate) fn on_batch_response(
        &mut self,
        now: Moment,
        spaces: &mut Spaces,
        anti_entropy: &mut AntiEntropy,
        (peer, batch): (AuthorKey, &Batch),
        answer: Option<ValidatedResponse>,
    ) -> bool {
        let flags = match &answer {
            Some(ValidatedResponse::Plain(Response::Confirmed(flags))) => Some(&flags[..]),
            Some(ValidatedResponse::Plain(Response::Busy { retry_after_ms })) => {
                let pause = Duration::from_millis((*retry_after_ms).into()).clamp(RETRY_DELAY.0, BUSY_MAX);
                anti_entropy.delay_confirming(peer, now + pause);
                None
            }
            _ => None,
        };
        batch.on_response(now, &mut self.waiters, spaces, peer, flags)
    }

    /// Handles the response to a request of an inclusion check, or its absence.
    pub(crate) fn on_check_response(
        &mut self,
        context: &mut Context<'_>,
        peer: AuthorKey,
        request: u64,
        answer: Option<ValidatedResponse>,
    ) {
        let mut parts = self.waiters.iter_mut().flat_map(Waiter::evidence_mut);
        let own = parts.find_map(|part| part.on_check_response(peer, request));
        let mut served = self.questions.checks_mut().chain(self.handovers.checks_mut());
        let Some(check) = own.or_else(move || served.find(|check| check.awaits(request))) else { return };
        check.on_response(context, answer);
        if let Some(included) = check.result() {
            let parts = self.waiters.iter_mut().flat_map(Waiter::evidence_mut);
            parts.flat_map(Evidence::checks_mut).for_each(|check| check.adopt(&included));
        }
    }

    /// Gossips one request for the waits that are due. Called before any input is handled, so that it follows the
    /// changes it asks about. Returns the space and the members to prompt for a heartbeat.
    pub(crate) fn poll_members(
        &mut self,
        step: &mut Step<'_>,
        identity: &Identity,
        spaces: &Spaces,
        peers: &Connected,
    ) -> Option<(SpaceId, BTreeSet<AuthorKey>)> {
        let (_, id) = self.polls.next(&self.waiters, peers).filter(|(at, _)| *at <= step.now.monotonic)?;
        Some((id, self.polls.send(step, identity, spaces.get(&id)?, &mut self.waiters, peers)))
    }

    /// Applies a member's acknowledgement of one of this node's polls.
    pub(crate) fn on_ack(&mut self, now: Moment, space: &mut Space, ack: &Signed<Ack>) {
        self.polls.on_ack(now, space, &mut self.waiters, ack);
    }
}

/// The time of a check's next request, unless its peer has too many in flight.
fn check_due(check: &Inclusion, slots: Slots<'_>) -> Option<Moment> {
    let (peer, due) = check.next_request()?;
    slots.has_room(peer, Kind::Inclusion).then_some(due)
}

/// The parts whose request is due, in the order in which to ask.
fn due_parts(
    now: Moment,
    waiters: &mut [Waiter],
    due_at: impl Fn(&Waiter, &Evidence) -> Option<Moment>,
) -> Vec<&mut Evidence> {
    let mut due = Vec::new();
    for waiter in waiters {
        let is_late = waiter.is_late(now);
        let times = Vec::from_iter(waiter.evidence().iter().map(|part| due_at(waiter, part)));
        let parts = times.into_iter().zip(waiter.evidence_mut());
        due.extend(parts.filter_map(|(at, part)| Some(((is_late, at.filter(|at| *at <= now)?), part))));
    }
    due.sort_by_key(|(turn, _)| *turn);
    due.into_iter().map(|(_, part)| part).collect()
}
