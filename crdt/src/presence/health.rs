//! Local health awareness: adaptive suspicion timeouts.
//!
//! A node that was recently paused or reported lost waits longer before marking others away, because when many peers
//! seem to fail, the observer is often at fault. This follows Lifeguard (Dadgar, Phillips and Currey, "Lifeguard:
//! SWIM-ing with Situational Awareness", 2017). A member that recently recovered from suspicion also gets a longer
//! timeout, so a flapping link causes few state changes.

use std::time::Duration;

use super::SUSPECT_FOR;
use crate::time::Moment;

/// Maximum local health penalty. Each step adds [`SUSPECT_FOR`] to the timeout for all members.
const UNWELL_MAX: u32 = 3;
/// Time without further trouble after which the health penalty drops by one step.
const RECOVERY: Duration = Duration::from_secs(30);
/// A timer that fires later than this indicates that the node was paused: suspended, stopped or starved of CPU.
const STANDSTILL: Duration = Duration::from_secs(1);
/// Maximum doublings of one member's suspicion timeout.
const DOUBTS_MAX: u32 = 2;
/// Time without a recovery after which a member's timeout returns to normal.
const DOUBTS_FORGOTTEN: Duration = Duration::from_secs(60);

/// This node's local health penalty.
#[derive(Debug, Default)]
pub(super) struct Health {
    unwell: u32,
    since: Moment,
}

impl Health {
    /// Raises the penalty by one step.
    pub(super) fn worsens(&mut self, now: Moment) {
        self.unwell = (self.steps(now) + 1).min(UNWELL_MAX);
        self.since = now;
    }

    /// Returns true if a timer is so late that this node must have been paused.
    pub(super) fn stood_still(now: Moment, due: Moment) -> bool {
        now.since(due) > STANDSTILL
    }

    /// The suspicion timeout for a member.
    pub(super) fn patience(&self, now: Moment, doubts: &Doubts) -> Duration {
        SUSPECT_FOR * (1 + self.steps(now)) * (1 << doubts.steps(now))
    }

    fn steps(&self, now: Moment) -> u32 {
        let recovered = now.since(self.since).as_secs() / RECOVERY.as_secs();
        self.unwell.saturating_sub(u32::try_from(recovered).unwrap_or(u32::MAX))
    }
}

/// The count of one member's recent recoveries from the suspect or away state.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Doubts {
    cleared: u32,
    last: Moment,
}

impl Doubts {
    /// Records a recovery.
    pub(super) fn clear(&mut self, now: Moment) {
        self.cleared = (self.steps(now) + 1).min(DOUBTS_MAX);
        self.last = now;
    }

    fn steps(&self, now: Moment) -> u32 {
        if now.since(self.last) < DOUBTS_FORGOTTEN { self.cleared } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Moment {
        Moment(1_000_000 * (1_000 + seconds))
    }

    #[test]
    fn patience_grows_with_trouble_is_bounded_and_comes_back() {
        let (mut health, mut doubts) = (Health::default(), Doubts::default());
        assert_eq!(health.patience(at(0), &doubts), SUSPECT_FOR);
        for _ in 0..10 {
            health.worsens(at(0));
        }
        assert_eq!(health.patience(at(0), &doubts), 4 * SUSPECT_FOR);
        assert_eq!(health.patience(at(31), &doubts), 3 * SUSPECT_FOR);
        assert_eq!(health.patience(at(91), &doubts), SUSPECT_FOR);
        for (times, factor) in [(1, 2), (1, 4), (5, 4)] {
            (0..times).for_each(|_| doubts.clear(at(100)));
            assert_eq!(health.patience(at(100), &doubts), factor * SUSPECT_FOR);
        }
        assert_eq!(health.patience(at(161), &doubts), SUSPECT_FOR);
    }
}
