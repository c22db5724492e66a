//! The background validation queue: documents that have not been built since a remote change.
//!
//! No document is lost from the queue, and its memory is bounded. Slow documents are built one at a time, oldest first,
//! however often other documents change. They use only a small share of one CPU. This module only schedules builds;
//! `validation` runs them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::scan::{changed_between, with_outdated_quarantine};
use crate::base::time::Moment;
use crate::store::tables::{MetaRecord, SpaceIndex};
use crate::store::{StoreError, StoreRead};
use crate::view::DocumentKey;

/// Time without remote changes after which the node counts as idle.
const IDLE_AFTER: Duration = Duration::from_secs(5);
/// Maximum delay before validation on a node that is never idle.
const VALIDATION_DELAY_MAX: Duration = Duration::from_secs(600);
/// Pause between validation steps, so that reads and writes can run in between.
const VALIDATION_PAUSE: Duration = Duration::from_millis(50);
/// After a slow build, the next one waits this multiple of its duration, up to [`VALIDATION_DELAY_MAX`]. Otherwise a document
/// that changes constantly would be rebuilt continuously.
const SLOW_PAUSE_FACTOR: u32 = 20;
/// Most changed documents that wait in memory. The rest form the *backlog*, which stays in the change feed.
const WAITING_MAX: usize = 4_096;
/// Documents read from the backlog at a time.
const REFILL_DOCUMENTS: usize = 1_024;

/// A set of documents ordered by rank.
#[derive(Default)]
struct Ranked {
    ranks: BTreeMap<DocumentKey, u64>,
    order: BTreeSet<(u64, DocumentKey)>,
}

impl Ranked {
    /// Inserts a document. One that is already present keeps its rank.
    fn insert(&mut self, document: DocumentKey, rank: u64) {
        if !self.ranks.contains_key(&document) {
            self.ranks.insert(document.clone(), rank);
            self.order.insert((rank, document));
        }
    }

    fn remove(&mut self, document: &DocumentKey) -> Option<u64> {
        let rank = self.ranks.remove(document)?;
        self.order.remove(&(rank, document.clone()));
        Some(rank)
    }

    fn first(&self) -> Option<DocumentKey> {
        self.order.first().map(|(_, document)| document.clone())
    }

    fn lowest(&self) -> Option<u64> {
        self.order.first().map(|(rank, _)| *rank)
    }
}

/// The validation queue and its timers.
#[derive(Default)]
pub(crate) struct ValidationQueue {
    /// Queued documents, ranked by the commit that queued them.
    waiting: Ranked,
    /// For each space, the first commit with changed documents that did not fit in `waiting`.
    backlog: BTreeMap<SpaceIndex, u64>,
    /// The last commit that added to the backlog.
    spilled: Option<u64>,
    due: Option<Moment>,
    /// Deadline for the oldest queued document.
    overdue: Moment,
    /// End of the pause after the last validation step.
    paused_until: Moment,
    /// Slow documents, ranked by the commit that queued them.
    slow: Ranked,
    /// Rank and start time of the slow build that is running on a reader.
    building: Option<(u64, Moment)>,
    /// Earliest start of the next slow build.
    slow_at: Moment,
    /// Documents with changes quarantined under another release's rules.
    outdated: BTreeSet<DocumentKey>,
}

impl ValidationQueue {
    /// Rebuilds the queue from the store. A failed read leaves it unchanged.
    pub(super) fn reload(
        &mut self,
        store: &dyn StoreRead,
        spaces: impl Iterator<Item = SpaceIndex>,
        meta: &MetaRecord,
        now: Moment,
    ) -> Result<(), StoreError> {
        let mut queue = Self::default();
        let mut outdated = BTreeSet::new();
        let unchecked = meta.checked.saturating_add(1)..meta.commit.saturating_add(1);
        for space in spaces {
            if !changed_between(store, space, unchecked.clone(), 1)?.is_empty() {
                queue.schedule(now);
                queue.backlog.insert(space, unchecked.start);
            }
            with_outdated_quarantine(store, space, &mut outdated)?;
        }
        queue.refill(store, unchecked.end)?;
        for document in &outdated {
            queue.note(now, meta.commit, document.clone());
        }
        queue.outdated = outdated;
        queue.carry_over(self);
        *self = queue;
        Ok(())
    }

