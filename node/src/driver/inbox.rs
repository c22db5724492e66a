//! The replica's bounded input queue.
//!
//! Local requests and remote inputs have separate queues, served alternately so that neither starves the other. Within
//! each queue, spaces are served round-robin (see `lanes`), and floods are throttled (see `precedence`). When the inbox
//! is full, local requests fail with "try again" and producers of remote inputs block. The network then drops messages,
//! which anti-entropy recovers.
//!
//! A successful local write outside a flood gives its space priority for a second. Floods in other spaces then get
//! short steps, and those from local clients also pause after each step.
//!
//! A `RequestTicket` pairs a request with its reply, and is unrelated to an invite's ticket.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use starling_crdt::base::id::SpaceId;
use starling_crdt::base::limits::STEP_BYTES_MAX;
use starling_crdt::base::locks::{lock, unpoisoned};
use starling_crdt::replica::{Input, LocalRequest, Refusal, Reply, RequestTicket};
use tokio::sync::oneshot;

use super::lanes::{Lanes, weight};
use super::precedence::{Precedence, Throttle};
use crate::driver::handle::RequestError;

type ReplySender = oneshot::Sender<Result<Reply, Refusal>>;

/// The channels for the replies to one request.
pub(crate) struct Caller {
    pub(super) reply: ReplySender,
    /// For the second reply, which a write with a confirmation gets if it succeeds.
    pub(super) confirmation: Option<ReplySender>,
}

impl From<ReplySender> for Caller {
    fn from(reply: ReplySender) -> Self {
        Self { reply, confirmation: None }
    }
}

/// The replica's inbox.
#[derive(Default)]
pub(crate) struct Inbox {
    state: Mutex<State>,
    not_empty: Condvar,
    not_full: Condvar,
    /// Set by each turn of the replica's loop, and cleared by the watchdog.
    replica_turned: AtomicBool,
}

#[derive(Default)]
struct State {
    local: Lanes,
    remote: Lanes,
    precedence: Precedence,
    replies: BTreeMap<RequestTicket, Caller>,
    /// Unanswered writes that were not part of a flood. Each gives its space priority if it succeeds.
    occasional_writes: BTreeMap<RequestTicket, SpaceId>,
    last_ticket: u64,
    /// Number of producers blocked on a full queue.
    blocked_producers: usize,
    /// Set while the replica waits for input. Avoids a system call to wake a running thread.
    replica_waiting: bool,
    closed: bool,
}

impl State {
    fn is_empty(&self) -> bool {
        self.local.is_empty() && self.remote.is_empty()
    }

    fn push(
        &mut self,
        request: LocalRequest,
        bytes: usize,
        caller: impl Into<Caller>,
        now: Instant,
    ) -> RequestTicket {
        self.last_ticket += 1;
        let ticket = RequestTicket(self.last_ticket);
        self.replies.insert(ticket, caller.into());
        let space = request.space();
        let writes = matches!(request, LocalRequest::Write(_));
        self.local.push(space, Input::Local { ticket, request }, bytes, now);
        match space {
            Some(space) if self.local.is_flooded(space) => {
                self.occasional_writes.retain(|_, other| *other != space);
                self.precedence.revoke_priority(space);
            }
            Some(space) if writes => {
                self.occasional_writes.insert(ticket, space);
            }
            _ => {}
        }
        ticket
    }

    /// Records a request's outcome. Only a successful write gives its space priority, so that a client whose writes are
    /// refused cannot throttle other spaces.
    fn answered(&mut self, ticket: RequestTicket, reply: &Result<Reply, Refusal>, now: Instant) {
        let Some(space) = self.occasional_writes.remove(&ticket) else { return };
        if reply.is_err() {
            self.local.deactivate(space);
        } else if !self.closed && !self.local.is_flooded(space) {
            self.precedence.record_write(space, now);
        }
    }

