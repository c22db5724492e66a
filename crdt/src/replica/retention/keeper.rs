//! A keeper's schedule: its mark, the members that it waits for, and the age of documents.
//!
//! A keeper measures every period in its own running time, never by a wall clock. A wrong clock therefore prunes and
//! expires nothing early, and time for which the keeper is stopped does not count.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use minicbor::{Decode, Encode};

use crate::charter::RetentionPolicy;
use crate::history::Source;
use crate::id::{AuthorKey, DocumentName};
use crate::store::tables::{SpaceIndex, changed_key};
use crate::store::{KeyRange, StoreError, StoreRead, Table};
use crate::time::Moment;

/// Bounds on the interval between two checks of the schedule. Each saves the clock, so a kill loses at most one.
const CHECK_INTERVAL: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(600));
/// Most samples of the commit number that are kept to date documents.
const SAMPLES_MAX: u32 = 1_024;
/// Entries of the change feed that one step examines for expiry, and documents that it deletes.
const EXPIRY_ROWS: usize = 64;

/// The row of kind `Keeper`. Times are milliseconds of running time.
#[derive(Default, Encode, Decode)]
#[cbor(map)]
pub(super) struct KeeperRecord {
    #[n(0)]
    clock: u64,
    #[n(1)]
    mark: Option<Mark>,
    /// For each member that has not confirmed the mark, the time since which the keeper has waited for it.
    #[n(2)]
    waiting: BTreeMap<AuthorKey, u64>,
    /// Times, each with the last commit by then.
    #[n(3)]
    samples: Vec<(u64, u64)>,
}

#[derive(Clone, Copy, Encode, Decode)]
pub(super) struct Mark {
    #[n(0)]
    pub(super) id: u64,
    /// The arrival number of the last delta before it.
    #[n(1)]
    pub(super) arrival: u64,
    #[n(2)]
    at: u64,
}

