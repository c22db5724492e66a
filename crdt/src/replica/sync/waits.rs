//! The requesting side of write confirmation: waits until other nodes have stored a document or a whole space.
//!
//! Connected members get direct requests. Each request batches several waits, and each peer has only a few in flight.
//! Other members are polled by gossip ([`remote`]). A heartbeat also counts as confirmation if its fingerprint equals
//! this node's. Every confirmation is signed or arrives over an authenticated connection.
//!
//! A wait that precedes leaving a space accepts only direct responses, because a heartbeat may be stale. A node that is
//! about to leave never confirms the whole space, so nodes that leave concurrently cannot rely on each other's copies.
//!
//! A *drain* is the same wait before a stop. It deletes nothing, and ends at once if nobody could take the data.
//!
//! No wait succeeds while its [`scope`] has an *overdue* edit, one that pruning or erasure took out of its document.

mod liveness;
mod polls;
mod remote;
mod scope;
pub(crate) mod waiter;

use std::collections::BTreeSet;
use std::time::Duration;

use self::polls::Polls;
use self::scope::Scope;
use self::waiter::{OnConfirmed, PendingRequest, Waiter};
use super::confirm::CONFIRMED_DOCUMENTS_MAX;
use super::sessions::{AntiEntropy, Connected, InFlight, Sessions};
use crate::connect::ConnectPolicy;
use crate::exchange::{DocumentHeads, Request, Response};
use crate::feature::Feature;
use crate::gossip::ScreenedAnswer;
use crate::history::Source;
use crate::id::{AuthorKey, ChangeHash, DocumentName, SpaceId};
use crate::limits::WAITERS_MAX;
use crate::presence::State;
use crate::replica::documents::cache::Documents;
use crate::replica::interface::cause::RefusalCause;
use crate::replica::interface::command::{OwnWrites, WaitRequest};
use crate::replica::interface::effect::{Refusal, Reply, Waited};
use crate::replica::interface::input::{Nodes, RequestTicket};
use crate::replica::retention::Fate;
use crate::replica::state::space::Space;
use crate::replica::state::spaces::Spaces;
use crate::replica::state::step::Step;
use crate::replica::status::report::progress_of;
use crate::store::StoreError;
use crate::time::Moment;

/// Bounds on the delay before asking a peer again about a write it lacked. The delay is the time waited so far, because
/// a recent write is usually on its way. The maximum is not a round number, to avoid locking into phase with a periodic
/// writer.
const RETRY_DELAY: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(97));
/// Maximum confirmation requests in flight per peer. Allowing several spares a write from waiting for an earlier round
/// trip.
const IN_FLIGHT_MAX: usize = 6;
/// Batching delay for the next request while another is in flight.
const BATCH_DELAY: Duration = Duration::from_millis(8);
/// Timeout after which an unanswered request is repeated.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Age range of a wait in which a neighbour that lacks the write gets a sync, because it probably missed the gossip.
/// Beyond this range the cause must be something else.
const GOSSIP_LOST_AGE: std::ops::Range<Duration> = Duration::from_millis(250)..Duration::from_secs(2);
/// Timeout of a drain if every member has already reported the same data, so that waiting can deliver nothing.
const IDLE_DRAIN_TIME: Duration = Duration::from_millis(750);
/// Maximum retry delay that a busy peer can request.
const BUSY_MAX: Duration = Duration::from_secs(5);

/// The local requests that wait for confirmation.
#[derive(Default)]
pub(crate) struct Waits {
    waiters: Vec<Waiter>,
    polls: Polls,
    is_leaf: bool,
    /// True once this node has begun to stop. It then confirms nothing.
    is_draining: bool,
}

/// A space that another node has confirmed in full. The caller leaves it and replies.
pub(crate) struct Departure {
    pub(crate) ticket: RequestTicket,
    pub(crate) space: SpaceId,
    pub(crate) holders: Vec<AuthorKey>,
    /// The index from which [`Waits::finish`] continues.
    pub(crate) resume_at: usize,
}

