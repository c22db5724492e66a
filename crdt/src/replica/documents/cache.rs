//! The replica's document cache: history indexes, built views, orphans and the validation queue. Reader threads have a
//! separate cache.
//!
//! After a failed commit, [`Documents::reload`] resets all of it to match the store. This module neither writes to the
//! store nor reads the charter.

pub(super) mod scan;
mod validation_queue;

use std::collections::VecDeque;
use std::time::Duration;

use self::validation_queue::ValidationQueue;
use super::values::ValueWriter;
use super::values::corrections::Corrections;
use crate::base::id::{ChangeHash, DocumentName, SpaceId, StatementId};
use crate::base::limits::{
    DOCUMENTS_BYTES_MAX, DOCUMENTS_SPARED_BYTES, HISTORIES_BYTES_MAX, HISTORIES_SPARED_BYTES,
};
use crate::base::time::Moment;
use crate::history::delta::VerifiedDelta;
use crate::history::{DocumentHistory, Pending};
use crate::protocol::admission::{Orphan, Orphans, Waiting};
use crate::store::tables::{MetaRecord, SpaceIndex};
use crate::store::{StoreError, StoreRead};
use crate::view::corrections::unexamined;
use crate::view::{Built, DocumentKey, LargeDocuments, ViewCache, WriterView};

/// Interval between idle evictions; see `Documents::drop_idle`.
const DROP_IDLE_EVERY: Duration = Duration::from_secs(15);

/// Most *cold* documents, which were just created or deleted, that stay cached after one step. More are a bulk operation.
const COLD_IN_STEP_MAX: usize = 16;
/// Number of later cold documents after which one is evicted, unless it has changed again.
const COLD_MAX: usize = 512;

/// Estimated memory use of a replica's caches, in bytes. It excludes the store.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Memory {
    /// Deltas that are waiting for a dependency.
    pub orphans: usize,
    /// History indexes.
    pub histories: usize,
    /// Built documents.
    pub views: usize,
}

/// The replica's in-memory state of all documents.
pub(crate) struct Documents {
    histories: ViewCache<DocumentHistory>,
    views: ViewCache<WriterView>,
    /// The latest cold documents, oldest first, each with its number of changes at that time.
    cold: VecDeque<(DocumentKey, u64)>,
    large: LargeDocuments,
    orphans: Orphans,
    /// Stored deltas whose dependencies have arrived. The step that found them admits them before it ends.
    unblocked: Vec<VerifiedDelta>,
    validation_queue: ValidationQueue,
    values: ValueWriter,
    drop_idle_at: Moment,
}

/// Records whether a document's history and view were cached at some earlier point.
pub(crate) struct CachedParts {
    history: bool,
    view: bool,
}

impl Documents {
    pub(crate) fn new(now: Moment) -> Self {
        Self {
            histories: ViewCache::new(HISTORIES_BYTES_MAX),
            views: ViewCache::new(DOCUMENTS_BYTES_MAX / 2),
            cold: VecDeque::new(),
            large: LargeDocuments::default(),
            orphans: Orphans::default(),
            unblocked: Vec::new(),
            validation_queue: ValidationQueue::default(),
            values: ValueWriter::default(),
            drop_idle_at: now + DROP_IDLE_EVERY,
        }
    }

    /// Discards everything that may come from a failed commit.
    pub(crate) fn reload(
        &mut self,
        store: &dyn StoreRead,
        spaces: impl Iterator<Item = SpaceIndex> + Clone,
        meta: &MetaRecord,
        now: Moment,
    ) -> Result<(), StoreError> {
        // Every field is named, so that a new one cannot be missed. `large` only feeds a warning.
        let Self {
            histories,
            views,
            cold,
            large: _,
            orphans,
            unblocked,
            validation_queue,
            values,
            drop_idle_at: _,
        } = self;
        let corrections = Corrections::new(unexamined(store)?);
        validation_queue.reload(store, spaces.clone(), meta, now)?;
        values.corrections = corrections;
        values.reload(now, spaces, meta.commit);
        histories.clear();
        views.clear();
        cold.clear();
        *orphans = Orphans::default();
        unblocked.clear();
        Ok(())
    }

    /// Drops a document's history and view. The next use reads them from the store.
    pub(crate) fn invalidate(&mut self, key: &DocumentKey) {
        self.histories.remove(key);
        self.views.remove(key);
    }

