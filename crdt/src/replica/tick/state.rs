//! Timers for periodic maintenance.

use std::time::Duration;

use crate::limits::REQUEST_MEMORY;
use crate::time::{Moment, Now, WallTime};

/// The wall clock was put forward if it gained more than this on the monotonic one between two looks, in milliseconds:
/// less costs a remembered request nothing that matters.
pub(super) const CLOCK_DRIFT_MS: i64 = 60_000;
/// Between two passes that drop built documents and indexes not used since the one before.
pub(super) const DROP_IDLE_EVERY: Duration = Duration::from_secs(15);
/// Time between two writings of everything known of members; whose state changed is written with the peers.
/// After a crash a member's figures look that much older than they are.
pub(super) const SIGHTINGS_STORED_EVERY: Duration = Duration::from_secs(600);
/// When upkeep is due next.
pub(crate) struct Upkeep {
    pub(super) store_peers_at: Moment,
    /// When the writes of peers so far would have been due at the sustained rate.
    pub(super) peer_writes_paid_at: Moment,
    pub(super) store_sightings_at: Moment,
    /// Absent while no request is remembered.
    pub(super) forget_requests_at: Option<Moment>,
    /// The last request looked at in the round under way.
    pub(super) forget_after: Vec<u8>,
    /// The first expiry met in the round under way.
    pub(super) first_expiry: Option<WallTime>,
    pub(super) clocks: Clocks,
    pub(super) drop_idle_at: Moment,
    /// When more rows of spaces that were left are removed.
    pub(crate) remove_at: Moment,
}

/// Notices when the wall clock is put forward, by which remembered requests expire.
#[derive(Default)]
pub(super) struct Clocks {
    pub(super) last: Option<Now>,
    /// How far it was put forward, in milliseconds, and until when that counts.
    pub(super) ahead: i64,
    pub(super) until: Moment,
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

impl Upkeep {
    /// What the store remembers is not known yet, so it is looked at soon.
    pub(crate) fn new(now: Moment) -> Self {
        Self {
            store_peers_at: now,
            peer_writes_paid_at: now,
            store_sightings_at: now + SIGHTINGS_STORED_EVERY,
            forget_requests_at: Some(now),
            forget_after: Vec::new(),
            first_expiry: None,
            clocks: Clocks::default(),
            drop_idle_at: now + DROP_IDLE_EVERY,
            remove_at: now,
        }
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
