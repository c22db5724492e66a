//! The inclusion check: finds out whether a neighbour has everything that this node had at one moment, while both keep
//! changing. It can also wait until this node has everything that the neighbour had.
//!
//! It compares fingerprints, then statements and items if those differ, and rechecks the [`Difference`] until it is
//! gone. A last request proves that the neighbour's copy is durable and stays. Every release answers these requests.
//! The check transfers no data; it only starts sync sessions if gossip does not deliver.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::difference::{Difference, Direction, LACKED_MAX};
use super::{BUSY_MAX, GOSSIP_TIME, REQUEST_TIMEOUT};
use crate::base::backoff::Backoff;
use crate::base::id::{AuthorKey, DocumentName, SpaceId, StatementId};
use crate::base::limits::STATEMENT_TIPS_SENT_MAX;
use crate::base::time::Moment;
use crate::history::ItemKey;
use crate::protocol::gossip::ValidatedResponse;
use crate::protocol::sync::{
    DocumentHeads, RangeResponse, Reconciliation, Request, Response, StatusRequest, SyncStatus,
};
use crate::replica::state::space::Space;
use crate::replica::state::step::Step;
use crate::replica::sync::sessions::{AntiEntropy, InFlight, Sessions};

/// Bounds on the pause after a request that brought no progress, which is a quarter of the time so far.
const PAUSE: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(2));
/// Time after which an unanswered request is sent again. The answer to either copy counts.
const RESEND: Backoff = Backoff::new(REQUEST_TIMEOUT, Duration::from_secs(20));
/// Interval between the sync sessions that one check starts.
const SYNC: Backoff = Backoff::new(GOSSIP_TIME, Duration::from_secs(10));
/// Items in a recheck that follows one without progress, so that a slow link stays free for the data.
const STALLED_PAGE: usize = 4;
/// Every node has this document at no heads, so it declines to confirm it only if it is stopping or leaving.
const ANY_DOCUMENT: &str = "starling-confirm";

/// The state of a space on this node at one moment.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) space: SpaceId,
    /// The only document whose items are compared, if not all are.
    pub(super) document: Option<DocumentName>,
    pub(super) at: Moment,
    /// The arrival number of the last stored delta.
    pub(super) arrival: u64,
    /// The last commit, which has no more than this state.
    pub(super) commit: u64,
    pub(super) items: u64,
    pub(super) statements: [u8; 8],
    pub(super) tips: Arc<[StatementId]>,
}

impl Target {
    pub(super) fn new(at: Moment, space: &Space, arrival: u64, commit: u64) -> Self {
        Self {
            space: space.id,
            document: None,
            at,
            arrival,
            commit,
            items: space.items.fingerprint(),
            statements: space.charter.fingerprint(),
            tips: space.charter.advertised_tips().into(),
        }
    }

    /// Returns true if `other` is the same state or an earlier one.
    pub(super) fn covers(&self, other: &Self) -> bool {
        self.at > other.at || (self.items, self.statements) == (other.items, other.statements)
    }

    /// Returns true if this is the fingerprint of this node's items, then or now.
    pub(super) fn has_items(&self, space: &Space, fingerprint: u64) -> bool {
        [self.items, space.items.fingerprint()].contains(&fingerprint)
    }

    /// The same for its statements.
    pub(super) fn has_statements(&self, space: &Space, fingerprint: [u8; 8]) -> bool {
        [self.statements, space.charter.fingerprint()].contains(&fingerprint)
    }
}

/// The next request. A reconciliation is built when it is first sent.
enum Stage {
    Look,
    /// Holds the peer's tips from its first answer.
    Statements(Option<Vec<StatementId>>),
    Reconcile(Option<Box<Reconciliation>>),
    Recheck(BTreeSet<ItemKey>, Option<Box<Reconciliation>>),
    /// Holds the items fingerprint to compare with.
    Confirm(u64),
    Done,
}

/// The parts of the replica that a response needs.
pub(crate) struct Context<'a> {
    pub(crate) step: &'a Step<'a>,
    pub(crate) own: AuthorKey,
    pub(crate) space: &'a mut Space,
    pub(crate) anti_entropy: &'a mut AntiEntropy,
}

/// The result of a check that has ended.
pub(super) struct Included {
    peer: AuthorKey,
    target: Target,
    direction: Direction,
}

