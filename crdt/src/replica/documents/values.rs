//! Writes the [value rows](crate::view::value_row) of documents in the background.
//!
//! The schedule holds ranges of commits, and a pass reads their documents from the change feed. A document that changes
//! again leaves its range, so one that changes constantly costs nothing. Every start schedules all commits, which fills
//! the rows that an older release, a restore or a repair left out.

pub(super) mod corrections;
pub(super) mod job;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use self::corrections::{Correction, Corrections};
use self::job::ValueJob;
use super::cache::scan::changed_between;
use super::loads::queue::Loads;
use crate::base::backoff::Backoff;
use crate::base::id::DocumentName;
use crate::base::limits::WAITERS_MAX;
use crate::base::time::{Moment, WallTime};
use crate::replica::interface::input::RequestTicket;
use crate::replica::interface::output::{Compacted, Reply};
use crate::replica::state::spaces::Spaces;
use crate::replica::state::step::Step;
use crate::store::StoreError;
use crate::store::tables::SpaceIndex;

/// Time for which a document must be unchanged to get a row.
const QUIET: Duration = Duration::from_secs(5);
/// Least age of a stale row that is replaced.
const REFRESH_AFTER: Duration = Duration::from_secs(600);
/// Delay of the pass after a start, which doubles with each failed commit.
const RETRY: Backoff = Backoff::new(QUIET, Duration::from_secs(3_600));
/// Due times are rounded up to this fraction of their delay, which bounds the schedule.
const SLOTS_PER_DELAY: u32 = 10;
/// Documents read from the change feed at a time.
const PAGE_DOCUMENTS: usize = 1_024;
/// A pause lasts this many times as long as the job before it, so a pass takes at most a quarter of one core.
const PAUSE_FACTOR: u32 = 3;
/// The least pause, so that a job's rows are committed before the pass goes on or ends.
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// The schedule, and the progress of the running pass.
#[derive(Default)]
pub(crate) struct ValueWriter {
    scheduled: BTreeMap<(Moment, SpaceIndex), Range<u64>>,
    /// The commits that are due, for the next pass.
    due: BTreeMap<SpaceIndex, Range<u64>>,
    /// The commits that the running pass has not read.
    pass: BTreeMap<SpaceIndex, Range<u64>>,
    /// The documents that the last job did not reach.
    page: Option<(SpaceIndex, VecDeque<DocumentName>)>,
    /// The commits of that page, or of the running job's.
    page_commits: Option<(SpaceIndex, Range<u64>)>,
    job_started: Option<Moment>,
    paused_until: Option<Moment>,
    /// Time of the start or of the last requested compaction. Rows from before it are replaced at any age.
    reset_at: Option<WallTime>,
    retry_delay: Duration,
    /// Requests for compaction, which are answered when the pass ends.
    waiting: Vec<(RequestTicket, Compacted)>,
    pub(crate) corrections: Corrections,
}

impl ValueWriter {
    /// Abandons the pass and schedules every document up to `commit`. Call it at the start and after a failed commit.
    pub(super) fn reload(&mut self, now: Moment, spaces: impl Iterator<Item = SpaceIndex>, commit: u64) {
        self.retry_delay = RETRY.after(self.retry_delay);
        self.scheduled = spaces.map(|space| ((now + self.retry_delay, space), 0..commit + 1)).collect();
        self.due.clear();
        self.pass.clear();
        self.page = None;
        self.page_commits = None;
    }

    /// Schedules the documents whose last change is `commit`.
    pub(crate) fn note(&mut self, now: Moment, space: SpaceIndex, commit: u64) {
        self.schedule(now, QUIET, space, commit);
    }

    fn schedule(&mut self, now: Moment, delay: Duration, space: SpaceIndex, commit: u64) {
        let slot = (delay / SLOTS_PER_DELAY).as_micros() as u64;
        let due = Moment((now + delay).0.div_ceil(slot).saturating_mul(slot));
        extend(&mut self.scheduled, (due, space), commit..commit + 1);
    }

    /// Returns true if a pass that runs, or begins within seconds, may yet read the documents of this commit.
    pub(crate) fn is_about_to_read(&self, now: Moment, space: SpaceIndex, commit: u64) -> bool {
        let soon = self.scheduled.iter().take_while(|((due, _), _)| *due <= now + 2 * QUIET);
        let soon = soon.map(|((_, space), commits)| (space, commits));
        let page = self.page_commits.iter().map(|(space, commits)| (space, commits));
        let mut ranges = soon.chain(&self.due).chain(&self.pass).chain(page);
        ranges.any(|(of, commits)| *of == space && commits.contains(&commit))
    }

