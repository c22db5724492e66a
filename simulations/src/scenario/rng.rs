//! Deterministic random number streams, keyed by (seed, purpose, node, counter).
//!
//! A stream depends only on its key, so extra draws in one component never affect another. All arithmetic is on
//! integers, so every machine produces the same values.

/// The purpose of a random stream. The discriminant is part of the stream's key and is never reused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u64)]
pub enum Purpose {
    /// Packet latency.
    Latency = 1,
    /// Packet loss.
    Loss = 2,
    /// The time to detect a dead connection.
    Detection = 5,
    /// The seed of a replica's random number generator.
    Replica = 6,
    /// Incarnation nonces, which a real node gets from the operating system.
    Nonce = 7,
    /// Store IDs.
    StoreId = 8,
    /// Identities.
    Identity = 9,
    /// The phase of a node's timers.
    Phase = 10,
    /// Disk failures, and the data that survives a crash.
    Disk = 11,
    /// The workload.
    Workload = 12,
    /// The targets and timing of faults.
    Fault = 13,
    /// The behaviour of hostile peers.
    Hostile = 14,
    /// Message duplication.
    Duplicate = 15,
    /// Message reordering.
    Reorder = 16,
    /// Frame corruption.
    Corrupt = 17,
    /// The topology.
    Topology = 18,
    /// Clocks.
    Clock = 19,
    /// The bits that bit rot flips.
    Rot = 20,
}

/// The seeded source of all random streams in a run.
#[derive(Clone, Copy, Debug)]
pub struct RandomSource {
    seed: u64,
}

impl RandomSource {
    /// Creates the source for a seed.
    pub fn new(seed: u64) -> Self {
        Self { seed }
    }

    /// Returns the stream for a key.
    pub fn stream(&self, purpose: Purpose, node: u64, counter: u64) -> RandomStream {
        let keyed = [purpose as u64, node, counter].iter().fold(finish(self.seed), |state, part| {
            finish(state.rotate_left(23) ^ part.wrapping_mul(0x9e37_79b9_7f4a_7c15))
        });
        RandomStream(keyed)
    }

    /// The first bytes of one key's stream.
    pub fn bytes<const N: usize>(&self, purpose: Purpose, node: u64, counter: u64) -> [u8; N] {
        self.stream(purpose, node, counter).bytes()
    }
}

fn finish(state: u64) -> u64 {
    let mut z = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// A stream of random numbers (SplitMix64; Steele, Lea, Flood 2014).
#[derive(Clone, Debug)]
pub struct RandomStream(u64);

/// Quantiles of the exponential distribution with mean 1,024, at 0/16 to 15/16 and 255/256.
const EXPONENTIAL: [u64; 17] =
    [0, 66, 137, 213, 295, 384, 481, 589, 710, 847, 1_004, 1_191, 1_420, 1_714, 2_129, 2_839, 5_678];

impl RandomStream {
    /// The next 64 bits.
    #[expect(clippy::should_implement_trait, reason = "a stream of draws never ends, an iterator may")]
    pub fn next(&mut self) -> u64 {
        let value = finish(self.0);
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        value
    }

    /// The next `N` bytes. The unused bytes of the last 64-bit value are discarded.
    pub fn bytes<const N: usize>(&mut self) -> [u8; N] {
        let mut bytes = [0; N];
        for part in bytes.chunks_mut(8) {
            part.copy_from_slice(&self.next().to_be_bytes()[..part.len()]);
        }
        bytes
    }

    /// A uniform number below `bound`, or zero if `bound` is zero.
    pub fn below(&mut self, bound: u64) -> u64 {
        // The bias of a 64-bit multiply and shift is far too small to affect a run.
        ((u128::from(self.next()) * u128::from(bound)) >> 64) as u64
    }

    /// A uniform number in `low..=high`.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high.saturating_sub(low) + 1)
    }

    /// Returns true with a probability of `ppm` parts per million.
    pub fn happens(&mut self, ppm: u32) -> bool {
        ppm > 0 && self.below(1_000_000) < u64::from(ppm)
    }

    /// An exponentially distributed number with this mean, capped at 5.5 times the mean. It uses a quantile table,
    /// because logarithms differ between machines.
    pub fn exponential(&mut self, mean: u64) -> u64 {
        let draw = self.next();
        let step = (draw >> 60) as usize;
        let part = (draw >> 44) & 0xffff;
        let (low, high) = (EXPONENTIAL[step], EXPONENTIAL[step + 1]);
        let quantile = low * 65_536 + (high - low) * part;
        ((u128::from(quantile) * u128::from(mean)) >> 26) as u64
    }

    /// Shuffles `items`.
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for end in (1..items.len()).rev() {
            let other = self.below(end as u64 + 1) as usize;
            items.swap(end, other);
        }
    }

    /// Picks a random item, or `None` if there are none.
    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> Option<&'a T> {
        items.get(self.below(items.len() as u64) as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_with_different_keys_are_independent() {
        let chance = RandomSource::new(7);
        let first = chance.stream(Purpose::Loss, 3, 9).next();
        for (purpose, node, counter) in
            [(Purpose::Latency, 3, 9), (Purpose::Loss, 4, 9), (Purpose::Loss, 3, 10)]
        {
            assert_ne!(first, chance.stream(purpose, node, counter).next());
        }
        assert_eq!(first, RandomSource::new(7).stream(Purpose::Loss, 3, 9).next());
        assert_ne!(first, RandomSource::new(8).stream(Purpose::Loss, 3, 9).next());
    }

    #[test]
    fn draws_have_the_means_they_claim() {
        let mut draws = RandomSource::new(1).stream(Purpose::Latency, 0, 0);
        let count = 100_000;
        let below: u64 = (0..count).map(|_| draws.below(1_000)).sum();
        assert!((490..510).contains(&(below / count)), "{}", below / count);
        let exponential: u64 = (0..count).map(|_| draws.exponential(10_000)).sum();
        assert!((9_300..10_700).contains(&(exponential / count)), "{}", exponential / count);
        let hits = (0..count).filter(|_| draws.happens(250_000)).count();
        assert!((24_000..26_000).contains(&hits), "{hits}");
    }
}