    /// Records the cold documents of a step, and evicts earlier ones that were not written again, so that they do not fill
    /// the cache. All changes must be in the transaction.
    pub(crate) fn note_cold(&mut self, cold: Vec<DocumentKey>) {
        if cold.len() > COLD_IN_STEP_MAX {
            return cold.iter().for_each(|key| self.invalidate(key));
        }
        for key in cold {
            let changes = self.histories.peek(&key).map_or(0, |history| history.changes());
            self.cold.push_back((key, changes));
        }
        while self.cold.len() > COLD_MAX
            && let Some((key, changes)) = self.cold.pop_front()
        {
            if self.histories.peek(&key).is_none_or(|history| history.changes() == changes) {
                self.invalidate(&key);
            }
        }
    }

    pub(crate) fn invalidate_view(&mut self, key: &DocumentKey) {
        self.views.remove(key);
    }

    pub(crate) fn cached_parts(&self, key: &DocumentKey) -> CachedParts {
        CachedParts { history: self.histories.holds(key), view: self.views.holds(key) }
    }

    /// Evicts the history and the view unless they were already cached in `before`, so that background validation
    /// leaves the cache as it found it.
    pub(crate) fn evict_unless_in(&mut self, key: &DocumentKey, before: &CachedParts) {
        if !before.view {
            self.views.remove(key);
        }
        if !before.history {
            self.histories.remove(key);
        }
    }

    /// Drops the state of a space that this node has left. Its histories and views stay until they are evicted. That is
    /// safe because they are keyed by the space's index, which is never reused.
    pub(crate) fn forget_space(&mut self, id: SpaceId, index: SpaceIndex) {
        self.large.forget(index);
        self.unblocked.retain(|delta| delta.delta().space != id);
    }

    /// Returns a cached history and marks it as most recently used.
    pub(crate) fn history(&mut self, key: &DocumentKey) -> Option<&mut DocumentHistory> {
        self.histories.touch(key)
    }

    /// Caches a history read from the store, and queues its partly admitted deltas.
    pub(crate) fn insert_history(
        &mut self,
        key: DocumentKey,
        history: DocumentHistory,
        pending: Vec<Pending>,
    ) {
        let bytes = history.approximate_bytes();
        self.histories.insert(key, history, bytes);
        for Pending { delta, missing } in pending {
            let from = delta.author();
            match missing {
                Some(missing) => {
                    self.orphans.hold(Waiting::Change(missing), Orphan { delta, from });
                }
                None => self.unblocked.push(delta),
            }
        }
    }

    /// Updates the memory estimate of a history that changed.
    pub(crate) fn measure_history(&mut self, key: &DocumentKey) {
        if let Some(bytes) = self.history(key).map(|history| history.approximate_bytes()) {
            self.histories.resize(key, bytes);
        }
    }

    /// Returns a cached view and marks it as most recently used.
    pub(crate) fn view(&mut self, key: &DocumentKey) -> Option<&mut WriterView> {
        self.views.touch(key)
    }

    /// Returns a cached view without changing the eviction order.
    pub(crate) fn peek_view(&mut self, key: &DocumentKey) -> Option<&mut WriterView> {
        self.views.peek(key)
    }

    /// Inserts or replaces a document's view. It counts as zero bytes until it is measured.
    pub(crate) fn insert_view(&mut self, key: DocumentKey, view: WriterView) {
        self.views.insert(key, view, 0);
    }

    /// Updates the memory estimate and object count of a view that changed.
    pub(crate) fn measure_view(&mut self, key: &DocumentKey) {
        let Some(view) = self.views.touch(key) else { return };
        self.large.note(key, view.objects());
        let bytes = view.approximate_bytes();
        self.views.resize(key, bytes);
    }

    pub(crate) fn large(&self) -> &LargeDocuments {
        &self.large
    }

    /// Buffers an orphan until `waiting` arrives. Returns the number of older orphans evicted for it.
    pub(crate) fn hold(&mut self, waiting: Waiting, orphan: Orphan) -> usize {
        self.orphans.hold(waiting, orphan)
    }

    /// Takes the deltas that waited for a change.
    pub(crate) fn wake_change(
        &mut self,
        space: SpaceId,
        document: &DocumentName,
        change: ChangeHash,
    ) -> Vec<Orphan> {
        self.orphans.wake_in(space, document, change)
    }