/// The result of checking one waiter.
enum Status {
    Waiting,
    Replied,
    MayLeave,
}

impl Waits {
    /// Starts a wait for a document's current heads or for the whole space.
    pub(crate) fn start(
        &mut self,
        step: &Step<'_>,
        space: &Space,
        documents: &mut Documents,
        own: AuthorKey,
        ticket: RequestTicket,
        WaitRequest { document, own_writes, nodes, timeout }: WaitRequest,
    ) -> Result<(), Refusal> {
        self.check_capacity()?;
        let mut waiter = Waiter::new(step.now.monotonic, ticket, space.id, nodes, timeout);
        waiter.scope = own_writes.map_or(Scope::Everything, Scope::Own);
        if let Some(document) = document {
            let heads = current_heads(step, space, documents, &document)?;
            let history = documents.history(&(space.index, document.clone()));
            // A repeated request ID returns the heads of an old write.
            if let Some(change) = own_writes.and_then(|writes| writes.change)
                && !heads.contains(&change)
                && history.is_none_or(|history| !history.shows(&change))
            {
                if space.is_discarded(&step.transaction, own, &document, change)? {
                    return Err(RefusalCause::OverdueGivenUp.into());
                } else if space.is_rewritten(&step.transaction, &document, change)? {
                    waiter.scope = Scope::Own(OwnWrites { since: step.commit, change: None });
                }
            }
            if heads.is_empty() && space.overdue_edits(Some(&document)).next().is_none() {
                return Err(Refusal::UnknownDocument(document));
            }
            for edit in space.overdue_edits(Some(&document)) {
                waiter.scope.follow(edit, Fate::Saved, step.commit);
            }
            waiter.document = Some(DocumentHeads { document, heads });
        }
        if self.is_leaf {
            liveness::plan(&mut waiter);
        }
        self.waiters.push(waiter);
        Ok(())
    }

    /// Starts a wait that ends in leaving the space, once another node has confirmed all of it.
    pub(crate) fn start_leaving(
        &mut self,
        now: Moment,
        ticket: RequestTicket,
        space: &Space,
        timeout: Duration,
    ) -> Result<(), Refusal> {
        self.check_capacity()?;
        let mut waiter = Waiter::new(now, ticket, space.id, Nodes::Count(1), timeout);
        waiter.on_confirmed = OnConfirmed::Leave;
        self.waiters.push(waiter);
        Ok(())
    }

    /// Starts the wait that precedes a stop.
    pub(crate) fn start_draining(
        &mut self,
        now: Moment,
        ticket: RequestTicket,
        space: &Space,
        timeout: Duration,
    ) -> Result<(), Refusal> {
        self.is_draining = true;
        self.check_capacity()?;
        let mut running = space
            .presence
            .members()
            .filter(|(_, seen)| matches!(seen.state, State::Alive | State::Suspect))
            .peekable();
        let is_idle = running.peek().is_some()
            && space.overdue_edits(None).next().is_none()
            && running.all(|(_, seen)| progress_of(space, now, seen).is_some_and(|last| last.in_sync));
        let timeout = if is_idle { timeout.min(IDLE_DRAIN_TIME) } else { timeout };
        let mut waiter = Waiter::new(now, ticket, space.id, Nodes::Count(1), timeout);
        waiter.on_confirmed = OnConfirmed::Stop;
        self.waiters.push(waiter);
        Ok(())
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.is_draining
    }

    /// Returns true if this node is waiting to leave the space.
    pub(crate) fn is_leaving(&self, space: SpaceId) -> bool {
        self.waiters.iter().any(|waiter| waiter.space == space && waiter.on_confirmed == OnConfirmed::Leave)
    }

