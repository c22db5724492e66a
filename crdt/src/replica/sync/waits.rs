//! Waiting until other nodes hold what this one holds.
//!
//! Connected members are asked: each has a few questions open at most, about as much of what is waited for as fits
//! in. The others are asked by gossip ([`remote`]). A beacon counts too, when it shows exactly what this node
//! holds. Every answer is signed or comes over an authenticated link.
//!
//! Whoever leaves a space relies on answers alone, since a beacon tells what was, and a node that is about to leave
//! gives no such answer: of nodes that leave at once none takes the word of another that is gone a moment later.

mod polls;
mod remote;
pub(crate) mod waiter;

use std::collections::BTreeSet;
use std::time::Duration;

use self::polls::Polls;
use self::waiter::{Question, Then, Waiter};
use super::confirm::CONFIRMED_DOCUMENTS_MAX;
use super::sessions::{Asked, Connected, Repair, Sessions};
use crate::exchange::{DocumentHeads, Request, Response};
use crate::gossip::ScreenedAnswer;
use crate::history::Source;
use crate::id::{AuthorKey, DocumentName, SpaceId};
use crate::limits::WAITERS_MAX;
use crate::replica::documents::cache::Documents;
use crate::replica::effect::{Refusal, Reply, Waited};
use crate::replica::input::{Nodes, RequestTicket};
use crate::replica::space::Space;
use crate::replica::spaces::Spaces;
use crate::replica::step::Step;
use crate::time::Moment;

/// Before a peer is asked again about what it did not hold: as long as that was waited for, within these. What
/// was just written is most often on its way. The longest is no round number, or who writes at a steady pace would be
/// met at the same moment of it each time.
const ASK_AGAIN: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(97));
/// Questions that one peer may have open, so that a write need not wait for the round trip of an earlier one.
const OPEN_MAX: usize = 6;
/// While one is open, waits collect this long for the next.
const COLLECT: Duration = Duration::from_millis(8);
/// A question without an answer is repeated after this time.
const UNANSWERED: Duration = Duration::from_secs(1);
/// A neighbour that still lacks a write at this age has probably missed its gossip, and gets a sync. If that has not
/// helped by the end, the cause is another.
const GOSSIP_LOST: std::ops::Range<Duration> = Duration::from_millis(250)..Duration::from_secs(2);
/// Longest time for which a peer that says it is busy is believed.
const BUSY_MAX: Duration = Duration::from_secs(5);

/// The local requests that wait for confirmation.
#[derive(Default)]
pub(crate) struct Waits {
    waiters: Vec<Waiter>,
    polls: Polls,
}

/// A request to wait for confirmation.
pub(crate) struct WaitRequest {
    pub(crate) ticket: RequestTicket,
    /// `None` for the whole space.
    pub(crate) document: Option<DocumentName>,
    pub(crate) nodes: Nodes,
    pub(crate) timeout: Duration,
}

/// A space that another node has confirmed in full. The caller leaves it and replies.
pub(crate) struct Departure {
    pub(crate) ticket: RequestTicket,
    pub(crate) space: SpaceId,
    pub(crate) holders: Vec<AuthorKey>,
    /// The position from which [`Waits::finish`] continues.
    pub(crate) resume_at: usize,
}

/// The result of checking one waiter.
enum Status {
    Waiting,
    Replied,
    MayLeave,
}

impl Waits {
    /// Starts to wait.
    pub(crate) fn start(
        &mut self,
        step: &Step<'_>,
        space: &Space,
        documents: &mut Documents,
        WaitRequest { ticket, document, nodes, timeout }: WaitRequest,
    ) -> Result<(), Refusal> {
        self.check_capacity()?;
        let mut waiter = Waiter::new(step.now.monotonic, ticket, space.id, nodes, timeout);
        if let Some(document) = document {
            let key = (space.index, document.clone());
            let heads = match documents.history(&key) {
                Some(history) => history.view_heads(),
                None => Source { store: &step.transaction, space: key.0, name: &document }
                    .record()?
                    .map(|record| record.heads)
                    .unwrap_or_default(),
            };
            if heads.is_empty() {
                return Err(Refusal::UnknownDocument(document));
            }
            waiter.document = Some(DocumentHeads { document, heads });
        }
        self.waiters.push(waiter);
        Ok(())
    }

