//! The clock by which request IDs expire. It ignores forward jumps of the wall clock.

use crate::limits::REQUEST_MEMORY;
use crate::time::{Moment, Now, WallTime};

/// The wall clock was put forward if it gained more than this on the monotonic one between two looks, in milliseconds:
/// less costs a remembered request nothing that matters.
const CLOCK_DRIFT_MS: i64 = 60_000;

/// Notices when the wall clock is put forward, by which remembered requests expire.
#[derive(Default)]
pub(super) struct Clocks {
    last: Option<Now>,
    /// How far it was put forward, in milliseconds, and until when that counts.
    ahead: i64,
    until: Moment,
}

impl Clocks {
    /// The time by which requests expire: that of the wall clock, less what it was put forward while any is remembered
    /// that was written before.
    pub(super) fn time(&mut self, now: Now) -> WallTime {
        let passed =
            |since: Now| i64::try_from(now.monotonic.since(since.monotonic).as_millis()).unwrap_or(0);
        let put_forward = self
            .last
            .replace(now)
            .map_or(0, |last| now.wall.0.saturating_sub(last.wall.0).saturating_sub(passed(last)));
        if now.monotonic >= self.until {
            self.ahead = 0;
        }
        if put_forward > CLOCK_DRIFT_MS {
            self.ahead = self.ahead.saturating_add(put_forward);
            self.until = now.monotonic + REQUEST_MEMORY;
        }
        WallTime(now.wall.0.saturating_sub(self.ahead))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wall_clock_put_forward_forgets_no_request_early() {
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
