//! Bulk catch-up for a node that lacks much of a large space: it fetches the documents in name order.
//!
//! Items are ordered by hash, so fetching what a reconciliation finds would write to random pages of the store. A node
//! that is far behind therefore pages through the peer's items in name order, and fetches those it lacks. An ordinary
//! reconciliation follows. It finds whatever the listing missed, so convergence does not depend on this module.
//!
//! A peer declares its number of items in an extra greeting, which also shows that it serves listings.

use std::time::Duration;

use super::discovery::Tagged;
use super::fetch::OFFERED_ITEMS_MAX;
use super::stall::Fingerprints;
use super::{Goal, Goals, InFlight, Sessions, Task};
use crate::base::codec::Signable;
use crate::base::id::{AuthorKey, SpaceId};
use crate::base::limits::FETCH_WANTS_MAX;
use crate::base::planted::is_planted;
use crate::base::time::Moment;
use crate::history::{ItemKey, Items};
use crate::protocol::sync::{Greeting, LISTED_ITEMS_MAX, OfferedItem, Request, offered};

/// A node is far behind if it lacks this many items, and at least one in [`BEHIND_SHARE`]. A listing includes the items
/// that the node has, so it costs more than a reconciliation if few are missing.
const BEHIND_ITEMS_MIN: u64 = 4_096;
const BEHIND_SHARE: u64 = 4;
/// Bytes of the response size limit per listed item. An item takes about a quarter of that.
const BYTES_PER_ITEM: u64 = 128;
/// Least interval between reconciliations with a peer that is far behind. Each transfers most of the peer's items.
const BEHIND_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// Most items offered to a peer that is far behind, or accepted from an offer during a listing.
pub(super) const BEHIND_OFFERS_MAX: usize = 64;
/// A listing is abandoned once it has listed twice this node's items and this many more.
const UNFETCHED_ITEMS_MAX: u64 = 4 * LISTED_ITEMS_MAX;
/// An unfinished listing expires after this time without a page. Its peer may be gone for good.
const IDLE_MAX: Duration = Duration::from_secs(60 * 60);

/// The progress of a space's listing. Sessions with all peers share it, so one continues where another stopped.
#[derive(Clone, Copy, Debug)]
pub(super) struct Listing {
    /// Fetches were planned up to this item.
    after: Option<ItemKey>,
    /// The most items that a listed peer has declared.
    total: u64,
    /// Items in the pages so far.
    listed: u64,
    /// Time of the last page.
    at: Moment,
    /// Set at the end of that peer's items. Those that are still missing may be unavailable.
    is_done: bool,
}

impl Listing {
    fn new(total: u64, now: Moment) -> Self {
        Self { after: None, total, listed: 0, at: now, is_done: false }
    }

    /// Returns true if it has made progress and is still needed by a node with `own` items.
    fn is_active(&self, now: Moment, own: u64) -> bool {
        self.after.is_some() && !self.is_done && own < self.total && now < self.at + IDLE_MAX
    }

    /// Records a page. Returns false if the listed items do not arrive: the peer may repeat or invent them.
    fn advance(&mut self, now: Moment, cursor: ItemKey, items: usize, own: u64) -> bool {
        self.after = Some(cursor);
        self.at = now;
        self.listed += items as u64;
        self.listed <= 2 * own + UNFETCHED_ITEMS_MAX
    }

    /// Returns the number of items that need no further listing. A declared total counts only as far as it was listed.
    fn covered(&self) -> u64 {
        if self.is_done { self.total.min(self.listed) } else { 0 }
    }
}

/// The task of requesting the next page.
pub(crate) struct ListTask {
    pub(crate) space: SpaceId,
    pub(super) fingerprints: Fingerprints,
    /// The peer's number of items.
    pub(super) total: u64,
    /// The cursor of the request in flight.
    pub(super) after: Option<ItemKey>,
}

fn size_tag(tag: [u8; 16]) -> [u8; 16] {
    let hash = Signable::new("starling/item-count").bytes(&tag).hash();
    std::array::from_fn(|at| hash[at])
}

/// The extra greeting that declares the number of items in the space with this greeting `tag`.
pub(crate) fn size_greeting(tag: [u8; 16], items: &Items) -> Greeting {
    Greeting { tag: size_tag(tag), statements: [0; 8], items: items.len() as u64 }
}

/// The number of items that `greetings` declare for the space with this greeting `tag`.
pub(super) fn declared_size(greetings: &Tagged, tag: [u8; 16]) -> Option<u64> {
    greetings.get(&size_tag(tag)).map(|greeting| greeting.items)
}

fn lacks_many(items: u64, of: u64) -> bool {
    of.saturating_sub(items) >= if is_planted("list-often") { 2 } else { BEHIND_ITEMS_MIN }
}

fn is_far_behind(items: u64, of: u64) -> bool {
    lacks_many(items, of) && of - items >= of / BEHIND_SHARE
}