    /// Brings every row up to date without pauses, and then sends the replies of a compaction.
    pub(crate) fn refresh_all(
        &mut self,
        step: &mut Step<'_>,
        spaces: &Spaces,
        replies: Vec<(RequestTicket, Compacted)>,
    ) {
        if self.waiting.len() + replies.len() > WAITERS_MAX {
            self.reply(step);
        }
        self.waiting.extend(replies);
        // After a failed commit the disk may be full, and rows would take the room that compaction has made.
        if self.retry_delay > QUIET {
            return self.reply(step);
        }
        self.pass = spaces.values().map(|space| (space.index, 0..step.commit + 1)).collect();
        self.reset_at = Some(step.now.wall);
        self.paused_until = Some(step.now.monotonic + PAUSE_MIN);
    }

    fn end_pass(&mut self, step: &mut Step<'_>) {
        self.reply(step);
        // The backoff ends once the pass over all commits, which a failed commit schedules, has succeeded.
        if self.scheduled.values().chain(self.due.values()).all(|commits| commits.start > 0) {
            self.retry_delay = QUIET;
            self.corrections.end(step);
        }
    }

    fn reply(&mut self, step: &mut Step<'_>) {
        self.waiting.drain(..).for_each(|(ticket, result)| step.reply(ticket, Ok(Reply::Compacted(result))));
    }

    pub(super) fn wakeup(&self) -> Option<Moment> {
        let next = self.paused_until.or(self.scheduled.keys().next().map(|(due, _)| *due));
        next.filter(|_| self.job_started.is_none())
    }

    /// Starts a job if one is due.
    pub(crate) fn tick(
        &mut self,
        step: &mut Step<'_>,
        spaces: &Spaces,
        loads: &mut Loads,
    ) -> Result<(), StoreError> {
        let now = step.now.monotonic;
        let reset_at = *self.reset_at.get_or_insert(step.now.wall);
        while let Some(first) = self.scheduled.first_entry().filter(|first| first.key().0 <= now) {
            let ((_, space), commits) = first.remove_entry();
            extend(&mut self.due, space, commits);
            self.paused_until.get_or_insert(now);
        }
        if self.wakeup().is_none_or(|due| due > now) {
            return Ok(());
        }
        if self.page.is_none() && self.pass.is_empty() {
            self.end_pass(step);
            self.pass = std::mem::take(&mut self.due);
        }
        self.paused_until = Some(now + PAUSE_MIN);
        // A job that runs in the step would delay the step's writes, and fail them if only they fit on the disk.
        if !loads.is_enabled() && !step.touched.is_empty() {
            return Ok(());
        }
        let Some((space, names)) = self.next_page(step).inspect_err(|_| self.corrections.skip())? else {
            self.end_pass(step);
            self.paused_until.take_if(|_| self.due.is_empty());
            return Ok(());
        };
        let refresh_until =
            reset_at.max(WallTime(step.now.wall.0.saturating_sub(REFRESH_AFTER.as_millis() as i64)));
        self.job_started = Some(now);
        let job = ValueJob::new(space, names, refresh_until, step.now.wall, self.corrections.unexamined());
        if let Some(job) = loads.start_values(job) {
            let finished = job.run(&step.transaction);
            self.finish(step, spaces, finished);
        }
        Ok(())
    }

    /// After a failed read, the rest of that space's commits waits for the next start or compaction.
    fn next_page(
        &mut self,
        step: &Step<'_>,
    ) -> Result<Option<(SpaceIndex, VecDeque<DocumentName>)>, StoreError> {
        while self.page.is_none()
            && let Some((space, commits)) = self.pass.pop_first()
        {
            let changed = changed_between(&step.transaction, space, commits.clone(), PAGE_DOCUMENTS)?;
            if let Some((last, _)) = changed.last() {
                self.pass.insert(space, last + 1..commits.end);
                self.page_commits = Some((space, commits.start..last + 1));
                self.page = Some((space, changed.into_iter().map(|(_, name)| name).collect()));
            }
        }
        Ok(self.page.take())
    }

    /// Stores a job's rows, and starts the pause.
    pub(crate) fn finish(&mut self, step: &mut Step<'_>, spaces: &Spaces, mut job: ValueJob) {
        let now = step.now.monotonic;
        let took =
            self.job_started.take().filter(|_| self.waiting.is_empty()).map(|started| now.since(started));
        self.paused_until = Some(now + (took.unwrap_or_default() * PAUSE_FACTOR).clamp(PAUSE_MIN, QUIET));
        let space = spaces.by_index(job.space).map(|space| space.id);
        self.page_commits.take_if(|_| job.names.is_empty() || space.is_none());
        let Some(space) = space else { return };
        job.store(step);
        self.corrections.add(job.corrected.drain(..).map(|(name, record)| Correction {
            space,
            name,
            record,
        }));
        job.postponed.iter().for_each(|commit| self.schedule(now, REFRESH_AFTER, job.space, *commit));
        self.page = (!job.names.is_empty()).then_some((job.space, job.names));
    }
}

fn extend<K: Ord>(ranges: &mut BTreeMap<K, Range<u64>>, key: K, added: Range<u64>) {
    let range = ranges.entry(key).or_insert(added.clone());
    *range = range.start.min(added.start)..range.end.max(added.end);
}
