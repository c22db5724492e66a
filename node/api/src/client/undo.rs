//! Requests that undo, revert and diff many documents, and the annotation of writes.
//!
//! An *annotation* is a message, and a *unit*: an ID under which several writes can be undone together.

use hyper::Method;

use super::{Client, ClientError};
use crate::{
    changes::AnnotationQuery,
    route,
    undo::{DiffPage, Revert, SpaceDiffQuery, Undo},
};

impl Client {
    /// Gives all writes of this client a message or a unit.
    #[must_use]
    pub fn with_annotation(self, annotation: AnnotationQuery) -> Self {
        Self { annotation: Some(Box::new(annotation)), ..self }
    }

    /// Appends the annotation to the path of a write.
    pub(super) fn annotate(&self, path: &str) -> String {
        let Some(AnnotationQuery { message, unit }) = self.annotation.as_deref() else {
            return path.to_owned();
        };
        route::with_query(path, &[("unit", unit.as_deref()), ("message", message.as_deref())])
    }

    /// Undoes the selected changes in one page of documents.
    ///
    /// # Errors
    /// See [`ClientError`]. The failure of one document is in its item.
    pub async fn undo(&self, space: &str, request: &Undo) -> Result<DiffPage, ClientError> {
        self.send_json(Method::POST, &self.annotate(&route::of_space(route::UNDO, space)), request).await
    }

    /// Reverts one page of documents.
    ///
    /// # Errors
    /// See [`ClientError`]. The failure of one document is in its item.
    pub async fn revert(&self, space: &str, request: &Revert) -> Result<DiffPage, ClientError> {
        self.send_json(Method::POST, &self.annotate(&route::of_space(route::REVERT, space)), request).await
    }

    /// One page of the documents that differ between two times.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn space_diff(&self, space: &str, query: &SpaceDiffQuery) -> Result<DiffPage, ClientError> {
        let parameters = [
            ("from", Some(query.from.as_str())),
            ("to", query.to.as_deref()),
            ("prefix", query.prefix.as_deref()),
            ("after", query.after.as_deref()),
        ];
        self.read_json(&route::with_query(&route::of_space(route::SPACE_DIFF, space), &parameters)).await
    }
}