    /// Takes up to `inputs_max` inputs that throttling allows at `now`, alternating between local and remote.
    fn take_due(&mut self, inputs_max: usize, now: Instant) -> Vec<Input> {
        let Self { local, remote, precedence, .. } = self;
        precedence.advance(now);
        let mut inputs = Vec::new();
        let mut taken = 0;
        let mut taken_bytes = 0;
        let mut local_round = local.round(now, Throttle::Pauses);
        let mut remote_round = remote.round(now, Throttle::ShortSteps);
        while taken < inputs_max && taken_bytes < STEP_BYTES_MAX {
            let next = [local.pop(&mut local_round, precedence), remote.pop(&mut remote_round, precedence)];
            let before = inputs.len();
            for (input, bytes) in next.into_iter().flatten() {
                taken += weight(&input);
                taken_bytes += bytes;
                inputs.push(input);
            }
            if inputs.len() == before {
                break;
            }
        }
        inputs
    }
}

impl Inbox {
    fn state(&self) -> MutexGuard<'_, State> {
        // No panic can interrupt an update, so the state is consistent even if the lock is poisoned.
        lock(&self.state)
    }

    /// Queues a local request.
    pub(crate) fn push_request(
        &self,
        request: LocalRequest,
        caller: impl Into<Caller>,
    ) -> Result<RequestTicket, RequestError> {
        let mut state = self.state();
        if state.closed {
            return Err(RequestError::Stopped);
        }
        let bytes = request.weight();
        if !state.local.has_capacity(request.space(), bytes) {
            return Err(RequestError::Busy);
        }
        let ticket = state.push(request, bytes, caller, Instant::now());
        self.wake(state);
        Ok(ticket)
    }

    /// Notifies the replica that the caller has stopped waiting for its last reply. Does nothing if that was already sent.
    pub(crate) fn give_up(&self, ticket: RequestTicket, space: Option<SpaceId>) {
        let mut state = self.state();
        let Some(Caller { reply, confirmation }) = state.replies.remove(&ticket) else { return };
        // The write holds its caller's place in the queue until it is answered.
        state.replies.extend(confirmation.map(|_| (ticket, reply.into())));
        // If the queue is full, the request runs until it times out.
        if !state.closed && state.local.has_capacity(space, 0) {
            state.local.push(space, Input::Cancelled { ticket, space }, 0, Instant::now());
            self.wake(state);
        }
    }

    /// Queues a remote input, blocking while the queue is full. Drops the input if the inbox is closed.
    pub(crate) fn push_remote(&self, input: Input, bytes: usize) {
        let mut state = self.state();
        let space = input.space();
        while !state.closed && !state.remote.has_capacity(space, bytes) {
            state.blocked_producers += 1;
            state = unpoisoned(self.not_full.wait(state));
            state.blocked_producers -= 1;
        }
        if !state.closed {
            state.remote.push(space, input, bytes, Instant::now());
            self.wake(state);
        }
    }

    /// Wakes the replica if it is waiting. Unlocks first, so that it does not immediately block on the lock.
    fn wake(&self, mut state: MutexGuard<'_, State>) {
        let replica_waiting = std::mem::take(&mut state.replica_waiting);
        drop(state);
        if replica_waiting {
            self.not_empty.notify_one();
        }
    }

    /// Records a turn of the replica's loop.
    pub(super) fn record_turn(&self) {
        self.replica_turned.store(true, Ordering::Relaxed);
    }

    /// Returns true if the replica's loop has turned since the last call, or is waiting for input.
    pub(crate) fn replica_made_progress(&self) -> bool {
        self.replica_turned.swap(false, Ordering::Relaxed) || self.state().replica_waiting
    }

    /// Returns true if a new local request would wait behind several others.
    pub(crate) fn has_backlog(&self) -> bool {
        const UNANSWERED_MIN: usize = 4;
        self.state().replies.len() >= UNANSWERED_MIN
    }

    /// Returns true if a small remote input fits.
    pub(crate) fn has_capacity(&self) -> bool {
        self.state().remote.has_capacity(None, 0)
    }

    /// Queues a small input without a capacity check. Use it for network events after [`Inbox::has_capacity`], and for
    /// results of effects, which produce at most one input each.
    pub(crate) fn push_unchecked(&self, input: Input) {
        let space = input.space();
        let mut state = self.state();
        state.remote.push(space, input, 0, Instant::now());
        self.wake(state);
    }

    /// Blocks until an input is due, `wait` elapses or the inbox closes. Returns up to `inputs_max` inputs, alternating
    /// between local and remote, and true if the inbox is closed.
    pub(crate) fn take(&self, inputs_max: usize, wait: Duration) -> (Vec<Input>, bool) {
        let until = Instant::now() + wait;
        let mut state = self.state();
        let inputs = loop {
            let now = Instant::now();
            let inputs = state.take_due(inputs_max, now);
            if !inputs.is_empty() || state.closed || now >= until {
                break inputs;
            }
            let left = state.precedence.pause_ends().map_or(until, |end| end.min(until)) - now;
            state.replica_waiting = true;
            state = unpoisoned(self.not_empty.wait_timeout(state, left)).0;
            state.replica_waiting = false;
        };
        let blocked_producers = state.blocked_producers;
        let closed = state.closed;
        drop(state);
        if blocked_producers > 0 {
            self.not_full.notify_all();
        }
        (inputs, closed)
    }

    /// Delivers each reply to its caller, if the caller is still waiting.
    pub(crate) fn reply(&self, replies: Vec<(RequestTicket, Result<Reply, Refusal>)>) {
        if replies.is_empty() {
            return;
        }
        let mut state = self.state();
        let now = Instant::now();
        replies.iter().for_each(|(ticket, reply)| state.answered(*ticket, reply, now));
        let waiting = Vec::from_iter(replies.into_iter().filter_map(|(ticket, reply)| {
            let Caller { reply: waiting, confirmation } = state.replies.remove(&ticket)?;
            state
                .replies
                .extend(confirmation.filter(|_| reply.is_ok()).map(|second| (ticket, second.into())));
            Some((waiting, reply))
        }));
        drop(state);
        for (waiting, reply) in waiting {
            waiting.send(reply).ok();
        }
    }

    /// Fails all pending requests by dropping their reply channels.
    pub(crate) fn fail_waiting(&self) {
        let mut state = self.state();
        state.replies.clear();
        state.occasional_writes.clear();
    }

    /// Stops accepting inputs.
    pub(crate) fn close(&self) {
        let mut state = self.state();
        // No more clients can arrive, so the remaining inputs need no throttling.
        state.closed = true;
        state.precedence = Precedence::default();
        drop(state);
        self.not_empty.notify_all();
        self.not_full.notify_all();
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state().closed
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.state().is_empty()
    }

    /// Number of queued inputs.
    pub(crate) fn depth(&self) -> usize {
        let state = self.state();
        state.local.len() + state.remote.len()
    }
}

