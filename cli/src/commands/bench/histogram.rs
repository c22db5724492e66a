//! A fixed-size histogram with log-linear buckets, used for latencies.
//!
//! A quantile is never below the true value and at most 4% above it. The maximum is exact.

/// Resolution, which bounds the error. Each power of two from this value up is split into `STEPS / 2` equal buckets.
const STEPS: u64 = 64;

/// One bucket for each value below `STEPS`, plus the buckets of all higher powers of two.
const BUCKETS: usize = (STEPS + (64 - 6) * STEPS / 2) as usize;

/// A histogram of whole numbers.
pub(super) struct Histogram {
    counts: Vec<u64>,
    total: u64,
    max: u64,
}

impl Default for Histogram {
    fn default() -> Self {
        Self { counts: vec![0; BUCKETS], total: 0, max: 0 }
    }
}

impl Histogram {
    pub(super) fn add(&mut self, value: u64) {
        self.counts[bucket(value)] += 1;
        self.total += 1;
        self.max = self.max.max(value);
    }

    pub(super) fn join(&mut self, other: &Self) {
        for (count, more) in self.counts.iter_mut().zip(&other.counts) {
            *count += more;
        }
        self.total += other.total;
        self.max = self.max.max(other.max);
    }

    pub(super) const fn max(&self) -> u64 {
        self.max
    }

    /// Returns the quantile `share` (0 to 1), or 0 if the histogram is empty.
    pub(super) fn quantile(&self, share: f64) -> u64 {
        // The count is small enough for `f64` to represent exactly.
        let wanted = ((self.total as f64 * share).ceil() as u64).max(1);
        let mut seen = 0;
        for (place, count) in self.counts.iter().enumerate() {
            seen += count;
            if seen >= wanted {
                return greatest(place).min(self.max);
            }
        }
        self.max
    }
}

/// Returns a value's bucket. Values below [`STEPS`] have one each; larger ones are grouped by their top six bits.
fn bucket(value: u64) -> usize {
    if value < STEPS {
        return value as usize;
    }
    let shift = value.ilog2() - (STEPS / 2).ilog2();
    let step = (value >> shift) - STEPS / 2;
    (STEPS + u64::from(shift - 1) * (STEPS / 2) + step) as usize
}

/// The greatest value of a bucket.
fn greatest(place: usize) -> u64 {
    let place = place as u64;
    if place < STEPS {
        return place;
    }
    let shift = (place - STEPS) / (STEPS / 2) + 1;
    let step = (place - STEPS) % (STEPS / 2) + STEPS / 2;
    // The last bucket ends at `u64::MAX`.
    u64::try_from(((u128::from(step) + 1) << shift) - 1).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_value_lies_in_its_bucket_and_close_to_its_end() {
        let values = (0..4_096).chain((0..64).flat_map(|bit| [(1_u64 << bit) - 1, 1 << bit, (1 << bit) + 1]));
        for value in values.chain([u64::MAX]) {
            let end = greatest(bucket(value));
            assert!(end >= value && (end - value) as f64 <= value as f64 / 31.0, "{value} ends at {end}");
            assert!(bucket(value) < BUCKETS);
        }
    }

    #[test]
    fn quantiles_of_known_values_are_known() {
        let mut histogram = Histogram::default();
        assert_eq!((histogram.quantile(0.5), histogram.max()), (0, 0));
        (1..=50).for_each(|value| histogram.add(value));
        assert_eq!((histogram.quantile(0.5), histogram.quantile(0.99), histogram.max()), (25, 50, 50));
        let mut other = Histogram::default();
        (0..50).for_each(|_| other.add(1_000_000));
        histogram.join(&other);
        assert_eq!((histogram.quantile(0.5), histogram.quantile(0.51)), (50, 1_000_000));
    }
}
