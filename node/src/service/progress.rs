//! Measures the progress of a space's first sync and estimates the time left, for `status`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::time::Duration;

use starling_api::status::SyncProgress;
use starling_crdt::base::id::SpaceId;
use starling_crdt::base::locks::lock;
use starling_crdt::replica::{MemberReport, SpaceReport};

use super::{
    backend::Backend,
    limits::{CHECK_PAUSE_FACTOR, CHECK_PAUSE_MAX},
    report,
};

/// The estimate uses the rate over about this period.
const WINDOW: Duration = Duration::from_secs(30);
/// Least time between two samples, and least time over which a rate is measured.
const SAMPLE_PERIOD: Duration = Duration::from_millis(500);

/// Each syncing space's number of changes at recent times, oldest first.
#[derive(Default)]
pub(super) struct SyncRates(Mutex<BTreeMap<SpaceId, VecDeque<(Duration, u64)>>>);

impl SyncRates {
    /// Adds a sample, and returns the changes per second if the count has grown.
    fn measure(&self, space: SpaceId, now: Duration, changes: u64) -> Option<f64> {
        let mut spaces = lock(&self.0);
        if !spaces.contains_key(&space) {
            // Nothing else removes a space that was left during its first sync.
            spaces.retain(|_, samples| samples.back().is_some_and(|(at, _)| now < *at + WINDOW));
        }
        let samples = spaces.entry(space).or_default();
        // Waiting for a peer says nothing about the rate, and neither does a count from before a prune.
        if changes == 0 || samples.back().is_some_and(|(_, before)| changes < *before) {
            samples.clear();
        }
        if samples.back().is_none_or(|(at, _)| now >= *at + SAMPLE_PERIOD) {
            samples.push_back((now, changes));
        }
        while samples.get(1).is_some_and(|(at, _)| now >= *at + WINDOW) {
            samples.pop_front();
        }
        let (since, before) =
            samples.front().filter(|(at, before)| now >= *at + SAMPLE_PERIOD && changes > *before)?;
        Some((changes - before) as f64 / now.saturating_sub(*since).as_secs_f64())
    }

    fn forget(&self, space: SpaceId) {
        lock(&self.0).remove(&space);
    }
}

impl Backend {
    /// Samples the rates during joins, so that the first `status` has an estimate. Never returns.
    pub(super) async fn sample_sync_rates(&self) {
        let mut reports = self.handle.recovery().all_freshness().subscribe();
        while reports.wait_for(|all| all.values().any(|copy| copy.is_joining)).await.is_ok() {
            let began = std::time::Instant::now();
            for space in self.status().await.iter().flat_map(|status| &status.spaces) {
                self.sync_progress(space, &[]);
            }
            tokio::time::sleep((began.elapsed() * CHECK_PAUSE_FACTOR).clamp(SAMPLE_PERIOD, CHECK_PAUSE_MAX))
                .await;
        }
    }

    /// Measures a space's first sync. Returns `None` if it has finished, or if this node was refused or revoked.
    pub(super) fn sync_progress(
        &self,
        space: &SpaceReport,
        members: &[MemberReport],
    ) -> Option<SyncProgress> {
        let is_refused = space.membership.is_none() && space.join_refused.is_some();
        if is_refused || self.freshness().of(space.id).is_complete(false) {
            self.sync_rates.forget(space.id);
            return None;
        }
        let has_room = space.bytes_max.is_none_or(|quota| space.bytes < quota);
        let changes = space.uncut_changes;
        let rate = self.sync_rates.measure(space.id, self.host.clock.uptime(), changes).filter(|_| has_room);
        let sources =
            members.iter().filter(|member| member.connected).filter_map(|member| member.last_word.as_ref());
        let mut progress = SyncProgress::default();
        progress.space = space.id.to_string();
        progress.changes = changes;
        progress.total = sources.map(|heartbeat| heartbeat.changes.max(changes)).max();
        let seconds_left = progress.total.zip(rate).map(|(total, rate)| (total - changes) as f64 / rate);
        progress.left_ms =
            seconds_left.and_then(|left| Duration::try_from_secs_f64(left).ok()).map(report::millis);
        Some(progress)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_is_recent_and_omits_the_wait_for_a_peer() {
        let rates = SyncRates::default();
        let at = |seconds, changes| rates.measure(SpaceId([1; 32]), Duration::from_secs(seconds), changes);
        assert_eq!([at(0, 0), at(9, 0), at(10, 100), at(11, 200)], [None, None, Some(100.0), Some(100.0)]);
        let slower = (1..=40).map(|second| at(11 + second, 200 + 10 * second)).collect::<Vec<_>>();
        assert_eq!(slower.last(), Some(&Some(10.0)));
        assert_eq!(at(100, 600), None, "a stalled sync has no estimate");
        rates.measure(SpaceId([2; 32]), Duration::from_secs(200), 1);
        assert_eq!(rates.0.lock().unwrap().len(), 1, "a space without recent samples is dropped");
    }
}
