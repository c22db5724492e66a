//! The part of property 21 that concerns single fields: of concurrent values, the later is shown.
//!
//! It knows each write's time from the simulated clock of its node, and never reads a change's stamp.

/// The time at which a write was made, by its node's wall clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WriteTime {
    pub(crate) rank: Rank,
    /// The clock at the request, in milliseconds.
    pub(crate) from_ms: i64,
    /// The clock at the reply.
    pub(crate) until_ms: i64,
}

/// A write of a higher rank wins at any time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    /// A creation with `--if-absent`. Of two, the earlier wins.
    IfAbsent,
    Ordinary,
}

impl WriteTime {
    /// Returns true if this write must win. Of two that overlap by their clocks, either may.
    pub(crate) fn beats(&self, other: &Self) -> bool {
        match (self.rank, other.rank) {
            (Rank::Ordinary, Rank::Ordinary) => self.from_ms > other.until_ms,
            (Rank::IfAbsent, Rank::IfAbsent) => self.until_ms < other.from_ms,
            (own, theirs) => own > theirs,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_later_edit_and_the_earlier_default_win() {
        let at = |rank, from_ms| WriteTime { rank, from_ms, until_ms: from_ms + 2 };
        for (one, other, expected) in [
            (at(Rank::Ordinary, 9), at(Rank::Ordinary, 1), [true, false]),
            (at(Rank::Ordinary, 3), at(Rank::Ordinary, 1), [false, false]),
            (at(Rank::Ordinary, 1), at(Rank::IfAbsent, 9), [true, false]),
            (at(Rank::IfAbsent, 1), at(Rank::IfAbsent, 9), [true, false]),
        ] {
            assert_eq!([one.beats(&other), other.beats(&one)], expected, "{one:?} and {other:?}");
        }
    }
}
