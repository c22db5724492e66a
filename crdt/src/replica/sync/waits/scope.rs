//! Decides which overdue edits block a wait for write confirmation. They are no longer in their document, so no peer
//! can confirm them.
//!
//! A wait for the caller's own write follows that write, and ignores older edits. Any other wait covers them all.

use crate::base::id::ChangeHash;
use crate::replica::interface::request::OwnWrites;
use crate::replica::retention::{Fate, Overdue};

#[derive(Clone, Copy)]
pub(super) enum Scope {
    Everything,
    Own(OwnWrites),
    /// The caller's write is this overdue edit.
    Edit(ChangeHash),
    /// The caller's write was discarded or erased.
    GivenUp,
}

impl Scope {
    pub(super) fn includes(self, edit: &Overdue) -> bool {
        match self {
            Self::Everything => true,
            Self::Own(own) => edit.commit >= own.since,
            Self::Edit(change) => edit.change == change,
            Self::GivenUp => false,
        }
    }

    /// Handles an event of the step with this commit number.
    pub(super) fn follow(&mut self, edit: &Overdue, fate: Fate, commit: u64) {
        *self = match (*self, fate) {
            (Self::Own(own), Fate::Saved) if own.change == Some(edit.change) => Self::Edit(edit.change),
            (Self::Own(_) | Self::Edit(_), Fate::GivenUp) if self.includes(edit) => Self::GivenUp,
            // Its re-issue can become overdue too.
            (Self::Edit(_), Fate::Written) if self.includes(edit) => {
                Self::Own(OwnWrites { since: commit + 1, change: None })
            }
            (scope, _) => scope,
        };
    }
}
