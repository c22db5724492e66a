//! Compaction: adjacent deltas of one actor in one document become one, under the later signature.
//!
//! The later signature covers the whole run, because each change names the one before by its hash; so
//! compaction needs no trusted party, and a merged delta is verified before it takes the place of its
//! parts. A pass looks at the documents that changed since the pass before, a bounded slice in a step:
//! at once when somebody asks, otherwise while the node is idle, or when it was not for long. A peer whose frontier lies inside a
//! merged delta is served the rest of it.
//!
//! Leaves out the pages of the disk: what is freed is used again by later writes.

mod group;
mod pass;

use std::time::Duration;

use self::pass::{CompactedRecord, Pass};
use crate::limits::WAITERS_MAX;
use crate::replica::effect::{Refusal, Reply};
use crate::replica::input::RequestTicket;
use crate::replica::spaces::Spaces;
use crate::replica::step::Step;
use crate::replica::sync::sessions::Repair;
use crate::store::tables::record;
use crate::store::{StoreError, StoreRead, Table};
use crate::time::Moment;

/// How long nothing was written or received before an idle slice is done.
const IDLE_AFTER: Duration = Duration::from_secs(1);
/// Between two slices that nobody waits for.
const IDLE_PAUSE: Duration = Duration::from_millis(50);

/// Key in [`Table::Meta`] of how far compaction has come.
const COMPACTED_KEY: &[u8] = b"compacted";
/// Between two passes that nobody asked for.
const PASS_EVERY: Duration = Duration::from_secs(600);
/// How long a pass waits for that where a node never rests.
const PASS_WAIT_MAX: Duration = Duration::from_secs(600);
/// Compaction between steps.
pub(crate) struct Compaction {
    done: CompactedRecord,
    pass: Option<Pass>,
    due: Moment,
    /// When the pass has waited long enough for the node to rest.
    overdue: Moment,
    busy: Moment,
}

impl Compaction {
    pub(crate) fn new(now: Moment) -> Self {
        let due = now + PASS_EVERY;
        Self { done: CompactedRecord::default(), pass: None, due, overdue: due + PASS_WAIT_MAX, busy: now }
    }

    /// A pass ended: the next one is due later.
    fn end_pass(&mut self, now: Moment) {
        self.due = now + PASS_EVERY;
        self.overdue = self.due + PASS_WAIT_MAX;
    }

    /// Reads how far it has come. A pass on the way is given up.
    pub(crate) fn reload(&mut self, store: &dyn StoreRead) -> Result<(), StoreError> {
        let row = store.value(Table::Meta, COMPACTED_KEY)?;
        // How far it came is worth nothing when it cannot be read: then everything is looked at again.
        self.done = row.and_then(|row| record(&row, "compaction record").ok()).unwrap_or_default();
        self.pass = None;
        Ok(())
    }

    /// A delta was stored: idle work waits.
    pub(crate) fn note_work(&mut self, now: Moment) {
        self.busy = now;
    }

    fn is_wanted(&self) -> bool {
        self.pass.as_ref().is_some_and(|pass| !pass.waiting.is_empty())
    }

    /// Looks at everything, and replies when done. Who asks while others wait is told with them.
    pub(crate) fn request(
        &mut self,
        step: &Step<'_>,
        arrival: u64,
        ticket: RequestTicket,
    ) -> Result<(), Refusal> {
        if !self.is_wanted() {
            let begun = CompactedRecord { commit: step.commit - 1, arrival };
            self.pass = Some(Pass::new(0, begun));
        }
        let waiting = self.pass.as_mut().map(|pass| &mut pass.waiting);
        let Some(waiting) = waiting.filter(|waiting| waiting.len() < WAITERS_MAX) else {
            return Err(Refusal::TooMany { what: "requests that wait for compaction" });
        };
        waiting.push(ticket);
        Ok(())
    }

    /// The store takes nothing: gives who waits for compaction.
    pub(crate) fn abort(&mut self) -> Vec<RequestTicket> {
        self.pass.take().map(|pass| pass.waiting).unwrap_or_default()
    }

    /// When the next slice is due. Unless somebody waits, who is told if it fails, not while the store takes
    /// nothing.
    pub(crate) fn wakeup(&self, now: Moment, arrival: u64, repair: &Repair) -> Option<Moment> {
        if self.is_wanted() {
            return Some(now);
        }
        let needed = self.pass.is_some() || arrival > self.done.arrival;
        let rests = (self.busy + IDLE_AFTER).min(self.overdue);
        needed.then(|| repair.after_backoff(self.due.max(rests)))
    }

    /// Does a slice if one is due.
    pub(crate) fn tick(
        &mut self,
        step: &mut Step<'_>,
        spaces: &Spaces,
        arrival: u64,
        repair: &Repair,
    ) -> Result<(), StoreError> {
        let now = step.now.monotonic;
        if self.wakeup(now, arrival, repair).is_none_or(|due| due > now) {
            return Ok(());
        }
        let begun = CompactedRecord { commit: step.commit - 1, arrival };
        let since = self.done.commit;
        let mut pass = self.pass.take().unwrap_or_else(|| Pass::new(since, begun));
        if !pass.waiting.is_empty() {
            step.transaction.make_room();
        }
        let outcome = pass.slice(step, spaces);
        self.due = now + IDLE_PAUSE;
        match outcome {
            Ok(false) => self.pass = Some(pass),
            Ok(true) => {
                self.end_pass(now);
                self.done = pass.begun;
                step.transaction.put(Table::Meta, COMPACTED_KEY.to_vec(), &pass.begun);
                for ticket in pass.waiting {
                    step.reply(ticket, Ok(Reply::Compacted(pass.told)));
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
