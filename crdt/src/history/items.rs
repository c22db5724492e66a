//! Sync items: a space's contents in the form that anti-entropy compares.
//!
//! An *item* is one entry of a frontier: the sequence number and hash of one actor's last change to one document.
//!
//! Items are ordered by a hash of document and actor, so ranges fill evenly whatever the names. An actor that has
//! stopped writing causes no sync traffic, because its items never differ, but they still use memory.

use std::collections::BTreeMap;
use std::ops::Bound;

use minicbor::{Decode, Encode};
use sha2::{Digest, Sha256};

use crate::base::codec::Signable;
use crate::base::id::{Actor, DocumentName, SpaceId};
use crate::store::tables::FrontierRecord;

/// An item's sort key: 8 bytes of a hash of the document, then 8 of a hash of document and actor. A document's items
/// are adjacent, so they are fetched together.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
#[cbor(transparent)]
pub struct ItemKey(#[cbor(n(0), with = "minicbor::bytes")] pub [u8; 16]);

impl ItemKey {
    /// The smallest key.
    pub const LOWEST: Self = Self([0; 16]);

    /// The key of one actor's item in one document.
    pub fn of(document: &DocumentName, actor: Actor) -> Self {
        let of_document = Signable::new("starling/item").bytes(document.as_str().as_bytes());
        let mut key = [0; 16];
        key[..8].copy_from_slice(&of_document.hash()[..8]);
        key[8..].copy_from_slice(&of_document.bytes(&actor.0).hash()[..8]);
        Self(key)
    }
}

impl ItemKey {
    /// The prefix shared by one document's keys. Collisions between documents are rare.
    pub fn document(self) -> [u8; 8] {
        let (document, _) = self.0.split_first_chunk().unwrap_or((&[0; 8], &[]));
        *document
    }

    /// The smallest key with the same document prefix.
    pub(crate) fn first_of_document(mut self) -> Self {
        self.0[8..].fill(0);
        self
    }

    /// The key range of a document's items: inclusive start and exclusive end (`None` if unbounded).
    pub fn range_of(document: &DocumentName) -> (Self, Option<Self>) {
        let start = Self::of(document, Actor([0; 16])).first_of_document();
        let (prefix, _) = start.0.split_first_chunk::<8>().unwrap_or((&[0; 8], &[]));
        let end = u64::from_be_bytes(*prefix).checked_add(1).map(|prefix| {
            let mut end = [0; 16];
            end[..8].copy_from_slice(&prefix.to_be_bytes());
            Self(end)
        });
        (start, end)
    }
}

/// One actor's progress in one document: an entry of the document's version vector.
#[derive(Clone, Copy)]
pub struct Item<'a> {
    /// The rest of [`Items::names`], from the document's name on.
    names: &'a str,
    /// The actor.
    pub actor: Actor,
    /// Sequence number and hash of the actor's last admitted change, not counting changes that a fork cuts off.
    pub tip: FrontierRecord,
}

impl<'a> Item<'a> {
    pub(crate) fn name(&self) -> &'a str {
        self.names.split(NAME_END).next().unwrap_or_default()
    }

    /// The document.
    pub fn document(&self) -> DocumentName {
        DocumentName::known(self.name())
    }
}

/// An item as it is stored.
#[derive(Clone, Copy, Debug)]
struct Slot {
    /// The position of its document's name in [`Items::names`].
    name: usize,
    actor: Actor,
    tip: FrontierRecord,
}

/// A 64-bit fingerprint of one item under a salt.
pub fn item_fingerprint(salt: u64, key: ItemKey, tip: &FrontierRecord) -> u64 {
    let mut hasher = Sha256::new();
    hasher.update(salt.to_be_bytes());
    hasher.update(key.0);
    hasher.update(tip.seq.to_be_bytes());
    hasher.update(tip.hash.0);
    let hash: [u8; 32] = hasher.finalize().into();
    let (first, _) = hash.split_first_chunk::<8>().unwrap_or((&[0; 8], &[]));
    u64::from_be_bytes(*first)
}

/// Every item of one space, with a fingerprint of them all kept up to date.
#[derive(Clone, Debug)]
pub struct Items {
    salt: u64,
    /// The position of each item in `slots`. A B-tree's nodes are a third empty, so it holds nothing larger.
    positions: BTreeMap<ItemKey, u32>,
    /// A removed item stays here, and its name in `names`, until [`Self::compact`].
    slots: Vec<Slot>,
    /// Each document's name once, followed by [`NAME_END`].
    names: String,
    fingerprint: u64,
    /// For each value of a key's first two bytes, the sum of those items' terms under `salt`. Empty in a small space.
    bucket_sums: Vec<u32>,
}

/// Number of items from which a space keeps sums per bucket. Hashing this many takes a few milliseconds.
const SUMMED_ITEMS_MIN: usize = 32_768;
/// Memory per entry of a map of positions that is two thirds full.
const POSITION_BYTES: usize = 32;
/// No name has a control character.
const NAME_END: char = '\n';
const BUCKETS: usize = 1 << 16;

