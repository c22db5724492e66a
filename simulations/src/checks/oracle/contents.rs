//! The state of a document that pruning must preserve: its value, conflicts and heads.
//!
//! The simulator compares it with that of the document's twin.

use starling_crdt::base::id::ChangeHash;
use starling_crdt::document::{Conflict, Document, Json};

/// Everything in a document that pruning must leave unchanged.
#[derive(Debug, PartialEq)]
pub(crate) struct Contents {
    pub(crate) value: Option<Json>,
    pub(crate) conflicts: Option<Vec<Conflict>>,
    heads: Vec<ChangeHash>,
}

impl Contents {
    pub(crate) fn of(document: &Document) -> Self {
        let exists = document.changes() > 0 && !document.is_deleted(None);
        let value = document.read(None, None).ok().filter(|_| exists);
        Self { value, conflicts: document.conflicts().ok(), heads: document.heads() }
    }

    pub(crate) fn text(&self) -> String {
        self.value.as_ref().map_or("nothing".to_owned(), Json::to_text)
    }

    /// Describes the first difference from the twin.
    pub(crate) fn difference(&self, twin: &Self) -> Option<String> {
        if self.value != twin.value {
            return Some(format!("shows {}, but the unpruned twin shows {}", self.text(), twin.text()));
        }
        let part = if self.heads == twin.heads { "conflicts" } else { "heads" };
        (self != twin).then(|| format!("has other {part} than the unpruned twin"))
    }
}
