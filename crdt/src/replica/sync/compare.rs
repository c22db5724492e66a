//! Read-only comparison with one live member (`starling compare`): lists the differing items without fetching them.
//!
//! A comparison has three stages. It requests the peer's state, finds the differing items with the set reconciliation
//! that anti-entropy uses, then requests the state again along with the names of items unknown here. Anti-entropy
//! continues meanwhile, so the result includes both nodes' states before and after, and omits differences that were
//! resolved before the end.
//!
//! Time is bounded by the request's timeout and memory by [`COMPARED_ITEMS_MAX`]. A name from the peer is used only if
//! it hashes to the item's key, so the peer cannot invent names. The caller resolves member names to keys.

mod differences;

use std::time::Duration;

use self::differences::{DifferingItems, differences};
use super::sessions::{InFlight, Sessions};
use super::slots::{Kind, Slots};
use crate::base::id::{AuthorKey, DocumentName, Position, SpaceId};
use crate::base::limits::{COMPARED_ITEMS_MAX, COMPARISONS_MAX};
use crate::base::time::Moment;
use crate::history::ItemKey;
use crate::protocol::gossip::ValidatedResponse;
use crate::protocol::membership::{Reason, State};
use crate::protocol::rate_limit::Offence;
use crate::protocol::sync::{Reconciliation, Request, Response, StatusRequest, SyncStatus, encode_message};
use crate::replica::interface::comparison::{ComparedState, Comparison, ComparisonError, ComparisonOutcome};
use crate::replica::interface::input::RequestTicket;
use crate::replica::interface::output::{Output, Reply};
use crate::replica::interface::refusal::Refusal;
use crate::replica::members::peers::Peers;
use crate::replica::state::step::Step;
use crate::store::StoreError;

/// Bounds on the retry delay after a lost request or a "busy" response.
const RETRY_DELAY: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));

/// Time between attempts to connect to a member that is not a neighbour.
const REDIAL_INTERVAL: Duration = Duration::from_millis(500);

/// The parameters of a comparison.
pub(crate) struct CompareRequest {
    pub(crate) space: SpaceId,
    pub(crate) document: Option<DocumentName>,
    pub(crate) peer: AuthorKey,
    pub(crate) timeout: Duration,
}

/// A comparison in progress.
struct Comparing {
    ticket: RequestTicket,
    params: CompareRequest,
    began: Moment,
    until: Moment,
    /// Time of the next request. `None` while one is in flight.
    ask_at: Option<Moment>,
    stage: Stage,
    /// This node's state when the comparison began.
    ours: ComparedState,
    round_trips: u32,
    sent: u64,
    received: u64,
}

/// The next request of a comparison.
enum Stage {
    /// Request the peer's position and fingerprints.
    Look,
    /// Reconcile ranges to find the differing items.
    Ranges { theirs: SyncStatus, reconciliation: Box<Reconciliation> },
    /// Request the peer's state again, with the names of items unknown here.
    Name { theirs: SyncStatus, found: DifferingItems },
}

/// Identifies the comparison that a request in flight belongs to.
#[derive(Clone, Copy)]
pub(crate) struct PendingRequest(RequestTicket);

/// The comparisons in progress.
#[derive(Default)]
pub(crate) struct Comparisons {
    running: Vec<Comparing>,
}

/// The parts of the replica that a comparison uses.
pub(crate) struct CompareContext<'a> {
    pub(crate) sessions: Sessions<'a>,
    pub(crate) peers: &'a mut Peers,
    /// This node's position, including the current step.
    pub(crate) position: Position,
}

impl Comparisons {
    /// Starts a comparison.
    pub(crate) fn start(
        &mut self,
        step: &Step<'_>,
        context: &CompareContext<'_>,
        ticket: RequestTicket,
        params: CompareRequest,
    ) -> Result<(), Refusal> {
        let space = context.sessions.spaces().require(params.space)?;
        if params.peer == context.sessions.own_key() {
            return Err(Refusal::ThisNode);
        }
        if self.running.len() >= COMPARISONS_MAX {
            return Err(Refusal::TooMany { what: "comparisons" });
        }
        let began = step.now.monotonic;
        let ours = ComparedState { position: context.position, fingerprint: space.items.fingerprint() };
        self.running.push(Comparing {
            ticket,
            began,
            until: began + params.timeout,
            params,
            ask_at: Some(began),
            stage: Stage::Look,
            ours,
            round_trips: 0,
            sent: 0,
            received: 0,
        });
        Ok(())
    }

    /// Cancels the comparison of a client that stopped waiting.
    pub(crate) fn cancel(&mut self, ticket: RequestTicket) {
        self.running.retain(|comparing| comparing.ticket != ticket);
    }