/// One check with one neighbour. It ends with the connection, because the peer may return with less.
pub(super) struct Inclusion {
    peer: AuthorKey,
    target: Target,
    direction: Direction,
    stage: Stage,
    difference: Difference,
    /// The peer's items fingerprint, if it showed that no item differs.
    equal_items: Option<u64>,
    /// The highest lag that the current reconciliation has shown.
    lag: Duration,
    /// True once the peer has everything, even if it does not stay.
    is_delivered: bool,
    /// True until the first request.
    is_new: bool,
    began: Moment,
    due: Moment,
    /// The ID of the request in flight, and the time at which it was first sent.
    in_flight: Option<(u64, Moment)>,
    resends: u32,
    sync_at: Moment,
    syncs: u32,
}

impl Inclusion {
    pub(super) fn new(now: Moment, peer: AuthorKey, target: Target, direction: Direction) -> Self {
        Self {
            peer,
            direction,
            stage: Stage::Look,
            difference: Difference::new(direction, target.arrival),
            target,
            equal_items: None,
            lag: Duration::ZERO,
            is_delivered: false,
            is_new: true,
            began: now,
            due: now,
            in_flight: None,
            resends: 0,
            sync_at: now + GOSSIP_TIME,
            syncs: 0,
        }
    }

    pub(super) fn is_done(&self) -> bool {
        matches!(self.stage, Stage::Done)
    }

    pub(super) fn is_delivered(&self) -> bool {
        self.is_delivered
    }

    /// Returns true if this node is waiting for changes that the peer has.
    pub(super) fn is_fetching(&self) -> bool {
        matches!(self.stage, Stage::Recheck(..)) && !self.difference.is_fetched()
    }

    /// The peer and the time of the next request.
    pub(super) fn next_request(&self) -> Option<(AuthorKey, Moment)> {
        (!self.is_done()).then_some((self.peer, self.due))
    }

    /// Orders the checks that compete for a request: those under way, and then the newest, which also answers for the
    /// older ones. If they took turns, an overload would let none finish.
    pub(super) fn rank(&self) -> impl Ord + use<> {
        // Only clients can start many, and those must not hold up a prune, a question or a stop.
        let class = match self.direction {
            Direction::Statements | Direction::Fetch => 0,
            Direction::Deliver => 1,
            Direction::Both => 2,
        };
        (self.is_new.then_some((class, Reverse(self.began))), self.due)
    }

    /// The result, once the check has ended.
    pub(super) fn result(&self) -> Option<Included> {
        self.is_done().then(|| Included {
            peer: self.peer,
            target: self.target.clone(),
            direction: self.direction,
        })
    }

    /// Ends the check if another has confirmed a later state.
    pub(super) fn adopt(&mut self, other: &Included) {
        let is_alike = (other.peer, other.target.space, &other.target.document, other.direction)
            == (self.peer, self.target.space, &self.target.document, self.direction);
        if is_alike && other.target.at >= self.target.at && other.target.covers(&self.target) {
            self.stage = Stage::Done;
            self.is_delivered = true;
            self.in_flight = None;
        }
    }

    pub(super) fn postpone(&mut self, until: Moment) {
        self.due = until;
    }

    pub(super) fn awaits(&self, request: u64) -> bool {
        self.in_flight.is_some_and(|(id, _)| id == request)
    }

    /// Sends the next request, or repeats the one in flight.
    pub(super) fn send(&mut self, step: &mut Step<'_>, sessions: &mut Sessions<'_>) {
        let now = step.now.monotonic;
        self.is_new = false;
        self.resends += u32::from(self.in_flight.is_some());
        self.due = now + RESEND.delay(self.resends);
        let (id, _) = *self.in_flight.get_or_insert_with(|| (sessions.draw_salt(), now));
        let space = self.target.space;
        if let Some(request) = sessions.spaces().get(&space).and_then(|space| self.request(space, id)) {
            sessions.ask(step, self.peer, InFlight::Inclusion(space, id), &request);
        }
    }

