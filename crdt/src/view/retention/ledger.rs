//! The ledger: the exact set of pruned changes, by which a node refuses them if a peer sends them again.
//!
//! It stores ranges of serial numbers. A highest number per actor would not do: sync leaves holes, and a change in a
//! hole would be lost silently.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};

use super::shares::{PrunedShares, Sum};
use crate::base::codec;
use crate::base::id::{Actor, ChangeHash, DocumentName, StatementId};
use crate::document::repeated_by;
use crate::history::ItemKey;
use crate::history::chunk::{ChangeChunk, Serial};
use crate::store::retention::{BlobId, ChangeId};

/// Entries in one page: at most 128 KiB.
const PAGE_ENTRIES: usize = 2_048;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ledger {
    /// Ranges of serial numbers, as the last by actor and first. They neither overlap nor touch. Each run of a node
    /// that wrote adds at least one, of about 22 bytes when encoded.
    serials: BTreeMap<(Actor, u64), u64>,
    /// For changes without a serial number, the last pruned sequence number of each item.
    items: BTreeMap<ItemKey, u64>,
    /// The [`digest`] of each change that a pruned change wrote again, and of each pruned undo.
    repeated: BTreeSet<[u8; 16]>,
    /// The requests for erasure that the keepers have carried out. A merge leaves this and the next field alone.
    pub(crate) answered: BTreeSet<StatementId>,
    pub(crate) shares: PrunedShares,
}