/// An item's term in the fingerprint of a range: the first four bytes of its own fingerprint.
fn term(fingerprint: u64) -> u32 {
    (fingerprint >> 32) as u32
}

fn bucket_of(key: ItemKey) -> usize {
    usize::from(u16::from_be_bytes([key.0[0], key.0[1]]))
}

fn bucket_start(bucket: usize) -> Option<ItemKey> {
    Some(ItemKey((u128::from(u16::try_from(bucket).ok()?) << 112).to_be_bytes()))
}

impl Items {
    /// No items yet. The space salts the fingerprint, so that equal documents in two spaces differ.
    pub fn new(space: SpaceId) -> Self {
        let (salt, _) = space.0.split_first_chunk::<8>().unwrap_or((&[0; 8], &[]));
        Self {
            salt: u64::from_be_bytes(*salt),
            positions: BTreeMap::new(),
            slots: Vec::new(),
            names: String::new(),
            fingerprint: 0,
            bucket_sums: Vec::new(),
        }
    }

    /// Sets an item's tip, adding the item if it is new. It overwrites unconditionally: the caller ensures that `tip`
    /// is the latest.
    pub fn raise(&mut self, document: &DocumentName, actor: Actor, tip: FrontierRecord) {
        let key = ItemKey::of(document, actor);
        let slot = self.positions.get(&key).map(|position| &mut self.slots[*position as usize]);
        let old = slot.map(|slot| std::mem::replace(&mut slot.tip, tip));
        if old.is_none() {
            self.insert(key, document.as_str(), actor, tip);
        }
        self.update_sums(key, old, Some(tip));
        if self.bucket_sums.is_empty() && self.len() >= SUMMED_ITEMS_MIN {
            let mut sums = vec![0_u32; BUCKETS];
            for (key, term) in self.item_terms(self.salt, ItemKey::LOWEST, None) {
                sums[bucket_of(key)] = sums[bucket_of(key)].wrapping_add(term);
            }
            self.bucket_sums = sums;
        }
    }

    fn insert(&mut self, key: ItemKey, name: &str, actor: Actor, tip: FrontierRecord) {
        let first = self.positions.range(key.first_of_document()..).next();
        let first =
            first.filter(|(other, _)| other.document() == key.document()).map(|(_, position)| *position);
        let name = match first.filter(|position| self.at(*position).name() == name) {
            Some(position) => self.slots[position as usize].name,
            None => {
                let start = self.names.len();
                self.names.push_str(name);
                self.names.push(NAME_END);
                start
            }
        };
        // 2^32 slots would take 256 GiB.
        self.positions.insert(key, self.slots.len() as u32);
        self.slots.push(Slot { name, actor, tip });
    }

