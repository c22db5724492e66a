//! The fair queue in the replica's inbox: one lane per space, served round-robin so that no space starves another.
//!
//! - Each lane is FIFO. It is *flooded* from when it holds more than [`LANE_SHARE`] inputs until it is empty again.
//! - Inputs without a space (connection events, peers' responses, node-level requests) go first in each step, up to
//!   [`SPACELESS_BYTES_MAX`].
//! - While several spaces have queued or recent inputs, a step takes at most [`LANE_SHARE`] inputs from each, so that a
//!   flood in one space does not lengthen the steps of another.
//! - The last eighth of the capacity is reserved for spaces with short queues.
//! - A flood that [`Precedence`] throttles also gets at most [`LANE_SHARE`] inputs per step, and none during a pause.

use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

use starling_crdt::base::id::SpaceId;
use starling_crdt::base::limits::{INBOX_BYTES_MAX, INBOX_INPUTS_MAX};
use starling_crdt::protocol::gossip::ValidatedFrame;
use starling_crdt::replica::{Input, LocalRequest};

use super::precedence::{ACTIVE_PERIOD, Precedence, Throttle};

/// Maximum inputs per space in a step while other spaces are active. Such a step takes about as long as two or three
/// single writes, and a flood still benefits from group commit.
pub(super) const LANE_SHARE: usize = 16;
/// Maximum bytes of inputs without a space in one step, excluding the last input. This admits one large sync response.
/// Each holds up to a thousand documents, and several queue up after a partition heals.
const SPACELESS_BYTES_MAX: usize = 64 * 1024;
/// Capacity reserved for spaces with short queues.
const RESERVED_INPUTS: usize = INBOX_INPUTS_MAX / 8;
const RESERVED_BYTES: usize = INBOX_BYTES_MAX / 8;
/// Thresholds for a short queue.
const SHORT_LANE_INPUTS: usize = 64;
const SHORT_LANE_BYTES: usize = 1024 * 1024;

/// The number of inputs that one counts as: one for each delta of a gossip message, or write of a transaction.
pub(super) fn weight(input: &Input) -> usize {
    match input {
        Input::Gossip { frame: ValidatedFrame::Deltas(deltas, _), .. } => deltas.len().max(1),
        Input::Local { request: LocalRequest::Write(request), .. } => request.writes.len().max(1),
        _ => 1,
    }
}

#[derive(Default)]
struct Lane {
    waiting: VecDeque<(Input, usize)>,
    inputs: usize,
    bytes: usize,
    /// Set if more than `LANE_SHARE` inputs have been queued at once since the lane was last empty.
    is_flooded: bool,
}

/// The per-space queues.
#[derive(Default)]
pub(super) struct Lanes {
    /// Holds only non-empty lanes.
    lanes: BTreeMap<Option<SpaceId>, Lane>,
    inputs: usize,
    bytes: usize,
    /// The space served last.
    last_served: Option<SpaceId>,
    /// The time of each space's last input.
    active: BTreeMap<SpaceId, Instant>,
}

impl Lanes {
    /// Number of queued inputs.
    pub(super) fn len(&self) -> usize {
        self.inputs
    }

    pub(super) fn is_empty(&self) -> bool {
        self.inputs == 0
    }

    /// Returns true if an input of `bytes` fits.
    pub(super) fn has_capacity(&self, space: Option<SpaceId>, bytes: usize) -> bool {
        let fits = |inputs: usize, all: usize| self.inputs < inputs && self.bytes + bytes <= all;
        let is_short_lane = self
            .lanes
            .get(&space)
            .is_none_or(|lane| lane.inputs < SHORT_LANE_INPUTS && lane.bytes + bytes <= SHORT_LANE_BYTES);
        if is_short_lane {
            fits(INBOX_INPUTS_MAX, INBOX_BYTES_MAX)
        } else {
            fits(INBOX_INPUTS_MAX - RESERVED_INPUTS, INBOX_BYTES_MAX - RESERVED_BYTES)
        }
    }

    /// Queues an input without a capacity check.
    pub(super) fn push(&mut self, space: Option<SpaceId>, input: Input, bytes: usize, now: Instant) {
        let lane = self.lanes.entry(space).or_default();
        lane.inputs += weight(&input);
        self.inputs += weight(&input);
        lane.waiting.push_back((input, bytes));
        lane.bytes += bytes;
        lane.is_flooded |= lane.inputs > LANE_SHARE;
        self.bytes += bytes;
        if let Some(space) = space {
            self.active.insert(space, now);
        }
    }

