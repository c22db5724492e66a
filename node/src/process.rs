//! Process facilities: clocks, the async runtime, shutdown signals, systemd and the calls that differ by platform.

pub mod clock;
pub(crate) mod pipe;
pub(crate) mod platform;
pub(crate) mod runtime;
pub mod shutdown;
pub(crate) mod systemd;

/// Whom the process belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// The node may listen for SIGHUP and notify systemd.
    Node,
    /// The node leaves signals and systemd to the application that embeds it.
    Application,
}
