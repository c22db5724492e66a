//! Detects a document cache that is too small for the working set.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use starling_crdt::base::locks::lock;

/// Number of evicted documents rebuilt within [`WINDOW`] at which the cache counts as too small. A few rebuilds are
/// normal when a long scan wraps around.
const REBUILDS_THRESHOLD: u64 = 16;

/// The window for [`REBUILDS_THRESHOLD`].
const WINDOW: Duration = Duration::from_secs(60);

/// The cache thrashing detector. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct ThrashDetector(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// The start of the current window, and the rebuild total at that time.
    window: Option<(Instant, u64)>,
    last: Option<Instant>,
}

impl ThrashDetector {
    /// Samples the total number of rebuilds.
    pub(super) fn sample(&self, rebuilds_total: u64) {
        self.sample_at(rebuilds_total, Instant::now());
    }

    fn sample_at(&self, rebuilds_total: u64, now: Instant) {
        let mut state = lock(&self.0);
        let (since, before) = *state.window.get_or_insert((now, 0));
        let many = rebuilds_total.saturating_sub(before) >= REBUILDS_THRESHOLD;
        if many {
            state.last = Some(now);
        }
        if many || now.saturating_duration_since(since) >= WINDOW {
            state.window = Some((now, rebuilds_total));
        }
    }

    /// Time since the cache was last too small, if ever.
    pub(super) fn last(&self) -> Option<Duration> {
        lock(&self.0).last.map(|at| at.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_too_small_where_many_are_built_again_within_a_minute_and_not_where_few_are() {
        let start = Instant::now();
        let shortage = ThrashDetector::default();
        let sample = |seconds, rebuilds_total| {
            shortage.sample_at(rebuilds_total, start + Duration::from_secs(seconds));
            shortage.last().is_some()
        };
        for minute in 0..20 {
            assert!(!sample(60 * minute, minute * (REBUILDS_THRESHOLD - 1)), "a few in minute {minute}");
        }
        assert!(!sample(1_150, 19 * (REBUILDS_THRESHOLD - 1) + 1));
        assert!(sample(1_151, 19 * (REBUILDS_THRESHOLD - 1) + REBUILDS_THRESHOLD));
    }
}
