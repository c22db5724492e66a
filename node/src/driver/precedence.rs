//! Throttles bulk load in one space, to keep write latency low in the others.
//!
//! An *occasional writer* is a local client that has written to a space within the last second without flooding it (see
//! `lanes`).
//!
//! Round-robin alone does not protect such a client's latency. While a flood keeps the replica, disk and CPUs busy,
//! each write waits for the current step, and sometimes for background work that the flood caused. So while there is an
//! occasional writer, floods in other spaces get short steps, and floods from clients also pause after each step. For
//! example, a 2 ms step of a bulk import is followed by a 6 ms pause. Without an occasional writer, no flood pauses.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use starling_crdt::base::id::SpaceId;

/// Time for which a space counts as active after its last input.
pub(super) const ACTIVE_PERIOD: Duration = Duration::from_secs(1);
/// Ratio of a flood's pause to its step time. A larger value lowers the flood's throughput; a smaller one delays more
/// writes.
const PAUSE_PER_STEP: u32 = 3;
/// Maximum pause, so that one disk stall does not cause a long pause as well.
pub(super) const PAUSE_MAX: Duration = Duration::from_millis(10);

/// The method of throttling a flood.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Throttle {
    /// Short steps only. Used for peers: they do not slow down, and their heartbeats and requests queue behind their
    /// deltas.
    ShortSteps,
    /// Short steps with a pause after each. Used for clients, which wait for their responses.
    Pauses,
}

/// Tracks occasional writers and the pauses of floods.
#[derive(Default)]
pub(super) struct Precedence {
    /// Spaces with occasional writers, and the time of the last write.
    prioritised: BTreeMap<SpaceId, Instant>,
    /// Start of the current step, if it serves a flood that must pause afterwards.
    flood_step_start: Option<Instant>,
    pause_ends: Option<Instant>,
}

impl Precedence {
    /// Records a write to a space that is not flooded.
    pub(super) fn record_write(&mut self, space: SpaceId, now: Instant) {
        self.prioritised.insert(space, now);
    }

    /// Revokes the priority of a space that clients are flooding.
    pub(super) fn revoke_priority(&mut self, space: SpaceId) {
        self.prioritised.remove(&space);
    }

    /// Runs between two steps. Expires priorities, starts a pause if the last step served a flood that must pause, and
    /// ends a pause that has elapsed.
    pub(super) fn advance(&mut self, now: Instant) {
        self.prioritised.retain(|_, last| now.saturating_duration_since(*last) < ACTIVE_PERIOD);
        if let Some(began) = self.flood_step_start.take() {
            self.pause_ends =
                Some(now + (now.saturating_duration_since(began) * PAUSE_PER_STEP).min(PAUSE_MAX));
        }
        self.pause_ends.take_if(|end| *end <= now);
    }

    /// Returns true if another space has priority over a flood in `space`.
    pub(super) fn throttles(&self, space: SpaceId) -> bool {
        self.prioritised.keys().any(|prioritised| *prioritised != space)
    }

    /// Records that the step starting at `now` serves a flood that must pause afterwards.
    pub(super) fn record_flood_step(&mut self, now: Instant) {
        self.flood_step_start = Some(now);
    }

    /// The end of the current pause, if any.
    pub(super) fn pause_ends(&self) -> Option<Instant> {
        self.pause_ends
    }
}
