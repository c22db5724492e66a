//! The simulator's virtual time and event queue, ordered by (time, sequence number).

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// Virtual time since the start of a run, in microseconds. Nodes never see it; each has its own clocks.
pub type Time = u64;

/// One second of virtual time.
pub const SECOND: Time = 1_000_000;

/// One millisecond of virtual time.
pub const MILLISECOND: Time = 1_000;

/// Width of one time bucket.
const BUCKET: Time = 512;
/// Number of buckets in the timing wheel; a multiple of 64. They span just over a second, which covers nearly all
/// frames in flight.
const BUCKETS: usize = 2_048;

/// Time, sequence number and the event's index in `events`.
type Key = (Time, u64, u32);

/// A priority queue of events, built on a timing wheel. Only small keys are sorted; the events do not move.
///
/// A single heap would hold everything in flight among hundreds of nodes. Instead, the current bucket has a heap small
/// enough for the L1 cache, near-future events are grouped by bucket, and later events go into a second heap.
pub struct Queue<E> {
    /// Number of the current bucket.
    present: u64,
    /// Events in the current bucket or earlier.
    near: BinaryHeap<Reverse<Key>>,
    /// The timing wheel: events of the following buckets, indexed by bucket number modulo its length.
    soon: Vec<Vec<Key>>,
    /// Bitmap of the wheel's non-empty slots.
    filled: [u64; BUCKETS / 64],
    far: BinaryHeap<Reverse<Key>>,
    events: Vec<Option<E>>,
    /// Unused indexes in `events`.
    free: Vec<u32>,
    sequence: u64,
}

impl<E> Default for Queue<E> {
    fn default() -> Self {
        Self {
            present: 0,
            near: BinaryHeap::new(),
            soon: vec![Vec::new(); BUCKETS],
            filled: [0; BUCKETS / 64],
            far: BinaryHeap::new(),
            events: Vec::new(),
            free: Vec::new(),
            sequence: 0,
        }
    }
}

fn bucket_of(at: Time) -> u64 {
    at / BUCKET
}

fn slot_of(bucket: u64) -> usize {
    (bucket % BUCKETS as u64) as usize
}

impl<E> Queue<E> {
    /// Schedules `event` at `at`, after all events already scheduled for that time.
    pub fn schedule(&mut self, at: Time, event: E) {
        self.sequence += 1;
        let place = self.free.pop().unwrap_or(self.events.len() as u32);
        match self.events.get_mut(place as usize) {
            Some(slot) => *slot = Some(event),
            None => self.events.push(Some(event)),
        }
        let key = (at, self.sequence, place);
        let bucket = bucket_of(at);
        if bucket <= self.present {
            self.near.push(Reverse(key));
        } else if bucket < self.present + BUCKETS as u64 {
            let slot = slot_of(bucket);
            self.soon[slot].push(key);
            self.filled[slot / 64] |= 1 << (slot % 64);
        } else {
            self.far.push(Reverse(key));
        }
    }

    /// Takes the next event.
    pub fn pop(&mut self) -> Option<(Time, E)> {
        while self.near.is_empty() {
            self.enter(self.next_bucket()?);
        }
        let Reverse((at, _, place)) = self.near.pop()?;
        self.free.push(place);
        // Every key refers to an occupied entry.
        let event = self.events.get_mut(place as usize)?.take()?;
        Some((at, event))
    }

    /// The first non-empty bucket after the current one.
    fn next_bucket(&self) -> Option<u64> {
        let far = self.far.peek().map(|Reverse((at, ..))| bucket_of(*at));
        let first = slot_of(self.present + 1);
        let soon = self.first_filled(first, BUCKETS).or_else(|| self.first_filled(0, first));
        let soon = soon.map(|slot| {
            let ahead = (slot + BUCKETS - first) % BUCKETS;
            self.present + 1 + ahead as u64
        });
        far.into_iter().chain(soon).min()
    }

    /// The first non-empty slot in `from..to`.
    fn first_filled(&self, from: usize, to: usize) -> Option<usize> {
        (from / 64..to.div_ceil(64)).find_map(|word| {
            let before = if word == from / 64 { (1 << (from % 64)) - 1 } else { 0 };
            let bits = self.filled[word] & !before;
            let slot = word * 64 + bits.trailing_zeros() as usize;
            (bits != 0 && slot < to).then_some(slot)
        })
    }

    /// Advances to a later bucket.
    fn enter(&mut self, bucket: u64) {
        self.present = bucket;
        let slot = slot_of(bucket);
        // The slot holds only this bucket's events: later ones that map to the same slot went into `far`.
        self.near.extend(self.soon[slot].drain(..).map(Reverse));
        self.filled[slot / 64] &= !(1 << (slot % 64));
        while self.far.peek().is_some_and(|Reverse((at, ..))| bucket_of(*at) <= bucket) {
            self.near.extend(self.far.pop());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::rng::{Purpose, RandomSource};

    #[test]
    fn events_come_by_time_then_by_the_order_of_scheduling() {
        let mut queue = Queue::default();
        queue.schedule(5, "third");
        queue.schedule(3, "first");
        queue.schedule(5, "fourth");
        queue.schedule(4, "second");
        let order: Vec<&str> = std::iter::from_fn(|| queue.pop()).map(|(_, event)| event).collect();
        assert_eq!(order, ["first", "second", "third", "fourth"]);
        queue.schedule(9, "last");
        queue.schedule(7, "fifth");
        let order: Vec<&str> = std::iter::from_fn(|| queue.pop()).map(|(_, event)| event).collect();
        assert_eq!(order, ["fifth", "last"], "places are used again");
    }

    /// Compares the queue with a sorted list, for near, far and simultaneous events, with pops in between.
    #[test]
    fn events_of_any_distance_come_in_order() {
        let mut draws = RandomSource::new(1).stream(Purpose::Latency, 0, 0);
        let mut queue = Queue::default();
        let mut model = std::collections::BTreeSet::new();
        let mut now = 0;
        for number in 0..20_000_u64 {
            let furthest = [1, BUCKET, 200 * MILLISECOND, 2 * SECOND, 90 * SECOND][draws.below(5) as usize];
            let at = now + draws.below(furthest);
            queue.schedule(at, number);
            model.insert((at, number));
            if draws.below(2) == 0 {
                let taken = queue.pop();
                assert_eq!(taken, model.pop_first());
                now = taken.map_or(now, |(at, _)| at);
            }
        }
        assert_eq!(std::iter::from_fn(|| queue.pop()).collect::<Vec<_>>(), Vec::from_iter(model));
        assert_eq!(queue.pop(), None);
    }
}
