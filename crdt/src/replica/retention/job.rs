//! Background store reads for pruning. A job reads for one page of work on another thread, so that it does not delay
//! writes. The replica writes the result in a later step.

use std::panic::{AssertUnwindSafe, RefUnwindSafe, UnwindSafe, catch_unwind};
use std::sync::Arc;

use crate::base::id::{DocumentName, SpaceId};
use crate::store::retention::BlobId;
use crate::store::{StoreError, StoreRead};
use crate::view::retention::{Baseline, Checked, Garbage, Page, Plan, PrunePage};

pub(crate) enum Output {
    /// These blobs must be fetched first.
    Missing(Vec<BlobId>),
    /// The baseline is malformed, or the installed one supersedes it.
    Ignored,
    /// The baseline is complete. The flag is true if its ledger includes the installed one.
    Opened(Baseline, bool),
    /// The installed baseline lacks some bases.
    Damaged(Baseline),
    Checked(Checked, Page),
    Prune(PrunePage, Page),
    Planned(Vec<(DocumentName, Result<Plan, StoreError>)>, Page),
    Garbage(Garbage),
}

pub(super) type Read = dyn Fn(&dyn StoreRead) -> Result<Output, StoreError> + Send + Sync;

#[derive(Clone)]
pub(crate) struct Job {
    pub(super) space: SpaceId,
    /// Identifies the result, which is discarded if the work was abandoned.
    pub(super) id: u64,
    pub(super) read: Arc<Read>,
}

// A job only reads. The released type `Load` contains one, and must keep these traits.
impl UnwindSafe for Job {}
impl RefUnwindSafe for Job {}

pub(crate) struct JobResult {
    pub(super) space: SpaceId,
    pub(super) id: u64,
    pub(super) output: Result<Output, StoreError>,
}

impl JobResult {
    pub(crate) fn space(&self) -> SpaceId {
        self.space
    }
}

impl std::fmt::Debug for Job {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Job({})", self.id)
    }
}

impl std::fmt::Debug for JobResult {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "JobResult({})", self.id)
    }
}

impl Job {
    /// Runs the job on a snapshot of the last commit.
    pub(crate) fn run(&self, store: &dyn StoreRead) -> JobResult {
        let output = store.snapshot().and_then(|snapshot| self.read(&*snapshot));
        JobResult { space: self.space, id: self.id, output }
    }

    pub(super) fn read(&self, store: &dyn StoreRead) -> Result<Output, StoreError> {
        catch_unwind(AssertUnwindSafe(|| (self.read)(store)))
            .unwrap_or_else(|_| Err(StoreError::Corrupt("pruning failed; please report this bug".into())))
    }
}