    /// Returns true if another release's rules decided the document's quarantine.
    pub(crate) fn is_outdated(&self, document: &DocumentKey) -> bool {
        self.outdated.contains(document)
    }

    /// Like [`Self::is_outdated`], and clears that mark.
    pub(crate) fn take_outdated(&mut self, document: &DocumentKey) -> bool {
        self.outdated.remove(document)
    }

    /// Queues a document.
    pub(crate) fn note(&mut self, now: Moment, commit: u64, document: DocumentKey) {
        self.schedule(now);
        self.waiting.insert(document, commit);
    }

    /// Queues a document that `commit` changes. If the queue is full, the document is found in the change feed later.
    pub(crate) fn note_changed(&mut self, now: Moment, commit: u64, document: DocumentKey) {
        if self.waiting.order.len() < WAITING_MAX || self.waiting.ranks.contains_key(&document) {
            return self.note(now, commit, document);
        }
        self.schedule(now);
        self.backlog.entry(document.0).or_insert(commit);
        self.spilled = Some(commit);
    }

    fn schedule(&mut self, now: Moment) {
        if self.oldest().is_none() {
            self.overdue = now + VALIDATION_DELAY_MAX;
        }
        self.due = Some((now + IDLE_AFTER).min(self.overdue).max(self.paused_until));
    }

    /// The commit of the oldest document that waits in memory or in the backlog.
    fn oldest(&self) -> Option<u64> {
        self.backlog.values().copied().chain(self.waiting.lowest()).min()
    }

    /// Moves documents from the backlog into the queue, if it runs low. The feed is complete up to the commit `current`,
    /// which is still open.
    pub(crate) fn refill(&mut self, store: &dyn StoreRead, current: u64) -> Result<(), StoreError> {
        while self.waiting.order.len() < REFILL_DOCUMENTS
            && let Some((space, from)) =
                self.backlog.iter().map(|(space, from)| (*space, *from)).min_by_key(|(_, from)| *from)
            && from < current
        {
            // After a failed read, these documents are validated on first use.
            self.backlog.remove(&space);
            let changed = changed_between(store, space, from..current, REFILL_DOCUMENTS)?;
            let next = changed.last().map_or(current, |(commit, _)| commit + 1);
            if next < current || self.spilled == Some(current) {
                self.backlog.insert(space, next);
            }
            changed.into_iter().for_each(|(commit, name)| self.waiting.insert((space, name), commit));
        }
        Ok(())
    }

    /// Dequeues a document that was built with all its changes.
    pub(crate) fn dequeue(&mut self, document: &DocumentKey) {
        self.waiting.remove(document);
        self.slow.remove(document);
    }

    /// Returns the commit up to which every document has been validated. `commit` is the current commit.
    pub(crate) fn checked(&self, commit: u64) -> u64 {
        let building = self.building.map(|(commit, _)| commit);
        let oldest = [self.oldest(), self.slow.lowest(), building].into_iter().flatten().min();
        oldest.map_or(commit, |oldest| oldest.saturating_sub(1))
    }

    /// Returns true if a validation step is due.
    pub(crate) fn is_due(&self, now: Moment) -> bool {
        self.due.is_some_and(|due| due <= now)
    }

    /// Returns true if the oldest queued document can wait no longer.
    pub(crate) fn is_overdue(&self, now: Moment) -> bool {
        self.overdue <= now
    }

    pub(crate) fn next(&self) -> Option<DocumentKey> {
        self.waiting.first()
    }

