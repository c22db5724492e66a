//! Preserves the order of a host's writes when it writes to a document before its earlier edits are reapplied.
//!
//! The new write supersedes those saved edits that it overlaps. The value digests in a saved edit cannot detect that:
//! the host does not show those edits, so its write may repeat the present value and record nothing.

use super::elements::Span;
use super::{Action, Body, Key, SavedEdit, Waiting};
use crate::base::id::ChangeHash;
use crate::document::origin::EditId;
use crate::document::{Edit, Json, PatchStep, Pointer};

/// A write, as it affects its author's earlier saved edits.
pub(crate) struct NewerWrite {
    replaced: Waiting,
    /// The list to which it appends, and the new element.
    appended: Option<(Pointer, Span)>,
}

impl NewerWrite {
    /// `heads` are those after the write. Returns `None` for an increment, whose order does not matter.
    pub(crate) fn of(edit: &Edit, heads: &[ChangeHash]) -> Option<Self> {
        let mut write = Self { replaced: Waiting::default(), appended: None };
        match edit {
            Edit::Increment { .. } => return None,
            Edit::Put { .. } | Edit::Revert { .. } | Edit::Remove => {
                write.replaced.add_place(&Pointer::root())
            }
            Edit::Insert { pointer, .. } | Edit::Set { pointer, .. } => {
                write.replaced.add_place(pointer);
                if let (Some((list, "-")), [change]) = (pointer.split_last(), heads) {
                    write.appended = Some((list, Span::only_element_of(EditId::of(*change))));
                }
            }
            Edit::Unset { pointer } | Edit::Splice { pointer, .. } | Edit::Resolve { pointer, .. } => {
                write.replaced.add_place(pointer);
            }
            Edit::Merge { pointer, patch } => write.merge(pointer, patch),
            Edit::Patch(patch) => patch.steps().iter().for_each(|step| write.patch(step)),
        }
        Some(write)
    }

    /// Recursion is bounded by the document depth limit.
    fn merge(&mut self, pointer: &Pointer, patch: &Json) {
        match patch {
            Json::Map(members) => {
                members.iter().for_each(|(name, patch)| self.merge(&pointer.child(name), patch))
            }
            _ => self.replaced.add_place(pointer),
        }
    }

    fn patch(&mut self, step: &PatchStep) {
        match step {
            PatchStep::Test { .. } => {}
            PatchStep::Move { from, path } => {
                self.replaced.add_place(from);
                self.replaced.add_place(path);
            }
            PatchStep::Add { path, .. }
            | PatchStep::Remove { path }
            | PatchStep::Replace { path, .. }
            | PatchStep::Copy { path, .. } => self.replaced.add_place(path),
        }
    }

    /// Returns true if the write supersedes the edit. An append supersedes no edit inside its list, but makes earlier
    /// appends go before its element.
    pub(crate) fn supersedes(&self, edit: &mut SavedEdit) -> bool {
        let (Some((list, element)), Body::Operations(operations)) = (&self.appended, &mut edit.body) else {
            return self.replaced.overlaps(edit);
        };
        let mut is_in_list = false;
        for operation in operations.iter_mut().filter(|operation| operation.fields().eq(list.steps())) {
            if operation.keys().any(|key| matches!(key, Key::Element(_))) {
                is_in_list = true;
            } else if let Action::Splice(_, hunks) = &mut operation.action {
                is_in_list = true;
                for hunk in hunks {
                    hunk.next.get_or_insert_with(|| element.clone());
                }
            }
        }
        !is_in_list && self.replaced.overlaps(edit)
    }
}
