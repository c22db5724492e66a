//! Compaction: merges adjacent deltas of one actor in one document, keeping the later signature.
//!
//! The later signature covers the earlier changes too, because each change includes its predecessor's hash. Compaction
//! therefore needs no trusted party. A merged delta is verified before it replaces its parts. A peer whose frontier
//! lies inside a merged delta is served the remainder.
//!
//! A pass scans the documents that changed since the previous pass, one bounded slice per step. It runs immediately on
//! request, and otherwise when the node is idle or the pass is overdue.
//!
//! Compaction does not shrink the file. Later writes reuse the freed pages.

mod group;
mod pass;

use std::time::Duration;

use self::pass::{CompactedRecord, Pass};
use crate::base::limits::WAITERS_MAX;
use crate::base::time::Moment;
use crate::protocol::gossip::MessageValidator;
use crate::replica::documents::values::ValueWriter;
use crate::replica::interface::input::RequestTicket;
use crate::replica::interface::output::{Compacted, Reply};
use crate::replica::interface::refusal::Refusal;
use crate::replica::state::spaces::Spaces;
use crate::replica::state::step::Step;
use crate::replica::sync::sessions::AntiEntropy;
use crate::store::tables::record;
use crate::store::{StoreError, StoreRead, Table};

/// Time without a stored delta after which the node counts as idle.
const IDLE_AFTER: Duration = Duration::from_secs(1);
/// Pause between the slices of a background pass.
const IDLE_PAUSE: Duration = Duration::from_millis(50);

/// Key of the compaction progress record in [`Table::Meta`].
const COMPACTED_KEY: &[u8] = b"compacted";
/// Interval between background passes.
const PASS_EVERY: Duration = Duration::from_secs(600);
/// Maximum time that a due pass waits for the node to become idle.
const PASS_WAIT_MAX: Duration = Duration::from_secs(600);
/// The compaction schedule and the running pass.
pub(crate) struct Compaction {
    validator: MessageValidator,
    last_pass: CompactedRecord,
    pass: Option<Pass>,
    /// The replies of a pass whose last slice is not committed yet.
    finished: Vec<(RequestTicket, Compacted)>,
    due: Moment,
    /// Time from which the pass runs even if the node is busy.
    overdue: Moment,
    last_delta_at: Moment,
}

impl Compaction {
    pub(crate) fn new(now: Moment, validator: MessageValidator) -> Self {
        let due = now + PASS_EVERY;
        Self {
            validator,
            last_pass: CompactedRecord::default(),
            pass: None,
            finished: Vec::new(),
            due,
            overdue: due + PASS_WAIT_MAX,
            last_delta_at: now,
        }
    }

    /// Schedules the next pass.
    fn end_pass(&mut self, now: Moment) {
        self.due = now + PASS_EVERY;
        self.overdue = self.due + PASS_WAIT_MAX;
    }

    /// Reads the progress record and abandons any running pass.
    pub(crate) fn reload(&mut self, store: &dyn StoreRead) -> Result<(), StoreError> {
        let row = store.value(Table::Meta, COMPACTED_KEY)?;
        // If the record is corrupt, the next pass scans everything.
        self.last_pass = row.and_then(|row| record(&row, "compaction record").ok()).unwrap_or_default();
        self.pass = None;
        Ok(())
    }

    /// Records that a delta was stored, which postpones background compaction.
    pub(crate) fn note_delta_stored(&mut self, now: Moment) {
        self.last_delta_at = now;
    }

    fn is_requested(&self) -> bool {
        self.pass.as_ref().is_some_and(|pass| !pass.waiting.is_empty())
    }

    /// Starts a pass over all documents and replies when it ends. Concurrent requests share one pass.
    pub(crate) fn request(
        &mut self,
        step: &Step<'_>,
        arrival: u64,
        ticket: RequestTicket,
    ) -> Result<(), Refusal> {
        if !self.is_requested() {
            let start_point = CompactedRecord { commit: step.commit - 1, arrival };
            self.pass = Some(Pass::new(0, start_point, &self.validator));
        }
        let waiting = self.pass.as_mut().map(|pass| &mut pass.waiting);
        let Some(waiting) = waiting.filter(|waiting| waiting.len() < WAITERS_MAX) else {
            return Err(Refusal::TooMany { what: "requests that wait for compaction" });
        };
        waiting.push(ticket);
        Ok(())
    }

    /// Abandons the pass after a failed commit. Returns the requests that were waiting for it.
    pub(crate) fn abort(&mut self) -> Vec<RequestTicket> {
        let finished = self.finished.drain(..).map(|(ticket, _)| ticket);
        self.pass.take().into_iter().flat_map(|pass| pass.waiting).chain(finished).collect()
    }

    /// Time of the next slice. A background pass waits out the backoff after a failed commit. A requested pass does
    /// not, because its client is notified of a failure.
    pub(crate) fn wakeup(&self, now: Moment, arrival: u64, anti_entropy: &AntiEntropy) -> Option<Moment> {
        if self.is_requested() || !self.finished.is_empty() {
            return Some(now);
        }
        let needed = self.pass.is_some() || arrival > self.last_pass.arrival;
        let idle_at = (self.last_delta_at + IDLE_AFTER).min(self.overdue);
        needed.then(|| anti_entropy.after_backoff(self.due.max(idle_at)))
    }

    /// Runs a slice if one is due.
    pub(crate) fn tick(
        &mut self,
        step: &mut Step<'_>,
        spaces: &Spaces,
        arrival: u64,
        anti_entropy: &AntiEntropy,
        values: &mut ValueWriter,
        has_background_threads: bool,
    ) -> Result<(), StoreError> {
        let now = step.now.monotonic;
        if !self.finished.is_empty() {
            values.refresh_all(step, spaces, std::mem::take(&mut self.finished));
        }
        if self.wakeup(now, arrival, anti_entropy).is_none_or(|due| due > now) {
            return Ok(());
        }
        let start_point = CompactedRecord { commit: step.commit - 1, arrival };
        let since = self.last_pass.commit;
        let mut pass = self.pass.take().unwrap_or_else(|| Pass::new(since, start_point, &self.validator));
        if !pass.waiting.is_empty() {
            step.transaction.free_space();
        }
        let outcome = pass.slice(step, spaces);
        self.due = now + IDLE_PAUSE;
        match outcome {
            Ok(false) => self.pass = Some(pass),
            Ok(true) => {
                self.end_pass(now);
                self.last_pass = pass.start_point;
                step.transaction.put(Table::Meta, COMPACTED_KEY.to_vec(), &pass.start_point);
                self.finished = pass.waiting.into_iter().map(|ticket| (ticket, pass.stats)).collect();
                // A program that steps the replica by hand gets its reply in this step, and the value rows follow.
                if !has_background_threads && !self.finished.is_empty() {
                    self.finished
                        .drain(..)
                        .for_each(|(ticket, stats)| step.reply(ticket, Ok(Reply::Compacted(stats))));
                    values.refresh_all(step, spaces, Vec::new());
                }
            }
            Err(error) => {
                self.end_pass(now);
                for ticket in pass.waiting {
                    step.reply(ticket, Err(Refusal::Store(error.clone())));
                }
                return Err(error);
            }
        }
        Ok(())
    }
}
