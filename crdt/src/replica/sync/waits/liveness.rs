//! Schedules a leaf's requests for member liveness while it waits for write confirmations.
//!
//! A *leaf* connects to hubs only and does not track which members are up, so it must ask a hub whom to wait for.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Waits;
use super::waiter::Waiter;
use crate::id::SpaceId;
use crate::replica::interface::input::Nodes;
use crate::time::Moment;

/// Delay of the first request in a wait for a number of members, which the hubs alone may satisfy.
const COUNT_DELAY: Duration = Duration::from_millis(500);
/// Bounds on the interval between requests, which is the time waited so far. It is shorter than the time for which an
/// answer keeps a member up.
const REPEAT: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));

pub(super) fn plan(waiter: &mut Waiter) {
    let delay = if matches!(waiter.nodes, Nodes::All) { Duration::ZERO } else { COUNT_DELAY };
    waiter.liveness_at = Some(waiter.began + delay);
    waiter.awaits_liveness = true;
}

impl Waits {
    pub(crate) fn set_leaf(&mut self) {
        self.is_leaf = true;
    }

    pub(crate) fn next_liveness_request(&self) -> Option<Moment> {
        self.waiters.iter().filter_map(|waiter| waiter.liveness_at).min()
    }

    /// Returns the spaces in which a request is due, each with the number of its wait's earlier requests.
    pub(crate) fn take_liveness_requests(&mut self, now: Moment) -> BTreeMap<SpaceId, usize> {
        let due = self.waiters.iter_mut().filter(|waiter| waiter.liveness_at.is_some_and(|at| at <= now));
        due.map(|waiter| {
            waiter.liveness_at = Some(now + now.since(waiter.began).clamp(REPEAT.0, REPEAT.1));
            waiter.liveness_requests += 1;
            (waiter.space, waiter.liveness_requests - 1)
        })
        .collect()
    }

    /// Records that the states of a space's members are current.
    pub(crate) fn on_liveness(&mut self, space: SpaceId) {
        let waiters = self.waiters.iter_mut().filter(|waiter| waiter.space == space);
        waiters.for_each(|waiter| waiter.awaits_liveness = false);
    }
}
