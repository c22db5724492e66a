//! A copy-on-write list and sorted map. Clones share their pages, so that a copy of a large charter costs little until
//! it is changed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Index;
use std::sync::Arc;

/// Most entries in a page. The first change to a shared page copies it.
const PAGE_ENTRIES: usize = 64;

/// An append-only list.
#[derive(Clone, Debug)]
pub(super) struct SharedVec<T> {
    /// All but the last are full.
    pages: Vec<Arc<Vec<T>>>,
}

impl<T> Default for SharedVec<T> {
    fn default() -> Self {
        Self { pages: Vec::new() }
    }
}

impl<T: Clone> SharedVec<T> {
    pub(super) fn len(&self) -> usize {
        self.pages.last().map_or(0, |last| (self.pages.len() - 1) * PAGE_ENTRIES + last.len())
    }

    pub(super) fn push(&mut self, value: T) {
        match self.pages.last_mut().filter(|last| last.len() < PAGE_ENTRIES) {
            Some(last) => Arc::make_mut(last).push(value),
            None => self.pages.push(Arc::new(vec![value])),
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        self.pages.iter().flat_map(|page| page.iter())
    }
}

impl<T> Index<usize> for SharedVec<T> {
    type Output = T;

    fn index(&self, at: usize) -> &T {
        &self.pages[at / PAGE_ENTRIES][at % PAGE_ENTRIES]
    }
}

/// A sorted map. Pages are split but never merged, so its size follows the number of keys that it ever held.
#[derive(Clone, Debug)]
pub(super) struct SharedMap<K, V> {
    pages: Vec<Arc<BTreeMap<K, V>>>,
    /// The lowest key that belongs in each page after the first.
    bounds: Vec<K>,
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        Self { pages: Vec::new(), bounds: Vec::new() }
    }
}

impl<K: Ord + Copy, V: Clone> SharedMap<K, V> {
    fn page_of(&self, key: &K) -> usize {
        self.bounds.partition_point(|bound| bound <= key)
    }

    pub(super) fn len(&self) -> usize {
        self.pages.iter().map(|page| page.len()).sum()
    }

    pub(super) fn get(&self, key: &K) -> Option<&V> {
        self.pages.get(self.page_of(key))?.get(key)
    }

    pub(super) fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    pub(super) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let at = self.page_of(key);
        Arc::make_mut(self.pages.get_mut(at)?).get_mut(key)
    }

    pub(super) fn insert(&mut self, key: K, value: V) {
        self.page_for(&key).insert(key, value);
    }

    pub(super) fn get_or_default(&mut self, key: K) -> &mut V
    where
        V: Default,
    {
        self.page_for(&key).entry(key).or_default()
    }

    /// The page in which `key` belongs. It has space for one more entry.
    fn page_for(&mut self, key: &K) -> &mut BTreeMap<K, V> {
        let mut at = self.page_of(key);
        if self.pages.is_empty() {
            self.pages.push(Arc::default());
        } else if self.pages[at].len() >= PAGE_ENTRIES
            && let Some(&middle) = self.pages[at].keys().nth(PAGE_ENTRIES / 2)
        {
            let upper = Arc::make_mut(&mut self.pages[at]).split_off(&middle);
            self.pages.insert(at + 1, Arc::new(upper));
            self.bounds.insert(at, middle);
            at += usize::from(*key >= middle);
        }
        Arc::make_mut(&mut self.pages[at])
    }

    pub(super) fn values(&self) -> impl DoubleEndedIterator<Item = &V> {
        self.pages.iter().flat_map(|page| page.values())
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = K> {
        self.iter().map(|(key, _)| *key)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.pages.iter().flat_map(|page| page.iter())
    }

    /// The keys from `first` on, sorted.
    pub(super) fn keys_from(&self, first: K) -> impl Iterator<Item = K> {
        let pages = self.pages.iter().skip(self.page_of(&first));
        pages.flat_map(move |page| page.range(first..)).map(|(key, _)| *key)
    }

    /// The entries in the pages that are not shared with `other`, sorted. They include all that differ from it.
    pub(super) fn unshared(&self, other: &Self) -> impl Iterator<Item = (&K, &V)> {
        let shared = BTreeSet::from_iter(other.pages.iter().map(Arc::as_ptr));
        self.pages
            .iter()
            .filter(move |page| !shared.contains(&Arc::as_ptr(page)))
            .flat_map(|page| page.iter())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_map_equals_a_btree_and_its_clone_stays_unchanged(
            before in prop::collection::vec((0..600_u16, any::<u8>()), 0..400),
            after in prop::collection::vec((0..600_u16, any::<u8>()), 0..40),
            first in 0..600_u16,
        ) {
            let mut map = SharedMap::default();
            before.iter().for_each(|(key, value)| map.insert(*key, *value));
            let old = map.clone();
            let old_model = BTreeMap::from_iter(before);
            after.iter().for_each(|(key, value)| *map.get_or_default(*key) = *value);
            let mut model = old_model.clone();
            model.extend(after);

            prop_assert!(old.iter().eq(&old_model) && map.iter().eq(&model));
            prop_assert_eq!(map.len(), model.len());
            prop_assert!((0..600).all(|key| map.get(&key) == model.get(&key)));
            prop_assert!(map.keys_from(first).eq(model.range(first..).map(|(key, _)| *key)));
            let differs = |(key, value): &(&u16, &u8)| old_model.get(key) != Some(value);
            prop_assert!(map.unshared(&old).filter(differs).eq(model.iter().filter(differs)));
        }
    }

    #[test]
    fn a_list_grows_past_a_page_and_its_clone_stays_unchanged() {
        let mut list = SharedVec::default();
        (0..100).for_each(|value| list.push(value));
        let old = list.clone();
        (100..200).for_each(|value| list.push(value));
        assert!(old.iter().copied().eq(0..100) && (0..200).all(|at| list[at] == at));
        assert_eq!((old.len(), list.len()), (100, 200));
    }
}