    fn check_capacity(&self) -> Result<(), Refusal> {
        if self.waiters.len() < WAITERS_MAX {
            return Ok(());
        }
        Err(Refusal::TooMany { what: "requests that wait for other nodes" })
    }

    /// Cancels the wait of a client that has gone away.
    pub(crate) fn cancel(&mut self, ticket: RequestTicket) {
        self.waiters.retain(|waiter| waiter.ticket != ticket);
    }

    /// Returns the earliest time at which a request is due or a wait times out.
    pub(crate) fn wakeup(&self, peers: &Connected) -> Option<Moment> {
        let first_deadline = self.waiters.iter().map(|waiter| waiter.until).min()?;
        let due = self.next_requests(peers).map(|(_, due)| due);
        Some(due.chain(self.next_poll(peers).map(|(at, _)| at)).fold(first_deadline, Moment::min))
    }

    /// Restarts the waits for the documents in which this step has saved or ended overdue edits.
    pub(crate) fn follow_overdue(&mut self, step: &mut Step<'_>, spaces: &Spaces, documents: &mut Documents) {
        let events = std::mem::take(&mut step.overdue);
        self.waiters.retain_mut(|waiter| {
            let Some(space) = spaces.get(&waiter.space) else { return true };
            let of_space = events.get(&space.index).into_iter().flatten();
            let events =
                Vec::from_iter(of_space.filter(|(name, _)| waiter.name().is_none_or(|own| own == *name)));
            if events.is_empty() {
                return true;
            }
            waiter.restart(step.now.monotonic);
            for (edit, fate) in events.into_iter().flat_map(|(_, events)| events) {
                waiter.scope.follow(edit, *fate, step.commit);
            }
            let Some(DocumentHeads { document, heads }) = &mut waiter.document else { return true };
            let current = current_heads(step, space, documents, document).map(|current| *heads = current);
            current.map_err(|error| step.reply(waiter.ticket, Err(error.into()))).is_ok()
        });
    }

    /// Replies to the waits that have ended, starting at index `from`. Stops at the first space that may be left,
    /// because leaving it changes the outcome of later waits.
    pub(crate) fn finish(
        &mut self,
        step: &mut Step<'_>,
        spaces: &mut Spaces,
        policy: &ConnectPolicy,
        from: usize,
    ) -> Option<Departure> {
        let mut kept = 0;
        let mut departure = None;
        self.waiters.retain_mut(|waiter| {
            let status = if kept < from || departure.is_some() {
                Status::Waiting
            } else {
                Self::check(step, spaces, policy, waiter)
            };
            match status {
                Status::Waiting => kept += 1,
                Status::Replied => {}
                Status::MayLeave => {
                    let holders = waiter.holders.iter().copied().collect();
                    departure = Some(Departure {
                        ticket: waiter.ticket,
                        space: waiter.space,
                        holders,
                        resume_at: kept,
                    });
                }
            }
            matches!(status, Status::Waiting)
        });
        departure
    }

    /// Sends the confirmation requests that are due to connected peers.
    pub(crate) fn ask_neighbours(&mut self, step: &mut Step<'_>, sessions: &mut Sessions<'_>) {
        if self.waiters.is_empty() {
            return;
        }
        let now = step.now.monotonic;
        let due: Vec<AuthorKey> = self
            .next_requests(sessions.peers())
            .filter(|(_, from)| *from <= now)
            .map(|(peer, _)| peer)
            .collect();
        for peer in due {
            if let Some((pending, request)) = self.confirm_request(now, sessions.spaces(), peer) {
                sessions.ask(step, peer, InFlight::Confirm(pending), &request);
            }
        }
    }