#[cfg(test)]
mod tests {
    use starling_crdt::base::id::AuthorKey;
    use starling_crdt::document::Edit;
    use starling_crdt::protocol::gossip::{Refused, ValidatedFrame};
    use starling_crdt::replica::{Condition, MessageToken, Write};

    use super::*;
    use crate::driver::lanes::LANE_SHARE;
    use crate::driver::precedence::{ACTIVE_PERIOD, PAUSE_MAX};

    const FLOODED: SpaceId = SpaceId([1; 32]);
    const OTHER: SpaceId = SpaceId([2; 32]);
    const FLOOD: usize = 200;
    const STEP: Duration = Duration::from_millis(1);

    fn write(state: &mut State, space: SpaceId, now: Instant) {
        let ticket = submit(state, space, now);
        state.answered(ticket, &Ok(Reply::Done), now);
    }

    fn submit(state: &mut State, space: SpaceId, now: Instant) -> RequestTicket {
        let document = "d".parse().unwrap();
        let condition = Condition::default();
        let write = Write { space, document, edit: Edit::Remove, condition, request_id: None };
        state.push(LocalRequest::write(write), 0, oneshot::channel().0, now)
    }

    fn gossip(state: &mut State, space: SpaceId, now: Instant) {
        let from = AuthorKey([1; 32]);
        let frame = ValidatedFrame::Refused(Refused::ForeignSpace);
        let input = Input::Gossip { from, token: MessageToken(0), space: Some(space), frame };
        state.remote.push(Some(space), input, 0, now);
    }

