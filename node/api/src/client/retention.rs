//! Requests for retention and erasure.

use hyper::Method;

use super::{Client, ClientError};
use crate::{
    retention::{Erase, Erasure, Retention, RetentionChange, SetRetention},
    route,
};

impl Client {
    /// The retention policy, and the progress of pruning and of the last erasure.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn retention(&self, space: &str) -> Result<Retention, ClientError> {
        self.read_json(&route::of_space(route::RETENTION, space)).await
    }

    /// Sets the retention policy.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn set_retention(
        &self,
        space: &str,
        request: &SetRetention,
    ) -> Result<RetentionChange, ClientError> {
        self.send_json(Method::POST, &route::of_space(route::RETENTION, space), request).await
    }

    /// Erases the history of documents on every member, and keeps their present values. [`Client::retention`] reports
    /// the progress.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn erase(&self, space: &str, request: &Erase) -> Result<Erasure, ClientError> {
        self.send_json(Method::POST, &route::of_space(route::ERASURES, space), request).await
    }
}
