//! The random choices of one seed.

use std::ops::RangeInclusive;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

pub struct Dice(ChaCha8Rng);

impl Dice {
    pub fn new(seed: u64) -> Self {
        Self(ChaCha8Rng::seed_from_u64(seed))
    }

    pub fn within(&mut self, range: RangeInclusive<i64>) -> i64 {
        range.start() + (self.0.next_u64() % (range.end() - range.start() + 1) as u64) as i64
    }

    pub fn percent(&mut self, percent: i64) -> bool {
        self.within(0..=99) < percent
    }

    /// # Panics
    /// If there is no choice.
    pub fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.within(0..=choices.len() as i64 - 1) as usize].clone()
    }

    /// Up to `count` of the choices, in a random order.
    pub fn sample<T: Clone>(&mut self, choices: &[T], count: RangeInclusive<i64>) -> Vec<T> {
        let mut left = choices.to_vec();
        let count = self.within(count).min(left.len() as i64);
        (0..count).map(|_| left.swap_remove(self.within(0..=left.len() as i64 - 1) as usize)).collect()
    }
}