    fn at(&self, position: u32) -> Item<'_> {
        let Slot { name, actor, tip } = self.slots[position as usize];
        Item { names: &self.names[name..], actor, tip }
    }

    /// Frees the memory of removed items.
    fn compact(&mut self) {
        let mut kept = Self::new(SpaceId([0; 32]));
        for (key, item) in self.range(ItemKey::LOWEST, None) {
            kept.insert(key, item.name(), item.actor, item.tip);
        }
        // Keys that arrive in order leave a B-tree's nodes half empty, unless they are collected.
        (self.positions, self.slots, self.names) =
            (kept.positions.into_iter().collect(), kept.slots, kept.names);
    }

    fn update_sums(&mut self, key: ItemKey, old: Option<FrontierRecord>, new: Option<FrontierRecord>) {
        let [old, new] = [old, new].map(|tip| tip.map_or(0, |tip| item_fingerprint(self.salt, key, &tip)));
        self.fingerprint = self.fingerprint.wrapping_sub(old).wrapping_add(new);
        if let Some(sum) = self.bucket_sums.get_mut(bucket_of(key)) {
            *sum = sum.wrapping_sub(term(old)).wrapping_add(term(new));
        }
    }

    /// The salt under which [`Self::terms`] need not hash every item, if there is one.
    pub(crate) fn summed_salt(&self) -> Option<u64> {
        (!self.bucket_sums.is_empty()).then_some(self.salt)
    }

    /// The key and the term of each item in a range.
    pub(crate) fn item_terms(
        &self,
        salt: u64,
        start: ItemKey,
        end: Option<ItemKey>,
    ) -> impl Iterator<Item = (ItemKey, u32)> {
        self.range(start, end).map(move |(key, item)| (key, term(item_fingerprint(salt, key, &item.tip))))
    }

    /// Like [`Self::item_terms`], but a whole bucket may appear as one term, under its first key.
    pub(crate) fn terms(&self, salt: u64, start: ItemKey, end: Option<ItemKey>) -> Vec<(ItemKey, u32)> {
        let first = bucket_of(start) + usize::from(bucket_start(bucket_of(start)) != Some(start));
        let whole = first..end.map_or(BUCKETS, bucket_of);
        if self.summed_salt() != Some(salt) || whole.is_empty() {
            return self.item_terms(salt, start, end).collect();
        }
        let before = self.item_terms(salt, start, bucket_start(whole.start));
        let after = bucket_start(whole.end).into_iter().flat_map(|start| self.item_terms(salt, start, end));
        let buckets = whole.filter_map(|bucket| Some((bucket_start(bucket)?, self.bucket_sums[bucket])));
        before.chain(buckets.filter(|(_, sum)| *sum != 0)).chain(after).collect()
    }

    /// Replaces all items of a document with `tips`.
    pub fn replace(&mut self, document: &DocumentName, tips: &BTreeMap<Actor, FrontierRecord>) {
        let (first, end) = ItemKey::range_of(document);
        let is_removed =
            |item: &Item<'_>| item.name() == document.as_str() && !tips.contains_key(&item.actor);
        let removed = self.range(first, end).filter(|(_, item)| is_removed(item));
        for (key, tip) in Vec::from_iter(removed.map(|(key, item)| (key, item.tip))) {
            self.positions.remove(&key);
            self.update_sums(key, Some(tip), None);
        }
        tips.iter().for_each(|(actor, tip)| self.raise(document, *actor, *tip));
        if self.slots.len() - self.len() > self.len() / 2 {
            self.compact();
        }
    }

    /// An order-independent sum over all items. Equal sets have equal fingerprints.
    pub fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    /// The item at `key`.
    pub fn item(&self, key: ItemKey) -> Option<Item<'_>> {
        self.positions.get(&key).map(|position| self.at(*position))
    }

    /// Items from `start` (inclusive) to `end` (exclusive; `None` if unbounded).
    pub fn range(
        &self,
        start: ItemKey,
        end: Option<ItemKey>,
    ) -> impl DoubleEndedIterator<Item = (ItemKey, Item<'_>)> {
        let end = match end {
            Some(end) if end <= start => Bound::Excluded(start),
            Some(end) => Bound::Excluded(end),
            None => Bound::Unbounded,
        };
        let bounds = (Bound::Included(start), end);
        self.positions.range(bounds).map(|(key, position)| (*key, self.at(*position)))
    }

    /// Estimated memory, in bytes.
    pub(crate) fn approximate_bytes(&self) -> u64 {
        (self.len() * POSITION_BYTES + size_of_val(&self.slots[..]) + self.names.len()) as u64
    }

    /// Number of items.
    pub fn len(&self) -> usize {
        self.positions.len()
    }

    /// Returns true if there are no items.
    pub fn is_empty(&self) -> bool {
        self.positions.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::ChangeHash;

    #[test]
    fn replaced_items_leave_no_trace_in_the_fingerprint() {
        let name = |name: &str| DocumentName::new(name).expect("a sound name");
        let tip = |seq| FrontierRecord { seq, hash: ChangeHash([seq as u8; 32]) };
        let one = Actor([1; 16]);
        let two = Actor([2; 16]);
        let mut items = Items::new(SpaceId([7; 32]));
        for (document, actor, seq) in [("a", one, 5), ("a", two, 6), ("b", one, 7)] {
            items.raise(&name(document), actor, tip(seq));
        }
        items.replace(&name("a"), &BTreeMap::from([(one, tip(3))]));
        let mut expected = Items::new(SpaceId([7; 32]));
        expected.raise(&name("a"), one, tip(3));
        expected.raise(&name("b"), one, tip(7));
        assert_eq!((items.len(), items.fingerprint()), (2, expected.fingerprint()));
        items.replace(&name("a"), &BTreeMap::new());
        items.replace(&name("b"), &BTreeMap::new());
        assert_eq!((items.len(), items.fingerprint(), items.approximate_bytes()), (0, 0, 0));
    }

    #[test]
    fn items_keep_their_names_while_the_memory_of_others_is_freed() {
        let name = |number: u64| DocumentName::new(format!("ü/{number}")).expect("a sound name");
        let tips =
            |seq| [1, 2].map(|byte| (Actor([byte; 16]), FrontierRecord { seq, hash: ChangeHash([7; 32]) }));
        let mut items = Items::new(SpaceId([7; 32]));
        for number in 0..1_000 {
            items.replace(&name(number + 10), &tips(number + 10).into());
            items.replace(&name(number), &BTreeMap::new());
        }
        for (key, item) in items.range(ItemKey::LOWEST, None) {
            assert_eq!(
                (item.document(), key),
                (name(item.tip.seq), ItemKey::of(&item.document(), item.actor))
            );
        }
        assert_eq!(items.len(), 20);
        assert!(items.slots.len() <= 30 && items.names.lines().count() <= 15, "{items:?}");
    }
}