    /// Returns true if the space's lane exceeded its share and has not drained since.
    pub(super) fn is_flooded(&self, space: SpaceId) -> bool {
        self.lanes.get(&Some(space)).is_some_and(|lane| lane.is_flooded)
    }

    /// Stops counting a space as active, unless it has queued inputs. It then no longer limits other spaces' steps.
    pub(super) fn deactivate(&mut self, space: SpaceId) {
        if !self.lanes.contains_key(&Some(space)) {
            self.active.remove(&space);
        }
    }

    /// Begins a step at `now`.
    pub(super) fn round(&mut self, now: Instant, throttle: Throttle) -> Round {
        self.active.retain(|space, last| {
            now.saturating_duration_since(*last) < ACTIVE_PERIOD || self.lanes.contains_key(&Some(*space))
        });
        let share = if self.active.len() > 1 { LANE_SHARE } else { usize::MAX };
        Round { now, throttle, share, taken: BTreeMap::new(), spaceless: 0 }
    }

    /// Pops the next input and its size. Returns `None` if every lane is empty or has used its share.
    ///
    /// The lane without a space is tried first, then the lanes after the one served last, wrapping around.
    pub(super) fn pop(&mut self, round: &mut Round, precedence: &mut Precedence) -> Option<(Input, usize)> {
        let is_throttled = |space| self.is_flooded(space) && precedence.throttles(space);
        let may_pause = round.throttle == Throttle::Pauses;
        let throttled_share = if may_pause && precedence.pause_ends().is_some() { 0 } else { LANE_SHARE };
        let share = |space| if is_throttled(space) { throttled_share } else { round.share };
        let has_share_left = |space: &Option<SpaceId>| match space {
            Some(space) => round.taken.get(space).copied().unwrap_or(0) < share(*space),
            None => round.spaceless < SPACELESS_BYTES_MAX,
        };
        let spaceless = self.lanes.get_key_value(&None).into_iter();
        let after =
            self.lanes.range((std::ops::Bound::Excluded(self.last_served), std::ops::Bound::Unbounded));
        let mut in_turn = spaceless.chain(after).chain(self.lanes.iter()).map(|(space, _)| *space);
        let space = in_turn.find(has_share_left)?;
        if may_pause && space.is_some_and(is_throttled) {
            precedence.record_flood_step(round.now);
        }
        let lane = self.lanes.get_mut(&space)?;
        let (input, bytes) = lane.waiting.pop_front()?;
        lane.inputs -= weight(&input);
        lane.bytes -= bytes;
        if lane.waiting.is_empty() {
            self.lanes.remove(&space);
        }
        self.inputs -= weight(&input);
        self.bytes -= bytes;
        match space {
            Some(space) => {
                self.last_served = Some(space);
                *round.taken.entry(space).or_default() += weight(&input);
            }
            None => round.spaceless += bytes,
        }
        Some((input, bytes))
    }
}

/// Accounting for one step.
pub(super) struct Round {
    now: Instant,
    throttle: Throttle,
    share: usize,
    taken: BTreeMap<SpaceId, usize>,
    /// Bytes taken of inputs without a space.
    spaceless: usize,
}

#[cfg(test)]
mod tests {
    use starling_crdt::base::id::AuthorKey;
    use starling_crdt::protocol::gossip::{Refused, ValidatedDelta};
    use starling_crdt::replica::MessageToken;
    use starling_crdt::replica::{Input, LocalRequest, RequestTicket};

    use super::*;

    const FLOODED: Option<SpaceId> = Some(SpaceId([1; 32]));
    const QUIET: Option<SpaceId> = Some(SpaceId([2; 32]));

    fn push(lanes: &mut Lanes, space: Option<SpaceId>, number: u64, now: Instant) -> bool {
        let accepted = lanes.has_capacity(space, 256);
        if accepted {
            let input = Input::Local { ticket: RequestTicket(number), request: LocalRequest::Status };
            lanes.push(space, input, 256, now);
        }
        accepted
    }

    fn step(lanes: &mut Lanes, most: usize, now: Instant) -> Vec<u64> {
        let mut round = lanes.round(now, Throttle::Pauses);
        let mut numbers = Vec::new();
        while numbers.len() < most
            && let Some((Input::Local { ticket, .. }, _)) = lanes.pop(&mut round, &mut Precedence::default())
        {
            numbers.push(ticket.0);
        }
        numbers
    }

