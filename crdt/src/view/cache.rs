//! An LRU cache of per-document values, with a byte budget.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use super::DocumentKey;
use crate::base::limits::DROPPED_REMEMBERED_MAX;

/// Cache statistics: size, evictions and rebuilds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Built {
    /// Estimated memory, in bytes.
    pub bytes: usize,
    /// Entries evicted to stay within the budget.
    pub dropped: u64,
    /// Evicted entries that were rebuilt soon after. A larger budget would have avoided these rebuilds.
    pub again: u64,
}

impl Built {
    /// The sum of both.
    #[must_use]
    pub fn with(self, other: Self) -> Self {
        Self {
            bytes: self.bytes + other.bytes,
            dropped: self.dropped + other.dropped,
            again: self.again + other.again,
        }
    }
}

/// A bounded cache by document.
#[derive(Clone, Debug)]
pub struct ViewCache<T> {
    /// Never iterated, so its random order reaches no output.
    entries: HashMap<DocumentKey, Entry<T>>,
    by_use: BTreeMap<u64, DocumentKey>,
    /// Number of entries of each size, for finding the largest.
    sizes: BTreeMap<usize, usize>,
    bytes: usize,
    bytes_max: usize,
    /// A logical clock that counts uses. It orders `by_use`.
    uses: u64,
    /// Value of `uses` at the last idle eviction.
    uses_at_last_sweep: u64,
    dropped: Evictions,
}

/// Recent evictions due to the budget.
#[derive(Clone, Debug, Default)]
struct Evictions {
    /// Never iterated, so its random order reaches no output.
    recent_keys: HashSet<DocumentKey>,
    /// The same keys, oldest first. Rebuilt keys stay here until they age out.
    order: VecDeque<DocumentKey>,
    count: u64,
    again: u64,
}

impl Evictions {
    fn note(&mut self, key: DocumentKey) {
        self.count += 1;
        if self.recent_keys.insert(key.clone()) {
            self.order.push_back(key);
        }
        while self.order.len() > DROPPED_REMEMBERED_MAX {
            self.order.pop_front().map(|oldest| self.recent_keys.remove(&oldest));
        }
    }

    fn built(&mut self, key: &DocumentKey) {
        // Counts a rebuild if the key was evicted recently. The key stays in `order` until it is the oldest. If it is
        // evicted again before then, it is forgotten slightly early.
        self.again += u64::from(self.recent_keys.remove(key));
    }
}

#[derive(Clone, Debug)]
struct Entry<T> {
    value: T,
    bytes: usize,
    used: u64,
    /// Passes of [`ViewCache::drop_idle`] that found it idle since its last use.
    idle: usize,
}

/// Estimated overhead per entry. Without it, entries for nonexistent documents would cost nothing and fill memory.
const ENTRY_BYTES: usize = 512;

/// An entry survives one extra pass of [`ViewCache::drop_idle`] per this many bytes, which take tens of milliseconds to
/// rebuild. A smaller value holds memory longer. A larger one rebuilds a large, occasionally used document on every
/// use.
const IDLE_BYTES_PER_PASS: usize = 1024 * 1024;

fn entry_bytes((_, name): &DocumentKey) -> usize {
    ENTRY_BYTES + 2 * name.as_str().len()
}

impl<T> ViewCache<T> {
    /// Creates an empty cache with a budget of `bytes_max` bytes, which [`ViewCache::trim`] enforces.
    pub fn new(bytes_max: usize) -> Self {
        Self {
            entries: HashMap::new(),
            by_use: BTreeMap::new(),
            sizes: BTreeMap::new(),
            bytes: 0,
            bytes_max,
            uses: 0,
            uses_at_last_sweep: 0,
            dropped: Evictions::default(),
        }
    }

