//! Saves the summaries and snapshots of long histories, and loads what a partial history lacks.

use super::check::store_error;
use super::core::Core;
use super::effect::{Note, Refusal};
use super::step::Step;
use crate::chunk::ChangeChunk;
use crate::history::{is_disputed, load_verified};
use crate::id::{ChangeHash, DocumentName, SpaceId};
use crate::store::{StoreError, cache};
use crate::view::{DocumentKey, SnapshotOffer, Source};

impl Core {
    /// Saves what is due of a loaded document, all of whose changes must be in the transaction. A failure only costs speed.
    pub(super) fn save_caches(&mut self, step: &mut Step<'_>, key: &DocumentKey) {
        if let Err(error) = self.try_save_caches(step, key) {
            self.documents.invalidate_view(key);
            step.note(Note::StoreFault { error });
        }
    }

    fn try_save_caches(&mut self, step: &mut Step<'_>, key: &DocumentKey) -> Result<(), StoreError> {
        let history = self.documents.history(key);
        let Some(history) =
            history.filter(|history| history.changes() >= cache::interval() && history.excluded().is_empty())
        else {
            return Ok(());
        };
        history.save(&mut step.transaction, key.0, &key.1)?;
        let heads = history.view_heads();
        self.documents.measure_history(key);
        if let Some(view) = self.documents.peek_view(key).filter(|view| view.heads() == heads) {
            let offer = view.renew(Source { store: &step.transaction, space: key.0, name: &key.1 })?;
            offer.into_iter().for_each(|offer| offer.store(&mut step.transaction));
            self.documents.measure_view(key);
        }
        Ok(())
    }

    /// Stores a reader's snapshot. Whether it still fits the history is checked whenever it is used.
    pub(super) fn store_snapshot(&self, step: &mut Step<'_>, offer: SnapshotOffer) {
        if self.spaces.values().any(|space| space.index == offer.space) {
            offer.store(&mut step.transaction);
        }
    }

    /// Loads a history so that it can judge these chunks, and knows whether it contains these hashes.
    pub(super) fn load_history_for(
        &mut self,
        step: &Step<'_>,
        (space, document): (SpaceId, &DocumentName),
        chunks: &[ChangeChunk],
        hashes: &[ChangeHash],
    ) -> Result<(), StoreError> {
        self.load_history(step, space, document)?;
        let Ok(key) = self.document_key(space, document) else { return Ok(()) };
        let Some(history) = self.documents.history(&key).filter(|history| !history.is_whole()) else {
            return Ok(());
        };
        if history.recall(&step.transaction, (key.0, document), chunks, hashes)? {
            self.documents.measure_history(&key);
            return Ok(());
        }
        self.load_whole_history(step, space, document)
    }

    /// Loads a history, and all of it if a removal or a fork may exclude any of its changes.
    pub(super) fn load_for_review(
        &mut self,
        step: &Step<'_>,
        id: SpaceId,
        document: &DocumentName,
    ) -> Result<(), Refusal> {
        self.load_history(step, id, document)?;
        let space = self.spaces.get_mut(&id).ok_or(Refusal::UnknownSpace(id))?;
        let history = self.documents.history(&(space.index, document.clone()));
        let Some(history) = history.filter(|history| !history.is_whole()) else { return Ok(()) };
        let mut is_affected = is_disputed(&step.transaction, space.index, document)?;
        for (actor, last) in history.actors() {
            is_affected |=
                space.cutoff(&step.transaction, document, actor)?.is_some_and(|cutoff| cutoff.seq < last);
        }
        if is_affected {
            self.load_whole_history(step, id, document)?;
        }
        Ok(())
    }

    /// Loads every change of a history, which excluding any of them takes.
    pub(super) fn load_whole_history(
        &mut self,
        step: &Step<'_>,
        space: SpaceId,
        document: &DocumentName,
    ) -> Result<(), StoreError> {
        self.load_history(step, space, document)?;
        if self.loaded_history(space, document).map_err(store_error)?.is_whole() {
            return Ok(());
        }
        self.read_history(step, space, document, load_verified)?;
        // The own changes of this step are not stored yet.
        let history = self.loaded_history(space, document).map_err(store_error)?;
        for (chunk, _) in step.runs.get(&(space, document.clone())).into_iter().flat_map(|run| &run.changes) {
            history.insert(chunk);
        }
        Ok(())
    }
}
