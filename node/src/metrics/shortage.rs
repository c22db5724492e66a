//! Detects a document cache that is too small for the working set.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Number of evicted documents rebuilt within [`SPAN`] at which the cache counts as too small. A few rebuilds are
/// normal when a long scan wraps around.
const REBUILDS_THRESHOLD: u64 = 16;

/// The window for [`REBUILDS_THRESHOLD`].
const SPAN: Duration = Duration::from_secs(60);

/// The cache thrashing detector. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct Shortage(Arc<Mutex<Seen>>);

#[derive(Debug, Default)]
struct Seen {
    /// The start of the current window, and the rebuild total at that time.
    span: Option<(Instant, u64)>,
    last: Option<Instant>,
}

impl Shortage {
    /// Samples the total number of rebuilds.
    pub(super) fn sample(&self, again: u64) {
        self.sample_at(again, Instant::now());
    }

    fn sample_at(&self, again: u64, now: Instant) {
        let mut seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (since, before) = *seen.span.get_or_insert((now, 0));
        let many = again.saturating_sub(before) >= REBUILDS_THRESHOLD;
        if many {
            seen.last = Some(now);
        }
        if many || now.saturating_duration_since(since) >= SPAN {
            seen.span = Some((now, again));
        }
    }

    /// Time since the cache was last too small, if ever.
    pub(super) fn last(&self) -> Option<Duration> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).last.map(|at| at.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_too_small_where_many_are_built_again_within_a_minute_and_not_where_few_are() {
        let start = Instant::now();
        let shortage = Shortage::default();
        let sample = |seconds, again| {
            shortage.sample_at(again, start + Duration::from_secs(seconds));
            shortage.last().is_some()
        };
        for minute in 0..20 {
            assert!(!sample(60 * minute, minute * (REBUILDS_THRESHOLD - 1)), "a few in minute {minute}");
        }
        assert!(!sample(1_150, 19 * (REBUILDS_THRESHOLD - 1) + 1));
        assert!(sample(1_151, 19 * (REBUILDS_THRESHOLD - 1) + REBUILDS_THRESHOLD));
    }
}
