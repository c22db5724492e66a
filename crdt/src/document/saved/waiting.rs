//! Keeps the order of a document's saved edits. While one is not written, later edits of the same field or list wait for it.

use std::collections::BTreeSet;

use super::{Action, Body, Operation, SavedEdit};
use crate::document::{Json, Pointer};

/// The places of the edits that were not written. A list counts as one place.
#[derive(Default)]
pub(crate) struct Waiting {
    changed: BTreeSet<Vec<String>>,
    removed: BTreeSet<Vec<String>>,
}

impl Waiting {
    pub(crate) fn add(&mut self, edit: &SavedEdit) {
        self.changed.extend((!matches!(edit.body, Body::Operations(_))).then(Vec::new));
        self.removed.extend(matches!(edit.body, Body::Delete(_)).then(Vec::new));
        for operation in edit.operations() {
            let path = Vec::from_iter(operation.fields().cloned());
            let removes = match &operation.action {
                // A forced set keeps a counter's later increments, but nothing that was added inside a list or a map.
                Action::Set(set) => {
                    path.len() > operation.parents.len() && !matches!(set.value.0, Json::Counter(_))
                }
                action => matches!(action, Action::Remove(_)),
            };
            self.removed.extend(removes.then(|| path.clone()));
            self.changed.insert(path);
        }
    }

    /// Increments and explicit insertions into a list wait only for an edit that would remove them if it were forced.
    pub(crate) fn blocks(&self, edit: &SavedEdit) -> bool {
        self.meets(
            edit,
            |operation| if operation.only_adds(edit.intent) { &self.removed } else { &self.changed },
        )
    }

    /// Returns true if the edit touches one of the places in any way.
    pub(crate) fn overlaps(&self, edit: &SavedEdit) -> bool {
        self.meets(edit, |_| &self.changed)
    }

    /// Adds a place that a write replaces.
    pub(super) fn add_place(&mut self, place: &Pointer) {
        self.changed.insert(place.steps().to_vec());
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.changed.is_empty()
    }

    fn meets<'a>(&self, edit: &SavedEdit, places: impl Fn(&Operation) -> &'a BTreeSet<Vec<String>>) -> bool {
        let Body::Operations(operations) = &edit.body else { return !self.is_empty() };
        operations.iter().any(|operation| {
            let path = Vec::from_iter(operation.fields().cloned());
            let earlier = places(operation);
            (0..path.len()).any(|length| earlier.contains(&path[..length]))
                || earlier.range(path.clone()..).next().is_some_and(|inner| inner.starts_with(&path))
        })
    }
}