impl Sessions<'_> {
    fn item_count(&self, space: SpaceId) -> u64 {
        self.context.spaces.get(&space).map_or(0, |space| space.items.len() as u64)
    }

    /// Starts or resumes a listing, if this node should list the `total` items of a peer before it reconciles.
    pub(super) fn begin_listing(&mut self, space: SpaceId, total: u64) -> bool {
        let own = self.item_count(space);
        let last = self.state.listings.get(&space).copied();
        let listing = match last.filter(|_| self.is_listing(space)) {
            _ if self.is_quota_exhausted(space) => None,
            Some(last) => lacks_many(own, total).then_some(Listing { total: total.max(last.total), ..last }),
            None => is_far_behind(own.max(last.map_or(0, |last| last.covered())), total)
                .then_some(Listing::new(total, self.context.now)),
        };
        self.state.listings.extend(listing.map(|listing| (space, listing)));
        listing.is_some()
    }

    /// Returns true if a listing has made progress and is still needed.
    pub(super) fn is_listing(&self, space: SpaceId) -> bool {
        let listing = self.state.listings.get(&space);
        listing.is_some_and(|listing| listing.is_active(self.context.now, self.item_count(space)))
    }

    /// Returns true if the peer, which has `total` items, is far behind and was reconciled with recently.
    pub(super) fn leaves_to_catch_up(
        &mut self,
        now: Moment,
        key: AuthorKey,
        space: SpaceId,
        total: Option<u64>,
    ) -> bool {
        let own = self.item_count(space);
        let Some(peer) = self.state.peers.get_mut(&key) else { return false };
        if !total.is_some_and(|total| is_far_behind(total, own)) {
            peer.far_behind.remove(&space);
            return false;
        }
        now < *peer.far_behind.entry(space).or_insert(now)
    }

    /// Offers this node's own writes during a listing, because the peers then rarely reconcile with it.
    pub(crate) fn offer_during_listing(&mut self, space: SpaceId, written: impl Iterator<Item = ItemKey>) {
        let Some(held) = self.context.spaces.get(&space).filter(|_| self.is_listing(space)) else { return };
        let written = Vec::from_iter(written.filter_map(|key| Some(offered(key, held.items.item(key)?))));
        for (_, peer) in
            self.state.peers.iter_mut().filter(|(key, peer)| peer.running && held.charter.is_member(**key))
        {
            let planned = peer.tasks.iter_mut().find_map(|task| match task {
                Task::Offer { space: planned, items } if *planned == space => Some(items),
                _ => None,
            });
            match planned {
                Some(items) => {
                    items.extend(written.iter().take(OFFERED_ITEMS_MAX.saturating_sub(items.len())))
                }
                // Not first, or constant writes would keep the fetches from running.
                None => {
                    peer.tasks.insert(peer.tasks.len().min(1), Task::Offer { space, items: written.clone() })
                }
            }
        }
    }

    /// Records a finished reconciliation. Returns true if the peer is far behind.
    pub(super) fn reconciled_far_behind(&mut self, now: Moment, key: AuthorKey, space: SpaceId) -> bool {
        let next = self.state.peers.get_mut(&key).and_then(|peer| peer.far_behind.get_mut(&space));
        next.map(|next| *next = now + BEHIND_INTERVAL).is_some()
    }

    /// Builds the request for the next page. Plans the reconciliation instead if the listing is over.
    pub(super) fn list_request(&mut self, key: AuthorKey, task: ListTask) -> Option<(InFlight, Request)> {
        let may_list = self.may_reconcile(key, task.space) && !self.is_quota_exhausted(task.space);
        let Some(&Listing { after, is_done: false, .. }) =
            self.state.listings.get(&task.space).filter(|_| may_list)
        else {
            self.reconcile_after_listing(key, &task);
            return None;
        };
        let peer = self.state.peers.get_mut(&key)?;
        if peer.plans_fetch() {
            // One page at a time bounds the queue.
            peer.tasks.push_back(Task::List(task));
            return None;
        }
        let limit = peer.pace.bytes_max().map_or(LISTED_ITEMS_MAX, |bytes| bytes / BYTES_PER_ITEM);
        let request = Request::List {
            space: task.space,
            after,
            limit: if is_planted("list-often") { 3 } else { limit },
        };
        Some((InFlight::Task(Task::List(ListTask { after, ..task })), request))
    }

    /// Plans the fetches for a page, and the request for the next one.
    pub(crate) fn continue_listing(&mut self, key: AuthorKey, task: ListTask, page: &[OfferedItem]) {
        let space = task.space;
        let now = self.context.now;
        let Some((held, peer)) = self.context.spaces.get(&space).zip(self.state.peers.get_mut(&key)) else {
            return;
        };
        // Ignore the page if a session with another peer has moved on in the meantime.
        if let Some(listing) = self.state.listings.get_mut(&space)
            && listing.after == task.after
        {
            let (documents, cursor) = whole_documents(page, task.after);
            let Some(cursor) = cursor.filter(|cursor| Some(*cursor) != task.after) else {
                // A peer that is catching up itself ends sooner than the others.
                listing.is_done |= task.total >= listing.total;
                return self.reconcile_after_listing(key, &task);
            };
            if !listing.advance(now, cursor, page.len(), held.items.len() as u64) {
                self.state.listings.remove(&space);
                return self.reconcile_after_listing(key, &task);
            }
            let is_wanted = |listed: &&OfferedItem| {
                held.items.item(listed.key).is_none_or(|item| item.tip.seq < listed.seq)
                    && !peer.is_refused(now, (space, listed.key), listed.seq)
            };
            let mut fetches: Vec<Goals> = Vec::new();
            for document in documents {
                let goals =
                    document.iter().filter(is_wanted).map(|listed| (listed.key, Goal::Reach(listed.seq)));
                match fetches.last_mut().filter(|last| last.len() + document.len() <= FETCH_WANTS_MAX) {
                    Some(last) => last.extend(goals),
                    None => fetches.push(goals.collect()),
                }
            }
            peer.tasks.extend(fetches.into_iter().map(|goals| Task::Fetch { space, goals }));
        }
        peer.tasks.push_back(Task::List(task));
    }

    fn reconcile_after_listing(&mut self, key: AuthorKey, task: &ListTask) {
        let Some(space) = self.context.spaces.get(&task.space) else { return };
        let fingerprints = Fingerprints { mine: space.items.fingerprint(), ..task.fingerprints };
        let reconcile = self.reconcile_task(key, space, fingerprints);
        self.state.peers.entry(key).and_modify(|peer| peer.tasks.push_back(reconcile));
    }
}

