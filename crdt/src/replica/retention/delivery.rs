//! Keeps write confirmation from reporting an overdue edit as delivered.
//!
//! Such an edit is in neither the heads nor the fingerprint, so no peer can tell that it lacks one. A peer's
//! confirmation therefore counts only while this node has no overdue edit in the wait's scope.

use super::Retention;
use super::decisions::{Decision, Decisions};
use super::overdue::Overdue;
use crate::base::id::{AuthorKey, ChangeHash, DocumentName};
use crate::charter::Charter;
use crate::history::Source;
use crate::replica::interface::output::Written;
use crate::replica::interface::refusal::Refusal;
use crate::replica::state::step::Step;
use crate::store::tables::SpaceIndex;
use crate::store::{StoreError, StoreRead};
use crate::view::ShownEdits;

impl Retention {
    /// The overdue edits of one document, or of all.
    pub(crate) fn overdue_edits(&self, name: Option<&DocumentName>) -> impl Iterator<Item = &Overdue> {
        self.overdue.of(name)
    }

    /// The reason why the edits that `is_in_scope` accepts are not delivered; `None` if there are none.
    pub(crate) fn undelivered(
        &self,
        name: Option<&DocumentName>,
        is_in_scope: impl Fn(&Overdue) -> bool,
    ) -> Option<Refusal> {
        let mut edits = self.overdue_edits(name).filter(|edit| is_in_scope(edit)).peekable();
        edits.peek()?;
        let is_held = self.overdue.readmission.wakeup().is_none() && edits.any(|edit| !edit.is_automatic);
        Some(if is_held { Refusal::OverdueHeld } else { Refusal::OverduePending })
    }

    /// Handles a request ID whose write was made earlier. If that is overdue, the caller's wait must cover it. Fails if
    /// it was given up.
    pub(crate) fn on_repeated_request(
        &mut self,
        index: SpaceIndex,
        charter: &Charter,
        step: &mut Step<'_>,
        own: AuthorKey,
        name: &DocumentName,
        written: &Written,
    ) -> Result<(), Refusal> {
        let mut change =
            written.heads.first().copied().filter(|_| written.changed && written.heads.len() == 1);
        if let Some(change) = change.take_if(|change| !self.overdue.contains(name, change)) {
            if self.is_discarded(index, charter, &step.transaction, own, name, change)? {
                return Err(Refusal::OverdueGivenUp);
            } else if self.is_rewritten(index, &step.transaction, name, change)? {
                return Ok(());
            }
        }
        self.overdue.renew(step, index, name, |edit| {
            change.map_or(edit.commit >= written.position.commit, |change| edit.change == change)
        })?;
        Ok(())
    }

    /// Returns true if the document has overdue edits, but has this change as a re-issue.
    pub(crate) fn is_rewritten(
        &self,
        index: SpaceIndex,
        store: &dyn StoreRead,
        name: &DocumentName,
        change: ChangeHash,
    ) -> Result<bool, StoreError> {
        Ok(self.overdue.has(name)
            && (self.ledger.as_ref().is_some_and(|ledger| ledger.has_repeated(name, change))
                || ShownEdits::read(Source { store, space: index, name })?.repeats(change)))
    }

    pub(crate) fn is_discarded(
        &self,
        index: SpaceIndex,
        charter: &Charter,
        store: &dyn StoreRead,
        own: AuthorKey,
        name: &DocumentName,
        change: ChangeHash,
    ) -> Result<bool, StoreError> {
        Ok(self.is_enabled()
            && Decisions::read(store, self, index, charter, own)?.about(name, change)
                == Some(Decision::Discarded))
    }
}
