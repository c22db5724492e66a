//! Anti-entropy backoff while commits fail. Fetched changes could not be stored, so fetching them repeatedly would only
//! load peers and the network.
//!
//! The backoff records the peers whose data was lost. After each delay this node probes the store with an empty
//! commit, which fails on a full disk. While probes fail, sessions fetch nothing. Otherwise it syncs with one of those
//! peers, and once a commit succeeds, with each of them.

use std::collections::BTreeSet;
use std::time::Duration;

use rand_chacha::ChaCha8Rng;

use super::Sessions;
use crate::base::backoff::Backoff;
use crate::base::id::AuthorKey;
use crate::base::jitter::between;
use crate::base::limits::SYNC_SESSIONS_MAX;
use crate::base::time::Moment;

/// The delay doubles with each failure that follows a completed delay.
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::MAX);
/// Maximum doublings, giving a longest delay of 16 to 24 s. With more, a node without writes or gossip would be slow to
/// notice that its disk has recovered.
const DOUBLINGS_MAX: u32 = 4;
/// Failures after which the delay doubles further, if the store passes its probes. Each then costs a download.
const PERSISTENT_FAILURES: u32 = 12;
/// Maximum further doublings, giving a longest delay of 9 to 13 minutes.
const PERSISTENT_DOUBLINGS_MAX: u32 = 5;

/// Backoff state while commits fail.
#[derive(Debug, Default)]
pub(crate) struct StoreBackoff {
    until: Option<Moment>,
    failures: u32,
    probe_at: Option<Moment>,
    /// Number of consecutive failed probes.
    failed_probes: u32,
    /// Peers whose data was lost, up to the number of concurrent sessions. A few suffice, because most peers hold the
    /// same data and periodic syncs find the rest.
    lost: BTreeSet<AuthorKey>,
}

impl StoreBackoff {
    /// Records a store failure and starts the next delay. Failures during a delay are ignored.
    pub(crate) fn store_failed(&mut self, now: Moment, rng: &mut ChaCha8Rng) {
        if self.until.is_some_and(|until| now < until) {
            return;
        }
        let further = self.failures.saturating_sub(PERSISTENT_FAILURES).min(PERSISTENT_DOUBLINGS_MAX);
        let backoff = RETRY.delay(self.failures.min(DOUBLINGS_MAX) + further);
        self.failures = self.failures.saturating_add(1);
        if self.is_unwritable() {
            self.failures = self.failures.min(DOUBLINGS_MAX);
        }
        self.until = Some(now + between(rng, backoff, backoff * 3 / 2));
        self.probe_at = self.probe_at.or(self.until);
    }

    pub(super) fn probe_due(&self) -> Option<Moment> {
        self.probe_at
    }

    /// Returns true if the last probe failed.
    pub(super) fn is_unwritable(&self) -> bool {
        self.failed_probes > 0
    }

    /// Records peers whose data was lost in a failed commit.
    pub(super) fn record_lost(&mut self, source_peers: impl IntoIterator<Item = AuthorKey>) {
        for peer in source_peers {
            if self.lost.len() < SYNC_SESSIONS_MAX {
                self.lost.insert(peer);
            }
        }
    }

    /// Resets the backoff after a successful commit. Returns the peers whose data was lost.
    fn store_recovered(&mut self) -> BTreeSet<AuthorKey> {
        std::mem::take(self).lost
    }

    /// Returns `due`, or the end of the delay if that is later.
    pub(crate) fn after(&self, due: Moment) -> Moment {
        self.until.map_or(due, |until| due.max(until))
    }
}

impl Sessions<'_> {
    /// Schedules a sync, for the end of the backoff, with one connected peer whose data was lost.
    pub(crate) fn sync_after_backoff(&mut self, now: Moment) {
        let connected =
            self.state.backoff.lost.iter().find(|peer| self.state.peers.contains_key(*peer)).copied();
        if let Some(peer) = connected {
            self.sync_now(now, peer);
        }
    }

    pub(crate) fn on_probe_failed(&mut self, now: Moment) {
        let backoff = &mut self.state.backoff;
        backoff.probe_at = Some(now + RETRY.delay(backoff.failed_probes.min(DOUBLINGS_MAX)));
        backoff.failed_probes = backoff.failed_probes.saturating_add(1);
    }

    /// Handles a probe that succeeded. The failure count stays, because the next commit may fail again.
    pub(crate) fn on_probe_passed(&mut self) {
        self.resume_fetching();
        self.state.backoff.probe_at = None;
        self.state.backoff.failed_probes = 0;
    }

    /// Schedules a sync with every peer, if their sessions fetched nothing for a while.
    fn resume_fetching(&mut self) {
        if self.state.backoff.is_unwritable() {
            self.state.peers.values_mut().for_each(|peer| peer.stalls.clear());
            Vec::from_iter(self.state.peers.keys().copied())
                .into_iter()
                .for_each(|peer| self.sync_soon(self.context.now, peer));
        }
    }

    /// Ends the backoff after a successful commit, and schedules a sync with each peer whose data was lost.
    pub(crate) fn store_recovered(&mut self) {
        self.resume_fetching();
        for peer in self.state.backoff.store_recovered() {
            self.sync_soon(self.context.now, peer);
        }
    }
}

#[cfg(test)]
mod tests {
    use rand_chacha::rand_core::SeedableRng;

    use super::*;

    #[test]
    fn the_backoff_grows_until_the_store_recovers() {
        let mut backoff = StoreBackoff::default();
        let mut rng = ChaCha8Rng::from_seed([1; 32]);
        let mut now = Moment(0);
        assert_eq!(backoff.after(now), now);
        for seconds in [1, 2, 4, 8, 16, 16] {
            backoff.store_failed(now, &mut rng);
            let after = backoff.after(now);
            backoff.store_failed(now + Duration::from_millis(1), &mut rng);
            assert_eq!(backoff.after(now), after, "another failure within the backoff changes nothing");
            let length = after.since(now);
            let least = Duration::from_secs(seconds);
            assert!((least..=least * 3 / 2).contains(&length), "{length:?}");
            now = after;
        }
        backoff.store_recovered();
        assert_eq!(backoff.after(now), now);
    }

    #[test]
    fn peers_with_lost_data_are_bounded_and_returned_once() {
        let mut backoff = StoreBackoff::default();
        let peers = (0..10).map(|number| AuthorKey([number; 32]));
        backoff.record_lost(peers.clone().take(2));
        backoff.record_lost(peers.clone());
        assert_eq!(backoff.lost.len(), SYNC_SESSIONS_MAX);
        assert_eq!(backoff.store_recovered(), peers.take(SYNC_SESSIONS_MAX).collect());
        assert!(backoff.store_recovered().is_empty());
    }
}
