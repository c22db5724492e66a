//! Limits the dials to a peer's unverified addresses.
//!
//! Most are private addresses at other sites. Dialling them costs kilobytes and looks like a port scan, so they get a
//! few attempts, and more only after new information about the peer.

use std::time::Duration;

use crate::base::time::Moment;

/// The pause before each attempt, in addition to the peer's backoff.
const PAUSES: [Duration; 4] =
    [Duration::ZERO, Duration::ZERO, Duration::from_secs(15), Duration::from_secs(120)];
/// Attempts for a peer that is known to be behind NAT. Only its own network can reach it.
const BEHIND_NAT_ATTEMPTS: usize = 2;
/// Minimum time between the attempts that heartbeats allow, once the others are used up.
const HEARTBEAT_SPACING: Duration = Duration::from_secs(60 * 60);
/// The same for a peer behind NAT.
const BEHIND_NAT_SPACING: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Debug, Clone, Default)]
pub(super) struct Attempts {
    made: usize,
    last: Moment,
    /// True if the peer has ever announced a relayed address.
    behind_nat: bool,
}

impl Attempts {
    fn limit(&self) -> usize {
        if self.behind_nat { BEHIND_NAT_ATTEMPTS } else { PAUSES.len() }
    }

    /// The pause before the next attempt, or `None` if none is left.
    pub(super) fn pause(&self) -> Option<Duration> {
        PAUSES.get(self.made).copied().filter(|_| self.made < self.limit())
    }

    pub(super) fn is_untried(&self) -> bool {
        self.made == 0
    }

    pub(super) fn is_behind_nat(&self) -> bool {
        self.behind_nat
    }

    pub(super) fn on_relayed_address(&mut self) {
        self.behind_nat = true;
    }

    pub(super) fn on_dial(&mut self, now: Moment) {
        if self.pause().is_some() {
            self.made += 1;
            self.last = now;
        }
    }

    pub(super) fn renew(&mut self) {
        self.made = 0;
    }

    /// Allows one more attempt at a peer that is evidently running, unless the last was recent. Returns true if it did.
    pub(super) fn on_heartbeat(&mut self, now: Moment) -> bool {
        let spacing = if self.behind_nat { BEHIND_NAT_SPACING } else { HEARTBEAT_SPACING };
        let is_allowed = self.pause().is_none() && now.since(self.last) >= spacing;
        if is_allowed {
            self.made = self.limit() - 1;
        }
        is_allowed
    }
}
