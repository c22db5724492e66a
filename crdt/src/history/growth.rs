//! Estimates a document's growth in bytes per day, for status reports, from the timestamps in its changes.

const DAY_SECONDS: u64 = 86_400;
/// A shorter burst is not extrapolated.
const SPAN_SECONDS_MIN: u64 = 3_600;

/// The size of a history at two times at least a day apart, the older first.
#[derive(Clone, Copy, Debug, Default, minicbor::Encode, minicbor::Decode)]
pub(crate) struct Growth(#[n(0)] Option<[(i64, u64); 2]>);

impl Growth {
    /// Records the history's size before a change with this timestamp.
    pub(super) fn note(&mut self, time: i64, bytes: u64) {
        let marks = self.0.get_or_insert([(time, bytes); 2]);
        if time.abs_diff(marks[1].0) >= DAY_SECONDS {
            *marks = [marks[1], (time, bytes)];
        }
    }

    /// Average growth over the last day or two of writing and the idle time since.
    pub(crate) fn bytes_per_day(self, now: i64, bytes: u64) -> u64 {
        self.0.map_or(0, |[(since, before), _]| {
            bytes.saturating_sub(before).saturating_mul(DAY_SECONDS)
                / now.abs_diff(since).max(SPAN_SECONDS_MIN)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_burst_is_forgotten_and_idle_time_counts() {
        let mut growth = Growth::default();
        growth.note(0, 0);
        (1..=72).for_each(|hour| growth.note(hour * 3_600, 1_000_000 + hour as u64));
        assert_eq!([3, 4].map(|day| growth.bytes_per_day(day * 86_400, 1_000_072)), [24, 12]);
    }
}
