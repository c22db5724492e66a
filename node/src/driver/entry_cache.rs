//! A copy of the replica's expiring entries, so that readers and watchers never wait for the replica.

mod arrival;
mod file;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use starling_crdt::base::id::{DocumentName, SpaceId};
use starling_crdt::base::locks::lock;
use starling_crdt::protocol::entry::Entry;

use crate::driver::notifier::Notifier;
use crate::process::clock::Clock;
pub(crate) use arrival::ARRIVAL_MAX;
use arrival::Arrival;
pub(crate) use file::{Contents, EntryFile};

/// Maximum changes a watcher may lag behind. Beyond that it compares all entries.
const CHANGES_BUFFERED: usize = 1_024;

type Key = (SpaceId, String);
type Entries = BTreeMap<Key, Arc<Entry>>;

/// The current expiring entries. Reads check each deadline themselves, in case the replica is stalled on its disk.
pub(crate) struct LiveEntries {
    entries: Mutex<Entries>,
    changes: Notifier<Key>,
    arrival: Mutex<Arrival>,
    file: EntryFile,
    clock: Clock,
}

impl LiveEntries {
    pub(crate) fn new(clock: Clock) -> Self {
        let arrival = Mutex::new(Arrival::new(clock.uptime()));
        Self {
            entries: Mutex::default(),
            changes: Notifier::new(CHANGES_BUFFERED),
            arrival,
            file: EntryFile::default(),
            clock,
        }
    }

    /// Sets or removes the entry for a name. An unchanged refresh wakes no watcher.
    pub(crate) fn set(&self, space: SpaceId, name: &DocumentName, entry: Option<Entry>) {
        let key = (space, name.to_string());
        self.file.mark_dirty(space);
        self.arrival().on_version(
            &key,
            entry.as_ref().map(|entry| entry.deadline),
            self.clock.now().monotonic,
        );
        let changed = match entry.map(Arc::new) {
            Some(new) => {
                let old = self.lock().insert(key.clone(), new.clone());
                if old.is_none() {
                    self.arrival().on_new_name(space, self.clock.uptime());
                }
                !old.is_some_and(|old| self.is_live(&old) && is_refresh(&old, &new))
            }
            None => self.lock().remove(&key).is_some(),
        };
        if changed {
            self.changes.send(key, [(name.as_str(), space)]);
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

    /// The names of changed entries.
    pub(crate) fn changes(&self) -> &Notifier<Key> {
        &self.changes
    }

    pub(crate) fn file(&self) -> &EntryFile {
        &self.file
    }

    /// Expects more entries of a space until it has synced with a peer. If the `names` of the previous run are known,
    /// it expects them only under their prefixes.
    pub(crate) fn await_peer(&self, space: SpaceId, names: Option<BTreeSet<String>>) {
        match names {
            Some(names) => self.arrival().await_peer_for(space, names, self.clock.uptime()),
            None => self.arrival().await_peer(space, self.clock.uptime()),
        }
    }

    /// Expects a refresh of an entry that was live before the restart.
    pub(crate) fn await_refresh(&self, space: SpaceId, name: &str, ttl: Duration) {
        let deadline = self.get(space, name).map(|entry| entry.deadline);
        self.arrival().await_refresh((space, name.to_owned()), deadline, ttl, self.clock.uptime());
    }

    pub(crate) fn on_synced(&self, space: SpaceId) {
        self.arrival().on_synced(space, self.clock.uptime());
    }

    /// Returns true if the entry was live before the restart, and no newer version of it has arrived since.
    pub(crate) fn awaits_refresh(&self, key: &Key) -> bool {
        self.arrival().awaits_refresh(key)
    }

    /// Returns true while entries under a prefix may be missing, because the node has just started or synced.
    pub(crate) fn may_be_incomplete(&self, spaces: &[SpaceId], prefix: &str) -> bool {
        self.arrival().is_running(spaces, prefix, self.clock.uptime())
    }

    fn arrival(&self) -> MutexGuard<'_, Arrival> {
        lock(&self.arrival)
    }

    fn is_live(&self, entry: &Entry) -> bool {
        entry.deadline > self.clock.now().monotonic
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        lock(&self.entries)
    }
}

/// Returns true if the two entries look the same to a watcher.
pub(crate) fn is_refresh(old: &Entry, new: &Entry) -> bool {
    (old.author, &old.value) == (new.author, &new.value)
}
