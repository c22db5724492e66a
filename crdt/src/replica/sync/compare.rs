//! Comparing with one live member: what differs, down to the change, without fetching any of it.
//!
//! A comparison asks how the other node stands, finds the items that differ by the same ranges that repair
//! uses, and ends with a second look that names what this node does not know. It only reads, at either side,
//! and repair goes on meanwhile: so it tells between which states it was made, and leaves out what arrived
//! before it ended.
//!
//! Promises: bounded in time by what it was given, in memory by [`COMPARED_ITEMS_MAX`]; a name is told only
//! if it fits its key, so the other side cannot invent any. Leaves out whom a name stands for.

mod differences;
pub(crate) mod outcome;

use std::time::Duration;

use self::differences::{Found, differences};
use self::outcome::{Compared, Comparison, Held, Unasked};
use super::sessions::{Asked, Sessions};
use crate::budget::Offence;
use crate::exchange::{Look, Reconciliation, Request, Response, Standing, encode_message};
use crate::gossip::ScreenedAnswer;
use crate::history::ItemKey;
use crate::id::{AuthorKey, DocumentName, Position, SpaceId};
use crate::limits::{COMPARED_ITEMS_MAX, COMPARISONS_MAX};
use crate::presence::{Reason, State};
use crate::replica::effect::{Refusal, Reply};
use crate::replica::event::Action;
use crate::replica::input::RequestTicket;
use crate::replica::members::peers::Peers;
use crate::replica::step::Step;
use crate::store::StoreError;
use crate::time::Moment;

/// After a question was lost or the other node was busy, whatever time it named.
const ASK_AGAIN: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));

/// Time between attempts to connect to a member that is not a neighbour.
const REACH_AGAIN: Duration = Duration::from_millis(500);

/// What is to be compared.
pub(crate) struct Wish {
    pub(crate) space: SpaceId,
    pub(crate) document: Option<DocumentName>,
    pub(crate) peer: AuthorKey,
    pub(crate) timeout: Duration,
}

/// A comparison under way.
struct Comparing {
    ticket: RequestTicket,
    wish: Wish,
    began: Moment,
    until: Moment,
    /// When to ask next; absent while a question is out.
    ask_at: Option<Moment>,
    stage: Stage,
    /// This node when the comparison began.
    ours: Held,
    round_trips: u32,
    sent: u64,
    received: u64,
}

/// What a comparison asks next.
enum Stage {
    /// How the other node stands.
    Look,
    /// Which ranges differ.
    Ranges { theirs: Standing, run: Box<Reconciliation> },
    /// How it stands now, and what the items are that this node does not know.
    Name { theirs: Standing, found: Found },
}

