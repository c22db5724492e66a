//! The monotonic and wall clocks, which supply the core's [`Now`].

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use starling_crdt::base::time::{Moment, Now, WallTime};

/// The process's monotonic and wall clocks. The monotonic clock starts at zero on creation.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    started: Instant,
    started_wall: WallTime,
}

impl Clock {
    /// Starts a clock.
    #[must_use]
    pub fn start() -> Self {
        Self { started: Instant::now(), started_wall: wall_time() }
    }

    /// Reads both clocks.
    #[must_use]
    pub fn now(&self) -> Now {
        let micros = u64::try_from(self.uptime().as_micros()).unwrap_or(u64::MAX);
        Now { monotonic: Moment(micros), wall: wall_time() }
    }

    /// Time since the start, unaffected by wall clock adjustments.
    #[must_use]
    pub fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// The wall time at the start.
    #[must_use]
    pub const fn started_wall(&self) -> WallTime {
        self.started_wall
    }

    /// Time remaining until `moment`, or zero if it has passed.
    #[must_use]
    pub fn until(&self, moment: Moment) -> Duration {
        moment.since(self.now().monotonic)
    }
}

/// Milliseconds since the Unix epoch, negative before it. Saturates on overflow.
fn wall_time() -> WallTime {
    let millis = |duration: Duration| i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
    match SystemTime::now().duration_since(UNIX_EPOCH) {
        Ok(since) => WallTime(millis(since)),
        Err(before) => WallTime(-millis(before.duration())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_monotonic_clock_never_goes_back_and_a_deadline_comes_nearer() {
        let clock = Clock::start();
        let deadline = clock.now().monotonic + Duration::from_secs(60);
        let mut last = clock.now().monotonic;
        for _ in 0..1_000 {
            let now = clock.now().monotonic;
            assert!(now >= last);
            last = now;
        }
        let left = clock.until(deadline);
        assert!(left <= Duration::from_secs(60) && left > Duration::ZERO);
        assert_eq!(clock.until(Moment(0)), Duration::ZERO);
        assert!(clock.now().wall >= WallTime(1_700_000_000_000), "the wall clock counts from 1970");
    }
}
