//! The order of a document's saved edits. While one is not written, later edits of the same place wait for it.

use std::collections::BTreeSet;

use super::{Action, Body, Operation, SavedEdit};
use crate::document::tag::Intent;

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
            self.removed.extend(matches!(operation.action, Action::Remove(_)).then(|| path.clone()));
            self.changed.insert(path);
        }
    }

    /// Increments and explicit insertions into a list count whatever was set before them, so they wait only for a removal.
    pub(crate) fn blocks(&self, edit: &SavedEdit) -> bool {
        let Body::Operations(operations) = &edit.body else { return !self.changed.is_empty() };
        let only_adds = |operation: &Operation| match &operation.action {
            Action::Splice(_, hunks) => {
                edit.intent != Intent::Set
                    && hunks.iter().all(|hunk| hunk.removed.is_empty() && hunk.text().is_none())
            }
            action => matches!(action, Action::Increment(_)),
        };
        operations.iter().any(|operation| {
            let path = Vec::from_iter(operation.fields().cloned());
            let earlier = if only_adds(operation) { &self.removed } else { &self.changed };
            (0..path.len()).any(|length| earlier.contains(&path[..length]))
                || earlier.range(path.clone()..).next().is_some_and(|inner| inner.starts_with(&path))
        })
    }
}
