//! Exponential backoff. Callers count their own failures and add their own jitter.

use std::time::Duration;

/// A delay that doubles from `first` up to `max`.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
}

impl Backoff {
    /// Sets the first and the longest delay.
    #[must_use]
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max }
    }

    /// The delay after this many doublings.
    #[must_use]
    pub fn delay(self, doublings: u32) -> Duration {
        self.first.saturating_mul(2_u32.saturating_pow(doublings)).min(self.max)
    }

    /// The delay that follows `previous`. Zero is followed by the first.
    #[must_use]
    pub fn after(self, previous: Duration) -> Duration {
        previous.saturating_mul(2).clamp(self.first, self.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_maximum() {
        let backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(9));
        assert_eq!(
            [0, 1, 2, 3, u32::MAX].map(|doublings| backoff.delay(doublings).as_secs()),
            [2, 4, 8, 9, 9]
        );
        let after = |seconds| backoff.after(Duration::from_secs(seconds)).as_secs();
        assert_eq!([0, 2, 8, u64::MAX].map(after), [2, 4, 9, 9]);
    }
}
