//! The replica's live entries, copied for readers and watchers so that they never wait for it.

use std::{
    collections::BTreeMap,
    ops::Bound,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use starling_crdt::{
    entry::Entry,
    id::{DocumentName, SpaceId},
};
use tokio::sync::broadcast;

use crate::clock::Clock;

/// Changes that a watcher may lag behind. Beyond that it compares all entries.
const CHANGES_BUFFERED: usize = 1_024;

type Entries = BTreeMap<(SpaceId, String), Arc<Entry>>;

/// Reads check the deadline themselves, in case the replica is stalled on its disk.
pub(crate) struct LiveEntries {
    entries: Mutex<Entries>,
    changes: broadcast::Sender<(SpaceId, String)>,
    clock: Clock,
}

impl LiveEntries {
    pub(crate) fn new(clock: Clock) -> Self {
        Self { entries: Mutex::default(), changes: broadcast::channel(CHANGES_BUFFERED).0, clock }
    }

    /// Records what a name shows now. An unchanged refresh wakes no watcher.
    pub(crate) fn set(&self, space: SpaceId, name: &DocumentName, entry: Option<Entry>) {
        let key = (space, name.to_string());
        let changed = match entry.map(Arc::new) {
            Some(new) => {
                let old = self.lock().insert(key.clone(), new.clone());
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

    /// The names that change from now on.
    pub(crate) fn changes(&self) -> broadcast::Receiver<(SpaceId, String)> {
        self.changes.subscribe()
    }

    fn is_live(&self, entry: &Entry) -> bool {
        entry.deadline > self.clock.now().monotonic
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a watcher sees no difference between the two.
pub(crate) fn is_refresh(old: &Entry, new: &Entry) -> bool {
    (old.author, &old.value) == (new.author, &new.value)
}
