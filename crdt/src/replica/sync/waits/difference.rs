//! The items that an inclusion check still waits for. Reconciliation finds them once, and rechecks only remove them, so
//! later writes cannot prolong the check.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use crate::base::id::AuthorKey;
use crate::history::ItemKey;
use crate::protocol::sync::Reconciliation;
use crate::replica::state::space::Space;
use crate::replica::sync::lag::first_lacked;
use crate::store::StoreRead;

/// Most items that the peer lacks, and most items in one recheck. If it lacks more, these serve as a sample: the next
/// reconciliation starts once they have arrived.
pub(super) const LACKED_MAX: usize = 64;
/// The same for the items that this node lacks. They take memory but no traffic.
const WANTED_MAX: usize = 16_384;

/// The data that an inclusion check covers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    /// The peer must have this node's.
    Deliver,
    /// This node must have the peer's.
    Fetch,
    Both,
    /// Each must have the other's statements. Their items may differ.
    Statements,
}

pub(super) struct Difference {
    direction: Direction,
    /// The last arrival number that the peer must have.
    arrival: u64,
    /// Items in which the peer lacks such a change, or has another branch of a fork.
    lacked: BTreeSet<ItemKey>,
    /// Items in which this node must reach a sequence number.
    wanted: BTreeMap<ItemKey, u64>,
    is_sample: bool,
}

impl Difference {
    pub(super) fn new(direction: Direction, arrival: u64) -> Self {
        Self { direction, arrival, lacked: BTreeSet::new(), wanted: BTreeMap::new(), is_sample: false }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lacked.is_empty() && self.wanted.is_empty()
    }

    /// Returns true if more items may differ.
    pub(super) fn is_sample(&self) -> bool {
        self.is_sample
    }

    pub(super) fn is_delivered(&self) -> bool {
        self.lacked.is_empty()
    }

    pub(super) fn is_fetched(&self) -> bool {
        self.wanted.is_empty()
    }

    /// Takes the results so far out of a reconciliation of the whole space.
    pub(super) fn add(
        &mut self,
        store: &dyn StoreRead,
        space: &Space,
        [own, peer]: [AuthorKey; 2],
        found: &mut Reconciliation,
    ) {
        self.is_sample |= found.has_dropped_offers();
        self.add_lacked(store, space, found);
        // In two cases a peer that seems ahead may lack something, unless this node can fetch what it has.
        let has_other_baseline = !space.retention.shares_baseline_with(peer);
        let mut authors = BTreeMap::new();
        let mut may_hide_lack = |key: ItemKey| match space.items.item(key) {
            // It may have missed a deletion that was pruned here, which leaves no item.
            None => has_other_baseline,
            // It may have another branch of this node's own writes.
            Some(item) => {
                let author = || Some(space.incarnation(store, item.actor).ok()??.author());
                *authors.entry(item.actor).or_insert_with(author) == Some(own)
            }
        };
        let wants = take(&mut found.wants).into_iter();
        let mut wants = wants.filter(|(key, _)| self.direction != Direction::Deliver || may_hide_lack(*key));
        self.wanted.extend(wants.by_ref().take(WANTED_MAX - self.wanted.len()));
        self.is_sample |= wants.next().is_some() || (found.is_done() && !found.is_complete());
    }

    fn add_lacked(&mut self, store: &dyn StoreRead, space: &Space, found: &mut Reconciliation) {
        let offers = take(&mut found.offers).into_iter().filter(|offer| {
            self.direction != Direction::Fetch && first_lacked(store, space, offer) <= self.arrival
        });
        let mut lacked = offers.map(|offer| offer.mine.key).chain(take(&mut found.forked));
        self.lacked.extend(lacked.by_ref().take(LACKED_MAX - self.lacked.len()));
        self.is_sample |= lacked.next().is_some();
    }

    /// The items to recheck next. A wanted one is rechecked because a prune or a fork may remove it from the peer.
    pub(super) fn page(&self, size: usize) -> BTreeSet<ItemKey> {
        self.lacked.iter().chain(self.wanted.keys()).copied().take(size).collect()
    }

    /// Applies the recheck of a page. Returns true if none of its items remains.
    pub(super) fn narrow(
        &mut self,
        store: &dyn StoreRead,
        space: &Space,
        page: &BTreeSet<ItemKey>,
        found: &mut Reconciliation,
    ) -> bool {
        for key in page {
            self.lacked.remove(key);
            if let Some((before, now)) = self.wanted.remove(key).zip(found.wants.get(key)) {
                self.wanted.insert(*key, before.min(*now));
            }
        }
        self.add_lacked(store, space, found);
        self.drop_fetched(space);
        !page.iter().any(|key| self.lacked.contains(key) || self.wanted.contains_key(key))
    }

    /// Drops wanted items up to the first that has not arrived.
    pub(super) fn drop_fetched(&mut self, space: &Space) {
        while let Some(first) = self.wanted.first_entry()
            && space.items.item(*first.key()).is_some_and(|item| item.tip.seq >= *first.get())
        {
            first.remove();
        }
    }
}
