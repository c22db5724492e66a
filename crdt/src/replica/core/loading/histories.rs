//! Loads document histories, extends partial ones on demand, and saves summaries and snapshots of long ones.
//!
//! A long history is not read in full. It loads from its summary, and older changes are read when needed. Likewise, its
//! view is built from a snapshot and the changes after it. A floor lies entirely in the view, so a review need not load
//! it.

use std::collections::BTreeMap;

use crate::base::id::{ChangeHash, DocumentName, SpaceId};
use crate::history::chunk::ChangeChunk;
use crate::history::{DocumentHistory, Floor, Source, Start};
use crate::replica::core::Core;
use crate::replica::interface::output::LogEvent;
use crate::replica::interface::refusal::{Refusal, store_error};
use crate::replica::state::step::Step;
use crate::store::{StoreError, Table};
use crate::view::{DocumentKey, Effort, Size, SnapshotOffer, WriterView};

impl Core {
    /// Loads a document's history unless it is cached. Its hash chains and last signatures are verified again.
    pub(crate) fn load_history(
        &mut self,
        step: &Step<'_>,
        space_id: SpaceId,
        document: &DocumentName,
    ) -> Result<(), StoreError> {
        let Some(space) = self.spaces.get(&space_id) else { return Ok(()) };
        let key = (space.index, document.clone());
        if self.documents.history(&key).is_some() {
            return Ok(());
        }
        self.read_history(step, space_id, document, Start::Summary)
    }

    fn read_history(
        &mut self,
        step: &Step<'_>,
        space_id: SpaceId,
        document: &DocumentName,
        start: Start,
    ) -> Result<(), StoreError> {
        let Some(space) = self.spaces.get(&space_id) else { return Ok(()) };
        let key = (space.index, document.clone());
        let store = &step.transaction;
        let incarnation = |actor| match self.validator.incarnation(actor) {
            Some(known) => Ok(Some(known)),
            None => self.stored_incarnation(step, space_id, actor),
        };
        let loaded = Source { store, space: space.index, name: document }.load(space_id, start, &incarnation);
        // Name the document, so that the operator can locate the corruption.
        let (history, pending) = loaded.map_err(|error| match error {
            StoreError::Corrupt(what) if !what.contains(document.as_str()) => {
                StoreError::Corrupt(format!("document {document:?}: {what}"))
            }
            error => error,
        })?;
        self.documents.insert_history(key, history, pending);
        Ok(())
    }

    /// Returns a history that was loaded earlier in this step.
    pub(crate) fn loaded_history(
        &mut self,
        space: SpaceId,
        document: &DocumentName,
    ) -> Result<&mut DocumentHistory, Refusal> {
        let key = self.document_key(space, document)?;
        self.documents
            .history(&key)
            .ok_or_else(|| Refusal::bug("a history stays loaded for the rest of its step"))
    }

    /// Saves a loaded document's summary and snapshot if they are due. All its changes must be in the transaction. A
    /// failure only affects performance.
    pub(crate) fn save_caches(&mut self, step: &mut Step<'_>, key: &DocumentKey) {
        if let Err(error) = self.try_save_caches(step, key) {
            self.documents.invalidate_view(key);
            step.note(LogEvent::StoreFault { error });
        }
    }

    fn try_save_caches(&mut self, step: &mut Step<'_>, key: &DocumentKey) -> Result<(), StoreError> {
        let Some(history) = self.documents.history(key) else { return Ok(()) };
        history.save(&mut step.transaction, key.0, &key.1)?;
        let size = Size { changes: history.shown().changes, bytes: history.shown().bytes };
        if !size.is_long() {
            return Ok(());
        }
        self.documents.measure_history(key);
        if let Some(view) = self.documents.peek_view(key).filter(|view| size.outgrows(view.extent())) {
            *view = WriterView::new();
            match view.refresh_recent(
                Source { store: &step.transaction, space: key.0, name: &key.1 },
                Effort::Brief,
            )? {
                Some(refreshed) if refreshed.poison.is_empty() => self.store_snapshot(step, refreshed.offer),
                _ => {
                    self.documents.invalidate_view(key);
                    self.documents.validation_queue().note(step.now.monotonic, step.commit, key.clone());
                }
            }
            self.documents.measure_view(key);
        }
        Ok(())
    }