    #[test]
    fn a_flood_in_one_space_neither_shuts_out_another_nor_makes_its_step_long() {
        let mut lanes = Lanes::default();
        let now = Instant::now();
        let flood = (0..INBOX_INPUTS_MAX as u64).take_while(|n| push(&mut lanes, FLOODED, *n, now)).count();
        assert_eq!(flood, INBOX_INPUTS_MAX - RESERVED_INPUTS);
        let quiet = 1_000_000;
        assert!(push(&mut lanes, QUIET, quiet, now), "its room is kept");
        let taken = step(&mut lanes, 1_024, now);
        assert!(taken.iter().position(|number| *number == quiet).is_some_and(|at| at < 2), "{taken:?}");
        assert_eq!(taken.len(), LANE_SHARE + 1);
        let flooded: Vec<u64> = taken.into_iter().filter(|number| *number != quiet).collect();
        assert_eq!(flooded, (0..LANE_SHARE as u64).collect::<Vec<_>>(), "in order");
        // The next step is short too, because the quiet space is still active.
        assert_eq!(step(&mut lanes, 1_024, now + ACTIVE_PERIOD / 2).len(), LANE_SHARE);
        assert_eq!(step(&mut lanes, 1_024, now + ACTIVE_PERIOD * 2).len(), 1_024, "alone it takes all");
    }

    #[test]
    fn many_spaces_share_a_step_and_none_waits_for_long() {
        let mut lanes = Lanes::default();
        let now = Instant::now();
        for space in 0..90 {
            for number in 0..40 {
                assert!(push(&mut lanes, Some(SpaceId([space; 32])), u64::from(space) * 100 + number, now));
            }
        }
        let mut waited = BTreeMap::new();
        for turn in 0.. {
            let taken = step(&mut lanes, 100, now);
            if taken.is_empty() {
                break;
            }
            for number in taken {
                waited.entry(number / 100).or_insert(turn);
            }
        }
        assert_eq!(waited.len(), 90);
        assert!(waited.values().all(|first| *first == 0), "{waited:?}");
        assert!(lanes.is_empty() && lanes.bytes == 0 && lanes.lanes.is_empty());
    }

    #[test]
    fn combined_floods_stay_within_capacity() {
        let mut lanes = Lanes::default();
        let now = Instant::now();
        for number in 0..20 * INBOX_INPUTS_MAX as u64 {
            push(&mut lanes, Some(SpaceId([(number % 90) as u8; 32])), number, now);
        }
        assert!(lanes.len() <= INBOX_INPUTS_MAX);
        assert!(!lanes.has_capacity(FLOODED, INBOX_BYTES_MAX));
    }

    #[test]
    fn inputs_without_a_space_come_first() {
        let mut lanes = Lanes::default();
        let now = Instant::now();
        push(&mut lanes, FLOODED, 1, now);
        push(&mut lanes, None, 2, now);
        push(&mut lanes, None, 3, now);
        assert_eq!(step(&mut lanes, 10, now), [2, 3, 1]);
    }

    #[test]
    fn of_several_large_answers_a_step_takes_one() {
        let mut lanes = Lanes::default();
        let now = Instant::now();
        for (number, bytes) in [(1, 0), (2, 500_000), (3, 500_000), (4, 0), (5, 500_000)] {
            let input = Input::Local { ticket: RequestTicket(number), request: LocalRequest::Status };
            lanes.push(None, input, bytes, now);
        }
        push(&mut lanes, QUIET, 6, now);
        assert_eq!(step(&mut lanes, 10, now), [1, 2, 6]);
        assert_eq!(step(&mut lanes, 10, now), [3], "what comes later waits behind it");
        assert_eq!(step(&mut lanes, 10, now), [4, 5]);
        assert!(lanes.is_empty());
    }

    #[test]
    fn each_delta_of_a_message_counts_as_an_input() {
        let space = Some(SpaceId([1; 32]));
        let now = Instant::now();
        let mut lanes = Lanes::default();
        for _ in 0..2 {
            let message =
                ValidatedFrame::Deltas(vec![ValidatedDelta::Refused(Refused::Crash); LANE_SHARE], None);
            let from = AuthorKey([1; 32]);
            let token = MessageToken(1);
            lanes.push(space, Input::gossip(from, token, (space, message)), 0, now);
        }
        assert_eq!((lanes.len(), lanes.is_flooded(SpaceId([1; 32]))), (2 * LANE_SHARE, true));
        lanes.pop(
            &mut Round {
                now,
                throttle: Throttle::ShortSteps,
                share: 1,
                taken: BTreeMap::new(),
                spaceless: 0,
            },
            &mut Precedence::default(),
        );
        assert_eq!(lanes.len(), LANE_SHARE);
    }
}
