//! The charter model's documents: their contents, as a pure function of the clean set of changes.
//!
//! Models just enough of Automerge to detect lost and duplicated edits: a counter whose increments carry edit IDs, one
//! register, and existence as determined by the heads.

use super::charter::Charter;
use super::records::Document;
use super::rules::Defect;
use super::set::Set;

/// A document as a reader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Shown {
    /// True if the document is listed.
    pub exists: bool,
    /// The edit ID of every applied increment. An edit that is applied twice appears twice.
    pub increments: Vec<usize>,
    /// The register's values, several when they conflict.
    pub values: Vec<usize>,
    /// The document's heads.
    pub heads: Set,
}

/// Builds one document from the clean changes.
#[must_use]
pub fn show(charter: &Charter<'_>, clean: Set, document: Document) -> Shown {
    let history = charter.history;
    let view = clean.intersection(history.of_document(document));
    let heads = history.heads(view);
    let deletes = |id: usize| history.changes[id].effect.deletes;
    let gone = if charter.rules.has(Defect::DeleteWins) {
        view.iter().any(deletes)
    } else {
        heads.iter().all(deletes)
    };
    let mut increments: Vec<usize> =
        view.iter().flat_map(|id| history.changes[id].effect.increments.iter()).collect();
    increments.sort_unstable();
    let puts: Set = view.iter().filter(|&id| history.changes[id].effect.put.is_some()).collect();
    let mut values: Vec<usize> =
        history.heads(puts).iter().filter_map(|id| history.changes[id].effect.put).collect();
    values.sort_unstable();
    Shown { exists: !view.is_empty() && !gone, increments, values, heads }
}