    /// Stores a snapshot. It is checked against the history on each use, not here.
    pub(crate) fn store_snapshot(&self, step: &mut Step<'_>, offer: Option<SnapshotOffer>) {
        let is_current = |offer: &SnapshotOffer| {
            self.spaces.by_index(offer.space).is_some() && offer.is_outdated(&step.transaction) == Ok(false)
        };
        if let Some(offer) = offer.filter(is_current) {
            offer.store(&mut step.transaction);
        }
    }

    /// Loads enough of a history to check `chunks` and to look up `hashes`. If the cached index is incomplete, reloads
    /// the history without its summary, and finally in full.
    pub(crate) fn load_history_for(
        &mut self,
        step: &Step<'_>,
        (space, name): (SpaceId, &DocumentName),
        chunks: &[ChangeChunk],
        hashes: &[ChangeHash],
    ) -> Result<(), StoreError> {
        self.load_history(step, space, name)?;
        let Ok(key) = self.document_key(space, name) else { return Ok(()) };
        for start in [Start::Scratch, Start::Whole] {
            let Some(history) = self.documents.history(&key).filter(|history| !history.is_whole()) else {
                break;
            };
            if history.recall(Source { store: &step.transaction, space: key.0, name }, chunks, hashes)? {
                self.documents.measure_history(&key);
                break;
            }
            self.reload_history(step, space, name, start)?;
        }
        Ok(())
    }

    /// Loads every change that is excluded, or that a removal, a fork or an `invalid` change may exclude.
    pub(crate) fn load_for_review(
        &mut self,
        step: &Step<'_>,
        id: SpaceId,
        name: &DocumentName,
        invalid: &[ChangeHash],
    ) -> Result<(), Refusal> {
        self.load_history_for(step, (id, name), &[], invalid)?;
        let space = self.spaces.get_mut(&id).ok_or(Refusal::UnknownSpace(id))?;
        let source = Source { store: &step.transaction, space: space.index, name };
        let history = self.documents.history(&(space.index, name.clone()));
        let Some(history) = history.filter(|history| !history.is_whole() || history.floor().is_some()) else {
            return Ok(());
        };
        if source.has_rows(Table::Forks)? {
            return Ok(self.reload_history(step, id, name, Start::Whole)?);
        }
        let mut cutoffs = BTreeMap::new();
        for (actor, last) in history.actors() {
            let cutoff = space.cutoff(source.store, name, actor)?.filter(|cutoff| cutoff.seq < last);
            cutoffs.extend(cutoff.map(|cutoff| (actor, cutoff.seq)));
        }
        let invalid: Vec<_> =
            invalid.iter().filter_map(|hash| history.actor_of(hash).zip(history.seq_of(hash))).collect();
        // A floor is safe if all its changes stay in the view: it contains no invalid change, and none of its heads is
        // past a cutoff. Any other change past a cutoff stays, because an accepted head depends on it.
        let is_safe_floor = |floor: &Floor| {
            let is_late_head = |(actor, cutoff): (_, &u64)| {
                floor.tips.get(actor).is_some_and(|tip| tip.seq > *cutoff && floor.heads.contains(&tip.hash))
            };
            !cutoffs.iter().any(is_late_head) && invalid.iter().all(|(actor, seq)| floor.seq(*actor) < *seq)
        };
        let is_affected = !(cutoffs.is_empty() && invalid.is_empty() && history.excluded().is_empty());
        if is_affected && !history.floor().is_some_and(is_safe_floor) {
            history.extend_to(source, source.floor(is_safe_floor)?)?;
        }
        Ok(())
    }

    fn reload_history(
        &mut self,
        step: &Step<'_>,
        space: SpaceId,
        document: &DocumentName,
        start: Start,
    ) -> Result<(), StoreError> {
        self.read_history(step, space, document, start)?;
        // This step's unsigned local changes are not in the transaction yet.
        let history = self.loaded_history(space, document).map_err(store_error)?;
        for (chunk, _) in
            step.unsigned.get(&(space, document.clone())).into_iter().flat_map(|batch| &batch.changes)
        {
            history.insert(chunk);
        }
        Ok(())
    }
}
