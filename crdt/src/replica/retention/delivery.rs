//! The rule for "delivered": a peer's confirmation counts only while this node has no overdue edit in the wait's scope.
//!
//! An overdue edit is in neither the heads nor the fingerprint, so no peer can tell that it lacks one.

use super::decisions::{Decision, Decisions};
use super::overdue::Overdue;
use crate::id::{AuthorKey, ChangeHash, DocumentName};
use crate::replica::cause::RefusalCause;
use crate::replica::space::Space;
use crate::store::{StoreError, StoreRead};

impl Space {
    /// The overdue edits of one document, or of all.
    pub(crate) fn overdue_edits(&self, name: Option<&DocumentName>) -> impl Iterator<Item = &Overdue> {
        self.retention.overdue.of(name)
    }

    /// The reason why the edits that `is_in_scope` accepts are not delivered; `None` if there are none.
    pub(crate) fn undelivered(
        &self,
        name: Option<&DocumentName>,
        is_in_scope: impl Fn(&Overdue) -> bool,
    ) -> Option<RefusalCause> {
        let mut edits = self.overdue_edits(name).filter(|edit| is_in_scope(edit)).peekable();
        edits.peek()?;
        Some(if self.retention.overdue.readmission.wakeup().is_some() {
            RefusalCause::OverduePending
        } else if edits.any(|edit| !edit.is_automatic) {
            RefusalCause::OverdueHeld
        } else if self.counts_repeats_once() {
            RefusalCause::OverduePending
        } else {
            RefusalCause::OverdueBesideOlderMember
        })
    }

    pub(crate) fn is_discarded(
        &self,
        store: &dyn StoreRead,
        own: AuthorKey,
        name: &DocumentName,
        change: ChangeHash,
    ) -> Result<bool, StoreError> {
        Ok(self.retention.is_enabled()
            && Decisions::read(store, self, own)?.about(name, change) == Some(Decision::Discarded))
    }
}
