//! The redial schedule of one peer or seed: capped exponential backoff with jitter and no limit on attempts.
//!
//! A stranded node has a second, faster schedule.

use std::time::Duration;

use rand_chacha::ChaCha8Rng;

use crate::base::backoff::Backoff;
use crate::base::jitter::between;
use crate::base::planted::is_planted;
use crate::base::time::Moment;

/// Delay after the first failure, about as long as a peer takes to restart.
pub const RETRY_FIRST: Duration = Duration::from_millis(250);
/// Maximum delay, so that a healed partition is detected within a minute. A peer that is gone permanently costs one
/// attempt every 30 to 60 seconds.
pub const RETRY_MAX: Duration = Duration::from_secs(60);
/// Maximum delay while this node is stranded, for targets that are likely to work and have failed only briefly.
pub(super) const RETRY_STRANDED_MAX: Duration = Duration::from_secs(3);
/// That delay grows to the time for which the target has failed, divided by this. It reaches [`RETRY_MAX`] in 100 minutes.
const STRANDED_DELAY_DIVISOR: u32 = 100;
/// Minimum interval between backoff resets triggered by peers, so that a peer that announces a new address in every
/// heartbeat cannot cause constant dialling.
const RESET_SPACING_MIN: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Retry {
    failures: u32,
    due: Moment,
    /// Time of the last backoff reset.
    last_reset: Option<Moment>,
    /// Time of the next attempt for a stranded node; absent unless the last attempt failed.
    stranded_due: Option<Moment>,
    /// Time of the first of the counted failures.
    failing_since: Moment,
}

impl Retry {
    pub(super) fn due(&self) -> Moment {
        self.due
    }

    pub(super) fn due_when_stranded(&self) -> Moment {
        self.stranded_due.unwrap_or(self.due)
    }

    pub(super) fn failures(&self) -> u32 {
        self.failures
    }

    /// Records a failure and doubles the delay. Jitter subtracts up to half, so that peers that disconnected together
    /// do not redial in lockstep.
    pub(super) fn fail(&mut self, now: Moment, rng: &mut ChaCha8Rng) {
        let delay = Backoff::new(RETRY_FIRST, RETRY_MAX).delay(self.failures);
        if self.failures == 0 {
            self.failing_since = now;
        }
        self.failures = self.failures.saturating_add(1);
        let jittered = between(rng, delay / 2, delay);
        self.due = now + jittered;
        // The same jittered delay, scaled down to the limit for a stranded node.
        let limit = RETRY_STRANDED_MAX.max(now.since(self.failing_since) / STRANDED_DELAY_DIVISOR);
        self.stranded_due = Some(now + jittered.mul_f64(limit.div_duration_f64(delay).min(1.0)));
        if is_planted("never-retry-seed") {
            self.due = Moment(u64::MAX);
            self.stranded_due = None;
        }
    }

    /// Records a lost connection. A `stable` one resets the failure count first.
    pub(super) fn on_connection_lost(&mut self, now: Moment, rng: &mut ChaCha8Rng, stable: bool) {
        if stable {
            self.failures = 0;
        }
        self.fail(now, rng);
    }

    /// Postpones the next attempt by `pause` and clears the failure count.
    pub(super) fn pause_for(&mut self, now: Moment, pause: Duration) {
        self.failures = 0;
        self.due = now + pause;
        self.stranded_due = None;
    }

    /// Ends a pause, but not a backoff.
    pub(super) fn end_pause(&mut self, now: Moment) {
        if self.failures == 0 {
            self.due = self.due.min(now);
        }
    }

    /// Resets the backoff and schedules an attempt within `spread`, unless it was reset recently.
    pub(super) fn reset_soon(&mut self, now: Moment, rng: &mut ChaCha8Rng, spread: Duration) {
        let too_soon = self.last_reset.is_some_and(|last| now.since(last) < RESET_SPACING_MIN);
        if !too_soon {
            let due = now + between(rng, Duration::ZERO, spread);
            *self = Self { due: due.min(self.due.max(now)), last_reset: Some(now), ..Self::default() };
        }
    }

    /// Resets the backoff unconditionally and makes an attempt due immediately.
    pub(super) fn reset_now(&mut self, now: Moment) {
        *self = Self { due: now, last_reset: Some(now), ..Self::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand_chacha::rand_core::SeedableRng;

    #[test]
    fn delays_double_from_the_first_to_the_cap_and_stay_there() {
        let mut rng = ChaCha8Rng::from_seed([1; 32]);
        let mut retry = Retry::default();
        let mut expected = RETRY_FIRST;
        for attempt in 0..2_000_u32 {
            let now = Moment(u64::from(attempt) * 1_000_000_000);
            retry.fail(now, &mut rng);
            let delay = retry.due().since(now);
            assert!(delay >= expected / 2 && delay <= expected, "{attempt}: {delay:?}");
            expected = (expected * 2).min(RETRY_MAX);
        }
        retry.on_connection_lost(Moment(5), &mut rng, false);
        assert!(retry.due().since(Moment(5)) >= RETRY_MAX / 2);
        retry.on_connection_lost(Moment(5), &mut rng, true);
        assert!(retry.due().since(Moment(5)) <= RETRY_FIRST);
    }

    #[test]
    fn a_stranded_node_redials_more_slowly_as_an_outage_lasts() {
        let mut retry = Retry::default();
        let mut rng = ChaCha8Rng::from_seed([1; 32]);
        (0..10).for_each(|_| retry.fail(Moment(0), &mut rng));
        for (minutes, longest) in [(1, 3), (5, 3), (50, 30), (100, 60), (10_000, 60)] {
            let now = Moment(0) + Duration::from_secs(minutes * 60);
            let longest = Duration::from_secs(longest);
            retry.fail(now, &mut rng);
            assert!((longest / 2..=longest).contains(&retry.due_when_stranded().since(now)), "{minutes}");
        }
    }

    #[test]
    fn backoff_resets_are_rate_limited() {
        let mut rng = ChaCha8Rng::from_seed([1; 32]);
        let mut retry = Retry::default();
        let start = Moment(1_000_000_000);
        (0..20).for_each(|_| retry.fail(start, &mut rng));
        retry.reset_soon(start, &mut rng, Duration::from_secs(1));
        assert!(retry.due() <= start + Duration::from_secs(1));
        (0..20).for_each(|_| retry.fail(start, &mut rng));
        let due = retry.due();
        retry.reset_soon(start + Duration::from_secs(9), &mut rng, Duration::ZERO);
        assert_eq!(retry.due(), due);
        retry.reset_soon(start + Duration::from_secs(10), &mut rng, Duration::ZERO);
        assert_eq!(retry.due(), start + Duration::from_secs(10));
    }
}
