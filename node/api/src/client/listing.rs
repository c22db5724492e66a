//! Requests that list documents with values and filters, and that put expiring entries.

use std::time::Duration;

use hyper::{Method, body::Bytes};

use super::{Client, ClientError, WriteOptions};
use crate::{
    document::Written,
    listing::{Listing, ListingQuery},
    route,
};

impl Client {
    /// One page of a listing.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn list(&self, space: &str, query: &ListingQuery) -> Result<Listing, ClientError> {
        let limit = query.limit.map(|limit| limit.to_string());
        let parameters = [
            ("prefix", query.prefix.as_deref()),
            ("after", query.after.as_deref()),
            ("limit", limit.as_deref()),
            ("deleted", query.deleted.then_some("true")),
            ("values", query.values.then_some("true")),
            ("where", query.filter.as_deref()),
            ("at", query.at.as_deref()),
            ("entries", query.entries.then_some("true")),
        ];
        self.read_json(&route::with_query(&route::documents(space), &parameters)).await
    }

    /// Creates or refreshes this node's expiring entry. A TTL of zero removes it.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn put_entry(
        &self,
        space: &str,
        name: &str,
        json: impl Into<Bytes>,
        ttl: Duration,
    ) -> Result<Written, ClientError> {
        let path = format!("{}?ttl={}ms", route::document(space, name), ttl.as_millis());
        self.answer(self.write_request(Method::PUT, &path, Some(json.into()), &WriteOptions::default())?)
            .await
    }

    /// Like [`Client::put_entry`], for one of several processes that may put this name through the node. `holder` is the
    /// process's start time in microseconds. A put yields to a later holder, and a removal affects only this one's value.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn put_entry_as(
        &self,
        holder: u64,
        space: &str,
        name: &str,
        json: impl Into<Bytes>,
        ttl: Duration,
    ) -> Result<Written, ClientError> {
        let path = format!("{}?ttl={}ms&holder={holder}", route::document(space, name), ttl.as_millis());
        self.answer(self.write_request(Method::PUT, &path, Some(json.into()), &WriteOptions::default())?)
            .await
    }
}
