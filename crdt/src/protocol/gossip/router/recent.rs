//! The gossip router's cache of recent messages, keyed by message ID and bounded by age and by total weight.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::MessageId;
use crate::base::time::Moment;

pub(super) struct Recent<T> {
    /// The number of each item, counted from the first that was ever inserted.
    numbers: BTreeMap<MessageId, u64>,
    items: VecDeque<Item<T>>,
    evicted: u64,
    lifetime: Duration,
    weight: usize,
    weight_max: usize,
}

struct Item<T> {
    id: MessageId,
    expires: Moment,
    weight: usize,
    value: T,
}

impl<T> Recent<T> {
    pub(super) fn new(lifetime: Duration, weight_max: usize) -> Self {
        Self { numbers: BTreeMap::new(), items: VecDeque::new(), evicted: 0, lifetime, weight: 0, weight_max }
    }

    /// Adds an item unless its ID is present, and evicts the oldest to make room.
    pub(super) fn insert(&mut self, now: Moment, id: MessageId, value: T, weight: usize) {
        while let Some(oldest) = self.items.front()
            && (oldest.expires <= now || self.weight + weight > self.weight_max)
        {
            self.numbers.remove(&oldest.id);
            self.weight -= oldest.weight;
            self.evicted += 1;
            self.items.pop_front();
        }
        let number = self.evicted + self.items.len() as u64;
        if *self.numbers.entry(id).or_insert(number) == number {
            self.weight += weight;
            self.items.push_back(Item { id, expires: now + self.lifetime, weight, value });
        }
    }

    pub(super) fn get(&self, now: Moment, id: MessageId) -> Option<&T> {
        self.items.get(self.position(id)?).filter(|item| now < item.expires).map(|item| &item.value)
    }

    /// Also finds an expired item that has not been evicted yet.
    pub(super) fn get_mut(&mut self, id: MessageId) -> Option<&mut T> {
        self.items.get_mut(self.position(id)?).map(|item| &mut item.value)
    }

    /// Sorts IDs by insertion, so that changes are sent after their dependencies.
    pub(super) fn oldest_first<'a>(&self, ids: impl IntoIterator<Item = &'a MessageId>) -> Vec<MessageId> {
        let mut sorted = Vec::from_iter(ids.into_iter().copied());
        sorted.sort_by_cached_key(|id| self.position(*id));
        sorted
    }

    fn position(&self, id: MessageId) -> Option<usize> {
        usize::try_from(self.numbers.get(&id)? - self.evicted).ok()
    }
}
