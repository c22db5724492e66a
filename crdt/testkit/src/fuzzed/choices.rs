//! Turns fuzzer input into a sequence of decisions.

/// Decisions read from bytes. Once the bytes are exhausted, every decision takes the first option.
pub struct Choices<'b>(&'b [u8]);

impl<'b> Choices<'b> {
    pub fn new(bytes: &'b [u8]) -> Self {
        Self(bytes)
    }

    pub fn are_spent(&self) -> bool {
        self.0.is_empty()
    }

    #[expect(clippy::should_implement_trait, reason = "the sequence never ends")]
    pub fn next(&mut self) -> u8 {
        let Some((first, rest)) = self.0.split_first() else { return 0 };
        self.0 = rest;
        *first
    }

    /// Returns a number below `bound`. Consumes one byte, or two if `bound` exceeds 256.
    pub fn below(&mut self, bound: usize) -> usize {
        let high = if bound > 256 { usize::from(self.next()) << 8 } else { 0 };
        (high | usize::from(self.next())) % bound.max(1)
    }

    /// Returns true in one of `chances` cases. A rare event never occurs once the bytes are exhausted.
    pub fn one_in(&mut self, chances: usize) -> bool {
        self.below(chances) + 1 == chances
    }

    pub fn pick<T: Clone>(&mut self, from: &[T]) -> T {
        from[self.below(from.len())].clone()
    }

    /// Takes up to `length` raw bytes.
    pub fn take(&mut self, length: usize) -> &'b [u8] {
        let (taken, rest) = self.0.split_at(length.min(self.0.len()));
        self.0 = rest;
        taken
    }
}