    /// Returns the earliest time at which a comparison sends a request or times out.
    pub(crate) fn wakeup(&self) -> Option<Moment> {
        let due =
            |comparing: &Comparing| comparing.ask_at.map_or(comparing.until, |at| at.min(comparing.until));
        self.running.iter().map(due).min()
    }

    /// Sends the requests that are due, and ends comparisons that timed out or lost their peer.
    pub(crate) fn tick(&mut self, step: &mut Step<'_>, context: &mut CompareContext<'_>) {
        self.running.retain_mut(|comparing| match comparing.advance(step, context) {
            None => true,
            Some(reply) => {
                step.reply(comparing.ticket, reply);
                false
            }
        });
    }

    /// Schedules a retry of a request that failed or was never sent.
    pub(crate) fn retry(&mut self, now: Moment, PendingRequest(ticket): PendingRequest) {
        if let Some(comparing) = self.running.iter_mut().find(|comparing| comparing.ticket == ticket) {
            comparing.ask_at = Some(now + RETRY_DELAY.0);
        }
    }

    /// Handles the response to a comparison's request.
    pub(crate) fn on_response(
        &mut self,
        step: &mut Step<'_>,
        context: &mut CompareContext<'_>,
        peer: AuthorKey,
        pending: PendingRequest,
        answer: Result<ValidatedResponse, String>,
    ) {
        let Some(index) = self.running.iter().position(|known| known.ticket == pending.0) else {
            return;
        };
        let now = step.now.monotonic;
        let response = match answer {
            Err(_) => {
                self.retry(now, pending);
                return;
            }
            Ok(ValidatedResponse::Plain(Response::Busy { retry_after_ms })) => {
                let pause = Duration::from_millis(retry_after_ms.into()).clamp(RETRY_DELAY.0, RETRY_DELAY.1);
                self.running[index].ask_at = Some(now + pause);
                return;
            }
            Ok(ValidatedResponse::Plain(Response::Refused { reason, .. })) => {
                self.finish(step, index, Ok(ComparisonOutcome::Unasked(ComparisonError::Refused(reason))));
                return;
            }
            Ok(ValidatedResponse::Malformed(error)) => {
                if !error.is_newer() {
                    context.peers.offend(step, peer, Offence::Garbage, "malformed_answer");
                }
                let why = ComparisonError::Refused(error.to_string());
                self.finish(step, index, Ok(ComparisonOutcome::Unasked(why)));
                return;
            }
            Ok(ValidatedResponse::Plain(response)) => response,
            Ok(_) => Response::Done,
        };
        let mut comparing = self.running.swap_remove(index);
        comparing.round_trips += 1;
        comparing.received += encode_message(&response).len() as u64;
        match comparing.next_stage(step, context, response) {
            Ok(None) => {
                comparing.ask_at = Some(now);
                self.running.push(comparing);
            }
            Ok(Some(compared)) => step.reply(comparing.ticket, compared.map(Reply::Compared)),
            Err(error) => step.reply(comparing.ticket, Err(Refusal::Store(error))),
        }
    }

    fn finish(&mut self, step: &mut Step<'_>, index: usize, outcome: Result<ComparisonOutcome, Refusal>) {
        let comparing = self.running.swap_remove(index);
        step.reply(comparing.ticket, outcome.map(Reply::Compared));
    }
}

impl Comparing {
    /// Sends the next request if it is due. Returns the final reply if the comparison cannot continue.
    fn advance(
        &mut self,
        step: &mut Step<'_>,
        context: &mut CompareContext<'_>,
    ) -> Option<Result<Reply, Refusal>> {
        let now = step.now.monotonic;
        if !context.sessions.spaces().contains_key(&self.params.space) {
            return Some(Err(Refusal::UnknownSpace(self.params.space)));
        }
        let unasked = |why| Some(Ok(Reply::Compared(ComparisonOutcome::Unasked(why))));
        if !context.sessions.peers().contains_key(&self.params.peer) {
            if self.reach(step, context) {
                return None;
            }
            return unasked(if self.round_trips == 0 {
                ComparisonError::NotConnected
            } else {
                ComparisonError::Lost
            });
        }
        if now >= self.until {
            return unasked(ComparisonError::TimedOut);
        }
        if self.ask_at.is_some_and(|at| at <= now) {
            if !Slots::new(context.sessions.peers()).has_room(self.params.peer, Kind::Compare) {
                self.ask_at = Some(now + RETRY_DELAY.0);
                return None;
            }
            let space = self.params.space;
            let request = match &mut self.stage {
                Stage::Look => Request::Look(StatusRequest { space, items: Vec::new() }),
                Stage::Ranges { reconciliation, .. } => {
                    // Resend a lost request unchanged.
                    let ranges = reconciliation
                        .repeat_ranges()
                        .or_else(|| reconciliation.next_ranges())
                        .unwrap_or_default();
                    Request::Reconcile { space, salt: reconciliation.salt(), ranges }
                }
                Stage::Name { found, .. } => {
                    Request::Look(StatusRequest { space, items: found.unknown.clone() })
                }
            };
            self.ask_at = None;
            self.sent += encode_message(&request).len() as u64;
            context.sessions.ask(
                step,
                self.params.peer,
                InFlight::Compare(PendingRequest(self.ticket)),
                &request,
            );
        }
        None
    }

