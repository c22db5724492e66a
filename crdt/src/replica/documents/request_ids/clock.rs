//! The clock by which request IDs (idempotency keys) expire. It ignores forward jumps of the wall clock, which would
//! otherwise expire an ID early and let a retried write apply twice.

use crate::base::limits::REQUEST_MEMORY;
use crate::base::time::{Moment, Now, WallTime};

/// The wall clock has jumped if it gains more than this many milliseconds on the monotonic clock between two readings.
/// A smaller gain barely shortens an ID's lifetime.
const CLOCK_DRIFT_MS: i64 = 60_000;

/// Detects forward jumps of the wall clock, which would expire request IDs early.
#[derive(Default)]
pub(super) struct Clocks {
    last: Option<Now>,
    /// Sum of the forward jumps in milliseconds. It is subtracted until `until`.
    ahead: i64,
    until: Moment,
}

impl Clocks {
    /// Returns the time for expiry checks: the wall clock, minus its forward jumps for as long as IDs from before a
    /// jump may be live.
    pub(super) fn time(&mut self, now: Now) -> WallTime {
        let passed =
            |since: Now| i64::try_from(now.monotonic.since(since.monotonic).as_millis()).unwrap_or(0);
        let jump = self
            .last
            .replace(now)
            .map_or(0, |last| now.wall.0.saturating_sub(last.wall.0).saturating_sub(passed(last)));
        if now.monotonic >= self.until {
            self.ahead = 0;
        }
        if jump > CLOCK_DRIFT_MS {
            self.ahead = self.ahead.saturating_add(jump);
            self.until = now.monotonic + REQUEST_MEMORY;
        }
        WallTime(now.wall.0.saturating_sub(self.ahead))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forward_clock_jump_expires_no_request_id_early() {
        const DAY: i64 = 24 * 60 * 60 * 1_000;
        let now = |seconds: u64, ahead: i64| Now {
            monotonic: Moment(seconds * 1_000_000),
            wall: WallTime(seconds as i64 * 1_000 + ahead),
        };
        let mut clocks = Clocks::default();
        assert_eq!(clocks.time(now(10, 0)), WallTime(10_000));
        assert_eq!(clocks.time(now(20, 30 * DAY)), WallTime(20_000));
        assert_eq!(clocks.time(now(3_600, 30 * DAY)), WallTime(3_600_000));
        let later = now(20 + 24 * 60 * 60, 30 * DAY);
        assert_eq!(clocks.time(later), later.wall, "nothing is remembered from before");
    }
}