    fn request(&mut self, held: &Space, salt: u64) -> Option<Request> {
        let Space { id: space, ref items, .. } = *held;
        let reconciliation = match &mut self.stage {
            Stage::Look => return Some(Request::Look(StatusRequest { space, items: Vec::new() })),
            // The offset skips all statements, so the answer has only tips.
            Stage::Statements(_) => {
                return Some(Request::Statements {
                    space,
                    tips: self.target.tips.to_vec(),
                    after: u32::MAX.into(),
                });
            }
            Stage::Reconcile(started) => started.get_or_insert_with(|| {
                let range = self.target.document.as_ref().map(ItemKey::range_of);
                Reconciliation::within(items, items.summed_salt().unwrap_or(salt), range, usize::MAX).into()
            }),
            Stage::Recheck(page, started) => started
                .get_or_insert_with(|| Reconciliation::of_items(items, salt, page.iter().copied()).into()),
            Stage::Confirm(fingerprint) => {
                let any =
                    DocumentHeads { document: DocumentName::new(ANY_DOCUMENT).ok()?, heads: Vec::new() };
                return Some(Request::Confirm { space, documents: vec![any], items: Some(*fingerprint) });
            }
            Stage::Done => return None,
        };
        let ranges = reconciliation.repeat_ranges().or_else(|| reconciliation.next_ranges())?;
        Some(Request::Reconcile { space, salt: reconciliation.salt(), ranges })
    }

    /// Ends the rechecks if this node has fetched the rest of the difference.
    pub(super) fn on_step(&mut self, now: Moment, space: &Space) {
        if matches!(self.stage, Stage::Recheck(..)) {
            self.difference.drop_fetched(space);
            if self.difference.is_empty() {
                self.in_flight = None;
                self.due = now;
                self.stage = self.after_items(space, LACKED_MAX);
            }
        }
    }

    /// Handles the response to the request in flight, or its failure.
    pub(super) fn on_response(&mut self, context: &mut Context<'_>, answer: Option<ValidatedResponse>) {
        let now = context.step.now.monotonic;
        let Some((_, sent_at)) = self.in_flight.take() else { return };
        self.due = now;
        let Some(answer) = answer else { return self.pause(context) };
        self.stage = match (std::mem::replace(&mut self.stage, Stage::Look), answer) {
            (stage, ValidatedResponse::Plain(Response::Busy { retry_after_ms })) => {
                self.due = now + Duration::from_millis(retry_after_ms.into()).clamp(PAUSE.0, BUSY_MAX);
                // The peer's store may have failed, and lost what it showed.
                if matches!(stage, Stage::Confirm(_)) { Stage::Look } else { stage }
            }
            (Stage::Look, ValidatedResponse::Plain(Response::Looked(theirs))) => {
                self.on_looked(context, &theirs)
            }
            (Stage::Statements(first), ValidatedResponse::Statements { lacking, tips, .. }) => {
                self.on_tips(context, &lacking, first.unwrap_or(tips))
            }
            (Stage::Reconcile(Some(found)), ValidatedResponse::Plain(Response::Ranges(answers))) => {
                self.on_ranges(context, sent_at, found, answers)
            }
            (Stage::Recheck(page, Some(mut found)), ValidatedResponse::Plain(Response::Ranges(answers))) => {
                found.take_answers(&context.space.items, answers);
                self.on_rechecked(context, sent_at, &page, &mut found)
            }
            (Stage::Confirm(items), ValidatedResponse::Plain(Response::Confirmed(flags))) => {
                self.on_confirmed(context, items, &flags)
            }
            _ => self.start_again(context),
        };
    }

    fn on_looked(&mut self, context: &mut Context<'_>, theirs: &SyncStatus) -> Stage {
        self.difference = Difference::new(self.direction, self.target.arrival);
        self.lag = Duration::ZERO;
        self.equal_items = Some(theirs.items).filter(|items| self.target.has_items(context.space, *items));
        if self.target.has_statements(context.space, theirs.statements) {
            context.space.note_fingerprint(context.step.now.monotonic, self.peer, theirs.items);
            self.after_statements()
        } else if self.target.tips.len() < STATEMENT_TIPS_SENT_MAX {
            Stage::Statements(None)
        } else {
            self.start_again(context)
        }
    }

    fn on_tips(
        &mut self,
        context: &mut Context<'_>,
        lacking: &[StatementId],
        theirs: Vec<StatementId>,
    ) -> Stage {
        let is_delivered = self.direction == Direction::Fetch || lacking.is_empty();
        let is_fetched = self.direction == Direction::Deliver
            || theirs.iter().all(|tip| context.space.charter.statement(*tip).is_some());
        if is_delivered && is_fetched {
            return self.after_statements();
        }
        self.pause(context);
        Stage::Statements(Some(theirs))
    }