/// Which comparison a question was asked for.
#[derive(Clone, Copy)]
pub(crate) struct Question(RequestTicket);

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
    /// Starts to compare.
    pub(crate) fn start(
        &mut self,
        step: &Step<'_>,
        context: &CompareContext<'_>,
        ticket: RequestTicket,
        wish: Wish,
    ) -> Result<(), Refusal> {
        let space = context.sessions.spaces().require(wish.space)?;
        if wish.peer == context.sessions.own_key() {
            return Err(Refusal::ThisNode);
        }
        if self.running.len() >= COMPARISONS_MAX {
            return Err(Refusal::TooMany { what: "comparisons" });
        }
        let began = step.now.monotonic;
        let ours = Held { position: context.position, fingerprint: space.items.fingerprint() };
        self.running.push(Comparing {
            ticket,
            began,
            until: began + wish.timeout,
            wish,
            ask_at: Some(began),
            stage: Stage::Look,
            ours,
            round_trips: 0,
            sent: 0,
            received: 0,
        });
        Ok(())
    }

    /// Ends the comparison of a request that nobody waits for any more.
    pub(crate) fn cancel(&mut self, ticket: RequestTicket) {
        self.running.retain(|comparing| comparing.ticket != ticket);
    }

    /// When a comparison has something to do next.
    pub(crate) fn wakeup(&self) -> Option<Moment> {
        let due =
            |comparing: &Comparing| comparing.ask_at.map_or(comparing.until, |at| at.min(comparing.until));
        self.running.iter().map(due).min()
    }

    /// Asks what is due, and ends comparisons whose time is over or whose peer is gone.
    pub(crate) fn tick(&mut self, step: &mut Step<'_>, context: &mut CompareContext<'_>) {
        self.running.retain_mut(|comparing| match comparing.advance(step, context) {
            None => true,
            Some(reply) => {
                step.reply(comparing.ticket, reply);
                false
            }
        });
    }

    /// A question was not sent, or its peer is gone: it is asked again if the peer is there.
    pub(crate) fn retry(&mut self, now: Moment, Question(ticket): Question) {
        if let Some(comparing) = self.running.iter_mut().find(|comparing| comparing.ticket == ticket) {
            comparing.ask_at = Some(now + ASK_AGAIN.0);
        }
    }

    /// Takes the answer to a question of a comparison.
    pub(crate) fn on_response(
        &mut self,
        step: &mut Step<'_>,
        context: &mut CompareContext<'_>,
        peer: AuthorKey,
        question: Question,
        answer: Result<ScreenedAnswer, String>,
    ) {
        let Some(place) = self.running.iter().position(|known| known.ticket == question.0) else {
            return;
        };
        let now = step.now.monotonic;
        let response = match answer {
            Err(_) => {
                self.retry(now, question);
                return;
            }
            Ok(ScreenedAnswer::Plain(Response::Busy { retry_after_ms })) => {
                let pause = Duration::from_millis(retry_after_ms.into()).clamp(ASK_AGAIN.0, ASK_AGAIN.1);
                self.running[place].ask_at = Some(now + pause);
                return;
            }
            Ok(ScreenedAnswer::Plain(Response::Refused { reason, .. })) => {
                self.finish(step, place, Ok(Compared::Unasked(Unasked::Refused(reason))));
                return;
            }
            Ok(ScreenedAnswer::Malformed(error)) => {
                if !error.is_newer() {
                    context.peers.offend(step, peer, Offence::Garbage, "malformed_answer");
                }
                let why = Unasked::Refused(error.to_string());
                self.finish(step, place, Ok(Compared::Unasked(why)));
                return;
            }
            Ok(ScreenedAnswer::Plain(response)) => response,
            Ok(_) => Response::Done,
        };
        let mut comparing = self.running.swap_remove(place);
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

    fn finish(&mut self, step: &mut Step<'_>, place: usize, outcome: Result<Compared, Refusal>) {
        let comparing = self.running.swap_remove(place);
        step.reply(comparing.ticket, outcome.map(Reply::Compared));
    }
}

impl Comparing {
    /// Lets one comparison go on; gives the reply with which it ends.
    fn advance(
        &mut self,
        step: &mut Step<'_>,
        context: &mut CompareContext<'_>,
    ) -> Option<Result<Reply, Refusal>> {
        let now = step.now.monotonic;
        if !context.sessions.spaces().contains_key(&self.wish.space) {
            return Some(Err(Refusal::UnknownSpace(self.wish.space)));
        }
        let unasked = |why| Some(Ok(Reply::Compared(Compared::Unasked(why))));
        if !context.sessions.peers().contains_key(&self.wish.peer) {
            if self.reach(step, context) {
                return None;
            }
            return unasked(if self.round_trips == 0 { Unasked::NotConnected } else { Unasked::Lost });
        }
        if now >= self.until {
            return unasked(Unasked::TimedOut);
        }
        if self.ask_at.is_some_and(|at| at <= now) {
            let space = self.wish.space;
            let request = match &mut self.stage {
                Stage::Look => Request::Look(Look { space, items: Vec::new() }),
                Stage::Ranges { run, .. } => {
                    // A question that was lost is asked again as it was.
                    let ranges = run.repeat_ranges().or_else(|| run.next_ranges()).unwrap_or_default();
                    Request::Reconcile { space, salt: run.salt(), ranges }
                }
                Stage::Name { found, .. } => Request::Look(Look { space, items: found.unknown.clone() }),
            };
            self.ask_at = None;
            self.sent += encode_message(&request).len() as u64;
            context.sessions.ask(step, self.wish.peer, Asked::Compare(Question(self.ticket)), &request);
        }
        None
    }

