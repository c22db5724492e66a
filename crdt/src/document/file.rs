//! Reads the current value of an automerge file, whichever program wrote it, for imports and to check exports.
//!
//! The file is the user's own: its history is not kept, and automerge loads all of it. Never pass
//! bytes from a peer.

use std::panic::catch_unwind;

use automerge::{Automerge, AutomergeError};

use super::Document;
use super::index::Index;
use super::json::Json;
use super::merge::Scope;
use super::read::{Entry, Node, View};
use super::tag::Tag;
use crate::base::limits::DOCUMENT_DEPTH_MAX;

/// Reason why an automerge file cannot be read as a document.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AutomergeFileError {
    /// The file is damaged, or of another format.
    #[error("invalid automerge file: {0}")]
    Invalid(String),
    /// The value is nested deeper than a document may be.
    #[error("too deep: a document has at most {DOCUMENT_DEPTH_MAX} levels")]
    TooDeep,
    /// The value contains NaN or an infinity.
    #[error("the file contains NaN or an infinity, which JSON cannot represent")]
    NotFinite,
}

impl From<AutomergeError> for AutomergeFileError {
    fn from(error: AutomergeError) -> Self {
        Self::Invalid(error.to_string())
    }
}

/// The current value of an automerge file. Conflicts read as they do in [`super::Document::read`].
///
/// # Errors
/// [`AutomergeFileError`].
pub fn read_automerge_file(bytes: &[u8]) -> Result<Json, AutomergeFileError> {
    if bytes.is_empty() {
        return Err(AutomergeFileError::Invalid("it is empty".to_owned()));
    }
    let read = catch_unwind(|| {
        let mut document = Document { automerge: Automerge::load(bytes)?, ..Document::new() };
        // A history with merge tags came from Starling, and the merge rules need its index. If the validator rejects
        // the history, it is read without an index.
        let changes = document.automerge.get_changes_meta(&[]);
        if changes.iter().any(|change| Tag::parse(change.message.as_deref()) != Tag::default()) {
            document.rebuild_index();
        }
        let index = if document.damaged { Index::new() } else { document.index };
        let view = View { doc: &document.automerge, scope: &Scope::new(&index, None) };
        value(&view, &view.root(), 0)
    });
    read.unwrap_or_else(|_| Err(AutomergeFileError::Invalid("automerge cannot load it".to_owned())))
}

fn value(view: &View<'_, Automerge>, entry: &Entry, depth: usize) -> Result<Json, AutomergeFileError> {
    let inner = |entry: &Entry| value(view, entry, depth + 1);
    match &entry.node {
        Node::Scalar(scalar) if scalar.is_finite() => Ok(scalar.clone()),
        Node::Scalar(_) => Err(AutomergeFileError::NotFinite),
        _ if depth > DOCUMENT_DEPTH_MAX => Err(AutomergeFileError::TooDeep),
        Node::Text(text) => Ok(Json::Text(view.text(text)?)),
        Node::List(list) => view.elements(list)?.iter().map(inner).collect::<Result<_, _>>().map(Json::List),
        Node::Map(maps) => {
            // The merge rules skip maps that are not in the index, so merge those concurrent maps here.
            let others = entry
                .rivals
                .iter()
                .filter(|(node, id)| matches!(node, Node::Map(_)) && view.scope.op(id).is_none());
            let maps: Vec<_> = maps.iter().chain(others.map(|(_, id)| id)).cloned().collect();
            let members = view.members(&maps)?.into_iter().map(|(key, entry)| Ok((key, inner(&entry)?)));
            members.collect::<Result<_, _>>().map(Json::Map)
        }
    }
}