    /// Takes one step's inputs and counts them by space.
    fn step(state: &mut State, now: Instant) -> [usize; 2] {
        let inputs = state.take_due(usize::MAX, now);
        [FLOODED, OTHER].map(|space| inputs.iter().filter(|input| input.space() == Some(space)).count())
    }

    #[test]
    fn a_client_flood_pauses_while_a_client_writes_to_another_space() {
        let mut state = State::default();
        let now = Instant::now();
        (0..FLOOD).for_each(|_| write(&mut state, FLOODED, now));
        write(&mut state, OTHER, now);
        assert_eq!(step(&mut state, now), [LANE_SHARE, 1]);
        assert_eq!(step(&mut state, now + STEP), [0, 0]);
        write(&mut state, OTHER, now + 2 * STEP);
        assert_eq!(step(&mut state, now + 2 * STEP), [0, 1], "the client does not wait for the rest");
        assert_eq!(step(&mut state, now + 4 * STEP), [LANE_SHARE, 0], "nor makes it longer");
        let hung = now + ACTIVE_PERIOD / 2;
        assert_eq!(step(&mut state, hung), [0, 0]);
        assert_eq!(step(&mut state, hung + PAUSE_MAX), [LANE_SHARE, 0]);
        assert_eq!(
            step(&mut state, now + 2 * ACTIVE_PERIOD),
            [FLOOD - 3 * LANE_SHARE, 0],
            "alone it takes all"
        );
    }

    #[test]
    fn a_gossip_flood_gets_short_steps_without_pauses_while_another_space_is_written() {
        let mut state = State::default();
        let now = Instant::now();
        (0..FLOOD).for_each(|_| gossip(&mut state, FLOODED, now));
        write(&mut state, OTHER, now);
        assert_eq!(
            [0, 1].map(|steps| step(&mut state, now + steps * STEP)),
            [[LANE_SHARE, 1], [LANE_SHARE, 0]]
        );
    }

    #[test]
    fn a_closed_inbox_does_not_pause_floods() {
        let inbox = Inbox::default();
        let now = Instant::now();
        (0..FLOOD).for_each(|_| write(&mut inbox.state(), FLOODED, now));
        write(&mut inbox.state(), OTHER, now);
        step(&mut inbox.state(), now);
        inbox.close();
        assert_eq!(step(&mut inbox.state(), now + STEP), [LANE_SHARE, 0]);
    }

    #[test]
    fn a_flood_pauses_neither_for_another_flood_nor_for_its_own_space() {
        let mut state = State::default();
        let now = Instant::now();
        (0..FLOOD).for_each(|_| gossip(&mut state, FLOODED, now));
        write(&mut state, FLOODED, now);
        assert_eq!(step(&mut state, now), [FLOOD + 1, 0]);
        for space in [FLOODED, OTHER] {
            (0..FLOOD).for_each(|_| write(&mut state, space, now));
        }
        assert_eq!([1, 2].map(|steps| step(&mut state, now + steps * STEP)), [[LANE_SHARE; 2]; 2]);
    }

