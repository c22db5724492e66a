//! The background validation queue: documents that have not been built since a remote change.
//!
//! No document is lost from the queue, and none is queued twice. Slow documents are built one at a time, oldest first,
//! however often other documents change. They use only a small share of one CPU. This module only schedules builds;
//! `validation` runs them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::scan::{changed_since, judged_otherwise};
use crate::store::tables::{MetaRecord, SpaceIndex};
use crate::store::{StoreError, StoreRead};
use crate::time::Moment;
use crate::view::DocumentKey;

/// Time without remote changes after which the node counts as idle.
const CHECK_QUIET: Duration = Duration::from_secs(5);
/// Maximum delay before validation on a node that is never idle.
const CHECK_WAIT_MAX: Duration = Duration::from_secs(600);
/// Pause between validation steps, so that reads and writes can run in between.
const CHECK_PAUSE: Duration = Duration::from_millis(50);
/// After a slow build, the next one waits this multiple of its duration, up to [`CHECK_WAIT_MAX`]. Otherwise a document
/// that changes constantly would be rebuilt continuously.
const CHECK_LONG_REST: u32 = 20;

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
pub(crate) struct Unchecked {
    /// Queued documents, ranked by the commit that queued them.
    waiting: Ranked,
    due: Option<Moment>,
    /// Deadline for the oldest queued document.
    overdue: Moment,
    /// End of the pause after the last validation step.
    paused_until: Moment,
    /// Slow documents, ranked by the commit that queued them.
    long: Ranked,
    /// Rank and start time of the slow build that is running on a reader.
    building: Option<(u64, Moment)>,
    /// Earliest start of the next slow build.
    long_at: Moment,
    /// Documents with changes quarantined under another release's rules.
    outdated: BTreeSet<DocumentKey>,
}

impl Unchecked {
    /// Rebuilds the queue from the store.
    pub(super) fn reload(
        &mut self,
        store: &dyn StoreRead,
        spaces: impl Iterator<Item = SpaceIndex>,
        meta: &MetaRecord,
        now: Moment,
    ) -> Result<(), StoreError> {
        let (mut changed, mut outdated) = (Vec::new(), BTreeSet::new());
        for space in spaces {
            changed_since(store, space, meta.checked, &mut changed)?;
            judged_otherwise(store, space, &mut outdated)?;
        }
        changed.extend(outdated.iter().map(|document| (meta.commit, document.clone())));
        changed.sort_unstable();
        let before = std::mem::take(self);
        for (commit, document) in changed {
            self.note(now, commit, document);
        }
        self.outdated = outdated;
        self.go_on(&before);
        Ok(())
    }

    /// Returns true if another release's rules decided the document's quarantine, and clears that mark.
    pub(crate) fn take_outdated(&mut self, document: &DocumentKey) -> bool {
        self.outdated.remove(document)
    }

    /// Queues a document after a remote change was admitted.
    pub(crate) fn note(&mut self, now: Moment, commit: u64, document: DocumentKey) {
        if self.waiting.lowest().is_none() {
            self.overdue = now + CHECK_WAIT_MAX;
        }
        self.due = Some((now + CHECK_QUIET).min(self.overdue).max(self.paused_until));
        self.waiting.insert(document, commit);
    }

    /// Dequeues a document that was built with all its changes.
    pub(crate) fn built(&mut self, document: &DocumentKey) {
        self.waiting.remove(document);
        self.long.remove(document);
    }

    /// Returns the commit up to which every document has been validated. `commit` is the current commit.
    pub(crate) fn checked(&self, commit: u64) -> u64 {
        let building = self.building.map(|(commit, _)| commit);
        let oldest = [self.waiting.lowest(), self.long.lowest(), building].into_iter().flatten().min();
        oldest.map_or(commit, |oldest| oldest.saturating_sub(1))
    }

    /// Returns true if a validation step is due.
    pub(crate) fn is_due(&self, now: Moment) -> bool {
        self.due.is_some_and(|due| due <= now)
    }

    pub(crate) fn next(&self) -> Option<DocumentKey> {
        self.waiting.first()
    }

    /// Starts the pause that follows a validation step.
    pub(crate) fn pause(&mut self, now: Moment) {
        self.paused_until = now + CHECK_PAUSE;
        self.due = self.waiting.lowest().map(|_| self.paused_until);
    }

    /// Moves a queued document to the queue of slow documents, which a reader builds.
    pub(crate) fn takes_long(&mut self, document: &DocumentKey) {
        if let Some(commit) = self.waiting.remove(document) {
            self.long.insert(document.clone(), commit);
        }
    }

    /// Takes the next slow document if a build is due. Returns no other until [`Unchecked::built_beside`] is called.
    pub(crate) fn next_long(&mut self, now: Moment) -> Option<DocumentKey> {
        self.long_due().filter(|due| *due <= now)?;
        let document = self.long.first()?;
        self.building = self.long.remove(&document).map(|commit| (commit, now));
        Some(document)
    }