    /// Asks the shell to connect to the member. Returns false if the comparison should not wait for a connection.
    fn reach(&mut self, step: &mut Step<'_>, context: &mut CompareContext<'_>) -> bool {
        let now = step.now.monotonic;
        let peer = self.params.peer;
        let sighting =
            context.sessions.spaces().get(&self.params.space).and_then(|space| space.presence.member(peer));
        // A live member is briefly suspect whenever a neighbour closes its connection to it.
        let may_answer = sighting.is_some_and(|sighting| {
            let is_up = matches!(sighting.state, State::Alive | State::Suspect)
                && sighting.reason != Reason::Remembered;
            is_up || !context.peers.policy().follows(peer)
        }) && !context.peers.policy().is_blocked(now, peer);
        if !may_answer || self.round_trips > 0 || now >= self.until {
            return false;
        }
        if self.ask_at.is_none_or(|at| at <= now) {
            self.ask_at = Some(now + REDIAL_INTERVAL);
            step.outputs.push(Output::Reach { peer, addresses: context.peers.policy().routes(peer) });
        }
        true
    }

    /// Applies a response and moves to the next stage. Returns the result if the comparison has ended.
    fn next_stage(
        &mut self,
        step: &mut Step<'_>,
        context: &mut CompareContext<'_>,
        response: Response,
    ) -> Result<Option<Result<ComparisonOutcome, Refusal>>, StoreError> {
        let Some(space) = context.sessions.spaces().get(&self.params.space) else {
            return Ok(Some(Err(Refusal::UnknownSpace(self.params.space))));
        };
        let stage = std::mem::replace(&mut self.stage, Stage::Look);
        match (stage, response) {
            (Stage::Look, Response::Looked(theirs)) => {
                if theirs.items == space.items.fingerprint() {
                    let found = DifferingItems::nothing();
                    return self.outcome(step, context, &theirs, &theirs, found).map(Some);
                }
                let range = self.params.document.as_ref().map(ItemKey::range_of);
                let salt = context.sessions.draw_salt();
                let reconciliation = Reconciliation::within(&space.items, salt, range, COMPARED_ITEMS_MAX);
                self.stage = Stage::Ranges { theirs, reconciliation: Box::new(reconciliation) };
            }
            (Stage::Ranges { theirs, mut reconciliation }, Response::Ranges(answers)) => {
                reconciliation.take_answers(&space.items, answers);
                self.stage = if reconciliation.is_done() {
                    Stage::Name { theirs, found: DifferingItems::of(&space.items, *reconciliation) }
                } else {
                    Stage::Ranges { theirs, reconciliation }
                };
            }
            (Stage::Name { theirs, found }, Response::Looked(after)) => {
                return self.outcome(step, context, &theirs, &after, found).map(Some);
            }
            _ => {
                context.peers.offend(step, self.params.peer, Offence::Garbage, "unexpected_answer");
                let why = ComparisonError::Refused("its response does not match the request".to_owned());
                return Ok(Some(Ok(ComparisonOutcome::Unasked(why))));
            }
        }
        Ok(None)
    }

    /// Builds the result against this node's current items.
    fn outcome(
        &self,
        step: &Step<'_>,
        context: &CompareContext<'_>,
        before: &SyncStatus,
        after: &SyncStatus,
        found: DifferingItems,
    ) -> Result<Result<ComparisonOutcome, Refusal>, StoreError> {
        let Some(space) = context.sessions.spaces().get(&self.params.space) else {
            return Ok(Err(Refusal::UnknownSpace(self.params.space)));
        };
        let (differences, resolved) = differences(step, space, &self.params, &found, after)?;
        let held = |standing: &SyncStatus| ComparedState {
            position: standing.position,
            fingerprint: standing.items,
        };
        Ok(Ok(ComparisonOutcome::With(Box::new(Comparison {
            ours: self.ours,
            ours_after: ComparedState { position: context.position, fingerprint: space.items.fingerprint() },
            theirs: held(before),
            theirs_after: held(after),
            charters_equal: after.statements == space.charter.fingerprint(),
            differing: found.count.saturating_sub(resolved).max(differences.len() as u64),
            complete: found.complete,
            differences,
            round_trips: self.round_trips,
            sent: self.sent,
            received: self.received,
            took: step.now.monotonic.since(self.began),
        }))))
    }
}