#[derive(Encode, Decode)]
enum Entry {
    /// The actor, the first serial number, and the number of further ones.
    #[n(0)]
    Serials(#[n(0)] Actor, #[n(1)] u64, #[n(2)] u64),
    #[n(1)]
    Item(#[n(0)] ItemKey, #[n(1)] u64),
    #[n(2)]
    Repeated(#[cbor(n(0), with = "minicbor::bytes")] [u8; 16]),
    #[n(3)]
    Answered(#[n(0)] StatementId),
    #[n(4)]
    Shares(#[n(0)] Actor, #[n(1)] Option<Sum>),
}

impl From<&ChangeChunk> for ChangeId {
    fn from(chunk: &ChangeChunk) -> Self {
        let serial = Serial::of(chunk.message.as_deref()).map(|serial| serial.number);
        Self { actor: chunk.actor, seq: chunk.seq, serial }
    }
}

/// Identifies a change. Its hash alone does not, because two documents can have identical changes.
fn digest(name: &DocumentName, change: ChangeHash) -> [u8; 16] {
    let BlobId(hash) = BlobId::of(&[&change.0, name.as_str().as_bytes()].concat());
    std::array::from_fn(|at| hash[at])
}

impl Ledger {
    pub(crate) fn is_empty(&self) -> bool {
        self.serials.is_empty() && self.items.is_empty() && self.answered.is_empty()
    }

    /// The number of pruned changes.
    pub(crate) fn changes(&self) -> u64 {
        let ranges = self.serials.iter().map(|((_, first), last)| (last - first).saturating_add(1));
        ranges.chain(self.items.values().copied()).fold(0, u64::saturating_add)
    }

    pub(crate) fn contains(&self, name: &DocumentName, id: ChangeId) -> bool {
        match id.serial {
            Some(serial) => self.covers(id.actor, serial, serial),
            None => self.items.get(&ItemKey::of(name, id.actor)).is_some_and(|last| id.seq <= *last),
        }
    }

    /// Returns true if a pruned change wrote this one again.
    pub(crate) fn has_repeated(&self, name: &DocumentName, change: ChangeHash) -> bool {
        self.repeated.contains(&digest(name, change))
    }

    fn covers(&self, actor: Actor, first: u64, last: u64) -> bool {
        self.serials.range((actor, 0)..=(actor, first)).next_back().is_some_and(|(_, end)| last <= *end)
    }

    /// Returns true if this ledger lists every change that `other` does.
    pub(crate) fn includes(&self, other: &Self) -> bool {
        other.serials.iter().all(|((actor, first), last)| self.covers(*actor, *first, *last))
            && other.items.iter().all(|(item, seq)| self.items.get(item).is_some_and(|last| seq <= last))
    }

    pub(super) fn insert(&mut self, name: &DocumentName, chunk: &ChangeChunk) {
        self.add(match ChangeId::from(chunk).serial {
            Some(serial) => Entry::Serials(chunk.actor, serial, 0),
            None => Entry::Item(ItemKey::of(name, chunk.actor), chunk.seq),
        });
        self.repeated.extend(repeated_by(chunk).map(|change| digest(name, change)));
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        other.entries().for_each(|entry| self.add(entry));
    }

    /// Records that the shares of the listed changes are unknown.
    pub(crate) fn forget_shares(&mut self) {
        self.shares.forget(self.serials.keys().map(|(actor, _)| *actor), !self.items.is_empty());
    }

    fn add(&mut self, entry: Entry) {
        match entry {
            Entry::Serials(actor, mut first, more) => {
                let mut last = first.saturating_add(more);
                while let Some((&key, &end)) =
                    self.serials.range((actor, 0)..=(actor, last.saturating_add(1))).next_back()
                    && end.saturating_add(1) >= first
                {
                    self.serials.remove(&key);
                    first = first.min(key.1);
                    last = last.max(end);
                }
                self.serials.insert((actor, first), last);
            }
            Entry::Item(item, seq) => {
                let last = self.items.entry(item).or_default();
                *last = seq.max(*last);
            }
            Entry::Repeated(hash) => _ = self.repeated.insert(hash),
            Entry::Answered(request) => _ = self.answered.insert(request),
            Entry::Shares(actor, sum) => _ = self.shares.0.insert(actor, sum),
        }
    }

    /// Items come first: they rarely change, so their pages are not fetched again.
    fn entries(&self) -> impl Iterator<Item = Entry> {
        let items = self.items.iter().map(|(item, seq)| Entry::Item(*item, *seq));
        let serials =
            self.serials.iter().map(|((actor, first), last)| Entry::Serials(*actor, *first, last - first));
        items.chain(self.repeated.iter().copied().map(Entry::Repeated)).chain(serials)
    }

    /// `is_lasting` is false for a baseline that release 0.8.0 must read.
    pub(super) fn pages(&self, is_lasting: bool) -> impl Iterator<Item = Vec<u8>> {
        let shares = self.shares.0.iter().map(|(actor, sum)| Entry::Shares(*actor, *sum));
        let further = self.answered.iter().copied().map(Entry::Answered).chain(shares);
        let mut entries = self.entries().chain(further.filter(move |_| is_lasting));
        std::iter::from_fn(move || {
            let page = Vec::from_iter(entries.by_ref().take(PAGE_ENTRIES));
            (!page.is_empty()).then(|| codec::encode(&page))
        })
    }

    /// Adds the entries of a page. `None` if it is malformed.
    pub(super) fn add_page(&mut self, page: &[u8]) -> Option<()> {
        let entries: Vec<Entry> = codec::decode(page, "ledger page").ok()?;
        (entries.len() <= PAGE_ENTRIES).then(|| entries.into_iter().for_each(|entry| self.add(entry)))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn ledger(ranges: &[(u8, u64, u64)]) -> (Ledger, BTreeSet<(u8, u64)>) {
        let mut ledger = Ledger::default();
        ranges
            .iter()
            .for_each(|&(actor, first, more)| ledger.add(Entry::Serials(Actor([actor; 16]), first, more)));
        let set = ranges
            .iter()
            .flat_map(|&(actor, first, more)| (first..=first + more).map(move |serial| (actor, serial)));
        (ledger, set.collect())
    }

    proptest! {
        #[test]
        fn a_ledger_behaves_as_a_set_of_serial_numbers(
            one in proptest::collection::vec((0_u8..2, 0_u64..30, 0_u64..6), 0..12),
            other in proptest::collection::vec((0_u8..2, 0_u64..30, 0_u64..3), 0..3),
        ) {
            let (one, set) = ledger(&one);
            let (other, other_set) = ledger(&other);
            for (actor, serial) in (0..2).flat_map(|actor| (0..40).map(move |serial| (actor, serial))) {
                assert_eq!(one.covers(Actor([actor; 16]), serial, serial), set.contains(&(actor, serial)));
            }
            assert_eq!(one.changes(), set.len() as u64);
            assert_eq!(one.includes(&other), set.is_superset(&other_set));
            let mut read = Ledger::default();
            one.pages(true).for_each(|page| read.add_page(&page).expect("a page"));
            assert_eq!(read, one);
        }
    }
}
