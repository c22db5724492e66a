//! The scheduler of `watch --exec`: picks the next document to run and tracks the completed position.
//!
//! At most one command runs per document. Changes during a run are coalesced into one more run with the latest state.
//! The document that has waited longest runs first. A position is released only after all earlier changes are handled.
//! The queue is pure: time and random numbers are arguments.

use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use starling_api::document::WatchEvent;
use starling_api::feed::Change;
use starling_api::{Heads, Position};

use crate::remote::backoff::Backoff;

/// Maximum documents waiting or running. At the limit, reading pauses and the node holds further changes.
const DOCUMENTS_MAX: usize = 1_024;

/// Maximum positions waiting for earlier changes to be handled. At the limit, a new one replaces the latest, so a
/// restart repeats slightly more.
const MARKS_MAX: usize = 4_096;

/// Backoff after a document's command fails.
const RETRY: Backoff = Backoff::new(Duration::from_millis(400), Duration::from_secs(60));

/// Concurrency and retry limits.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    /// Maximum concurrent commands.
    pub(super) jobs: usize,
    /// Consecutive failures after which a change is given up. `None` retries indefinitely.
    pub(super) tries: Option<NonZeroU32>,
}

/// One invocation of the command.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Run {
    /// The document's last change.
    pub(super) event: Change,
    /// The attempt number, starting at 1.
    pub(super) attempt: u32,
}

/// The next action after a run ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The change is handled.
    Handled,
    /// Retry after this delay.
    Again(Duration),
    /// The attempts are exhausted.
    GivenUp,
}

/// A document's coalesced changes. Changes are numbered on arrival, and `oldest` is the first that this covers.
#[derive(Debug)]
struct Work {
    event: Change,
    oldest: u64,
}

#[derive(Debug, Default)]
struct Entry {
    running: Option<Work>,
    waiting: Option<Work>,
    failures: u32,
    not_before: Option<Instant>,
}

impl Entry {
    fn oldest(&self) -> Option<u64> {
        [&self.running, &self.waiting].into_iter().flatten().map(|work| work.oldest).min()
    }

    /// Returns the number of the oldest waiting change, or `None` if the document is running or backing off.
    fn ready(&self, now: Instant) -> Option<u64> {
        let due = self.not_before.is_none_or(|at| at <= now);
        self.waiting.as_ref().filter(|_| due && self.running.is_none()).map(|work| work.oldest)
    }
}

/// The waiting and running work, by document.
#[derive(Debug)]
pub(super) struct Queue {
    bounds: Bounds,
    documents: BTreeMap<String, Entry>,
    /// The positions that are not released yet, each with the number of changes that were pushed before it.
    marks: VecDeque<(u64, Position)>,
    pushed: u64,
    running: usize,
}

/// Identifies a document in the queue. A name has no control character.
pub(super) fn key(event: &Change) -> String {
    if event.space_name.is_some() { format!("{}\0{}", event.space, event.name) } else { event.name.clone() }
}

/// The `synced` marker, as a change without a name. It runs after every earlier change is handled.
pub(super) fn marker(space: String, position: Position) -> Change {
    WatchEvent { space, name: String::new(), heads: Heads::default(), author: None, position, deleted: false }
        .into()
}

pub(super) fn is_marker(event: &Change) -> bool {
    event.name.is_empty()
}

impl Queue {
    pub(super) const fn new(bounds: Bounds) -> Self {
        Self { bounds, documents: BTreeMap::new(), marks: VecDeque::new(), pushed: 0, running: 0 }
    }

    /// Returns true if the caller should stop reading changes.
    pub(super) fn is_full(&self) -> bool {
        self.documents.len() >= DOCUMENTS_MAX
    }

    /// Adds a change, coalescing it with any waiting change to the same document.
    pub(super) fn push(&mut self, event: Change) {
        let number = self.pushed;
        self.pushed += 1;
        let entry = self.documents.entry(key(&event)).or_default();
        let oldest = entry.waiting.as_ref().map_or(number, |work| work.oldest);
        entry.waiting = Some(Work { event, oldest });
    }

    /// Records a position that covers all changes pushed so far.
    pub(super) fn reached(&mut self, position: Position) {
        if self.marks.len() == MARKS_MAX {
            self.marks.pop_back();
        }
        self.marks.push_back((self.pushed, position));
    }

