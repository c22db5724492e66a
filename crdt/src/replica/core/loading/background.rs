//! Starts the background load of a history, and installs the result of any load.

use crate::base::id::{DocumentName, SpaceId};
use crate::history::{DocumentHistory, Source};
use crate::replica::core::Core;
use crate::replica::documents::loads::job::{DocumentLoad, Finished, Outcome, Part, Task};
use crate::replica::documents::loads::queue::Waiting;
use crate::replica::interface::load::LoadResult;
use crate::replica::interface::refusal::Refusal;
use crate::replica::state::step::Step;
use crate::store::StoreError;
use crate::view::{Effort, Size, WriterView};

impl Core {
    /// Returns true if the history is cached or can be loaded in the step. Otherwise starts a background load.
    pub(crate) fn has_history(
        &mut self,
        step: &Step<'_>,
        id: SpaceId,
        name: &DocumentName,
    ) -> Result<bool, StoreError> {
        let Ok(key) = self.document_key(id, name) else { return Ok(true) };
        if self.documents.history(&key).is_some() || self.loads.effort(&key) == Effort::Full {
            return Ok(true);
        }
        let source = Source { store: &step.transaction, space: key.0, name };
        if source.is_new()? {
            self.documents.insert_history(key, DocumentHistory::default(), Vec::new());
            return Ok(true);
        }
        let changes = source.unsummarised()?;
        let is_slow = Size { changes, bytes: 0 }.is_slow();
        if is_slow {
            self.loads.start(DocumentLoad { id, key, part: Part::History });
        }
        Ok(!is_slow)
    }

    /// Installs the result of a load and resumes the writes that waited for it.
    pub(crate) fn loaded(&mut self, step: &mut Step<'_>, result: LoadResult) {
        let (load, finished) = match result.into_inner::<Outcome>() {
            Task::Document(loaded) => loaded,
            Task::Values(job) => return self.documents.values().finish(step, &self.spaces, *job),
            Task::Retention(result) => {
                self.loads.finish_job();
                if let Some(space) = self.spaces.get_mut(&result.space()) {
                    space.retention.on_job(*result);
                }
                return;
            }
        };
        let is_installed = finished.is_some_and(|finished| self.install(step, &load, *finished).is_ok());
        // A review sweep may have skipped the document while it was loading.
        if let Some(space) = self.spaces.get_mut(&load.id) {
            space.queue_for_review(&load.key.1);
        }
        // After a failed load, the step loads the document inline, which reports the cause.
        for Waiting { ticket, request, waits } in self.loads.finish(&load.key, is_installed) {
            self.write(step, ticket, request, waits + 1);
        }
        self.loads.forget_if_done(&load.key);
    }

    fn install(
        &mut self,
        step: &mut Step<'_>,
        DocumentLoad { id, key, .. }: &DocumentLoad,
        finished: Finished,
    ) -> Result<(), Refusal> {
        if self.space(*id)?.index != key.0 {
            return Ok(());
        }
        let name = &key.1;
        let now = step.now.monotonic;
        self.sign_pending(step, *id, name)?;
        match finished {
            Finished::History(record, loaded) => {
                let (history, pending) = *loaded;
                // Discard the loaded history if the document changed during the load, or is cached already.
                let is_current =
                    record == Source { store: &step.transaction, space: key.0, name }.record()?;
                if is_current
                    && self.documents.history(key).is_none()
                    && !step.touched.contains_key(&(*id, name.clone()))
                {
                    self.documents.insert_history(key.clone(), history, pending);
                    self.save_caches(step, key);
                }
                self.documents.validation_queue().note(now, step.commit, key.clone());
                self.sessions().resync_document(now, *id, name);
            }
            Finished::View(view, refreshed) => {
                self.store_snapshot(step, refreshed.offer);
                if !refreshed.poison.is_empty() {
                    self.quarantine(step, *id, name, &refreshed.poison)?;
                }
                self.documents.insert_view(key.clone(), WriterView::Built(view));
                self.documents.measure_view(key);
            }
        }
        Ok(())
    }
}
