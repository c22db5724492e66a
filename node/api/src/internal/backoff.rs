//! Exponential backoff with jitter.
//!
//! The delay doubles with each failure up to a maximum. Jitter reduces it by up to half, so clients that failed
//! together do not retry together.

use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::time::Duration;

use tokio::time::{Instant, sleep};

/// Backoff between attempts to reach the node.
pub const RECONNECT: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));

/// The bounds of the delay between attempts.
#[derive(Debug, Clone, Copy)]
pub struct Backoff {
    first: Duration,
    max: Duration,
}

impl Backoff {
    /// Sets the upper bounds of the first delay and of any delay.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max }
    }

    /// The upper bound of the first delay.
    pub fn first(self) -> Duration {
        self.first
    }

    /// Returns the delay after `failures` consecutive failures, jittered by `random`.
    pub fn pause(self, failures: u32, random: u64) -> Duration {
        let whole = self.first.saturating_mul(2_u32.saturating_pow(failures.saturating_sub(1))).min(self.max);
        let half = whole / 2;
        let nanos = u64::try_from((whole - half).as_nanos()).unwrap_or(u64::MAX);
        half + Duration::from_nanos(random % nanos.max(1))
    }
}

/// The backoff between the attempts of one call.
pub struct Retries {
    began: Instant,
    timeout: Duration,
    failures: u32,
}

impl Retries {
    /// With [`Duration::MAX`], the attempts never end.
    pub fn new(timeout: Duration) -> Self {
        Self { began: Instant::now(), timeout, failures: 0 }
    }

    pub fn has_time(&self) -> bool {
        self.began.elapsed() < self.timeout
    }

    /// Returns true before the first pause.
    pub fn is_first(&self) -> bool {
        self.failures == 0
    }

    /// Waits for the next attempt, but not beyond the timeout.
    pub async fn pause(&mut self) {
        self.failures = self.failures.saturating_add(1);
        let left = self.timeout.saturating_sub(self.began.elapsed());
        sleep(RECONNECT.pause(self.failures, random()).min(left)).await;
    }
}

/// Returns a random number for jitter and unique names. It is not fit for secrets.
pub fn random() -> u64 {
    RandomState::new().build_hasher().finish()
}

#[cfg(test)]
mod tests {
    use super::{Backoff, random};
    use std::time::Duration;

    const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(30));

    #[test]
    fn pauses_double_up_to_the_bound_and_keep_within_their_half() {
        for (failures, whole) in [(1, 200), (2, 400), (3, 800), (8, 25_600), (9, 30_000), (u32::MAX, 30_000)]
        {
            let whole = Duration::from_millis(whole);
            for random in [0, 1, u64::MAX / 3, u64::MAX, random()] {
                let pause = BACKOFF.pause(failures, random);
                assert!(pause >= whole / 2 && pause <= whole, "{failures} {random}: {pause:?}");
            }
        }
    }

    #[test]
    fn pauses_differ() {
        let pauses: std::collections::BTreeSet<_> = (0..16).map(|_| BACKOFF.pause(5, random())).collect();
        assert!(pauses.len() > 8, "{pauses:?}");
    }
}