    /// Returns the next run, if one is ready and a job slot is free.
    pub(super) fn start(&mut self, now: Instant) -> Option<Run> {
        if self.running >= self.bounds.jobs {
            return None;
        }
        let first = self.documents.values().filter_map(Entry::oldest).min();
        // The empty key is the `synced` marker's. It may start only when it is the oldest work.
        let ready = self.documents.iter_mut().filter_map(|(key, entry)| {
            Some((entry.ready(now).filter(|oldest| !key.is_empty() || Some(*oldest) == first)?, entry))
        });
        let (_, entry) = ready.min_by_key(|(oldest, _)| *oldest)?;
        entry.running = entry.waiting.take();
        entry.not_before = None;
        self.running += 1;
        let event = entry.running.as_ref()?.event.clone();
        Some(Run { event, attempt: entry.failures + 1 })
    }

    /// Returns the earliest retry time of any failed document, unless every job slot is taken.
    pub(super) fn next_wakeup(&self) -> Option<Instant> {
        self.documents
            .values()
            .filter_map(|entry| entry.not_before)
            .min()
            .filter(|_| self.running < self.bounds.jobs)
    }

    /// Records a successful run.
    pub(super) fn succeeded(&mut self, document: &str) -> Verdict {
        self.end(document);
        Verdict::Handled
    }

    /// Records a failed run. Unless its attempts are exhausted, the change is requeued and coalesced with newer ones.
    pub(super) fn failed(&mut self, document: &str, now: Instant, random: u64) -> Verdict {
        let Some(entry) = self.documents.get_mut(document) else { return Verdict::Handled };
        let failures = entry.failures + 1;
        if self.bounds.tries.is_some_and(|tries| failures >= tries.get()) {
            self.end(document);
            return Verdict::GivenUp;
        }
        let pause = RETRY.pause(failures, random);
        if let Some(failed) = entry.running.take() {
            let event = entry.waiting.take().map_or(failed.event, |newer| newer.event);
            entry.waiting = Some(Work { event, oldest: failed.oldest });
            self.running -= 1;
        }
        entry.failures = failures;
        entry.not_before = Some(now + pause);
        Verdict::Again(pause)
    }

    /// Returns the latest position up to which all changes are handled. Each position is returned at most once.
    pub(super) fn handled(&mut self) -> Option<Position> {
        let oldest = self.documents.values().filter_map(Entry::oldest).min().unwrap_or(self.pushed);
        let mut last = None;
        while self.marks.front().is_some_and(|(pushed, _)| *pushed <= oldest) {
            last = self.marks.pop_front().map(|(_, position)| position);
        }
        last
    }