    #[test]
    fn a_full_inbox_refuses_and_takes_again_after_a_drain() {
        let inbox = Inbox::default();
        let mut waiting = Vec::new();
        let refused = loop {
            let (reply, replied) = oneshot::channel();
            match inbox.push_request(LocalRequest::Status, reply) {
                Ok(_) => waiting.push(replied),
                Err(refused) => break refused,
            }
        };
        assert_eq!(refused, RequestError::Busy);
        let depth = inbox.depth();
        let (inputs, closed) = inbox.take(10, Duration::ZERO);
        assert_eq!((inputs.len(), closed, inbox.depth()), (10, false, depth - 10));
        assert!(inbox.push_request(LocalRequest::Status, oneshot::channel().0).is_ok());
    }

    #[test]
    fn both_sides_are_taken_in_turns() {
        let inbox = Inbox::default();
        for _ in 0..10 {
            inbox.push_request(LocalRequest::Status, oneshot::channel().0).unwrap();
            inbox.push_unchecked(Input::Listening { addresses: Vec::new() });
        }
        let (inputs, _) = inbox.take(10, Duration::ZERO);
        let local = inputs.iter().filter(|input| matches!(input, Input::Local { .. })).count();
        assert_eq!((inputs.len(), local), (10, 5));
    }

    #[test]
    fn cancellation_is_queued_after_the_request_and_only_if_unanswered() {
        let inbox = Inbox::default();
        let space = Some(SpaceId([1; 32]));
        let push_request = || {
            let request = LocalRequest::Members { space: SpaceId([1; 32]) };
            inbox.push_request(request, oneshot::channel().0).unwrap()
        };
        let given_up = push_request();
        let answered = push_request();
        inbox.give_up(given_up, space);
        inbox.reply(vec![(answered, Ok(Reply::Done))]);
        inbox.give_up(answered, space);
        let (inputs, _) = inbox.take(10, Duration::ZERO);
        let last = inputs.last();
        assert_eq!(inputs.len(), 3);
        assert!(matches!(last, Some(Input::Cancelled { ticket, .. }) if *ticket == given_up), "{last:?}");
    }

    #[test]
    fn closing_the_inbox_wakes_waiters_and_rejects_requests() {
        let inbox = Inbox::default();
        let (reply, mut replied) = oneshot::channel();
        inbox.push_request(LocalRequest::Status, reply).unwrap();
        inbox.close();
        assert_eq!(
            inbox.push_request(LocalRequest::Status, oneshot::channel().0),
            Err(RequestError::Stopped)
        );
        assert!(inbox.take(10, Duration::from_secs(60)).1);
        inbox.fail_waiting();
        assert!(replied.try_recv().is_err());
    }

    #[test]
    fn a_refused_write_does_not_throttle_another_space() {
        let mut state = State::default();
        let now = Instant::now();
        (0..FLOOD).for_each(|_| write(&mut state, FLOODED, now));
        let ticket = submit(&mut state, OTHER, now);
        assert_eq!(step(&mut state, now), [LANE_SHARE, 1]);
        state.answered(ticket, &Err(Refusal::NotAllowed { action: "write" }), now);
        assert_eq!(step(&mut state, now + STEP), [FLOOD - LANE_SHARE, 0]);
    }

    #[test]
    fn a_replica_makes_progress_while_it_turns_or_waits_but_not_within_a_step() {
        let inbox = Inbox::default();
        inbox.record_turn();
        assert_eq!([inbox.replica_made_progress(), inbox.replica_made_progress()], [true, false]);
        std::thread::scope(|scope| {
            let replica = scope.spawn(|| inbox.take(1, Duration::from_secs(60)));
            while !inbox.replica_made_progress() {
                assert!(!replica.is_finished(), "waiting counts as progress");
                std::thread::yield_now();
            }
            inbox.push_unchecked(Input::Cancelled { ticket: RequestTicket(1), space: None });
        });
        assert!(!inbox.replica_made_progress());
    }
}
