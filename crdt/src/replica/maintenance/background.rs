//! Error handling for background jobs that work through documents: skip one that fails, report it, and retry with
//! backoff. One corrupt document therefore blocks no other.

use std::time::Duration;

use crate::base::backoff::Backoff;
use crate::base::id::DocumentName;
use crate::base::time::Moment;
use crate::replica::interface::output::LogEvent;
use crate::replica::state::step::Step;
use crate::store::StoreError;

/// Bounds on the delay before a retry.
const RETRY: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(60 * 60));

/// A retry timer whose delay doubles. The default has no retry pending.
#[derive(Clone, Copy, Default)]
pub(crate) struct RetryTimer {
    at: Option<Moment>,
    delay: Duration,
}

impl RetryTimer {
    /// Schedules a retry, unless one is pending.
    pub(crate) fn fail(&mut self, now: Moment) {
        if self.at.is_none() {
            self.delay = RETRY.after(self.delay);
            self.at = Some(now + self.delay);
        }
    }

    pub(crate) fn wakeup(&self) -> Option<Moment> {
        self.at
    }

    /// Returns true once for each retry, when it is due.
    pub(crate) fn take_due(&mut self, now: Moment) -> bool {
        self.at.take_if(|at| *at <= now).is_some()
    }
}

/// Runs `work` on one page of documents. Returns true if any failed, so that the job must be retried after its last page.
/// `verb` names the job in the report.
///
/// A failure of the disk ends the page instead, because it would hit every document.
pub(crate) fn run_page(
    step: &mut Step<'_>,
    verb: &str,
    names: impl IntoIterator<Item = DocumentName>,
    mut work: impl FnMut(&mut Step<'_>, &DocumentName) -> Result<(), StoreError>,
) -> Result<bool, StoreError> {
    let mut has_skipped = false;
    for name in names {
        match work(step, &name) {
            Err(StoreError::Corrupt(why)) => {
                let error =
                    StoreError::Corrupt(format!("cannot {verb} {:?}, and will retry: {why}", name.as_str()));
                step.note(LogEvent::StoreFault { error });
                has_skipped = true;
            }
            outcome => outcome?,
        }
    }
    Ok(has_skipped)
}
