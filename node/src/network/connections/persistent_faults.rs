//! Tells persistent connection faults from transient ones, for each peer.
//!
//! The network task tracks two faults that suggest two processes with one key: this node keeps refusing a connected
//! peer's further connections, or a peer keeps closing new connections before it answers a ping. A restart, power cut
//! or broken link looks the same, but clears once the dead connection times out. So a fault is persistent only if it
//! recurs for twice the connection timeout. The caller decides how to react.

use std::collections::BTreeMap;
use std::time::Duration;

use starling_crdt::base::id::AuthorKey;
use starling_crdt::base::limits::CONNECTIONS_MAX;
use tokio::time::Instant;

use crate::network::liveness::Timeouts;

/// Minimum number of occurrences. A single glitch can affect two dials.
const OCCURRENCES_MIN: u32 = 3;
/// A gap longer than this resets the count. Failing dials are at most a minute apart.
const GAP_MAX: Duration = Duration::from_secs(150);
/// Maximum tracked peers. Further peers are not tracked, which only suppresses a warning.
const PEERS_MAX: usize = CONNECTIONS_MAX;

/// Tracks the repeated occurrences of one condition for each peer.
#[derive(Debug)]
pub(crate) struct PersistenceTracker {
    time_min: Duration,
    episodes: BTreeMap<AuthorKey, Episode>,
}

#[derive(Debug)]
struct Episode {
    began: Instant,
    last: Instant,
    occurrences: u32,
}

impl PersistenceTracker {
    /// Creates an empty tracker. A condition is persistent after twice the connection timeout.
    pub(crate) fn new(timeouts: Timeouts) -> Self {
        Self { time_min: 2 * timeouts.silence_max, episodes: BTreeMap::new() }
    }

    /// Records an occurrence. Returns true if the condition is persistent.
    pub(crate) fn record(&mut self, peer: AuthorKey, now: Instant) -> bool {
        self.episodes.retain(|_, episode| now.saturating_duration_since(episode.last) <= GAP_MAX);
        if self.episodes.len() >= PEERS_MAX && !self.episodes.contains_key(&peer) {
            return false;
        }
        let episode = self.episodes.entry(peer).or_insert(Episode { began: now, last: now, occurrences: 0 });
        episode.last = now;
        episode.occurrences = episode.occurrences.saturating_add(1);
        episode.occurrences >= OCCURRENCES_MIN
            && now.saturating_duration_since(episode.began) >= self.time_min
    }

    /// Clears the condition for `peer`.
    pub(crate) fn clear(&mut self, peer: &AuthorKey) {
        self.episodes.remove(peer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_is_persistent_only_after_twice_the_timeout() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let ship = AuthorKey([1; 32]);
        let dock = AuthorKey([2; 32]);
        let mut refused = PersistenceTracker::new(Timeouts::SHORT);
        assert_eq!(
            [0, 4, 8, 9].map(|seconds| refused.record(ship, at(seconds))),
            [false, false, false, true]
        );
        assert!(!refused.record(dock, at(9)), "each peer by itself");
        refused.clear(&ship);
        assert_eq!([10, 60, 70].map(|seconds| refused.record(ship, at(seconds))), [false, false, true]);
        assert!(!refused.record(ship, at(300)), "long ago is another time");
        assert!(!refused.record(ship, at(400)), "twice is no habit");
    }
}
