//! Detects a document cache that is too small for the working set.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Number of evicted documents rebuilt within [`SPAN`] at which the cache counts as too small. A few rebuilds are
/// normal when a long scan wraps around.
const AGAIN_MANY: u64 = 16;

/// The window for [`AGAIN_MANY`].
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
    pub(super) fn look(&self, again: u64) {
        self.look_at(again, Instant::now());
    }

    fn look_at(&self, again: u64, now: Instant) {
        let mut seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (since, before) = *seen.span.get_or_insert((now, 0));
        let many = again.saturating_sub(before) >= AGAIN_MANY;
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
        let look = |seconds, again| {
            shortage.look_at(again, start + Duration::from_secs(seconds));
            shortage.last().is_some()
        };
        for minute in 0..20 {
            assert!(!look(60 * minute, minute * (AGAIN_MANY - 1)), "a few in minute {minute}");
        }
        assert!(!look(1_150, 19 * (AGAIN_MANY - 1) + 1));
        assert!(look(1_151, 19 * (AGAIN_MANY - 1) + AGAIN_MANY));
    }
}