    /// Starts the pause that follows a validation step.
    pub(crate) fn pause(&mut self, now: Moment) {
        self.paused_until = now + VALIDATION_PAUSE;
        self.due = self.oldest().map(|_| self.paused_until);
    }

    /// Moves a queued document to the queue of slow documents, which a reader builds.
    pub(crate) fn takes_long(&mut self, document: &DocumentKey) {
        if let Some(commit) = self.waiting.remove(document) {
            self.slow.insert(document.clone(), commit);
        }
    }

    /// Takes the next slow document if a build is due. Returns no other until [`ValidationQueue::slow_build_finished`]
    /// is called.
    pub(crate) fn next_slow(&mut self, now: Moment) -> Option<DocumentKey> {
        self.slow_due().filter(|due| *due <= now)?;
        let document = self.slow.first()?;
        self.building = self.slow.remove(&document).map(|commit| (commit, now));
        Some(document)
    }

    /// Records the end of a slow build and starts the pause. Changes that arrived meanwhile are queued separately.
    pub(crate) fn slow_build_finished(&mut self, now: Moment) {
        if let Some((_, since)) = self.building.take() {
            let delay = now.since(since).saturating_mul(SLOW_PAUSE_FACTOR);
            self.slow_at = now + delay.min(VALIDATION_DELAY_MAX);
        }
    }

    fn slow_due(&self) -> Option<Moment> {
        let is_free = self.building.is_none() && self.slow.lowest().is_some();
        is_free.then_some(self.slow_at)
    }

    /// Time of the next validation step or slow build.
    pub(crate) fn wakeup(&self) -> Option<Moment> {
        self.due.into_iter().chain(self.slow_due()).min()
    }

