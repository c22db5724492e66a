//! Requests that administer membership.

use hyper::Method;

use super::{Client, ClientError};
use crate::{
    charter::{
        CharterChange, CharterExport, CharterPage, CharterQuery, Grant, InviteList, LateChanges, LateQuery,
        Readmit, Revoke, Statements, Submitted,
    },
    recovery::{Dismiss, Dismissed, ReadmitAll, ReadmitPage},
    route,
};

impl Client {
    /// Revokes members and closes invites.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn revoke(&self, space: &str, request: &Revoke) -> Result<CharterChange, ClientError> {
        self.send_json(Method::POST, &route::of_space(route::REVOCATIONS, space), request).await
    }

    /// Gives a key a right.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn grant(&self, space: &str, request: &Grant) -> Result<CharterChange, ClientError> {
        self.send_json(Method::POST, &route::of_space(route::GRANTS, space), request).await
    }

    /// Exports the data needed to issue tickets with an admin key.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn export_charter(&self, space: &str) -> Result<CharterExport, ClientError> {
        self.read_json(&route::of_space(route::STATEMENTS, space)).await
    }

    /// Like [`Self::export_charter`], after a sync with the connected members.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn export_checked_charter(&self, space: &str) -> Result<CharterExport, ClientError> {
        self.read_json(&format!("{}?check=true", route::of_space(route::STATEMENTS, space))).await
    }

    /// Submits statements that were signed elsewhere.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn submit(&self, space: &str, request: &Statements) -> Result<Submitted, ClientError> {
        self.send_json(Method::POST, &route::of_space(route::STATEMENTS, space), request).await
    }

    /// Restores a change that a removal or a fork hides.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn readmit(&self, space: &str, request: &Readmit) -> Result<Readmit, ClientError> {
        self.send_json(Method::POST, &route::of_space(route::READMIT, space), request).await
    }

    /// Restores the hidden changes in one page of documents.
    ///
    /// # Errors
    /// See [`ClientError`]. The failure of one document is in its items.
    pub async fn readmit_all(&self, space: &str, request: &ReadmitAll) -> Result<ReadmitPage, ClientError> {
        self.send_json(Method::POST, &route::of_space(route::READMISSIONS, space), request).await
    }

    /// Dismisses a warning about hidden or late changes, struck statements or a missing first sync.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn dismiss(&self, space: &str, request: &Dismiss) -> Result<Dismissed, ClientError> {
        self.send_json(Method::POST, &route::of_space(route::DISMISSALS, space), request).await
    }

    /// One page of the membership log.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn charter(&self, space: &str, query: &CharterQuery) -> Result<CharterPage, ClientError> {
        let parameters = [("after", query.after.as_deref())];
        self.read_json(&route::with_query(&route::of_space(route::CHARTER, space), &parameters)).await
    }

    /// Every invite of a space.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn invites(&self, space: &str) -> Result<InviteList, ClientError> {
        self.read_json(&route::invites(space)).await
    }

    /// Reports the changes that removals did not accept, and whether they were kept or quarantined.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn late_changes(&self, space: &str, query: &LateQuery) -> Result<LateChanges, ClientError> {
        let parameters = [("doc", query.doc.as_deref()), ("author", query.author.as_deref())];
        self.read_json(&route::with_query(&route::of_space(route::LATE_CHANGES, space), &parameters)).await
    }
}
