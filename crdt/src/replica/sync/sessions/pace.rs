//! Per-peer fetch pacing: adapts the response size to the link, and orders spaces by their recent losses.
//!
//! A response delays the confirmations behind it, and is lost whole if the connection breaks. The size therefore starts
//! small, doubles while responses are fast, and halves after a slow or lost one.
//!
//! A single change may exceed the size. The peer sends it last, and a space with a lost response is reconciled after
//! all others, so that it blocks nothing else.

use std::time::Duration;

use crate::base::id::SpaceId;
use crate::replica::sync::server::chunk::CHUNK_BYTES;

/// Initial response size. It takes 16 s at 64 kbit/s.
const FIRST_BYTES: usize = CHUNK_BYTES / 4;
/// Minimum response size, enough for a few small changes.
const LEAST_BYTES: usize = 4 * 1024;
/// Latency up to which a response counts as fast.
const FAST: Duration = Duration::from_secs(4);
/// Latency above which the size halves.
const SLOW: Duration = Duration::from_secs(16);
/// Fast responses needed before the size doubles, so that a breaking link loses no more than it has delivered.
const FAST_ANSWERS: u32 = 2;

/// The response size and the loss history for one peer.
pub(super) struct Pace {
    bytes: usize,
    /// Consecutive fast responses at the current size.
    fast: u32,
    /// Spaces with a lost response since the last completed session, most recent last.
    lost: Vec<SpaceId>,
}

impl Default for Pace {
    fn default() -> Self {
        Self { bytes: FIRST_BYTES, fast: 0, lost: Vec::new() }
    }
}

impl Pace {
    /// Returns true if the response size has reached the server's maximum.
    pub(super) fn is_at_max(&self) -> bool {
        self.bytes >= CHUNK_BYTES
    }

    /// Returns the size limit to request, or `None` at the maximum.
    pub(super) fn bytes_max(&self) -> Option<u64> {
        (!self.is_at_max()).then_some(self.bytes as u64)
    }

    /// Records the latency of a full-sized response.
    pub(super) fn on_full_response(&mut self, time: Duration) {
        self.fast = if time <= FAST { self.fast + 1 } else { 0 };
        if self.fast == FAST_ANSWERS {
            self.bytes = CHUNK_BYTES.min(self.bytes * 2);
            self.fast = 0;
        } else if time > SLOW {
            self.bytes = LEAST_BYTES.max(self.bytes / 2);
        }
    }

    /// Records a lost response, and halves the size.
    pub(super) fn lost(&mut self, space: SpaceId) {
        self.bytes = LEAST_BYTES.max(self.bytes / 2);
        self.fast = 0;
        self.lost.retain(|lost| *lost != space);
        self.lost.push(space);
    }

    /// Clears the loss history after a completed session.
    pub(super) fn clear_losses(&mut self) {
        self.lost.clear();
    }

    /// Returns a sort key for a space. Spaces without losses (`None`) come first, and the most recent loss comes last.
    pub(super) fn loss_rank(&self, space: SpaceId) -> Option<usize> {
        self.lost.iter().position(|lost| *lost == space)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPACES: [SpaceId; 3] = [SpaceId([1; 32]), SpaceId([2; 32]), SpaceId([3; 32])];

    #[test]
    fn the_response_size_adapts_to_any_link_speed() {
        for bytes_per_second in [250, 1_000, 4_000, 16_000, 64_000, 1_000_000] {
            let mut pace = Pace::default();
            for answer in 1..=100 {
                let time = Duration::from_millis(pace.bytes as u64 * 1_000 / bytes_per_second);
                assert!(
                    answer <= 5 || time.as_secs() < 20,
                    "answer {answer} at {bytes_per_second} bytes a second"
                );
                pace.on_full_response(time);
            }
            assert_eq!(pace.is_at_max(), bytes_per_second == 1_000_000);
        }
    }

    #[test]
    fn a_broken_link_loses_no_more_than_it_delivered() {
        let mut pace = Pace::default();
        let mut delivered = 0;
        while !pace.is_at_max() {
            delivered += pace.bytes;
            pace.on_full_response(Duration::ZERO);
            assert!(pace.bytes <= delivered);
        }
        assert_eq!(pace.bytes_max(), None);
    }

    #[test]
    fn spaces_are_ordered_by_their_last_lost_response() {
        let mut pace = Pace::default();
        let order = |pace: &Pace| {
            let mut spaces = SPACES;
            spaces.sort_by_key(|space| pace.loss_rank(*space));
            spaces.map(|space| space.0[0])
        };
        pace.lost(SPACES[0]);
        assert_eq!(order(&pace), [2, 3, 1]);
        pace.lost(SPACES[1]);
        assert_eq!(order(&pace), [3, 1, 2]);
        pace.lost(SPACES[0]);
        assert_eq!(order(&pace), [3, 2, 1]);
        pace.clear_losses();
        assert_eq!(order(&pace), [1, 2, 3]);
    }
}