    /// Carries the timers and the running build over a reload.
    fn carry_over(&mut self, before: &Self) {
        if before.oldest().is_some() {
            // A failed commit must not extend the deadline.
            self.overdue = before.overdue;
        }
        self.building = before.building;
        self.slow_at = before.slow_at;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::{DocumentName, StoreId};
    use crate::store::{MemoryStore, Store, Table, WriteBatch};

    fn document(name: &str) -> DocumentKey {
        (SpaceIndex(0), DocumentName::new(name).expect("a sound name"))
    }

    #[test]
    fn new_changes_do_not_postpone_the_deadline() {
        let mut validation_queue = ValidationQueue::default();
        let overdue = Moment(0) + VALIDATION_DELAY_MAX;
        for step in 0..=62_000 {
            let now = Moment(step * 10_000);
            validation_queue.note(now, 8, document("a"));
            assert_eq!(validation_queue.due, Some((now + IDLE_AFTER).min(overdue)));
        }
        validation_queue.paused_until = Moment(0) + 2 * VALIDATION_DELAY_MAX;
        validation_queue.note(overdue, 9, document("b"));
        assert_eq!(validation_queue.due, Some(validation_queue.paused_until));
    }

    #[test]
    fn the_checked_commit_precedes_the_oldest_queued_document() {
        let mut validation_queue = ValidationQueue::default();
        assert_eq!(validation_queue.checked(7), 7);
        validation_queue.note(Moment(0), 8, document("a"));
        validation_queue.note(Moment(0), 9, document("b"));
        validation_queue.note(Moment(0), 10, document("a"));
        assert_eq!(validation_queue.checked(10), 7);
        for commit in 10..20 {
            validation_queue.dequeue(&document("b"));
            let waiting = validation_queue.waiting.order.len();
            assert_eq!((validation_queue.checked(commit), waiting), (7, 1), "the oldest waits alone");
            validation_queue.note(Moment(0), commit, document("b"));
        }
        validation_queue.dequeue(&document("b"));
        validation_queue.dequeue(&document("a"));
        assert_eq!((validation_queue.checked(11), validation_queue.next()), (11, None));
        // Commit 0, as in an empty store.
        validation_queue.note(Moment(0), 0, document("a"));
        assert_eq!(validation_queue.checked(1), 0);
    }

    #[test]
    fn slow_documents_are_built_one_at_a_time_and_hold_back_the_checked_commit() {
        let mut validation_queue = ValidationQueue::default();
        for (commit, name) in [(3, "busy"), (4, "a"), (5, "b")] {
            validation_queue.note(Moment(0), commit, document(name));
            validation_queue.takes_long(&document(name));
        }
        validation_queue.pause(Moment(0));
        assert_eq!((validation_queue.wakeup(), validation_queue.checked(9)), (Some(Moment(0)), 2));
        assert_eq!(validation_queue.next_slow(Moment(0)), Some(document("busy")));
        assert_eq!((validation_queue.next_slow(Moment(1)), validation_queue.wakeup()), (None, None));
        // The document changes during its build, and another is built on demand.
        validation_queue.note(Moment(1), 9, document("busy"));
        validation_queue.dequeue(&document("a"));
        assert_eq!(validation_queue.checked(9), 2);
        let took = Duration::from_secs(2);
        validation_queue.slow_build_finished(Moment(0) + took);
        assert_eq!(validation_queue.checked(9), 4);
        validation_queue.takes_long(&document("busy"));
        let next_at = Moment(0) + took + SLOW_PAUSE_FACTOR * took;
        assert_eq!(validation_queue.next_slow(Moment(next_at.0 - 1)), None);
        assert_eq!(validation_queue.next_slow(next_at), Some(document("b")), "what waited longest");
        validation_queue.slow_build_finished(next_at);
        assert_eq!(validation_queue.checked(9), 8);
        assert_eq!(validation_queue.next_slow(next_at), Some(document("busy")));
    }

    #[test]
    fn documents_beyond_the_limit_wait_in_the_change_feed() {
        let mut store = MemoryStore::new(StoreId([1; 16]));
        let mut validation_queue = ValidationQueue::default();
        let mut expected = BTreeSet::new();
        for commit in 1..=70 {
            let space = SpaceIndex(commit as u32 % 2);
            let mut rows = WriteBatch::default();
            for (_, name) in (0..100).map(|number| document(&format!("{commit}/{number}"))) {
                rows.put(Table::Changed, space.changed(commit, &name), Vec::new());
                validation_queue.note_changed(Moment(0), commit, (space, name.clone()));
                expected.insert((space, name));
            }
            store.commit(&rows).expect("memory");
        }
        let mut reloaded = ValidationQueue::default();
        reloaded
            .reload(
                &store,
                [0, 1].map(SpaceIndex).into_iter(),
                &MetaRecord { commit: 70, ..MetaRecord::default() },
                Moment(0),
            )
            .expect("memory");
        // Without a reload, the last commit is still open at first, and its rows may be incomplete.
        for (mut queue, rounds) in [(validation_queue, &[(70, 100), (71, 0)][..]), (reloaded, &[(71, 0)])] {
            let mut left = expected.clone();
            for &(current, remaining) in rounds {
                while queue.refill(&store, current).is_ok()
                    && let Some(document) = queue.next()
                {
                    assert!(queue.waiting.order.len() <= WAITING_MAX && queue.checked(70) < 70);
                    queue.dequeue(&document);
                    left.remove(&document);
                }
                queue.pause(Moment(0));
                assert!(left.len() <= remaining && queue.wakeup().is_none() == left.is_empty());
            }
            assert_eq!(queue.checked(70), 70);
        }
    }

    #[test]
    fn a_busy_node_validates_at_the_deadline() {
        let mut validation_queue = ValidationQueue::default();
        let mut now = Moment(0);
        let end = now + VALIDATION_DELAY_MAX;
        while !validation_queue.is_due(now) {
            validation_queue.note(now, 1, document("busy"));
            now = now + Duration::from_secs(1);
            assert!(now <= end + IDLE_AFTER, "nothing is due although it is overdue");
        }
        assert!(now >= end);
    }
}
