//! A cache of documents' JSON text, so that reads, watches and filters render each version once.
//!
//! A lookup needs the heads from the document's current record. A write, deletion or revocation changes those, and so
//! needs no invalidation. The driver clears the cache when stored data is pruned, erased, repaired or left.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
};

use sha2::{Digest as _, Sha256};
use starling_crdt::base::id::{ChangeHash, DocumentName, SpaceId};
use starling_crdt::base::locks::lock;

/// Estimated cost of an item besides its heads and text.
const OVERHEAD_BYTES: usize = 128;

/// One version of a document, as JSON.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Rendered {
    pub(crate) text: Arc<str>,
    pub(crate) heads: Vec<ChangeHash>,
}

impl Rendered {
    fn bytes(&self) -> usize {
        OVERHEAD_BYTES + size_of_val(&self.heads[..]) + self.text.len()
    }
}

/// The version of each document that was rendered last. The default holds nothing.
#[derive(Default)]
pub(crate) struct ValueCache(Mutex<State>);

#[derive(Default)]
struct State {
    values: BTreeMap<[u8; 32], Rendered>,
    bytes: usize,
    bytes_max: usize,
    /// Number of times that the cache was cleared.
    generation: u64,
}

impl ValueCache {
    pub(crate) fn set_capacity(&self, bytes_max: usize) {
        self.lock().bytes_max = bytes_max;
    }

    pub(crate) fn get(&self, space: SpaceId, name: &DocumentName, heads: &[ChangeHash]) -> Option<Rendered> {
        self.get_at(key(space, name), heads)
    }

    fn get_at(&self, key: [u8; 32], heads: &[ChangeHash]) -> Option<Rendered> {
        self.lock().values.get(&key).filter(|cached| cached.heads == heads).cloned()
    }

    /// Like [`Self::get`], and also finds the version of [`Self::fill_earlier`].
    pub(crate) fn get_any(
        &self,
        space: SpaceId,
        name: &DocumentName,
        heads: &[ChangeHash],
    ) -> Option<Rendered> {
        let key = key(space, name);
        self.get_at(key, heads).or_else(|| self.get_at(earlier(key), heads))
    }

    /// Like [`Self::fill`], for a version that is no longer current. Each document has room for one.
    pub(crate) fn fill_earlier<E>(
        &self,
        space: SpaceId,
        name: &DocumentName,
        render: impl FnOnce() -> Result<Rendered, E>,
    ) -> Result<Rendered, E> {
        self.fill_at(earlier(key(space, name)), render)
    }

    /// Runs `render` and caches its result, unless the cache was cleared meanwhile.
    pub(crate) fn fill<E>(
        &self,
        space: SpaceId,
        name: &DocumentName,
        render: impl FnOnce() -> Result<Rendered, E>,
    ) -> Result<Rendered, E> {
        self.fill_at(key(space, name), render)
    }

    fn fill_at<E>(&self, key: [u8; 32], render: impl FnOnce() -> Result<Rendered, E>) -> Result<Rendered, E> {
        let generation = self.lock().generation;
        let rendered = render()?;
        let mut state = self.lock();
        if state.generation == generation {
            state.insert(key, rendered.clone());
        }
        Ok(rendered)
    }

    pub(super) fn clear(&self) {
        let mut state = self.lock();
        state.values.clear();
        state.bytes = 0;
        state.generation += 1;
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.0)
    }
}

impl State {
    /// Evicts the next keys in hash order, which amounts to random eviction. LRU would never hit in a scan larger than the
    /// cache. A value that would take more than half of the cache is left out.
    fn insert(&mut self, key: [u8; 32], rendered: Rendered) {
        self.remove(key);
        if rendered.bytes() > self.bytes_max / 2 {
            return;
        }
        self.bytes += rendered.bytes();
        while self.bytes > self.bytes_max
            && let Some((next, _)) = self.values.range(key..).chain(&self.values).next()
        {
            self.remove(*next);
        }
        self.values.insert(key, rendered);
    }

    fn remove(&mut self, key: [u8; 32]) {
        self.bytes -= self.values.remove(&key).map_or(0, |removed| removed.bytes());
    }
}

fn earlier(key: [u8; 32]) -> [u8; 32] {
    key.map(|byte| !byte)
}

fn key(space: SpaceId, name: &DocumentName) -> [u8; 32] {
    Sha256::new_with_prefix(space.0).chain_update(name.as_str()).finalize().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPACE: SpaceId = SpaceId([1; 32]);
    const CAPACITY: usize = 1 << 20;

    fn cache() -> ValueCache {
        let cache = ValueCache::default();
        cache.set_capacity(CAPACITY);
        cache
    }

    fn name(number: usize) -> DocumentName {
        DocumentName::new(number.to_string()).expect("a name")
    }

    fn version(head: u8, bytes: usize) -> Rendered {
        Rendered { text: "x".repeat(bytes).into(), heads: vec![ChangeHash([head; 32])] }
    }

    #[test]
    fn the_estimate_is_within_a_factor_of_two_of_the_allocated_bytes() {
        for length in [10, 5_000, 50_000] {
            let cache = ValueCache::default();
            cache.set_capacity(usize::MAX);
            let value = || Rendered { text: "x".repeat(length).into(), heads: vec![ChangeHash([1; 32])] };
            let allocated =
                allocation_counter::measure(|| (0..100).for_each(|number| put(&cache, number, &value())));
            let ratio = cache.lock().bytes as f64 / allocated.bytes_current as f64;
            assert!((0.5..=2.0).contains(&ratio), "{length} bytes: {ratio}");
        }
    }

    fn put(cache: &ValueCache, number: usize, value: &Rendered) {
        cache.fill(SPACE, &name(number), || Ok::<_, ()>(value.clone())).expect("rendered");
    }

    #[test]
    fn a_full_cache_evicts_to_fit_the_newest_value() {
        let cache = cache();
        let value = version(1, 53_000);
        (0..300).for_each(|number| put(&cache, number, &value));
        put(&cache, 300, &version(1, CAPACITY));
        let held = Vec::from_iter(
            (0..=300).filter(|number| cache.get(SPACE, &name(*number), &value.heads).is_some()),
        );
        assert_eq!(held.len(), CAPACITY / value.bytes());
        assert_eq!(held.last(), Some(&299));
    }

    #[test]
    fn a_hit_needs_the_same_space_name_and_heads() {
        let cache = cache();
        let (old, new) = (version(1, 1), version(2, 2));
        put(&cache, 0, &old);
        put(&cache, 0, &new);
        assert_eq!(cache.lock().bytes, new.bytes());
        assert_eq!(cache.get(SPACE, &name(0), &old.heads), None);
        assert_eq!(cache.get(SPACE, &name(1), &new.heads), None);
        assert_eq!(cache.get(SpaceId([2; 32]), &name(0), &new.heads), None);
        assert_eq!(cache.get(SPACE, &name(0), &new.heads), Some(new));
    }

    #[test]
    fn a_read_that_overlaps_an_erasure_is_not_cached() {
        let cache = cache();
        put(&cache, 0, &version(1, 1));
        let overlapping = || {
            cache.clear();
            Ok::<_, ()>(version(1, 1))
        };
        cache.fill(SPACE, &name(1), overlapping).expect("rendered");
        assert!(cache.lock().values.is_empty());
    }
}
