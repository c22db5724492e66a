//! A copy of the replica's expiring entries, so that readers and watchers never wait for the replica.

use std::{
    collections::BTreeMap,
    ops::Bound,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use starling_crdt::{
    entry::Entry,
    id::{DocumentName, SpaceId},
};
use tokio::sync::broadcast;

use crate::clock::Clock;

/// Maximum changes a watcher may lag behind. Beyond that it compares all entries.
const CHANGES_BUFFERED: usize = 1_024;

/// A node that has just started gets at least this long to fetch entries from its peers.
const FIRST_SYNC_MIN: Duration = Duration::from_secs(3);
/// The first sync counts as complete once no new name has arrived for this long.
const FIRST_SYNC_QUIET: Duration = Duration::from_secs(2);
/// Ends the first sync in a fleet where new names never stop.
const FIRST_SYNC_MAX: Duration = Duration::from_secs(30);

type Entries = BTreeMap<(SpaceId, String), Arc<Entry>>;

/// The current expiring entries. Reads check each deadline themselves, in case the replica is stalled on its disk.
pub(crate) struct LiveEntries {
    entries: Mutex<Entries>,
    changes: broadcast::Sender<(SpaceId, String)>,
    first_sync: Mutex<FirstSync>,
    clock: Clock,
}

impl LiveEntries {
    pub(crate) fn new(clock: Clock) -> Self {
        let first_sync = Mutex::new(FirstSync::new(clock.uptime()));
        Self { entries: Mutex::default(), changes: broadcast::channel(CHANGES_BUFFERED).0, first_sync, clock }
    }

    /// Sets or removes the entry for a name. An unchanged refresh wakes no watcher.
    pub(crate) fn set(&self, space: SpaceId, name: &DocumentName, entry: Option<Entry>) {
        let key = (space, name.to_string());
        let changed = match entry.map(Arc::new) {
            Some(new) => {
                let old = self.lock().insert(key.clone(), new.clone());
                if old.is_none() {
                    self.first_sync().on_new_name(self.clock.uptime());
                }
                !old.is_some_and(|old| self.is_live(&old) && is_refresh(&old, &new))
            }
            None => self.lock().remove(&key).is_some(),
        };
        if changed {
            // There may be no watcher.
            self.changes.send(key).ok();
        }
    }

    pub(crate) fn get(&self, space: SpaceId, name: &str) -> Option<Arc<Entry>> {
        self.lock().get(&(space, name.to_owned())).filter(|entry| self.is_live(entry)).cloned()
    }

    /// Up to `limit` entries under a prefix, sorted by name.
    pub(crate) fn list(
        &self,
        space: SpaceId,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Vec<(String, Arc<Entry>)> {
        let start = match after.filter(|after| *after >= prefix) {
            Some(after) => Bound::Excluded((space, after.to_owned())),
            None => Bound::Included((space, prefix.to_owned())),
        };
        self.lock()
            .range((start, Bound::Unbounded))
            .take_while(|((of, name), _)| *of == space && name.starts_with(prefix))
            .filter(|(_, entry)| self.is_live(entry))
            .take(limit)
            .map(|((_, name), entry)| (name.clone(), entry.clone()))
            .collect()
    }

    /// Subscribes to the names of changed entries.
    pub(crate) fn changes(&self) -> broadcast::Receiver<(SpaceId, String)> {
        self.changes.subscribe()
    }

    /// Remaining time during which entries may be missing after startup. It can grow until it reaches zero.
    pub(crate) fn first_sync_remaining(&self) -> Duration {
        self.first_sync().end.saturating_sub(self.clock.uptime())
    }

    fn first_sync(&self) -> MutexGuard<'_, FirstSync> {
        self.first_sync.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_live(&self, entry: &Entry) -> bool {
        entry.deadline > self.clock.now().monotonic
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns true if the two entries look the same to a watcher.
pub(crate) fn is_refresh(old: &Entry, new: &Entry) -> bool {
    (old.author, &old.value) == (new.author, &new.value)
}

/// Estimates the end of the first sync: the uptime at which the node has fetched its peers' entries after starting. It
/// is only an estimate, because the node cannot know which peers will still connect.
struct FirstSync {
    end: Duration,
    end_max: Duration,
}

impl FirstSync {
    fn new(uptime: Duration) -> Self {
        Self { end: uptime + FIRST_SYNC_MIN, end_max: uptime + FIRST_SYNC_MAX }
    }

    fn on_new_name(&mut self, uptime: Duration) {
        if uptime < self.end {
            self.end = (uptime + FIRST_SYNC_QUIET).clamp(self.end, self.end_max);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_sync_lasts_while_names_arrive_and_never_starts_again() {
        for (arrivals, end) in [(10..11, 13), (10..18, 19), (10..100, 40), (14..100, 13)] {
            let mut sync = FirstSync::new(Duration::from_secs(10));
            arrivals.for_each(|second| sync.on_new_name(Duration::from_secs(second)));
            assert_eq!(sync.end, Duration::from_secs(end));
        }
    }
}
