//! A node's simulated clocks: a monotonic clock that can drift, and a wall clock that can also be offset or stepped.

use starling_crdt::base::time::{Moment, Now, WallTime};

use super::queue::Time;

/// The correct wall time at virtual time zero: 2025-01-01 00:00:00 UTC, in Unix milliseconds.
pub const WALL_START_MS: i64 = 1_735_689_600_000;

/// Maximum clock drift in parts per million, well above that of any quartz oscillator.
pub const DRIFT_PPM_MAX: i32 = 100_000;

/// The clocks of one node.
#[derive(Clone, Copy, Debug, Default)]
pub struct Clock {
    /// The virtual time and monotonic reading at which the current drift began.
    anchor: (Time, u64),
    drift_ppm: i32,
    /// Offset of the wall clock from the monotonic clock, in milliseconds.
    wall_ahead_ms: i64,
    steps: u64,
}

impl Clock {
    /// Reads both clocks at virtual time `at`.
    pub fn now(&self, at: Time) -> Now {
        let monotonic = self.monotonic(at);
        let wall = i64::try_from(monotonic / 1_000).unwrap_or(i64::MAX);
        let wall = WALL_START_MS.saturating_add(wall).saturating_add(self.wall_ahead_ms);
        Now { monotonic: Moment(monotonic), wall: WallTime(wall) }
    }

    fn monotonic(&self, at: Time) -> u64 {
        let passed = u128::from(at.saturating_sub(self.anchor.0)) * rate(self.drift_ppm) / 1_000_000;
        self.anchor.1.saturating_add(u64::try_from(passed).unwrap_or(u64::MAX))
    }

    /// The first virtual time at which the monotonic clock shows `moment` or later.
    pub fn when(&self, moment: Moment) -> Time {
        let left = u128::from(moment.0.saturating_sub(self.anchor.1)) * 1_000_000;
        let passed = left.div_ceil(rate(self.drift_ppm));
        self.anchor.0.saturating_add(u64::try_from(passed).unwrap_or(u64::MAX))
    }

    /// Sets the drift from `at` onwards. A positive `ppm` makes the clock fast, a negative one slow.
    pub fn drift(&mut self, at: Time, ppm: i32) {
        self.anchor = (at, self.monotonic(at));
        self.drift_ppm = ppm.clamp(-DRIFT_PPM_MAX, DRIFT_PPM_MAX);
    }

    /// Sets the wall clock forward, or back if negative.
    pub fn step(&mut self, ms: i64) {
        self.wall_ahead_ms = self.wall_ahead_ms.saturating_add(ms);
        self.steps += 1;
    }

    /// The number of times that the wall clock has been set.
    pub(crate) fn steps(&self) -> u64 {
        self.steps
    }
}

fn rate(drift_ppm: i32) -> u128 {
    u128::from(1_000_000_i32.saturating_add(drift_ppm).max(1).unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fast_clock_runs_ahead_and_when_is_the_inverse_of_now() {
        let mut clock = Clock::default();
        clock.drift(1_000_000, 50_000);
        assert_eq!(clock.now(1_000_000).monotonic, Moment(1_000_000));
        assert_eq!(clock.now(2_000_000).monotonic, Moment(2_050_000));
        for moment in [1_000_001, 1_500_000, 9_999_999] {
            let at = clock.when(Moment(moment));
            assert!(clock.now(at).monotonic >= Moment(moment));
            assert!(clock.now(at - 1).monotonic < Moment(moment));
        }
    }

    #[test]
    fn a_step_moves_the_wall_clock_alone() {
        let mut clock = Clock::default();
        clock.step(-3_600_000);
        let now = clock.now(7_000_000);
        assert_eq!(now.monotonic, Moment(7_000_000));
        assert_eq!(now.wall, WallTime(WALL_START_MS + 7_000 - 3_600_000));
    }
}
