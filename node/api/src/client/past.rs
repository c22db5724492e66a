//! Requests for history, blame, diffs, quarantine, forks and conflicts.

use super::{Client, ClientError};
use crate::{
    evidence::{ForksPage, ForksQuery, QuarantinePage, QuarantineQuery},
    past::{
        BlamePage, BlameQuery, ConflictsPage, ConflictsQuery, Diff, DiffQuery, HistoryPage, HistoryQuery,
    },
    route,
};

impl Client {
    /// One page of a document's changes, or of the whole space's if `name` is `None`.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn history(
        &self,
        space: &str,
        name: Option<&str>,
        query: &HistoryQuery,
    ) -> Result<HistoryPage, ClientError> {
        let limit = query.limit.map(|limit| limit.to_string());
        let per_document = query.per_document.map(|count| count.to_string());
        let path = match name {
            Some(name) => route::history(space, name),
            None => route::space_history(space),
        };
        let parameters = [
            ("author", query.author.as_deref()),
            ("since", query.since.as_deref()),
            ("prefix", query.prefix.as_deref()),
            ("unit", query.unit.as_deref()),
            ("changes", query.changes.as_deref()),
            ("per_document", per_document.as_deref()),
            ("after", query.after.as_deref()),
            ("limit", limit.as_deref()),
        ];
        self.read_json(&route::with_query(&path, &parameters)).await
    }

    /// One page of a document's values with their authors.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn blame(&self, space: &str, name: &str, query: &BlameQuery) -> Result<BlamePage, ClientError> {
        let skip = query.skip.map(|skip| skip.to_string());
        let limit = query.limit.map(|limit| limit.to_string());
        let parameters = [
            ("pointer", query.pointer.as_deref()),
            ("at", query.at.as_deref()),
            ("skip", skip.as_deref()),
            ("limit", limit.as_deref()),
        ];
        self.read_json(&route::with_query(&route::blame(space, name), &parameters)).await
    }

    /// The differences between two versions of a document.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn diff(&self, space: &str, name: &str, query: &DiffQuery) -> Result<Diff, ClientError> {
        let parameters = [("from", Some(query.from.as_str())), ("to", query.to.as_deref())];
        self.read_json(&route::with_query(&route::diff(space, name), &parameters)).await
    }

    /// One page of quarantined changes.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn quarantine(
        &self,
        space: &str,
        query: &QuarantineQuery,
    ) -> Result<QuarantinePage, ClientError> {
        let parameters = [("doc", query.doc.as_deref()), ("after", query.after.as_deref())];
        self.read_json(&route::with_query(&route::quarantine(space), &parameters)).await
    }

    /// One page of the proven forks.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn forks(&self, space: &str, query: &ForksQuery) -> Result<ForksPage, ClientError> {
        let parameters = [("doc", query.doc.as_deref()), ("after", query.after.as_deref())];
        self.read_json(&route::with_query(&route::forks(space), &parameters)).await
    }

    /// One page of the conflicts of a space's documents.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn space_conflicts(
        &self,
        space: &str,
        query: &ConflictsQuery,
    ) -> Result<ConflictsPage, ClientError> {
        let limit = query.limit.map(|limit| limit.to_string());
        let parameters = [
            ("prefix", query.prefix.as_deref()),
            ("after", query.after.as_deref()),
            ("limit", limit.as_deref()),
        ];
        self.read_json(&route::with_query(&route::space_conflicts(space), &parameters)).await
    }
}
