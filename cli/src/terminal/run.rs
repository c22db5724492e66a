//! Whether a command reads one state of its node, or follows it until it is stopped.

use std::time::Duration;

/// Time for which a command that reads one state waits for its node. A restart or a failover takes less.
const OUTAGE_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Run {
    Once,
    UntilStopped,
}

impl Run {
    /// Time for which the command retries while its node is down.
    pub(crate) const fn retry_timeout(self) -> Duration {
        match self {
            Self::Once => OUTAGE_MAX,
            Self::UntilStopped => Duration::MAX,
        }
    }
}
