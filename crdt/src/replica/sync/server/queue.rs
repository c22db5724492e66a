//! The bounded queue of peers' requests for deltas. Spaces take turns, so that a busy one cannot starve the others.

use std::collections::VecDeque;

use crate::base::id::{AuthorKey, SpaceId};
use crate::base::limits::FETCH_WANTS_MAX;
use crate::protocol::sync::{Response, Want};

/// Maximum number of queued fetches: two for each possible peer, plus some headroom.
const WAITING_MAX: usize = 256;
/// Maximum number of queued fetches per space, so that one space whose members all lag cannot starve the others.
const WAITING_OF_SPACE_MAX: usize = WAITING_MAX / 4 * 3;
/// Retry delay returned when the queue is full.
const FULL_RETRY_MS: u32 = 1_000;
/// A peer's request for deltas.
pub(crate) struct Fetch {
    pub(crate) peer: AuthorKey,
    pub(crate) id: u64,
    pub(crate) space: SpaceId,
    pub(crate) wants: Vec<Want>,
    pub(crate) bytes_max: Option<u64>,
}

/// Queued fetches, served round-robin by space.
#[derive(Default)]
pub(crate) struct Fetches {
    waiting: VecDeque<Fetch>,
    /// The space served last.
    served: Option<SpaceId>,
}

impl Fetches {
    /// Queues a fetch. Returns a "busy" response if the queue is full.
    pub(crate) fn enqueue(&mut self, mut fetch: Fetch) -> Option<Response> {
        let of_space = self.waiting.iter().filter(|waiting| waiting.space == fetch.space).count();
        if self.waiting.len() >= WAITING_MAX || of_space >= WAITING_OF_SPACE_MAX {
            return Some(Response::Busy { retry_after_ms: FULL_RETRY_MS });
        }
        fetch.wants.truncate(FETCH_WANTS_MAX);
        fetch.wants.shrink_to_fit();
        self.waiting.push_back(fetch);
        None
    }

    /// Removes the oldest fetch of the next space in turn.
    pub(super) fn take(&mut self) -> Option<Fetch> {
        let spaces = || self.waiting.iter().map(|fetch| fetch.space);
        let space = spaces().filter(|space| Some(*space) > self.served).min().or_else(|| spaces().min())?;
        let first = self.waiting.iter().position(|fetch| fetch.space == space)?;
        self.served = Some(space);
        self.waiting.remove(first)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Drops the fetches of a disconnected peer.
    pub(crate) fn forget(&mut self, peer: AuthorKey) {
        self.waiting.retain(|fetch| fetch.peer != peer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn enqueue(fetches: &mut Fetches, space: u8, id: u64) -> bool {
        let peer = AuthorKey([1; 32]);
        let space = SpaceId([space; 32]);
        fetches.enqueue(Fetch { peer, id, space, wants: Vec::new(), bytes_max: None }).is_none()
    }

    #[test]
    fn a_large_space_does_not_starve_a_small_one() {
        let mut fetches = Fetches::default();
        let large = (0..1_000).filter(|id| enqueue(&mut fetches, 1, *id)).count();
        assert_eq!(large, WAITING_OF_SPACE_MAX);
        assert!(enqueue(&mut fetches, 2, 1_000) && enqueue(&mut fetches, 2, 1_001));
        let mut served = || fetches.take().map(|fetch| fetch.id);
        assert_eq!([served(), served(), served(), served(), served()], [0, 1_000, 1, 1_001, 2].map(Some));
        assert_eq!(std::iter::from_fn(served).count(), large - 3);
    }
}