    /// Records the end of a slow build and starts the pause. Changes that arrived meanwhile are queued separately.
    pub(crate) fn built_beside(&mut self, now: Moment) {
        if let Some((_, since)) = self.building.take() {
            let rest = now.since(since).saturating_mul(CHECK_LONG_REST);
            self.long_at = now + rest.min(CHECK_WAIT_MAX);
        }
    }

    fn long_due(&self) -> Option<Moment> {
        let is_free = self.building.is_none() && self.long.lowest().is_some();
        is_free.then_some(self.long_at)
    }

    /// Time of the next validation step or slow build.
    pub(crate) fn wakeup(&self) -> Option<Moment> {
        self.due.into_iter().chain(self.long_due()).min()
    }

    /// Carries the timers and the running build over a reload.
    fn go_on(&mut self, before: &Self) {
        if before.waiting.lowest().is_some() {
            // A failed commit must not extend the deadline.
            self.overdue = before.overdue;
        }
        (self.building, self.long_at) = (before.building, before.long_at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::DocumentName;
    use crate::store::tables::SpaceIndex;

    fn document(name: &str) -> DocumentKey {
        (SpaceIndex(0), DocumentName::new(name).expect("a sound name"))
    }

    #[test]
    fn what_is_overdue_is_put_off_by_nothing_that_arrives() {
        let mut unchecked = Unchecked::default();
        let overdue = Moment(0) + CHECK_WAIT_MAX;
        for step in 0..=62_000 {
            let now = Moment(step * 10_000);
            unchecked.note(now, 8, document("a"));
            assert_eq!(unchecked.due, Some((now + CHECK_QUIET).min(overdue)));
        }
        unchecked.paused_until = Moment(0) + 2 * CHECK_WAIT_MAX;
        unchecked.note(overdue, 9, document("b"));
        assert_eq!(unchecked.due, Some(unchecked.paused_until));
    }

    #[test]
    fn what_was_checked_ends_before_the_oldest_that_was_not() {
        let mut unchecked = Unchecked::default();
        assert_eq!(unchecked.checked(7), 7);
        unchecked.note(Moment(0), 8, document("a"));
        unchecked.note(Moment(0), 9, document("b"));
        unchecked.note(Moment(0), 10, document("a"));
        assert_eq!(unchecked.checked(10), 7);
        for commit in 10..20 {
            unchecked.built(&document("b"));
            let waiting = unchecked.waiting.order.len();
            assert_eq!((unchecked.checked(commit), waiting), (7, 1), "the oldest waits alone");
            unchecked.note(Moment(0), commit, document("b"));
        }
        unchecked.built(&document("b"));
        unchecked.built(&document("a"));
        assert_eq!((unchecked.checked(11), unchecked.next()), (11, None));
        // Commit 0, as in an empty store.
        unchecked.note(Moment(0), 0, document("a"));
        assert_eq!(unchecked.checked(1), 0);
    }

    #[test]
    fn those_that_take_long_are_built_one_at_a_time_and_forgotten_by_no_restart() {
        let mut unchecked = Unchecked::default();
        for (commit, name) in [(3, "busy"), (4, "a"), (5, "b")] {
            unchecked.note(Moment(0), commit, document(name));
            unchecked.takes_long(&document(name));
        }
        unchecked.pause(Moment(0));
        assert_eq!((unchecked.wakeup(), unchecked.checked(9)), (Some(Moment(0)), 2));
        assert_eq!(unchecked.next_long(Moment(0)), Some(document("busy")));
        assert_eq!((unchecked.next_long(Moment(1)), unchecked.wakeup()), (None, None));
        // The document changes during its build, and another is built on demand.
        unchecked.note(Moment(1), 9, document("busy"));
        unchecked.built(&document("a"));
        assert_eq!(unchecked.checked(9), 2);
        let took = Duration::from_secs(2);
        unchecked.built_beside(Moment(0) + took);
        assert_eq!(unchecked.checked(9), 4);
        unchecked.takes_long(&document("busy"));
        let rested = Moment(0) + took + CHECK_LONG_REST * took;
        assert_eq!(unchecked.next_long(Moment(rested.0 - 1)), None);
        assert_eq!(unchecked.next_long(rested), Some(document("b")), "what waited longest");
        unchecked.built_beside(rested);
        assert_eq!(unchecked.checked(9), 8);
        assert_eq!(unchecked.next_long(rested), Some(document("busy")));
    }

    #[test]
    fn a_node_that_never_rests_looks_all_the_same() {
        let mut unchecked = Unchecked::default();
        let mut now = Moment(0);
        let end = now + CHECK_WAIT_MAX;
        while !unchecked.is_due(now) {
            unchecked.note(now, 1, document("busy"));
            now = now + Duration::from_secs(1);
            assert!(now <= end + CHECK_QUIET, "nothing is due although it is overdue");
        }
        assert!(now >= end);
    }
}