pub(super) struct Keeper {
    record: KeeperRecord,
    /// The moment at which the clock was last advanced.
    read_at: Moment,
    pub(super) check_at: Moment,
    /// The moment since which only this keeper's rank has delayed a cut.
    ready_since: Option<Moment>,
    /// The time for which this keeper leaves an expired document to the keepers before it.
    expiry_delay: Duration,
    /// For each expiry rule, the last key of the change feed that was examined.
    cursors: BTreeMap<String, Vec<u8>>,
    /// Set if a deletion failed, so that the next scan starts over.
    has_failed: bool,
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl Keeper {
    pub(super) fn resume(record: KeeperRecord, now: Moment) -> Self {
        Self {
            record,
            read_at: now,
            check_at: now,
            ready_since: None,
            expiry_delay: Duration::ZERO,
            cursors: BTreeMap::new(),
            has_failed: false,
        }
    }

    pub(super) fn record(&self) -> &KeeperRecord {
        &self.record
    }

    pub(super) fn mark(&self) -> Option<Mark> {
        self.record.mark
    }

    fn clock(&self, now: Moment) -> u64 {
        self.record.clock.saturating_add(millis(now.since(self.read_at)))
    }

    /// Advances the clock and schedules the next check. `commit` is the current one.
    pub(super) fn advance(&mut self, now: Moment, commit: u64, policy: &RetentionPolicy, rank: u32) {
        let clock = self.clock(now);
        (self.record.clock, self.read_at) = (clock, now);
        let ages = || policy.expiry().map(|(_, age)| age);
        let shortest = ages().chain(policy.period()).min().unwrap_or_default();
        self.check_at = now + (shortest / 16).clamp(CHECK_INTERVAL.0, CHECK_INTERVAL.1);

        let (samples, longest) = (&mut self.record.samples, ages().max().unwrap_or_default());
        let is_due = |(at, _): &(u64, u64)| clock - at > millis(longest / SAMPLES_MAX);
        if samples.last().is_none_or(is_due) {
            samples.push((clock, commit));
        }
        self.expiry_delay = (2 * (longest / SAMPLES_MAX) + 8 * self.check_at.since(now)) * rank;
        let old = samples.partition_point(|(at, _)| clock - at >= millis(longest + self.expiry_delay));
        samples.drain(..old.saturating_sub(usize::from(!longest.is_zero())));
    }

    pub(super) fn set_mark(&mut self, now: Moment, id: u64, arrival: u64) {
        self.record.mark = Some(Mark { id, arrival, at: self.clock(now) });
        self.ready_since = None;
    }

    pub(super) fn clear_mark(&mut self, now: Moment) {
        (self.record.mark, self.check_at) = (None, now);
    }

    /// Records the members that have not confirmed the mark.
    pub(super) fn wait_for(&mut self, now: Moment, members: BTreeSet<AuthorKey>) {
        let (clock, since) = (self.clock(now), &self.record.waiting);
        self.record.waiting =
            members.into_iter().map(|key| (key, since.get(&key).copied().unwrap_or(clock))).collect();
    }

    /// Stops the grace period of a member that has confirmed the mark.
    pub(super) fn confirm(&mut self, member: AuthorKey) {
        self.record.waiting.remove(&member);
    }

    /// The members that have not confirmed the mark, each with the rest of its grace period.
    pub(super) fn waiting(
        &self,
        now: Moment,
        grace: Duration,
    ) -> impl Iterator<Item = (AuthorKey, Duration)> {
        let left = move |since: u64| {
            grace.saturating_sub(Duration::from_millis(self.clock(now).saturating_sub(since)))
        };
        self.record.waiting.iter().map(move |(key, since)| (*key, left(*since)))
    }

    /// The time until the mark is one retention old.
    pub(super) fn time_left(&self, now: Moment, period: Duration) -> Option<Duration> {
        Some(
            period
                .saturating_sub(Duration::from_millis(self.clock(now).saturating_sub(self.record.mark?.at))),
        )
    }

    /// Returns true if the keeper should cut. Each waits longer than those before it in the policy, so that normally
    /// only the first does.
    pub(super) fn is_due(&mut self, now: Moment, policy: &RetentionPolicy, rank: u32) -> bool {
        let period = policy.period().unwrap_or(Duration::MAX);
        let waits = !crate::planted::is_planted("prune-without-waiting")
            && self.waiting(now, policy.grace()).any(|(_, left)| !left.is_zero());
        if waits || self.time_left(now, period) != Some(Duration::ZERO) {
            self.ready_since = None;
            return false;
        }
        now.since(*self.ready_since.get_or_insert(now)) >= (period / 2).min(6 * CHECK_INTERVAL.1) * rank
    }

    /// Returns some of the documents that have expired, and true if there may be more. The longest prefix decides.
    pub(super) fn expired(
        &mut self,
        (store, space): (&dyn StoreRead, SpaceIndex),
        policy: &RetentionPolicy,
    ) -> Result<(Vec<DocumentName>, bool), StoreError> {
        let rule = |name: &DocumentName| {
            let prefixes = policy.expiry().map(|(prefix, _)| prefix.as_str());
            prefixes.filter(|prefix| name.as_str().starts_with(prefix)).max_by_key(|prefix| prefix.len())
        };
        for (prefix, age) in policy.expiry().map(|(prefix, age)| (prefix.as_str(), age)) {
            let is_old = |(at, _): &&(u64, u64)| self.record.clock - at >= millis(age + self.expiry_delay);
            let Some((_, commit)) = self.record.samples.iter().rfind(is_old) else { continue };
            let (start, end) = (
                self.cursors.entry(prefix.to_owned()).or_insert_with(|| space.all()),
                space.changed_from(commit + 1),
            );
            let range = KeyRange { start: Bound::Excluded(start), end: Bound::Excluded(&end) };
            let rows = store.rows(Table::Changed, range, EXPIRY_ROWS)?;
            let Some((last, _)) = rows.last() else { continue };
            start.clone_from(last);
            let mut expired = Vec::new();
            for (_, name) in rows
                .iter()
                .filter_map(|(key, _)| changed_key(key))
                .filter(|(_, name)| rule(name) == Some(prefix))
            {
                if (Source { store, space, name: &name }).record()?.is_some_and(|record| !record.deleted) {
                    expired.push(name);
                }
            }
            return Ok((expired, true));
        }
        if std::mem::take(&mut self.has_failed) {
            self.rescan();
        }
        Ok((Vec::new(), false))
    }

    pub(super) fn retry_expiry(&mut self) {
        self.has_failed = true;
    }

    /// Examines every document for expiry again.
    pub(super) fn rescan(&mut self) {
        self.cursors.clear();
    }
}
