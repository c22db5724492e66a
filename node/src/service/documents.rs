//! Listing and reading documents.

use std::collections::BTreeMap;

use starling_api::{
    document::{DocumentList, ListQuery},
    space::Role,
};
use starling_crdt::id::ChangeHash;

use super::{
    Service, ServiceError,
    read::{self, AutomergeFile, Found, Selection},
};

impl Service {
    /// One page of the documents that the caller may read, ordered by name.
    pub async fn list(&self, space: &str, query: ListQuery) -> Result<DocumentList, ServiceError> {
        let (node, space, prefix) = self.authorize_listing(space, query.prefix.as_deref())?;
        let query = ListQuery { prefix: Some(prefix), ..query };
        node.aside(move |reader| read::list(reader, space, &query)).await?
    }

    /// Reads a document, or a part or earlier version of it.
    pub async fn get(&self, space: &str, name: &str, selection: Selection) -> Result<Found, ServiceError> {
        let (node, space, name) = self.authorize_document(Role::Reader, space, name)?;
        let place = (space, Some(name.clone()));
        node.inspect(place, BTreeMap::new(), move |inspector| {
            read::get(inspector, &name, &selection).map_err(|error| error.0)
        })
        .await
    }

    /// The current heads of a document, without loading it.
    pub fn heads(&self, space: &str, name: &str) -> Result<Vec<ChangeHash>, ServiceError> {
        let (node, space, name) = self.authorize_document(Role::Reader, space, name)?;
        read::heads(node.reader(), space, &name).map_err(|error| node.host.readiness.explain(space, error))
    }

    /// A document with its history, in automerge's file format.
    pub async fn automerge_file(&self, space: &str, name: &str) -> Result<AutomergeFile, ServiceError> {
        let (node, space, name) = self.authorize_document(Role::Reader, space, name)?;
        node.automerge_file(space, name).await
    }
}
