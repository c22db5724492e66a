//! Time types. The core receives the time as an argument and never reads a clock.
//!
//! [`Now`] holds both clocks at one instant. The monotonic clock drives timers, timeouts and backoff. Wall-clock time
//! is an untrusted claim, used for timestamps and for expiry times that are stored or shared, such as an invite's.

use std::ops::Add;
use std::time::Duration;

use minicbor::{Decode, Encode};

/// A moment on this process's monotonic clock, in microseconds since an arbitrary start.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Moment(pub u64);

impl Moment {
    /// Time since `earlier`; zero if `earlier` is later.
    pub fn since(self, earlier: Moment) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Moment {
    type Output = Moment;

    fn add(self, delay: Duration) -> Moment {
        let micros = u64::try_from(delay.as_micros()).unwrap_or(u64::MAX);
        Moment(self.0.saturating_add(micros))
    }
}

/// A claimed wall-clock time, in milliseconds since 1970-01-01 UTC.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Encode, Decode)]
#[cbor(transparent)]
pub struct WallTime(#[n(0)] pub i64);

/// Both clocks at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Now {
    /// Drives timers, timeouts and backoff.
    pub monotonic: Moment,
    /// Used for timestamps and stored expiry times.
    pub wall: WallTime,
}
