//! The queue of slow document loads and pruning jobs for background threads, and the writes that wait for a load.
//!
//! It bounds how many loads run at once, and how often a write waits before the step loads the document itself.

use std::collections::{BTreeMap, VecDeque};

use super::job::{DocumentLoad, Load, Task};
use crate::base::limits::{INBOX_BYTES_MAX, INBOX_INPUTS_MAX};
use crate::replica::documents::values::job::ValueJob;
use crate::replica::interface::input::RequestTicket;
use crate::replica::interface::request::WriteRequest;
use crate::replica::retention::job::Job;
use crate::view::{DocumentKey, Effort};

/// Maximum number of concurrent loads.
const RUNNING_MAX: usize = 2;
/// Maximum number of tracked documents. Further documents are loaded in the step.
const DOCUMENTS_MAX: usize = 4_096;
/// Maximum number of consecutive loads that a write waits for. The step then loads the document, so that the write
/// cannot starve.
const ROUNDS_MAX: u32 = 32;

/// A request that waits for one of its documents.
pub(crate) struct Waiting {
    pub(crate) ticket: RequestTicket,
    pub(crate) request: WriteRequest,
    /// The number of times that it has waited before.
    pub(crate) waits: u32,
}

#[derive(Default)]
struct Tracked {
    is_loading: bool,
    has_failed: bool,
    /// The oldest waiting write. `rounds` counts the loads it has waited for.
    first: Option<RequestTicket>,
    rounds: u32,
    writes: Vec<Waiting>,
    bytes: usize,
}

#[derive(Default)]
pub(crate) struct Loads {
    is_enabled: bool,
    /// While this is set, the step loads every document itself.
    pub(crate) is_bypassed: bool,
    documents: BTreeMap<DocumentKey, Tracked>,
    queued: VecDeque<Load>,
    /// At most one retention job runs, so that it never delays the load that a write waits for.
    jobs: VecDeque<Load>,
    is_job_running: bool,
    values: Option<Load>,
    running: usize,
}

impl Loads {
    /// Takes the loads to run now. The first call enables background loading.
    pub(crate) fn take(&mut self) -> Vec<Load> {
        self.is_enabled = true;
        let count = self.queued.len().min(RUNNING_MAX - self.running);
        self.running += count;
        let job = if self.is_job_running { None } else { self.jobs.pop_front() };
        self.is_job_running |= job.is_some();
        self.queued.drain(..count).chain(job).chain(self.values.take()).collect()
    }

    /// Queues a retention job. Returns false if the shell runs no loads, so that the step must run it.
    pub(crate) fn start_job(&mut self, job: &Job) -> bool {
        self.jobs.extend(self.is_enabled.then(|| Load(Task::Retention(job.clone()))));
        self.is_enabled
    }

    /// Queues the one job for value rows. Gives it back if the shell runs no loads, so that the step must run it.
    pub(crate) fn start_values(&mut self, job: ValueJob) -> Option<ValueJob> {
        if !self.is_enabled {
            return Some(job);
        }
        self.values = Some(Load(Task::Values(Box::new(job))));
        None
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    pub(crate) fn finish_job(&mut self) {
        self.is_job_running = false;
    }

    /// Returns `Effort::Brief` if a slow load of this document can run in the background, or `Effort::Full` if the step
    /// must load it however long that takes.
    pub(crate) fn effort(&self, key: &DocumentKey) -> Effort {
        let has_capacity = self.is_enabled && self.documents.len() < DOCUMENTS_MAX;
        let may_wait = self
            .documents
            .get(key)
            .map_or(has_capacity, |tracked| !tracked.has_failed && tracked.rounds < ROUNDS_MAX);
        if may_wait && !self.is_bypassed { Effort::Brief } else { Effort::Full }
    }

    pub(crate) fn is_loading(&self, key: &DocumentKey) -> bool {
        self.documents.get(key).is_some_and(|tracked| tracked.is_loading)
    }

    /// Queues a load, unless the document is already loading.
    pub(crate) fn start(&mut self, load: DocumentLoad) {
        if !std::mem::replace(&mut self.documents.entry(load.key.clone()).or_default().is_loading, true) {
            self.queued.push_back(Load(Task::Document(load)));
        }
    }

    /// Queues a write behind its document's load. Returns false if there is no load or the queue is full.
    pub(crate) fn queue_write(&mut self, key: &DocumentKey, waiting: Waiting) -> bool {
        let (writes, bytes) = self
            .documents
            .values()
            .fold((0, 0), |(writes, bytes), tracked| (writes + tracked.writes.len(), bytes + tracked.bytes));
        let has_capacity = writes < INBOX_INPUTS_MAX && bytes < INBOX_BYTES_MAX;
        let Some(tracked) = self.documents.get_mut(key).filter(|tracked| tracked.is_loading && has_capacity)
        else {
            return false;
        };
        tracked.bytes += waiting.request.weight();
        tracked.writes.push(waiting);
        true
    }

    /// Ends a load, and returns the writes that waited.
    pub(crate) fn finish(&mut self, key: &DocumentKey, has_succeeded: bool) -> Vec<Waiting> {
        let Some(tracked) = self.documents.get_mut(key).filter(|tracked| tracked.is_loading) else {
            return Vec::new();
        };
        self.running = self.running.saturating_sub(1);
        let first = tracked.writes.first().map(|waiting| waiting.ticket);
        let rounds = if first == tracked.first { tracked.rounds + 1 } else { 1 };
        let next = Tracked { has_failed: !has_succeeded, first, rounds, ..Tracked::default() };
        std::mem::replace(tracked, next).writes
    }

    /// Forgets a document, unless its load failed or its writes started another.
    pub(crate) fn forget_if_done(&mut self, key: &DocumentKey) {
        if self.documents.get(key).is_some_and(|tracked| !tracked.is_loading && !tracked.has_failed) {
            self.documents.remove(key);
        }
    }

    /// Clears an earlier failure after a step has loaded the document.
    pub(crate) fn clear_failure(&mut self, key: &DocumentKey) {
        if self.documents.get(key).is_some_and(|tracked| tracked.has_failed) {
            self.documents.remove(key);
        }
    }
}