    fn end(&mut self, document: &str) {
        let Some(entry) = self.documents.get_mut(document) else { return };
        if entry.running.take().is_some() {
            self.running -= 1;
        }
        entry.failures = 0;
        if entry.waiting.is_none() {
            self.documents.remove(document);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(name: &str, commit: u64) -> Change {
        WatchEvent {
            space: "s".to_owned(),
            name: name.to_owned(),
            heads: Default::default(),
            author: None,
            position: at(commit),
            deleted: false,
        }
        .into()
    }

    fn at(commit: u64) -> Position {
        Position(format!("store-{commit}"))
    }

    fn queue(jobs: usize, tries: u32) -> Queue {
        Queue::new(Bounds { jobs, tries: NonZeroU32::new(tries) })
    }

    fn push_commit(queue: &mut Queue, name: &str, commit: u64) {
        queue.push(event(name, commit));
        queue.reached(at(commit));
    }

    #[test]
    fn one_document_runs_once_at_a_time_and_then_with_its_last_state() {
        let mut queue = queue(4, 3);
        let now = Instant::now();
        push_commit(&mut queue, "a", 1);
        assert_eq!(queue.start(now).map(|run| run.event.position.clone()), Some(at(1)));
        push_commit(&mut queue, "a", 2);
        push_commit(&mut queue, "a", 3);
        assert_eq!(queue.start(now), None, "it runs already");
        assert_eq!(queue.handled(), None);
        assert_eq!(queue.succeeded("a"), Verdict::Handled);
        assert_eq!(queue.handled(), Some(at(1)));
        assert_eq!(queue.start(now).map(|run| run.event.position.clone()), Some(at(3)));
        assert_eq!(queue.start(now), None, "the second was passed over");
        queue.succeeded("a");
        assert_eq!(queue.handled(), Some(at(3)));
    }

    #[test]
    fn no_more_run_at_once_than_may_and_the_longest_waiting_goes_first() {
        let mut queue = queue(2, 3);
        let now = Instant::now();
        for (commit, name) in [(1, "c"), (2, "b"), (3, "a")] {
            push_commit(&mut queue, name, commit);
        }
        let started: Vec<_> =
            std::iter::from_fn(|| queue.start(now)).map(|run| run.event.name.clone()).collect();
        assert_eq!(started, ["c", "b"]);
        queue.succeeded("b");
        assert_eq!(queue.handled(), None, "what stands before it still runs");
        assert_eq!(queue.start(now).map(|run| run.event.name.clone()).as_deref(), Some("a"));
        queue.succeeded("c");
        assert_eq!(queue.handled(), Some(at(2)));
    }

    #[test]
    fn a_retry_sets_no_timer_while_every_slot_is_taken() {
        let mut queue = queue(1, 3);
        let now = Instant::now();
        push_commit(&mut queue, "a", 1);
        push_commit(&mut queue, "b", 2);
        queue.start(now);
        queue.failed("a", now, 0);
        assert!(queue.start(now).is_some());
        assert_eq!(queue.next_wakeup(), None, "an expired timer would make the event loop spin");
        queue.succeeded("b");
        assert!(queue.next_wakeup().is_some());
    }

    #[test]
    fn the_marker_waits_for_every_earlier_change() {
        let mut queue = queue(2, 3);
        let now = Instant::now();
        push_commit(&mut queue, "a", 1);
        queue.push(marker("s".to_owned(), at(1)));
        queue.start(now).expect("a");
        assert_eq!(queue.start(now), None);
        queue.succeeded("a");
        assert!(is_marker(&queue.start(now).expect("the marker").event));
    }

    #[test]
    fn a_failure_waits_and_others_go_on_meanwhile() {
        let mut queue = queue(1, 3);
        let now = Instant::now();
        push_commit(&mut queue, "a", 1);
        push_commit(&mut queue, "b", 2);
        queue.start(now).expect("a");
        let Verdict::Again(pause) = queue.failed("a", now, 7) else { panic!("it may be tried again") };
        assert_eq!(queue.next_wakeup(), Some(now + pause));
        assert_eq!(queue.start(now).map(|run| run.event.name.clone()).as_deref(), Some("b"));
        queue.succeeded("b");
        assert_eq!(queue.start(now), None, "the pause is not over");
        assert_eq!(queue.handled(), None, "the position stays before what is not handled");
        let run = queue.start(now + pause).expect("a again");
        assert_eq!((run.event.name.as_str(), run.attempt), ("a", 2));
        queue.succeeded("a");
        assert_eq!(queue.handled(), Some(at(2)));
    }

    #[test]
    fn a_newer_state_takes_the_place_of_the_one_that_failed() {
        let mut queue = queue(1, 3);
        let now = Instant::now();
        push_commit(&mut queue, "a", 1);
        queue.start(now).expect("a");
        push_commit(&mut queue, "a", 2);
        queue.failed("a", now, 0);
        push_commit(&mut queue, "a", 3);
        let run = queue.start(now + RETRY.pause(u32::MAX, 0) * 2).expect("again");
        assert_eq!((run.event.position.clone(), run.attempt), (at(3), 2));
        assert_eq!(queue.handled(), None, "the first was never handled");
        queue.succeeded("a");
        assert_eq!(queue.handled(), Some(at(3)));
    }

    #[test]
    fn attempts_are_limited_and_reset_by_the_next_change() {
        let mut queue = queue(1, 2);
        let mut now = Instant::now();
        push_commit(&mut queue, "a", 1);
        queue.start(now).expect("a");
        assert!(matches!(queue.failed("a", now, 0), Verdict::Again(_)));
        now += RETRY.pause(u32::MAX, 0) * 2;
        queue.start(now).expect("again");
        assert_eq!(queue.failed("a", now, 0), Verdict::GivenUp);
        assert_eq!(queue.start(now), None);
        push_commit(&mut queue, "a", 2);
        assert_eq!(queue.start(now).map(|run| run.attempt), Some(1));
    }

    #[test]
    fn a_position_in_the_middle_of_a_listing_is_never_given() {
        let mut queue = queue(1, 3);
        let now = Instant::now();
        queue.push(event("a", 9));
        queue.start(now).expect("a");
        queue.succeeded("a");
        assert_eq!(queue.handled(), None);
        queue.push(event("b", 9));
        queue.reached(at(9));
        assert_eq!(queue.handled(), None);
        queue.start(now).expect("b");
        queue.succeeded("b");
        assert_eq!(queue.handled(), Some(at(9)));
    }

    #[test]
    fn what_waits_is_bounded_and_so_is_what_is_remembered() {
        let mut queue = queue(1, 3);
        for number in 0..DOCUMENTS_MAX {
            assert!(!queue.is_full());
            push_commit(&mut queue, &format!("d{number}"), number as u64);
        }
        assert!(queue.is_full());
        for commit in 0..2 * MARKS_MAX as u64 {
            queue.reached(at(commit));
        }
        assert_eq!(queue.marks.len(), MARKS_MAX);
    }
}
