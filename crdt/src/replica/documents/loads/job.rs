//! The job that a background thread runs for the replica, and its result: a slow document load, or the store reads for
//! one page of pruning or of value rows. A job only reads, and its result returns to the replica as an event.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::base::id::SpaceId;
use crate::history::incarnation::VerifiedIncarnation;
use crate::history::{Loaded, Source, Start};
use crate::replica::documents::values::job::ValueJob;
use crate::replica::interface::input::Input;
use crate::replica::interface::load::LoadResult;
use crate::replica::retention::job::{Job, JobResult};
use crate::replica::state::space::stored_incarnation;
use crate::store::tables::DocumentRecord;
use crate::store::{StoreError, StoreRead};
use crate::view::{BuiltView, DocumentKey, Effort, Refreshed};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Part {
    History,
    /// The view of a history that is too short for snapshots but slow to build.
    WholeView,
    /// The view, built from a snapshot. `Some(n)` requires a snapshot of fewer than `n` changes; see
    /// [`BuiltView::reach`].
    View(Option<u64>),
}

/// A background load from [`crate::replica::Replica::take_loads`]. The event it produces must reach the replica, or
/// writes to the document wait indefinitely.
#[derive(Clone, Debug)]
pub struct Load(pub(super) Task<DocumentLoad, Job>);

#[derive(Clone, Debug)]
pub(crate) enum Task<D, R> {
    Document(D),
    Retention(R),
    Values(Box<ValueJob>),
}

#[derive(Clone, Debug)]
pub(crate) struct DocumentLoad {
    pub(crate) id: SpaceId,
    pub(crate) key: DocumentKey,
    pub(crate) part: Part,
}

pub(crate) enum Finished {
    /// The history, with the document record as it was before the load.
    History(Option<DocumentRecord>, Box<Loaded>),
    View(Box<BuiltView>, Refreshed),
}

/// What a [`LoadResult`] holds.
pub(crate) type Outcome = Task<(DocumentLoad, Option<Box<Finished>>), Box<JobResult>>;

impl Load {
    /// Runs the load, on any thread.
    pub fn run(self, store: &dyn StoreRead) -> Input {
        Input::Loaded(LoadResult::new::<Outcome>(match self.0 {
            Task::Document(load) => {
                let finished = catch_unwind(AssertUnwindSafe(|| load.read(store).ok())).ok().flatten();
                Task::Document((load, finished.map(Box::new)))
            }
            Task::Retention(job) => Task::Retention(Box::new(job.run(store))),
            Task::Values(job) => Task::Values(Box::new(job.run(store))),
        }))
    }
}

impl DocumentLoad {
    fn read(&self, store: &dyn StoreRead) -> Result<Finished, StoreError> {
        let source @ Source { space, name, .. } = Source { store, space: self.key.0, name: &self.key.1 };
        let mut view = Box::new(BuiltView::empty());
        let refreshed = match self.part {
            Part::History => {
                let record = source.record()?;
                let known = Cell::new(None);
                // An actor's deltas are verified consecutively, so caching the last incarnation is enough.
                let incarnation = |actor| {
                    let same = known.take().filter(|known: &VerifiedIncarnation| known.actor() == actor);
                    let found =
                        same.map_or_else(|| stored_incarnation(store, space, actor), |same| Ok(Some(same)))?;
                    known.set(found.clone());
                    Ok(found)
                };
                return Ok(Finished::History(
                    record,
                    Box::new(source.load(self.id, Start::Summary, &incarnation)?),
                ));
            }
            Part::WholeView => Refreshed { poison: view.refresh(store, space, name)?, offer: None },
            Part::View(before) => {
                *view = before.map_or_else(BuiltView::empty, BuiltView::before);
                view.refresh_recent(source, Effort::Full)?.unwrap_or_default()
            }
        };
        Ok(Finished::View(view, refreshed))
    }
}