    /// Starts to wait until another node holds all of a space, which is then left.
    pub(crate) fn start_leaving(
        &mut self,
        now: Moment,
        ticket: RequestTicket,
        space: &Space,
        timeout: Duration,
    ) -> Result<(), Refusal> {
        self.check_capacity()?;
        let waiter = Waiter::new(now, ticket, space.id, Nodes::Count(1), timeout);
        self.waiters.push(Waiter { then: Then::Leave, ..waiter });
        Ok(())
    }

    /// Whether this node leaves a space as soon as another one holds all of it.
    pub(crate) fn is_to_leave(&self, space: SpaceId) -> bool {
        self.waiters.iter().any(|waiter| waiter.space == space && waiter.then == Then::Leave)
    }

    fn check_capacity(&self) -> Result<(), Refusal> {
        if self.waiters.len() < WAITERS_MAX {
            return Ok(());
        }
        Err(Refusal::TooMany { what: "requests that wait for other nodes" })
    }

    /// Ends the wait of a request that nobody waits for any more.
    pub(crate) fn cancel(&mut self, ticket: RequestTicket) {
        self.waiters.retain(|waiter| waiter.ticket != ticket);
    }

    /// When a waiter has something to do next.
    pub(crate) fn wakeup(&self, peers: &Connected) -> Option<Moment> {
        let over = self.waiters.iter().map(|waiter| waiter.until).min()?;
        let due = self.next_questions(peers).map(|(_, due)| due);
        Some(due.chain(self.next_poll(peers).map(|(at, _)| at)).fold(over, Moment::min))
    }

