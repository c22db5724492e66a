//! A cache of the JSON text of small documents that filters have scanned. Parsing the text is far cheaper than building
//! the document.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use starling_crdt::id::ChangeHash;

const VALUE_BYTES_MAX: usize = 16 * 1024;
/// Estimated cost of an item besides its heads and text.
const OVERHEAD_BYTES: usize = 96;

/// JSON text by heads. Heads determine a document's value, so the cache needs no invalidation.
pub(in crate::service) struct ValueCache(Mutex<State>);

#[derive(Default)]
struct State {
    values: BTreeMap<Vec<ChangeHash>, Arc<str>>,
    bytes: usize,
    bytes_max: usize,
}

impl ValueCache {
    pub(in crate::service) fn new(bytes_max: usize) -> Self {
        Self(Mutex::new(State { bytes_max, ..State::default() }))
    }

    pub(super) fn get(&self, heads: &[ChangeHash]) -> Option<Arc<str>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).values.get(heads).cloned()
    }

    /// Caches a value. If the cache is full, evicts the next keys in hash order, which amounts to random eviction. LRU
    /// would never hit in a scan larger than the cache.
    pub(super) fn insert(&self, heads: Vec<ChangeHash>, text: Arc<str>) {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if text.len() > VALUE_BYTES_MAX || state.values.contains_key(&heads) {
            return;
        }
        state.bytes += cost(&heads, &text);
        while state.bytes > state.bytes_max {
            let Some((key, value)) = state.values.range(heads.clone()..).chain(&state.values).next() else {
                break;
            };
            let (key, freed) = (key.clone(), cost(key, value));
            state.values.remove(&key);
            state.bytes -= freed;
        }
        state.values.insert(heads, text);
    }
}

fn cost(heads: &[ChangeHash], text: &str) -> usize {
    OVERHEAD_BYTES + size_of_val(heads) + text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_cache_evicts_to_fit_the_newest_value() {
        let (cache, text) = (ValueCache::new(1 << 20), Arc::<str>::from("x".repeat(VALUE_BYTES_MAX)));
        let heads = |n: u16| n.to_le_bytes().map(|byte| ChangeHash([byte; 32])).to_vec();
        (0..3_000).for_each(|n| cache.insert(heads(n), text.clone()));
        let held = (0..3_000).filter(|n| cache.get(&heads(*n)).is_some()).count();
        assert_eq!(held, (1 << 20) / cost(&heads(0), &text));
        assert!(cache.get(&heads(2_999)).is_some());
    }
}
