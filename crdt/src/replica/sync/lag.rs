//! Measures replication lag: the age of the oldest change that a member lacks.
//!
//! Every stored delta has an arrival number, which orders this node's changes as a log sequence number would. A
//! reconciliation gives the first change that a peer lacks in each item, and [`ArrivalTimes`] dates it. No other node's
//! clock is involved, and nothing is sent for the measurement.

use std::time::Duration;

use crate::base::time::Moment;
use crate::history::stored_delta;
use crate::protocol::sync::PeerBehind;
use crate::replica::state::space::Space;
use crate::store::StoreRead;

/// Most samples. Beyond it, they are thinned out by age.
const SAMPLES_MAX: usize = 1_024;
/// Thinning leaves gaps of up to this fraction of a sample's age, so that ten years take fewer than [`SAMPLES_MAX`].
const GAP_DIVISOR: u32 = 16;
/// Arrivals within this time share a sample.
const RESOLUTION: Duration = Duration::from_millis(20);
/// Most items that are read for one figure. Their order is that of a hash, so they are a random sample.
const ITEMS_READ_MAX: usize = 256;

/// The times at which this node stored its deltas. Those of an earlier run count as stored at the start of this one.
#[derive(Default)]
pub(crate) struct ArrivalTimes {
    /// Ascending. Each has the last arrival number that counts as stored at that time.
    samples: Vec<(u64, Moment)>,
}

impl ArrivalTimes {
    /// Records the last arrival number. It falls after a failed commit.
    pub(crate) fn record(&mut self, now: Moment, arrival: u64) {
        match self.samples.last_mut() {
            Some((last, _)) if arrival <= *last => {}
            Some((last, at)) if now.since(*at) < RESOLUTION => *last = arrival,
            _ => self.samples.push((arrival, now)),
        }
        if self.samples.len() > SAMPLES_MAX {
            self.samples.dedup_by(|(arrival, at), (kept_arrival, kept_at)| {
                let is_close = at.since(*kept_at) < now.since(*at) / GAP_DIVISOR;
                if is_close {
                    *kept_arrival = *arrival;
                }
                is_close
            });
        }
    }

    /// The time for which this node has had a delta.
    pub(crate) fn age(&self, now: Moment, arrival: u64) -> Duration {
        let sample = self.samples.get(self.samples.partition_point(|(last, _)| *last < arrival));
        sample.map_or(Duration::ZERO, |(_, at)| now.since(*at))
    }

    /// The lag at time `at` of a peer that was then or later behind in these items.
    pub(crate) fn lag(
        &self,
        at: Moment,
        store: &dyn StoreRead,
        space: &Space,
        behind: &[PeerBehind],
    ) -> Duration {
        let arrivals = behind.iter().take(ITEMS_READ_MAX).map(|item| first_lacked(store, space, item));
        arrivals.min().map_or(Duration::ZERO, |arrival| self.age(at, arrival))
    }
}

/// The arrival number of the first change of an item that a peer lacks. It is never too high: compaction keeps the
/// lowest number, and a delta that is pruned or unreadable counts as the oldest.
pub(crate) fn first_lacked(store: &dyn StoreRead, space: &Space, behind: &PeerBehind) -> u64 {
    let seq = behind.theirs.saturating_add(1);
    let item = space.items.item(behind.mine.key);
    item.and_then(|item| stored_delta(store, space.index, &item.document(), item.actor, seq).ok()?)
        .map_or(0, |(_, delta)| delta.arrival)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Moment {
        Moment(0) + Duration::from_secs(seconds)
    }

    #[test]
    fn an_idle_hour_does_not_age_the_next_write() {
        let mut times = ArrivalTimes::default();
        for (seconds, arrival) in [(0, 7), (1_800, 7), (3_600, 8)] {
            times.record(at(seconds), arrival);
        }
        assert_eq!([0, 7, 8, 9].map(|arrival| times.age(at(3_603), arrival).as_secs()), [3_603, 3_603, 3, 0]);
    }

    #[test]
    fn a_week_of_writes_is_dated_within_an_eighth_in_bounded_memory() {
        let end = 7 * 24 * 3_600;
        let mut times = ArrivalTimes::default();
        (0..=end).for_each(|second| times.record(at(second), second));
        assert!(times.samples.len() <= SAMPLES_MAX);
        for age in [0, 3, 60, 3_600, 100_000, end] {
            let found = times.age(at(end), end - age).as_secs();
            assert!((age..=age + age / 8).contains(&found), "{found} for {age}");
        }
    }
}
