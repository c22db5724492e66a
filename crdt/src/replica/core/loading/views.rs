//! Builds the view of a document that local edits apply to, and keeps it up to date with the history. Invalid changes
//! that a build finds are quarantined, and slow builds move to a background thread.

use super::validation::takes_long;
use crate::base::id::{DocumentName, SpaceId};
use crate::document::RejectedChange;
use crate::history::Source;
use crate::replica::authority::review::review_if_due;
use crate::replica::core::Core;
use crate::replica::documents::loads::WriteError;
use crate::replica::documents::loads::job::{DocumentLoad, Part};
use crate::replica::interface::refusal::Refusal;
use crate::replica::state::step::Step;
use crate::view::{BuiltView, Effort, Size, WriterView};

/// Maximum rebuilds of one document from a snapshot in one step. Writes that alternate with remote changes based on old
/// versions would each need one.
const REBUILDS_MAX: u32 = 2;

impl Core {
    /// Loads a document's history and view, and brings both up to date with this step.
    pub(crate) fn load(
        &mut self,
        step: &mut Step<'_>,
        space: SpaceId,
        document: &DocumentName,
    ) -> Result<(), WriteError> {
        self.load_history(step, space, document)?;
        let key = self.document_key(space, document)?;
        if self.documents.validation_queue().take_outdated(&key) {
            self.release_outdated(step, space, document)?;
        }
        review_if_due(&mut self.document_writer(space)?, step, document)?;
        // An invalid change makes the view differ from history. Once it is quarantined, the next pass agrees. Needing
        // more than a few passes would mean that building is not deterministic.
        for _ in 0..4 {
            let poison = self.refresh_view(step, space, document)?;
            if poison.is_empty() {
                self.documents.validation_queue().dequeue(&key);
                self.loads.clear_failure(&key);
                return Ok(());
            }
            self.quarantine(step, space, document, &poison)?;
        }
        Err(Refusal::Internal.into())
    }

    /// Builds a document for an edit that cannot use the fast path, or whose base precedes the snapshot; see
    /// [`BuiltView::before`].
    pub(crate) fn build(
        &mut self,
        step: &mut Step<'_>,
        space: SpaceId,
        document: &DocumentName,
        before: Option<u64>,
    ) -> Result<(), WriteError> {
        // The view is built from the store, so sign and store the pending local changes first.
        self.sign_pending(step, space, document)?;
        let key = self.document_key(space, document)?;
        self.documents.insert_view(
            key,
            WriterView::Built(Box::new(before.map_or_else(BuiltView::empty, BuiltView::before))),
        );
        self.load(step, space, document)
    }

    /// Applies the changes that the view lacks, and returns the invalid ones.
    fn refresh_view(
        &mut self,
        step: &mut Step<'_>,
        space: SpaceId,
        document: &DocumentName,
    ) -> Result<Vec<RejectedChange>, WriteError> {
        let key = self.document_key(space, document)?;
        let history = self
            .documents
            .history(&key)
            .ok_or_else(|| Refusal::bug("a history stays loaded for the rest of its step"))?;
        let is_long = Size { changes: history.changes(), bytes: history.change_bytes() }.is_long();
        let heads = history.view_heads();
        let is_slow = takes_long(history);
        let effort = self.loads.effort(&key);
        if self.documents.view(&key).is_none() {
            self.documents.insert_view(key.clone(), WriterView::new());
        }
        let view = self
            .documents
            .view(&key)
            .ok_or_else(|| Refusal::bug("a view stays built for the rest of its step"))?;
        let mut poison = Vec::new();
        if heads != view.heads() {
            let builds_from_scratch = view.rebuilds() || view.heads().is_empty();
            if builds_from_scratch || is_long {
                self.sign_pending(step, space, document)?;
            }
            let view = self
                .documents
                .view(&key)
                .ok_or_else(|| Refusal::bug("a view stays built for the rest of its step"))?;
            let source = Source { store: &step.transaction, space: key.0, name: document };
            // Two cases move the work to a background load: a slow first build without a snapshot, and a long history
            // whose refresh needs more effort than this step has left.
            let needs_background_build =
                effort == Effort::Brief && is_slow && builds_from_scratch && !source.has_snapshot()?;
            let has_no_rebuilds_left = effort == Effort::Brief
                && step.rebuilds.get(&key).is_some_and(|count| *count >= REBUILDS_MAX);
            let effort = if has_no_rebuilds_left { Effort::CatchUp } else { effort };
            let snapshot_changes = view.extent().changes;
            if !needs_background_build && !is_long {
                poison = view.refresh(source.store, key.0, document)?;
            } else if !needs_background_build && let Some(refreshed) = view.refresh_recent(source, effort)? {
                *step.rebuilds.entry(key.clone()).or_default() +=
                    u32::from(view.extent().changes != snapshot_changes);
                poison = refreshed.poison;
                self.store_snapshot(step, refreshed.offer);
            } else {
                let part = if is_long { Part::View(view.reach()) } else { Part::WholeView };
                self.documents.invalidate_view(&key);
                self.loads.start(DocumentLoad { id: space, key, part });
                return Err(WriteError::Loading);
            }
        }
        self.documents.measure_view(&key);
        Ok(poison)
    }
}