    fn after_statements(&self) -> Stage {
        match self.direction {
            Direction::Statements => Stage::Confirm(self.target.items),
            _ => self.equal_items.map_or(Stage::Reconcile(None), Stage::Confirm),
        }
    }

    fn on_ranges(
        &mut self,
        context: &mut Context<'_>,
        sent_at: Moment,
        mut found: Box<Reconciliation>,
        answers: Vec<Option<RangeResponse>>,
    ) -> Stage {
        found.take_answers(&context.space.items, answers);
        self.lag = self.lag.max(context.lag(sent_at, &found));
        self.difference.add(&context.step.transaction, context.space, [context.own, self.peer], &mut found);
        if !found.is_done() && !self.difference.is_sample() {
            return Stage::Reconcile(Some(found));
        }
        self.record_lag(context);
        self.difference.drop_fetched(context.space);
        if self.difference.is_sample() || (self.difference.is_delivered() && !self.difference.is_empty()) {
            self.pause(context);
        }
        self.after_items(context.space, LACKED_MAX)
    }

    fn on_rechecked(
        &mut self,
        context: &mut Context<'_>,
        sent_at: Moment,
        page: &BTreeSet<ItemKey>,
        found: &mut Reconciliation,
    ) -> Stage {
        // A page may lack the oldest change, so it can only raise the figure.
        self.lag = self.lag.max(context.lag(sent_at, found));
        self.record_lag(context);
        if self.difference.narrow(&context.step.transaction, context.space, page, found) {
            return self.after_items(context.space, LACKED_MAX);
        }
        self.pause(context);
        self.after_items(context.space, STALLED_PAGE)
    }

    fn after_items(&self, space: &Space, page_size: usize) -> Stage {
        if !self.difference.is_empty() {
            Stage::Recheck(self.difference.page(page_size), None)
        } else if self.difference.is_sample() {
            Stage::Look
        } else {
            Stage::Confirm(space.items.fingerprint())
        }
    }

    fn on_confirmed(&mut self, context: &mut Context<'_>, items: u64, flags: &[bool]) -> Stage {
        let now = context.step.now.monotonic;
        let &[is_equal, stays] = flags else { return self.start_again(context) };
        let space = &mut *context.space;
        // Items also cover the changes that the peer's baseline keeps out of its documents.
        if space.retention.may_trail(self.peer)
            || space.views.introductions().ask(now, &space.presence, self.peer)
        {
            self.pause(context);
            return Stage::Confirm(items);
        }
        self.is_delivered = true;
        if matches!(self.direction, Direction::Fetch | Direction::Statements) {
            return Stage::Done;
        } else if !stays {
            return self.start_again(context);
        } else if self.target.document.is_some() {
            return Stage::Done;
        }
        space.presence.update_lag(self.peer, |lag| {
            lag.on_confirmed(now, self.target.at);
            if is_equal && items == space.items.fingerprint() {
                lag.on_equal(now);
            } else if self.direction == Direction::Both {
                lag.on_fetched(now, self.began);
            }
        });
        space.presence.on_statements_held(self.peer, self.target.statements);
        if space.retention.has_same_baseline(self.peer) {
            space.presence.on_held(now, self.peer, self.target.commit);
        }
        if is_equal {
            space.note_fingerprint(now, self.peer, items);
        }
        Stage::Done
    }

    fn record_lag(&self, context: &mut Context<'_>) {
        if self.target.document.is_none() {
            let now = context.step.now.monotonic;
            context.space.presence.update_lag(self.peer, |lag| lag.measure(now, self.lag));
        }
    }

    fn start_again(&mut self, context: &mut Context<'_>) -> Stage {
        self.pause(context);
        Stage::Look
    }

    /// Delays the next request, and starts a sync session if one is due.
    fn pause(&mut self, context: &mut Context<'_>) {
        let now = context.step.now.monotonic;
        self.due = now + (now.since(self.began) / 4).clamp(PAUSE.0, PAUSE.1);
        if now >= self.sync_at {
            context.anti_entropy.request_session(now, self.peer);
            self.sync_at = now + SYNC.delay(self.syncs);
            self.syncs += 1;
        }
    }
}

impl Context<'_> {
    fn lag(&self, at: Moment, found: &Reconciliation) -> Duration {
        self.anti_entropy.arrivals().lag(at, &self.step.transaction, self.space, &found.offers)
    }
}