    /// Asks the shell to connect to the other member; false if there is no point in waiting for that.
    fn reach(&mut self, step: &mut Step<'_>, context: &mut CompareContext<'_>) -> bool {
        let (now, peer) = (step.now.monotonic, self.wish.peer);
        let seen =
            context.sessions.spaces().get(&self.wish.space).and_then(|space| space.presence.member(peer));
        // A live member is suspect for a moment whenever another one closes its connection with it.
        let may_answer = seen.is_some_and(|seen| {
            matches!(seen.state, State::Alive | State::Suspect) && seen.reason != Reason::Remembered
        }) && !context.peers.policy().is_blocked(now, peer);
        if !may_answer || self.round_trips > 0 || now >= self.until {
            return false;
        }
        if self.ask_at.is_none_or(|at| at <= now) {
            self.ask_at = Some(now + REACH_AGAIN);
            step.actions.push(Action::Reach { peer, addresses: context.peers.policy().routes(peer) });
        }
        true
    }

    /// Goes from one stage to the next; gives what was found at the end.
    fn next_stage(
        &mut self,
        step: &mut Step<'_>,
        context: &mut CompareContext<'_>,
        response: Response,
    ) -> Result<Option<Result<Compared, Refusal>>, StoreError> {
        let Some(space) = context.sessions.spaces().get(&self.wish.space) else {
            return Ok(Some(Err(Refusal::UnknownSpace(self.wish.space))));
        };
        let stage = std::mem::replace(&mut self.stage, Stage::Look);
        match (stage, response) {
            (Stage::Look, Response::Looked(theirs)) => {
                if theirs.items == space.items.fingerprint() {
                    let found = Found::nothing();
                    return self.outcome(step, context, &theirs, &theirs, found).map(Some);
                }
                let range = self.wish.document.as_ref().map(ItemKey::range_of);
                let salt = context.sessions.draw_salt();
                let run = Reconciliation::within(&space.items, salt, range, COMPARED_ITEMS_MAX);
                self.stage = Stage::Ranges { theirs, run: Box::new(run) };
            }
            (Stage::Ranges { theirs, mut run }, Response::Ranges(answers)) => {
                run.take_answers(&space.items, answers);
                self.stage = if run.is_done() {
                    Stage::Name { theirs, found: Found::of(&space.items, *run) }
                } else {
                    Stage::Ranges { theirs, run }
                };
            }
            (Stage::Name { theirs, found }, Response::Looked(after)) => {
                return self.outcome(step, context, &theirs, &after, found).map(Some);
            }
            _ => {
                context.peers.offend(step, self.wish.peer, Offence::Garbage, "unexpected_answer");
                let why = Unasked::Refused("its response does not match the request".to_owned());
                return Ok(Some(Ok(Compared::Unasked(why))));
            }
        }
        Ok(None)
    }

    /// What a comparison found, as of now.
    fn outcome(
        &self,
        step: &Step<'_>,
        context: &CompareContext<'_>,
        before: &Standing,
        after: &Standing,
        found: Found,
    ) -> Result<Result<Compared, Refusal>, StoreError> {
        let Some(space) = context.sessions.spaces().get(&self.wish.space) else {
            return Ok(Err(Refusal::UnknownSpace(self.wish.space)));
        };
        let (differences, arrived) = differences(step, space, &self.wish, &found, after)?;
        let held = |standing: &Standing| Held { position: standing.position, fingerprint: standing.items };
        Ok(Ok(Compared::With(Box::new(Comparison {
            ours: self.ours,
            ours_after: Held { position: context.position, fingerprint: space.items.fingerprint() },
            theirs: held(before),
            theirs_after: held(after),
            charters_equal: after.statements == space.charter.fingerprint(),
            differing: found.count.saturating_sub(arrived).max(differences.len() as u64),
            complete: found.complete,
            differences,
            round_trips: self.round_trips,
            sent: self.sent,
            received: self.received,
            took: step.now.monotonic.since(self.began),
        }))))
    }
}