    /// Takes the deltas that waited for a statement.
    pub(crate) fn wake_statement(&mut self, space: SpaceId, statement: StatementId) -> Vec<Orphan> {
        self.orphans.wake(Waiting::Statement(space, statement))
    }

    /// Takes a stored delta whose remaining changes can now be admitted.
    pub(crate) fn take_unblocked(&mut self) -> Option<VerifiedDelta> {
        self.unblocked.pop()
    }

    pub(crate) fn orphans(&self) -> &Orphans {
        &self.orphans
    }

    /// The queue of documents to validate.
    pub(crate) fn validation_queue(&mut self) -> &mut ValidationQueue {
        &mut self.validation_queue
    }

    pub(crate) fn values(&mut self) -> &mut ValueWriter {
        &mut self.values
    }

    /// Time of the next background work.
    pub(crate) fn wakeup(&self) -> Option<Moment> {
        self.validation_queue
            .wakeup()
            .into_iter()
            .chain(self.values.wakeup())
            .chain(self.may_drop_idle().then_some(self.drop_idle_at))
            .min()
    }

    /// Sets the memory budget for views. Histories get half as much, or their default if that is more.
    pub(crate) fn set_budget(&mut self, bytes_max: usize) {
        self.views.set_bytes_max(bytes_max);
        self.histories.set_bytes_max(HISTORIES_BYTES_MAX.max(bytes_max / 2));
    }

    pub(crate) fn set_histories_budget(&mut self, bytes_max: usize) {
        self.histories.set_bytes_max(bytes_max);
    }

    /// The memory budget for views, in bytes.
    pub(crate) fn budget(&self) -> usize {
        self.views.bytes_max()
    }

    /// Returns true if the caches are so far over budget that eviction cannot wait for the end of the step.
    pub(crate) fn is_far_above_budget(&self) -> bool {
        self.histories.is_far_above_budget() || self.views.is_far_above_budget()
    }

    /// Evicts down to the budget. An evicted document is reloaded from the store, so call this only when all changes
    /// are in the transaction.
    pub(crate) fn trim(&mut self) {
        self.histories.trim();
        self.views.trim();
    }

    /// Returns true if [`Self::drop_idle`] could free memory.
    fn may_drop_idle(&self) -> bool {
        self.histories.bytes() > HISTORIES_SPARED_BYTES || self.views.bytes() > DOCUMENTS_SPARED_BYTES
    }

    /// Evicts, when due, the views and histories unused since the last idle eviction. Up to `DOCUMENTS_SPARED_BYTES` of
    /// views and `HISTORIES_SPARED_BYTES` of histories stay cached even if idle.
    pub(crate) fn drop_idle(&mut self, now: Moment) {
        if now < self.drop_idle_at {
            return;
        }
        self.drop_idle_at = now + DROP_IDLE_EVERY;
        self.histories.drop_idle(HISTORIES_SPARED_BYTES);
        self.views.drop_idle(DOCUMENTS_SPARED_BYTES);
    }

    pub(crate) fn memory(&self) -> Memory {
        Memory { orphans: self.orphans.bytes(), histories: self.histories.bytes(), views: self.views.bytes() }
    }

    /// Returns the cache statistics. Reloading a history counts as a rebuild, because it takes as long.
    pub(crate) fn built(&self) -> Built {
        self.views.built().with(Built { bytes: 0, ..self.histories.built() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_that_is_written_once_leaves_the_cache() {
        let mut documents = Documents::new(Moment(0));
        let key =
            |number: usize| (SpaceIndex(0), DocumentName::new(number.to_string()).expect("a sound name"));
        for number in 0..2 * COLD_MAX {
            documents.insert_history(key(number), DocumentHistory::default(), Vec::new());
            documents.note_cold(vec![key(number)]);
        }
        let cached = (0..2 * COLD_MAX).filter(|number| documents.histories.holds(&key(*number)));
        assert!(cached.eq(COLD_MAX..2 * COLD_MAX));
    }

    #[test]
    fn a_reloaded_history_counts_as_a_rebuild() {
        let mut documents = Documents::new(Moment(0));
        documents.histories.set_bytes_max(0);
        for name in ["a", "b", "a"] {
            let document = (SpaceIndex(0), DocumentName::new(name).expect("a sound name"));
            documents.insert_history(document, DocumentHistory::default(), Vec::new());
            documents.trim();
        }
        assert_eq!(documents.built(), Built { bytes: 0, dropped: 2, again: 1 });
    }
}