    /// Replies to the waits that have ended, from position `from` on. Stops at the first space that may be left,
    /// because leaving it changes the outcome of later waits.
    pub(crate) fn finish(&mut self, step: &mut Step<'_>, spaces: &Spaces, from: usize) -> Option<Departure> {
        let (mut kept, mut departure) = (0, None);
        self.waiters.retain_mut(|waiter| {
            let status = if kept < from || departure.is_some() {
                Status::Waiting
            } else {
                Self::check(step, spaces, waiter)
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
            .next_questions(sessions.peers())
            .filter(|(_, from)| *from <= now)
            .map(|(peer, _)| peer)
            .collect();
        for peer in due {
            if let Some((question, request)) = self.confirm_question(now, sessions.spaces(), peer) {
                sessions.ask(step, peer, Asked::Confirm(question), &request);
            }
        }
    }

    /// Checks one waiter, and replies if its wait has ended.
    fn check(step: &mut Step<'_>, spaces: &Spaces, waiter: &mut Waiter) -> Status {
        let Some(space) = spaces.get(&waiter.space) else {
            step.reply(waiter.ticket, Err(Refusal::UnknownSpace(waiter.space)));
            return Status::Replied;
        };
        // What this step writes joins the items at its end.
        let writes = step.runs.keys().any(|(space, _)| *space == waiter.space);
        let fingerprint = (!writes).then(|| space.items.fingerprint());
        let not_waited_for = waiter.look(space, fingerprint);
        // Of nothing there is no copy to lose.
        let is_empty = waiter.then == Then::Leave && space.items.is_empty() && !writes;
        let satisfied = waiter.is_satisfied(&not_waited_for) || is_empty;
        if !satisfied && step.now.monotonic < waiter.until {
            return Status::Waiting;
        }
        let holders = waiter.holders.iter().copied().collect();
        let reply = match waiter.then {
            Then::Tell => {
                let missing = waiter.missing.iter().copied().collect();
                Ok(Reply::Waited(Waited { satisfied, holders, missing, not_waited_for }))
            }
            Then::Leave if satisfied => return Status::MayLeave,
            Then::Leave => Err(Refusal::HeldNowhereElse),
        };
        step.reply(waiter.ticket, reply);
        Status::Replied
    }

    /// When each peer that may be asked is to get its next question.
    fn next_questions(&self, peers: &Connected) -> impl Iterator<Item = (AuthorKey, Moment)> {
        peers.iter().filter_map(|(key, peer)| {
            let open = peer.asked.values().filter(|asked| matches!(asked, Asked::Confirm(_))).count();
            let due = self
                .waiters
                .iter()
                .filter_map(|waiter| waiter.due(*key))
                .min()
                .filter(|_| open < OPEN_MAX)?;
            Some((*key, peer.confirms_from.max(if open > 0 { due + COLLECT } else { due })))
        })
    }

    /// What to ask a peer now: about one space, what has been due longest first.
    fn confirm_question(
        &mut self,
        now: Moment,
        spaces: &Spaces,
        peer: AuthorKey,
    ) -> Option<(Question, Request)> {
        let due = self.waiters.iter_mut().filter_map(|waiter| Some((waiter.due(peer)?, waiter)));
        let mut due: Vec<(Moment, &mut Waiter)> = due.filter(|(due, _)| *due <= now).collect();
        due.sort_by_key(|(due, _)| *due);
        let space = due.first()?.1.space;
        let items = spaces.get(&space)?.items.fingerprint();
        let mut question = Question { space, everything: Vec::new(), items, documents: Vec::new() };
        let mut documents = Vec::new();
        for (_, waiter) in due.into_iter().filter(|(_, waiter)| waiter.space == space) {
            match &waiter.document {
                None => question.everything.push(waiter.ticket),
                Some(_) if documents.len() == CONFIRMED_DOCUMENTS_MAX => continue,
                Some(document) => {
                    question.documents.push(waiter.ticket);
                    documents.push(document.clone());
                }
            }
            waiter.asked.insert(peer, now + UNANSWERED);
        }
        // The fingerprint is always included, because the answer updates the peer's lag.
        Some((question, Request::Confirm { space, documents, items: Some(items) }))
    }

    /// Schedules the next question about what a question that has ended leaves open.
    pub(crate) fn ask_again(&mut self, now: Moment, peer: AuthorKey, question: &Question) {
        let tickets: BTreeSet<_> = question.everything.iter().chain(&question.documents).collect();
        for waiter in self.waiters.iter_mut().filter(|waiter| tickets.contains(&waiter.ticket)) {
            waiter.asked.insert(peer, now + now.since(waiter.began).clamp(ASK_AGAIN.0, ASK_AGAIN.1));
        }
    }

    /// Takes a peer's word. Without one it is asked again when that is due. Returns true if the peer needs a sync.
    pub(crate) fn on_response(
        &mut self,
        now: Moment,
        spaces: &mut Spaces,
        repair: &mut Repair,
        peer: AuthorKey,
        question: &Question,
        answer: Option<ScreenedAnswer>,
    ) -> bool {
        self.ask_again(now, peer, question);
        let held = match answer {
            Some(ScreenedAnswer::Plain(Response::Confirmed(held))) => held,
            Some(ScreenedAnswer::Plain(Response::Busy { retry_after_ms })) => {
                let pause = Duration::from_millis(retry_after_ms.into()).clamp(ASK_AGAIN.0, BUSY_MAX);
                repair.delay_confirming(peer, now + pause);
                return false;
            }
            _ => return false,
        };
        if held.first() == Some(&true)
            && let Some(space) = spaces.get_mut(&question.space)
        {
            space.note_fingerprint(now, peer, question.items);
        }
        question.credit(&mut self.waiters, peer, &held);

        let is_late = |waiter: &Waiter| {
            waiter.space == question.space
                && !waiter.holders.contains(&peer)
                && GOSSIP_LOST.contains(&now.since(waiter.began))
        };
        self.waiters.iter().any(is_late)
    }
}
