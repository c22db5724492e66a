//! Local health awareness: adaptive suspicion timeouts.
//!
//! A node that was recently paused or reported lost waits longer before marking others away, because when many peers
//! seem to fail, the observer is often at fault. This follows Lifeguard (Dadgar, Phillips and Currey, "Lifeguard:
//! SWIM-ing with Situational Awareness", 2017). A member that recently recovered from suspicion also gets a longer
//! timeout, so a flapping link causes few state changes.

use std::time::Duration;

use super::SUSPICION_TIMEOUT;
use crate::base::time::Moment;

/// Maximum local health penalty. Each step adds [`SUSPICION_TIMEOUT`] to the timeout for all members.
const PENALTY_MAX: u32 = 3;
/// Time without further trouble after which the health penalty drops by one step.
const PENALTY_DECAY: Duration = Duration::from_secs(30);
/// A timer that fires later than this indicates that the node was paused: suspended, stopped or starved of CPU.
const PAUSE_THRESHOLD: Duration = Duration::from_secs(1);
/// Maximum doublings of one member's suspicion timeout.
const RECOVERIES_MAX: u32 = 2;
/// Time without a recovery after which a member's timeout returns to normal.
const RECOVERIES_TTL: Duration = Duration::from_secs(60);

/// This node's local health penalty.
#[derive(Debug, Default)]
pub(super) struct Health {
    penalty: u32,
    since: Moment,
}

impl Health {
    /// Raises the penalty by one step.
    pub(super) fn penalise(&mut self, now: Moment) {
        self.penalty = (self.steps(now) + 1).min(PENALTY_MAX);
        self.since = now;
    }

    /// Returns true if a timer is so late that this node must have been paused.
    pub(super) fn was_paused(now: Moment, due: Moment) -> bool {
        now.since(due) > PAUSE_THRESHOLD
    }

    /// The suspicion timeout for a member.
    pub(super) fn suspicion_timeout(&self, now: Moment, recoveries: &Recoveries) -> Duration {
        SUSPICION_TIMEOUT * (1 + self.steps(now)) * (1 << recoveries.steps(now))
    }

    fn steps(&self, now: Moment) -> u32 {
        let recovered = now.since(self.since).as_secs() / PENALTY_DECAY.as_secs();
        self.penalty.saturating_sub(u32::try_from(recovered).unwrap_or(u32::MAX))
    }
}

/// The count of one member's recent recoveries from the suspect or away state.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Recoveries {
    count: u32,
    last: Moment,
}

impl Recoveries {
    /// Records a recovery.
    pub(super) fn record(&mut self, now: Moment) {
        self.count = (self.steps(now) + 1).min(RECOVERIES_MAX);
        self.last = now;
    }

    fn steps(&self, now: Moment) -> u32 {
        if now.since(self.last) < RECOVERIES_TTL { self.count } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Moment {
        Moment(1_000_000 * (1_000 + seconds))
    }

    #[test]
    fn the_suspicion_timeout_grows_to_a_bound_and_recovers() {
        let mut health = Health::default();
        let mut recoveries = Recoveries::default();
        assert_eq!(health.suspicion_timeout(at(0), &recoveries), SUSPICION_TIMEOUT);
        for _ in 0..10 {
            health.penalise(at(0));
        }
        assert_eq!(health.suspicion_timeout(at(0), &recoveries), 4 * SUSPICION_TIMEOUT);
        assert_eq!(health.suspicion_timeout(at(31), &recoveries), 3 * SUSPICION_TIMEOUT);
        assert_eq!(health.suspicion_timeout(at(91), &recoveries), SUSPICION_TIMEOUT);
        for (times, factor) in [(1, 2), (1, 4), (5, 4)] {
            (0..times).for_each(|_| recoveries.record(at(100)));
            assert_eq!(health.suspicion_timeout(at(100), &recoveries), factor * SUSPICION_TIMEOUT);
        }
        assert_eq!(health.suspicion_timeout(at(161), &recoveries), SUSPICION_TIMEOUT);
    }
}
