//! A client that writes now and then goes before a flood in another space.
//!
//! Turns alone do not protect it: while a flood keeps replica, disk and cores busy, each of its writes waits for a step
//! under way, and now and then for all that the flood set going. So while there is such a client, floods of other
//! spaces have short steps, and those of clients rest after each. Without one nothing is held back.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use starling_crdt::id::SpaceId;

/// For how long after its last input a space counts as one that others must leave room for.
pub(super) const ACTIVE: Duration = Duration::from_secs(1);
/// How many times as long as its step a flood rests. Larger, and it gets less done; smaller, and more writes meet it.
const REST_PER_STEP: u32 = 3;
/// Longest rest. A disk that hung for once is no reason to wait as long again.
pub(super) const REST_MAX: Duration = Duration::from_millis(10);

/// How a flood is held back.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Restraint {
    /// By short steps alone. For peers: they do not slow down, and their beacons and questions wait behind their deltas.
    ShortSteps,
    /// By a rest after each as well. For clients, who wait for their answers.
    Rests,
}

/// See the module.
#[derive(Default)]
pub(super) struct Precedence {
    /// Spaces that clients write without flooding them, and when they last did.
    quiet: BTreeMap<SpaceId, Instant>,
    /// When the step under way began, if it serves a flood that is to rest.
    flood_step: Option<Instant>,
    rest_ends: Option<Instant>,
}

impl Precedence {
    /// A client wrote, and little else of its space waits.
    pub(super) fn wrote(&mut self, space: SpaceId, now: Instant) {
        self.quiet.insert(space, now);
    }

    /// Clients flood the space, so it goes before nobody.
    pub(super) fn flooded(&mut self, space: SpaceId) {
        self.quiet.remove(&space);
    }

    /// The replica is between two steps at `now`.
    pub(super) fn advance(&mut self, now: Instant) {
        self.quiet.retain(|_, last| now.saturating_duration_since(*last) < ACTIVE);
        if let Some(began) = self.flood_step.take() {
            self.rest_ends = Some(now + (now.saturating_duration_since(began) * REST_PER_STEP).min(REST_MAX));
        }
        self.rest_ends.take_if(|end| *end <= now);
    }

    /// Whether a flood of this space is in the way of another.
    pub(super) fn holds_back(&self, space: SpaceId) -> bool {
        self.quiet.keys().any(|quiet| *quiet != space)
    }

    /// The step that begins at `now` serves a flood that is to rest.
    pub(super) fn serves_flood(&mut self, now: Instant) {
        self.flood_step = Some(now);
    }

    /// Until when such floods rest, if they do.
    pub(super) fn rest_ends(&self) -> Option<Instant> {
        self.rest_ends
    }
}
