//! Listing and reading documents.

use std::collections::BTreeMap;

use starling_api::{
    listing::{Listing, ListingQuery},
    space::Role,
};
use starling_crdt::base::id::ChangeHash;

use super::{
    Service, ServiceError,
    backend::turns::ReadTarget,
    read::{self, AutomergeFile, Found, Scan, Selection, TextPage},
};
use crate::{driver::value_cache::Rendered, inspect::Inspector};

impl Service {
    /// One page of the documents that the caller may read, ordered by name.
    pub async fn list(&self, space: &str, query: ListingQuery) -> Result<Listing, ServiceError> {
        self.list_text(space, query).await?.parsed()
    }

    /// Like [`Service::list`], without parsing the values.
    pub(crate) async fn list_text(
        &self,
        space: &str,
        mut query: ListingQuery,
    ) -> Result<TextPage, ServiceError> {
        let (node, space, prefix) = self.authorize_listing(space, query.prefix.as_deref())?;
        node.freshness().require_first_sync(space).await?;
        query.prefix = Some(prefix);
        let builds = query.values || query.filter.is_some() || query.at.is_some();
        let backend = node.clone();
        let page = move |inspector: &mut Inspector<'_>| {
            let entries =
                query.entries.then(|| (backend.handle.entries(), backend.handle.clock().now().monotonic));
            let cache = backend.handle.values();
            Scan { reader: backend.reader(), space, entries, cache }.page(inspector, &query)
        };
        if builds {
            node.inspect((space, None), BTreeMap::new(), move |inspector| Ok(page(inspector))).await?
        } else {
            node.run_blocking(move |reader| page(&mut Inspector::new(reader, space, BTreeMap::new()))).await?
        }
    }

    /// Reads a document, or a part or earlier version of it.
    pub async fn get(&self, space: &str, name: &str, selection: Selection) -> Result<Found, ServiceError> {
        let (node, space, name) = self.authorize_document(Role::Reader, space, name)?;
        if selection.is_whole() {
            return Found::parse(node.current_text(space, name).await?);
        }
        let target = if selection.at.is_some() { ReadTarget::Historical } else { ReadTarget::Current }(
            space,
            Some(name.clone()),
        );
        node.inspect(target, BTreeMap::new(), move |inspector| {
            read::get(inspector, &name, &selection).map_err(|error| error.0)
        })
        .await
    }

    /// Like [`Service::get`], as JSON text.
    pub(crate) async fn get_text(
        &self,
        space: &str,
        name: &str,
        selection: Selection,
    ) -> Result<Rendered, ServiceError> {
        if !selection.is_whole() {
            let Found { value, heads } = self.get(space, name, selection).await?;
            return Ok(Rendered { text: value.to_text().into(), heads });
        }
        let (node, space, name) = self.authorize_document(Role::Reader, space, name)?;
        node.current_text(space, name).await
    }

    /// The current heads of a document, without loading it.
    pub fn heads(&self, space: &str, name: &str) -> Result<Vec<ChangeHash>, ServiceError> {
        let (node, space, name) = self.authorize_document(Role::Reader, space, name)?;
        let join = node.freshness().join_progress(space);
        read::heads(node.reader(), space, &name).map_err(|error| join.explain(error))
    }

    /// Returns true if an older release may have shown a document's current version with another value.
    pub(crate) fn may_have_had_other_value(&self, space: &str, name: &str) -> bool {
        let Ok((node, space, name)) = self.authorize_document(Role::Reader, space, name) else { return true };
        starling_crdt::view::may_have_had_other_value(node.reader(), space, &name).unwrap_or(true)
    }

    /// A document with its history, in automerge's file format.
    pub async fn automerge_file(&self, space: &str, name: &str) -> Result<AutomergeFile, ServiceError> {
        let (node, space, name) = self.authorize_document(Role::Reader, space, name)?;
        node.automerge_file(space, name).await
    }
}