    /// Checks one waiter, and replies if its wait has ended.
    fn check(
        step: &mut Step<'_>,
        spaces: &mut Spaces,
        policy: &ConnectPolicy,
        waiter: &mut Waiter,
    ) -> Status {
        let Some(space) = spaces.get(&waiter.space) else {
            step.reply(waiter.ticket, Err(Refusal::UnknownSpace(waiter.space)));
            return Status::Replied;
        };
        // The fingerprint does not include this step's writes until the step ends.
        let has_unsigned_writes = step.unsigned.keys().any(|(space, _)| *space == waiter.space);
        let is_final = !has_unsigned_writes && !space.retention.awaits_installation();
        let fingerprint = is_final.then(|| space.items.fingerprint());
        let not_waited_for = waiter.update_holders(space, fingerprint);
        // An empty space has no data to lose.
        let is_empty =
            waiter.on_confirmed != OnConfirmed::Reply && space.items.is_empty() && !has_unsigned_writes;
        let satisfied = waiter.is_satisfied(space) || is_empty;
        if waiter.on_confirmed == OnConfirmed::Stop
            && waiter.holders.is_empty()
            && waiter.has_no_taker(space, policy)
        {
            waiter.until = step.now.monotonic;
        }
        let undelivered = match waiter.scope {
            Scope::GivenUp => Some(RefusalCause::OverdueGivenUp),
            scope => space.undelivered(waiter.name(), |edit| scope.includes(edit)),
        };
        if let Some(cause) = undelivered {
            // A member's decision could still arrive, until the members have what this node has.
            let is_hopeless =
                cause == RefusalCause::OverdueGivenUp || (cause == RefusalCause::OverdueHeld && satisfied);
            if !is_hopeless && step.now.monotonic < waiter.until {
                return Status::Waiting;
            }
            step.reply(waiter.ticket, Err(cause.into()));
            return Status::Replied;
        }
        if !satisfied && step.now.monotonic < waiter.until {
            return Status::Waiting;
        }
        let holders = waiter.holders.iter().copied().collect();
        let reply = match waiter.on_confirmed {
            OnConfirmed::Reply => {
                let missing = waiter.missing.iter().copied().collect();
                // A leaf that did not need to ask does not know who is away.
                let not_waited_for =
                    if satisfied && waiter.awaits_liveness { Vec::new() } else { not_waited_for };
                Ok(Reply::Waited(Waited { satisfied, holders, missing, not_waited_for }))
            }
            OnConfirmed::Leave if satisfied => return Status::MayLeave,
            OnConfirmed::Stop if satisfied => {
                spaces.entry(waiter.space).and_modify(|space| space.presence.on_drained());
                Ok(Reply::Done)
            }
            OnConfirmed::Stop if space.presence.all_members().next().is_none() => Ok(Reply::Done),
            OnConfirmed::Leave | OnConfirmed::Stop => Err(Refusal::HeldNowhereElse),
        };
        step.reply(waiter.ticket, reply);
        Status::Replied
    }

    /// Returns the time of the next request for each peer that has one pending and is below its in-flight limit.
    fn next_requests(&self, peers: &Connected) -> impl Iterator<Item = (AuthorKey, Moment)> {
        peers.iter().filter_map(|(key, peer)| {
            let open =
                peer.in_flight.values().filter(|in_flight| matches!(in_flight, InFlight::Confirm(_))).count();
            let due = self
                .waiters
                .iter()
                .filter_map(|waiter| waiter.due(*key))
                .min()
                .filter(|_| open < IN_FLIGHT_MAX)?;
            Some((*key, peer.confirm_not_before.max(if open > 0 { due + BATCH_DELAY } else { due })))
        })
    }

