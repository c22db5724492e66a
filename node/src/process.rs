//! Process facilities: clocks, the async runtime, shutdown signals, systemd and the calls that differ by platform.

pub mod clock;
pub(crate) mod platform;
pub(crate) mod runtime;
pub mod shutdown;
pub(crate) mod systemd;
