//! Fetch rounds, for a document with more wanted items than fit in one request.
//!
//! Items are ordered by hash, so any page of them may depend on the other pages. However, a response starts with the
//! deltas that arrived first at the peer. The items that appear in it are the page's *early* items, and the rest are
//! *late*. Each round probes every page once to find its early items, then fetches those of all pages together until
//! they depend on a late one. The earliest missing delta is always among them, so every round makes progress.
//!
//! For example, 3,000 items take three probes of up to 1,024 items, and each probe yields up to 128 early ones. Those
//! are requested together until the history stops growing. The items still missing go to the next round.

use std::collections::BTreeSet;
use std::mem::take;

use super::Goals;
use crate::base::limits::FETCH_WANTS_MAX;
use crate::history::ItemKey;

/// Maximum number of items per page that count as early. An honest response has fewer, and the limit ensures that
/// probing terminates.
const EARLY_MAX: usize = FETCH_WANTS_MAX / 8;

/// One round for one document.
#[derive(Default)]
pub(crate) struct Round {
    unprobed: Goals,
    early: Goals,
    late: Goals,
    has_begun: bool,
    is_probing_done: bool,
    has_grown: bool,
}

impl Round {
    /// Moves each document that needs more than one request out of `goals` into a round of its own.
    pub(super) fn split_off(goals: &mut Goals) -> Vec<Self> {
        let keys =
            if goals.len() > FETCH_WANTS_MAX { Vec::from_iter(goals.keys().copied()) } else { Vec::new() };
        let documents = keys.chunk_by(|one, next| one.document() == next.document());
        let large = documents.filter(|keys| keys.len() > FETCH_WANTS_MAX);
        let taken = large.map(|keys| keys.iter().filter_map(|key| goals.remove_entry(key)).collect());
        taken.map(|unprobed| Self { unprobed, ..Self::default() }).collect()
    }

    /// Returns the round's first item, or `None` once the round has begun.
    pub(super) fn first(&self) -> Option<ItemKey> {
        self.unprobed.keys().next().copied().filter(|_| !self.has_begun)
    }

    /// Returns the items to request next, or `None` at the end of the round. Early items that exceed one request are
    /// probed again.
    pub(super) fn next_page(&mut self) -> Option<Goals> {
        self.has_begun = true;
        if self.unprobed.is_empty() && self.early.len() > FETCH_WANTS_MAX {
            self.unprobed = take(&mut self.early);
        }
        self.is_probing_done = self.unprobed.is_empty();
        let page = match self.is_probing_done {
            true => take(&mut self.early),
            false => std::iter::from_fn(|| self.unprobed.pop_first()).take(FETCH_WANTS_MAX).collect(),
        };
        (!page.is_empty()).then_some(page)
    }

    /// Classifies a page's items. After a probe, those in `received` are early. After probing has ended, the whole page
    /// stays early for as long as the history grows.
    pub(crate) fn on_response(&mut self, page: Goals, received: &BTreeSet<ItemKey>, has_grown: bool) {
        self.has_grown |= has_grown;
        let early: BTreeSet<_> =
            page.keys().filter(|key| received.contains(*key)).take(EARLY_MAX).copied().collect();
        for (key, goal) in page {
            let is_early = if self.is_probing_done { has_grown } else { early.contains(&key) };
            if is_early { &mut self.early } else { &mut self.late }.insert(key, goal);
        }
    }

    /// Returns the goals for the next round, or none if this round made no progress.
    pub(super) fn rest(self) -> Goals {
        if self.has_grown { self.late } else { Goals::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::sync::sessions::Goal;

    #[test]
    fn a_round_ends_although_a_peer_answers_with_every_run() {
        let key = |number: u128| ItemKey(number.to_be_bytes());
        let mut goals: Goals =
            (0..20_000).chain([u128::MAX]).map(|number| (key(number), Goal::Reach(1))).collect();
        let mut round = Round::split_off(&mut goals).remove(0);
        let mut pages = 0;
        assert_eq!(goals.len(), 1, "another document stays");
        while let Some(page) = round.next_page() {
            assert!(page.len() <= FETCH_WANTS_MAX);
            pages += 1;
            round.on_response(page.clone(), &page.into_keys().collect(), false);
        }
        assert_eq!((pages, round.rest().len()), (20 + 3 + 1, 0));
    }
}