    /// Sets the budget. It takes effect at the next [`ViewCache::trim`].
    pub fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
    }

    /// The budget.
    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// The cache's size and eviction statistics.
    pub fn built(&self) -> Built {
        Built { bytes: self.bytes, dropped: self.dropped.count, again: self.dropped.again }
    }

    /// Returns the value at `key` and marks it most recently used.
    pub fn touch(&mut self, key: &DocumentKey) -> Option<&mut T> {
        let entry = self.entries.get_mut(key)?;
        // A write touches its document several times in a row. Skip the update for the most recent entry, unless an
        // idle eviction has run since.
        if entry.used != self.uses || self.uses == self.uses_at_last_sweep {
            self.uses += 1;
            if let Some(owned) = self.by_use.remove(&entry.used) {
                self.by_use.insert(self.uses, owned);
            }
            entry.used = self.uses;
            entry.idle = 0;
        }
        Some(&mut entry.value)
    }

    /// Puts `value` at `key`, as the most recently used.
    pub fn insert(&mut self, key: DocumentKey, value: T, bytes: usize) {
        self.remove(&key);
        self.dropped.built(&key);
        self.uses += 1;
        let bytes = bytes + entry_bytes(&key);
        self.add(bytes);
        self.by_use.insert(self.uses, key.clone());
        self.entries.insert(key, Entry { value, bytes, used: self.uses, idle: 0 });
    }

    /// Updates the size of the value at `key`.
    pub fn resize(&mut self, key: &DocumentKey, bytes: usize) {
        if let Some(entry) = self.entries.get_mut(key) {
            let bytes = bytes + entry_bytes(key);
            let before = std::mem::replace(&mut entry.bytes, bytes);
            self.subtract(before);
            self.add(bytes);
        }
    }

    /// Returns the value at `key` without counting a use.
    pub(crate) fn peek(&mut self, key: &DocumentKey) -> Option<&mut T> {
        self.entries.get_mut(key).map(|entry| &mut entry.value)
    }

    /// Returns true if `key` is cached. Does not count as a use.
    pub fn holds(&self, key: &DocumentKey) -> bool {
        self.entries.contains_key(key)
    }

    /// Removes and returns the value at `key`.
    pub fn remove(&mut self, key: &DocumentKey) -> Option<T> {
        let entry = self.entries.remove(key)?;
        self.by_use.remove(&entry.used);
        self.subtract(entry.bytes);
        Some(entry.value)
    }

    fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        *self.sizes.entry(bytes).or_default() += 1;
    }

    fn subtract(&mut self, bytes: usize) {
        self.bytes -= bytes;
        if let Some(count) = self.sizes.get_mut(&bytes) {
            *count -= 1;
            if *count == 0 {
                self.sizes.remove(&bytes);
            }
        }
    }

    /// The effective capacity: the budget or, if one entry exceeds half of it, that entry plus half the budget.
    /// Otherwise, alternating between that entry and others would rebuild it each time.
    fn capacity(&self) -> usize {
        let largest = self.sizes.last_key_value().map_or(0, |(bytes, _)| *bytes);
        self.bytes_max.max(largest.saturating_add(self.bytes_max / 2))
    }

    /// Returns true if the cache exceeds its capacity by more than a whole budget.
    pub fn is_far_above_budget(&self) -> bool {
        self.bytes > self.capacity().saturating_add(self.bytes_max)
    }

    /// Evicts the least recently used entries until the cache is within budget. One large entry may stay in addition to
    /// half the budget.
    pub fn trim(&mut self) {
        while self.bytes > self.capacity()
            && let Some((_, key)) = self.by_use.pop_first()
        {
            self.remove(&key);
            self.dropped.note(key);
        }
    }

    /// Evicts entries unused since the last call, least recently used first, until at most `spared` bytes remain. Large
    /// entries survive extra calls and meanwhile do not count towards `spared`. Periodic calls bound how long idle
    /// entries hold memory.
    pub fn drop_idle(&mut self, spared: usize) {
        let mut next = 0;
        let mut retained_bytes = 0;
        while self.bytes - retained_bytes > spared
            && let Some((used, key)) = self.by_use.range(next..self.uses_at_last_sweep + 1).next()
        {
            next = used + 1;
            let key = key.clone();
            if let Some(entry) = self.entries.get_mut(&key)
                && entry.idle < entry.bytes / IDLE_BYTES_PER_PASS
            {
                entry.idle += 1;
                retained_bytes += entry.bytes;
            } else {
                self.remove(&key);
            }
        }
        self.uses_at_last_sweep = self.uses;
        self.entries.shrink_to(2 * self.entries.len());
    }

    /// Drops everything.
    pub fn clear(&mut self) {
        let dropped = std::mem::take(&mut self.dropped);
        *self = Self { dropped, ..Self::new(self.bytes_max) };
    }

    /// Estimated memory of everything held, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::DocumentName;
    use crate::store::tables::SpaceIndex;

    fn key(name: &str) -> DocumentKey {
        (SpaceIndex(0), DocumentName::new(name).unwrap())
    }

    #[test]
    fn the_least_recently_used_goes_first() {
        let entry = 10 + entry_bytes(&key("a"));
        let mut cache = ViewCache::new(3 * entry);
        for name in ["a", "b", "c"] {
            cache.insert(key(name), name, 10);
        }
        assert_eq!(cache.touch(&key("a")), Some(&mut "a"));
        cache.insert(key("d"), "d", 10);
        cache.trim();
        assert_eq!(cache.touch(&key("b")), None);
        assert_eq!(cache.bytes(), 3 * entry);
        cache.resize(&key("a"), 10 + 3 * entry);
        cache.trim();
        assert_eq!((cache.entries.len(), cache.by_use.len(), cache.bytes()), (2, 2, 5 * entry));
        assert_eq!((cache.remove(&key("a")), cache.remove(&key("d"))), (Some("a"), Some("d")));
        assert_eq!((cache.by_use.len(), cache.sizes.len(), cache.bytes()), (0, 0, 0));
    }

    #[test]
    fn idle_entries_are_evicted() {
        let mut cache = ViewCache::new(100);
        for name in ["a", "b"] {
            cache.insert(key(name), name, 10);
        }
        cache.drop_idle(0);
        assert_eq!(cache.bytes(), 2 * (10 + entry_bytes(&key("a"))));
        assert!(cache.touch(&key("b")).is_some());
        cache.drop_idle(10 + entry_bytes(&key("a")) + 1);
        assert_eq!(
            (cache.entries.len(), cache.by_use.len(), cache.bytes()),
            (1, 1, 10 + entry_bytes(&key("b")))
        );
        assert!(cache.touch(&key("a")).is_none());
        cache.drop_idle(10 + entry_bytes(&key("b")));
        cache.drop_idle(10 + entry_bytes(&key("b")));
        assert!(cache.holds(&key("b")), "what little is left is spared");
    }

    #[test]
    fn large_idle_entries_are_kept_longer() {
        let mut cache = ViewCache::new(100 * IDLE_BYTES_PER_PASS);
        cache.insert(key("small"), (), 0);
        cache.insert(key("large"), (), 20 * IDLE_BYTES_PER_PASS);
        for pass in 0..100 {
            if pass % 20 == 0 {
                assert!(cache.touch(&key("large")).is_some(), "{pass}");
            }
            cache.drop_idle(0);
        }
        assert!(!cache.holds(&key("small")));
        cache.drop_idle(0);
        assert!(cache.holds(&key("large")));
        cache.drop_idle(0);
        assert_eq!(cache.bytes(), 0);
    }

    #[test]
    fn large_idle_entries_do_not_count_towards_spared_bytes() {
        let mut cache = ViewCache::new(100 * IDLE_BYTES_PER_PASS);
        cache.insert(key("large"), (), 20 * IDLE_BYTES_PER_PASS);
        cache.insert(key("small"), (), 0);
        for _ in 0..3 {
            cache.drop_idle(IDLE_BYTES_PER_PASS);
        }
        assert!(cache.holds(&key("large")) && cache.holds(&key("small")));
    }

    #[test]
    fn rebuilds_after_eviction_are_counted_but_a_scan_is_not() {
        let entry = 10 + entry_bytes(&key("a"));
        let mut cache = ViewCache::new(2 * entry);
        let mut build = |name: &str| {
            cache.insert(key(name), (), 10);
            cache.trim();
            (cache.built().dropped, cache.built().again)
        };
        assert_eq!((build("a"), build("b"), build("c"), build("d")), ((0, 0), (0, 0), (1, 0), (2, 0)));
        assert_eq!((build("a"), build("d"), build("b"), build("a")), ((3, 1), (3, 1), (4, 2), (5, 3)));
        cache.clear();
        assert_eq!(cache.built(), Built { bytes: 0, dropped: 5, again: 3 }, "what happened stays counted");
        cache.set_bytes_max(0);
        for number in 0..2 * DROPPED_REMEMBERED_MAX {
            cache.insert(key(&format!("n{number}")), (), 10);
            cache.trim();
        }
        assert_eq!(cache.built().again, 3);
        assert!(cache.dropped.order.len() <= DROPPED_REMEMBERED_MAX);
        assert!(cache.dropped.recent_keys.len() <= DROPPED_REMEMBERED_MAX);
    }

    #[test]
    fn one_value_above_the_budget_stays() {
        let mut cache = ViewCache::new(5);
        cache.insert(key("large"), (), 100);
        cache.trim();
        assert!(cache.touch(&key("large")).is_some());
    }

    #[test]
    fn one_value_above_the_budget_stays_while_others_come_and_go() {
        let entry = entry_bytes(&key("a"));
        let mut cache = ViewCache::new(8 * entry);
        cache.insert(key("large"), (), 100 * entry);
        for number in 0..100 {
            assert!(cache.touch(&key("large")).is_some(), "{number}");
            cache.insert(key(&format!("n{number}")), (), 0);
            cache.trim();
            assert!(cache.bytes() < 106 * entry, "{number}");
        }
        for number in 0..8 {
            cache.insert(key(&format!("n{number}")), (), 0);
            cache.trim();
        }
        assert!(!cache.holds(&key("large")), "the others had more use");
    }

    #[test]
    fn one_oversized_value_alone_is_not_far_above_budget() {
        let entry = entry_bytes(&key("a"));
        let mut cache = ViewCache::new(2 * entry);
        cache.insert(key("large"), (), 100 * entry);
        let is_far = |name| {
            cache.insert(key(name), (), 0);
            cache.is_far_above_budget()
        };
        assert_eq!(["a", "b", "c", "d"].map(is_far), [false, false, false, true]);
    }

    #[test]
    fn values_that_take_nothing_do_not_pile_up() {
        let mut cache = ViewCache::new(100 * ENTRY_BYTES);
        for number in 0..1_000 {
            cache.insert(key(&format!("n{number}")), (), 0);
            cache.trim();
        }
        assert!(cache.entries.len() <= 100, "{}", cache.entries.len());
        assert_eq!(cache.entries.len(), cache.by_use.len());
    }

    #[test]
    fn clearing_and_replacing_keep_the_sums() {
        let mut cache = ViewCache::new(1_000_000);
        cache.insert(key("a"), 1, 10);
        cache.insert(key("a"), 2, 30);
        assert_eq!((cache.bytes(), cache.by_use.len()), (30 + entry_bytes(&key("a")), 1));
        cache.resize(&key("absent"), 1_000);
        cache.clear();
        assert_eq!((cache.bytes(), cache.entries.len(), cache.by_use.len()), (0, 0, 0));
    }
}