/// Groups a page by document, and returns the cursor for the next page. A document's items depend on each other, so the
/// last document waits for the next page. One that fills a page alone is left to the reconciliation.
fn whole_documents(page: &[OfferedItem], after: Option<ItemKey>) -> (Vec<&[OfferedItem]>, Option<ItemKey>) {
    let page = page.get(..LISTED_ITEMS_MAX as usize).unwrap_or(page);
    let mut documents =
        Vec::from_iter(page.chunk_by(|one, other| one.key.document() == other.key.document()));
    let last = documents.pop();
    let cursor = documents.last().copied().or(last).and_then(<[_]>::last).map(|item| item.key);
    documents.retain(|items| items.first().map(|item| item.key.document()) != after.map(ItemKey::document));
    (documents, cursor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_documents_are_fetched_and_the_cursor_always_advances() {
        let key = |(document, actor): (u8, u8)| {
            ItemKey(std::array::from_fn(|at| if at < 8 { document } else { actor }))
        };
        let sizes = [(9, 1), (3, 2), (7, 9), (1, 3), (5, 1), (2, 1)];
        let all =
            sizes.into_iter().flat_map(|(document, actors)| (0..actors).map(move |actor| (document, actor)));
        let all = Vec::from_iter(all.map(|item| OfferedItem { key: key(item), seq: 1, hash: [0; 8] }));
        let mut after = None;
        let mut fetched = Vec::new();
        for _ in 0..all.len() {
            let start = all.iter().position(|item| Some(item.key) == after).map_or(0, |at| at + 1);
            let (documents, cursor) = whole_documents(&all[start..all.len().min(start + 4)], after);
            fetched.extend(documents.iter().map(|items| (items[0].key.0[0], items.len())));
            after = cursor.or(after);
        }
        assert_eq!((fetched, after), (vec![(9, 1), (3, 2), (1, 3), (5, 1)], Some(key((2, 0)))));
    }

    #[test]
    fn a_listing_goes_on_only_while_its_items_arrive() {
        let pages = |own: fn(u64) -> u64| {
            let mut listing = Listing::new(u64::MAX, Moment(0));
            (0..1_000)
                .take_while(|page| listing.advance(Moment(0), ItemKey::LOWEST, 4_096, own(*page)))
                .count()
        };
        assert_eq!(pages(|_| 0), 4, "nothing arrives");
        assert_eq!(pages(|_| 40_960), 24, "the node's own items are repeated");
        assert_eq!(pages(|page| page.saturating_sub(2) * 4_096), 1_000, "the fetches lag by two pages");
    }

    #[test]
    fn a_declared_total_has_no_lasting_effect() {
        let mut listing = Listing::new(u64::MAX, Moment(0));
        let now = Moment(0) + IDLE_MAX;
        assert!(listing.advance(now, ItemKey::LOWEST, 10, 0));
        assert_eq!([now, now + IDLE_MAX].map(|now| listing.is_active(now, 10)), [true, false]);
        assert_eq!([listing, Listing { is_done: true, ..listing }].map(|listing| listing.covered()), [0, 10]);
    }

    #[test]
    fn a_node_is_far_behind_only_if_it_lacks_many_items_and_a_large_share() {
        let cases = [(0, 4_095), (0, 4_096), (750_000, 1_000_000), (750_001, 1_000_000), (9_000, 0)];
        assert_eq!(cases.map(|(items, of)| is_far_behind(items, of)), [false, true, true, false, false]);
    }
}
