//! Estimates how long expiring entries may be missing after a start, so that watches do not report them as expired.
//!
//! It is only an estimate, because the node cannot know which peers will still connect. All times are uptimes.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use starling_crdt::base::id::SpaceId;
use starling_crdt::base::time::Moment;

use super::Key;

/// A node that has just started gets at least this long to fetch entries from its peers.
const ARRIVAL_MIN: Duration = Duration::from_secs(3);
/// A wait ends once no new name has arrived for this long.
const ARRIVAL_QUIET: Duration = Duration::from_secs(2);
/// Ends a wait in a partition, and in a fleet where new names never stop.
pub(crate) const ARRIVAL_MAX: Duration = Duration::from_secs(30);

pub(super) struct Arrival {
    start: Wait,
    /// The spaces that await their first peer, or have synced with it.
    spaces: BTreeMap<SpaceId, Wait>,
    /// The saved entries that have run out, or soon will, unless their author has refreshed them.
    refreshes: BTreeMap<Key, Refresh>,
}

struct Wait {
    end: Duration,
    end_max: Duration,
    /// If set, only a prefix of one of these names waits.
    names: Option<BTreeSet<String>>,
}

struct Refresh {
    /// The deadline of the saved version, if it was still live at the start.
    deadline: Option<Moment>,
    end: Duration,
}

impl Wait {
    fn new(uptime: Duration, length: Duration) -> Self {
        Self { end: uptime + length, end_max: uptime + ARRIVAL_MAX, names: None }
    }

    fn holds(&self, prefix: &str, uptime: Duration) -> bool {
        let has_prefix = |names: &BTreeSet<String>| {
            names.range(prefix.to_owned()..).next().is_some_and(|name| name.starts_with(prefix))
        };
        uptime < self.end && self.names.as_ref().is_none_or(has_prefix)
    }

    fn extend(&mut self, uptime: Duration) {
        if uptime < self.end {
            self.end = (uptime + ARRIVAL_QUIET).clamp(self.end, self.end_max);
        }
    }
}

impl Arrival {
    pub(super) fn new(uptime: Duration) -> Self {
        Self { start: Wait::new(uptime, ARRIVAL_MIN), spaces: BTreeMap::new(), refreshes: BTreeMap::new() }
    }

    pub(super) fn await_peer(&mut self, space: SpaceId, uptime: Duration) {
        self.spaces.entry(space).or_insert(Wait::new(uptime, ARRIVAL_MAX));
    }

    /// Like [`Self::await_peer`], only for the prefixes that had one of these entries in the previous run.
    pub(super) fn await_peer_for(&mut self, space: SpaceId, names: BTreeSet<String>, uptime: Duration) {
        self.spaces.entry(space).or_insert(Wait { names: Some(names), ..Wait::new(uptime, ARRIVAL_MAX) });
    }

    pub(super) fn await_refresh(
        &mut self,
        key: Key,
        deadline: Option<Moment>,
        ttl: Duration,
        uptime: Duration,
    ) {
        self.refreshes.insert(key, Refresh { deadline, end: uptime + ttl.min(ARRIVAL_MAX) });
    }

    /// Records a space's first sync of documents. Its entries arrive at about the same time.
    pub(super) fn on_synced(&mut self, space: SpaceId, uptime: Duration) {
        self.spaces.insert(space, Wait::new(uptime, ARRIVAL_QUIET));
    }

    pub(super) fn on_new_name(&mut self, space: SpaceId, uptime: Duration) {
        self.start.extend(uptime);
        if let Some(wait) = self.spaces.get_mut(&space) {
            wait.extend(uptime);
        }
    }

    /// Records an entry's new deadline, or its end. Anything but the expiry of the saved version is news from the author.
    pub(super) fn on_version(&mut self, key: &Key, deadline: Option<Moment>, now: Moment) {
        if self.refreshes.get(key).is_some_and(|saved| deadline != saved.deadline.filter(|at| *at > now)) {
            self.refreshes.remove(key);
        }
    }

    pub(super) fn awaits_refresh(&self, key: &Key) -> bool {
        self.refreshes.contains_key(key)
    }

    pub(super) fn is_running(&self, spaces: &[SpaceId], prefix: &str, uptime: Duration) -> bool {
        let awaits_refresh = |space: SpaceId| {
            let rest = self.refreshes.range((space, prefix.to_owned())..);
            rest.take_while(|((of, name), _)| *of == space && name.starts_with(prefix))
                .any(|(_, refresh)| uptime < refresh.end)
        };
        uptime < self.start.end
            || spaces.iter().any(|space| {
                self.spaces.get(space).is_some_and(|wait| wait.holds(prefix, uptime))
                    || awaits_refresh(*space)
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPACE: SpaceId = SpaceId([1; 32]);
    const SECOND: Duration = Duration::from_secs(1);

    fn end(sync: &Arrival, prefix: &str) -> u32 {
        (0..).find(|second| !sync.is_running(&[SPACE], prefix, *second * SECOND)).expect("an end")
    }

    #[test]
    fn the_wait_lasts_while_names_arrive_and_never_starts_again() {
        for (arrivals, expected) in [(10..11, 13), (10..18, 19), (10..100, 40), (14..100, 13)] {
            let mut sync = Arrival::new(10 * SECOND);
            arrivals.for_each(|second| sync.on_new_name(SPACE, second * SECOND));
            assert_eq!(end(&sync, ""), expected);
        }
    }

    #[test]
    fn a_slow_peer_is_awaited_but_a_partition_is_not() {
        let mut sync = Arrival::new(Duration::ZERO);
        sync.await_peer(SPACE, Duration::ZERO);
        assert_eq!(end(&sync, ""), 30);
        sync.on_synced(SPACE, 7 * SECOND);
        sync.on_new_name(SPACE, 8 * SECOND);
        sync.await_peer(SPACE, 8 * SECOND);
        assert_eq!(end(&sync, ""), 10);
    }

    #[test]
    fn a_saved_entry_is_awaited_for_one_ttl_or_until_its_author_is_heard() {
        let key = (SPACE, "svc/a".to_owned());
        for (deadline, now, expected) in [(None, 5, 20), (Some(5), 1, 20), (None, 1, 3), (Some(9), 6, 3)] {
            let mut sync = Arrival::new(Duration::ZERO);
            sync.await_refresh(key.clone(), Some(Moment(5)), 20 * SECOND, Duration::ZERO);
            sync.on_version(&key, deadline.map(Moment), Moment(now));
            assert_eq!([end(&sync, "svc/"), end(&sync, "other/")], [expected, 3], "{deadline:?} at {now}");
        }
    }
}