    /// Builds a peer's next confirmation request. It covers one space, and the longest overdue waits go first.
    fn confirm_request(
        &mut self,
        now: Moment,
        spaces: &Spaces,
        peer: AuthorKey,
    ) -> Option<(PendingRequest, Request)> {
        let due = self.waiters.iter_mut().filter_map(|waiter| Some((waiter.due(peer)?, waiter)));
        let mut due: Vec<(Moment, &mut Waiter)> = due.filter(|(due, _)| *due <= now).collect();
        due.sort_by_key(|(due, _)| *due);
        let space = due.first()?.1.space;
        let items = spaces.get(&space)?.items.fingerprint();
        let mut pending =
            PendingRequest { space, sent_at: now, whole_space: Vec::new(), items, documents: Vec::new() };
        let mut documents = Vec::new();
        for (_, waiter) in due.into_iter().filter(|(_, waiter)| waiter.space == space) {
            match &waiter.document {
                None => pending.whole_space.push(waiter.ticket),
                Some(_) if documents.len() == CONFIRMED_DOCUMENTS_MAX => continue,
                Some(document) => {
                    pending.documents.push(waiter.ticket);
                    documents.push(document.clone());
                }
            }
            waiter.retry_at.insert(peer, now + REQUEST_TIMEOUT);
        }
        // The fingerprint is always included, because the response updates the peer's lag.
        Some((pending, Request::Confirm { space, documents, items: Some(items) }))
    }

    /// Schedules the next request to `peer` for the waits covered by a request that completed or failed.
    pub(crate) fn schedule_retry(&mut self, now: Moment, peer: AuthorKey, pending: &PendingRequest) {
        let tickets: BTreeSet<_> = pending.whole_space.iter().chain(&pending.documents).collect();
        for waiter in self.waiters.iter_mut().filter(|waiter| tickets.contains(&waiter.ticket)) {
            waiter.retry_at.insert(peer, now + now.since(waiter.began).clamp(RETRY_DELAY.0, RETRY_DELAY.1));
        }
    }

    /// Handles a peer's response, or its absence, and schedules a retry for unconfirmed waits. Returns true if the peer
    /// needs a sync.
    pub(crate) fn on_response(
        &mut self,
        now: Moment,
        spaces: &mut Spaces,
        anti_entropy: &mut AntiEntropy,
        peer: AuthorKey,
        pending: &PendingRequest,
        answer: Option<ScreenedAnswer>,
    ) -> bool {
        self.schedule_retry(now, peer, pending);
        let mut confirmations = match answer {
            Some(ScreenedAnswer::Plain(Response::Confirmed(confirmations))) => confirmations,
            Some(ScreenedAnswer::Plain(Response::Busy { retry_after_ms })) => {
                let pause = Duration::from_millis(retry_after_ms.into()).clamp(RETRY_DELAY.0, BUSY_MAX);
                anti_entropy.delay_confirming(peer, now + pause);
                return false;
            }
            _ => return false,
        };
        if confirmations.first() == Some(&true)
            && let Some(space) = spaces.get_mut(&pending.space)
        {
            space.note_fingerprint(now, peer, pending.items);
        }
        if let Some(space) =
            spaces.get(&pending.space).filter(|space| !space.retention.has_baselines_of(peer))
        {
            // A fingerprint covers quarantined changes too. So does an older node's answer about a document.
            let is_older = space.presence.lacking(Feature::RELEASE_0_5).any(|member| member == peer);
            confirmations
                .iter_mut()
                .take(if is_older { usize::MAX } else { 1 })
                .for_each(|holds| *holds = false);
        }
        pending.apply_confirmations(&mut self.waiters, peer, &confirmations);

        let missed_gossip = |waiter: &Waiter| {
            waiter.space == pending.space
                && !waiter.holders.contains(&peer)
                && GOSSIP_LOST_AGE.contains(&now.since(waiter.began))
        };
        self.waiters.iter().any(missed_gossip)
    }
}

fn current_heads(
    step: &Step<'_>,
    space: &Space,
    documents: &mut Documents,
    name: &DocumentName,
) -> Result<Vec<ChangeHash>, StoreError> {
    if let Some(history) = documents.history(&(space.index, name.clone())) {
        return Ok(history.view_heads());
    }
    let record = Source { store: &step.transaction, space: space.index, name }.record()?;
    Ok(record.map(|record| record.heads).unwrap_or_default())
}
