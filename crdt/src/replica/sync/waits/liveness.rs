//! Schedules a leaf's requests for member liveness while it waits for write confirmations.
//!
//! A leaf does not track which members are up, so it must ask a hub whom to wait for.

use std::time::Duration;

use super::evidence::Reach;
use crate::base::time::Moment;

/// Delay of the first request in a wait that the hubs alone may satisfy.
const COUNT_DELAY: Duration = Duration::from_millis(500);
/// Bounds on the interval between requests, which is the time waited so far. It is shorter than the time for which an
/// answer keeps a member up.
const REPEAT: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));

/// The requests of one wait.
pub(super) struct Liveness {
    began: Moment,
    due: Moment,
    requests: usize,
    is_known: bool,
}

impl Liveness {
    pub(super) fn new(began: Moment, reach: Reach) -> Self {
        let delay = if reach == Reach::Fleet { Duration::ZERO } else { COUNT_DELAY };
        Self { began, due: began + delay, requests: 0, is_known: false }
    }

    pub(super) fn due(&self) -> Moment {
        self.due
    }

    /// If a request is due, returns the number of earlier ones.
    pub(super) fn take_request(&mut self, now: Moment) -> Option<usize> {
        (self.due <= now).then(|| {
            self.due = now + now.since(self.began).clamp(REPEAT.0, REPEAT.1);
            self.requests += 1;
            self.requests - 1
        })
    }

    pub(super) fn on_answer(&mut self) {
        self.is_known = true;
    }

    pub(super) fn is_known(&self) -> bool {
        self.is_known
    }
}
