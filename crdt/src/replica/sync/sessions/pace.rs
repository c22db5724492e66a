//! How fetches from one peer go: how much is asked for at once, and which spaces come last.
//!
//! An answer is lost unless all of it arrives before the shell gives it up. So the first ones over a connection are small;
//! more is asked for while they come fast, and less after one that was lost. A change may be too long for a line however
//! little is asked for: the peer sends it when nothing else is left, and its space is compared after all others, so that
//! nothing waits for what cannot come.

use std::time::Duration;

use crate::id::SpaceId;
use crate::replica::sync::server::chunk::CHUNK_BYTES;

/// Bytes of the first answers: over a line of 64 kbit/s one takes 16 s, and the shell waits 20.
const FIRST_BYTES: usize = CHUNK_BYTES / 4;
/// Least that is asked for: a few small changes.
const LEAST_BYTES: usize = 4 * 1024;
/// What comes within this comes in time at twice the size as well, also beside another answer.
const FAST: Duration = Duration::from_secs(4);
/// Fast answers of one size before twice as much is asked for: a line that breaks loses no more than it brought.
const FAST_ANSWERS: u32 = 2;

/// See the module.
pub(super) struct Pace {
    bytes: usize,
    /// Fast answers of this size.
    fast: u32,
    /// Spaces of which an answer was lost since a dialogue ended in order, the last one last.
    lost: Vec<SpaceId>,
}

impl Default for Pace {
    fn default() -> Self {
        Self { bytes: FIRST_BYTES, fast: 0, lost: Vec::new() }
    }
}

impl Pace {
    /// Whether as much is asked for as a peer gives at once.
    pub(super) fn is_full(&self) -> bool {
        self.bytes >= CHUNK_BYTES
    }

    /// Bytes of deltas to ask for, if that is less.
    pub(super) fn bytes_max(&self) -> Option<u64> {
        (!self.is_full()).then_some(self.bytes as u64)
    }

    /// An answer that had no room for all that was wanted took so long.
    pub(super) fn filled(&mut self, time: Duration) {
        self.fast = if time <= FAST { self.fast + 1 } else { 0 };
        if self.fast == FAST_ANSWERS {
            self.bytes = CHUNK_BYTES.min(self.bytes * 2);
            self.fast = 0;
        }
    }

    /// An answer did not come in time.
    pub(super) fn lost(&mut self, space: SpaceId) {
        self.bytes = LEAST_BYTES.max(self.bytes / 2);
        self.fast = 0;
        self.lost.retain(|lost| *lost != space);
        self.lost.push(space);
    }

    /// A dialogue ended in order: all that was wanted came.
    pub(super) fn settled(&mut self) {
        self.lost.clear();
    }

    /// Where a space comes among others: behind those of which nothing was lost, and those of which something was
    /// lost before.
    pub(super) fn place(&self, space: SpaceId) -> Option<usize> {
        self.lost.iter().position(|lost| *lost == space)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPACES: [SpaceId; 3] = [SpaceId([1; 32]), SpaceId([2; 32]), SpaceId([3; 32])];

    #[test]
    fn over_any_line_answers_soon_come_in_time() {
        for bytes_per_second in [250, 1_000, 4_000, 16_000, 64_000, 1_000_000] {
            let (mut pace, mut last_lost) = (Pace::default(), 0);
            for answer in 1..=100 {
                let time = Duration::from_millis(pace.bytes as u64 * 1_000 / bytes_per_second);
                if time < Duration::from_secs(20) {
                    pace.filled(time);
                } else {
                    pace.lost(SPACES[0]);
                    last_lost = answer;
                }
            }
            assert!(last_lost <= 5, "answer {last_lost} was lost at {bytes_per_second} bytes a second");
            assert_eq!(pace.is_full(), bytes_per_second == 1_000_000);
        }
    }

    #[test]
    fn a_line_that_breaks_loses_no_more_than_it_brought() {
        let (mut pace, mut brought) = (Pace::default(), 0);
        while !pace.is_full() {
            brought += pace.bytes;
            pace.filled(Duration::ZERO);
            assert!(pace.bytes <= brought);
        }
        assert_eq!(pace.bytes_max(), None);
    }

    #[test]
    fn spaces_of_which_something_was_lost_come_last_in_turns() {
        let mut pace = Pace::default();
        let order = |pace: &Pace| {
            let mut spaces = SPACES;
            spaces.sort_by_key(|space| pace.place(*space));
            spaces.map(|space| space.0[0])
        };
        pace.lost(SPACES[0]);
        assert_eq!(order(&pace), [2, 3, 1]);
        pace.lost(SPACES[1]);
        assert_eq!(order(&pace), [3, 1, 2]);
        pace.lost(SPACES[0]);
        assert_eq!(order(&pace), [3, 2, 1]);
        pace.settled();
        assert_eq!(order(&pace), [1, 2, 3]);
    }
}
