//! The queries of `status`, `get`, `ls`, `export` and similar commands on a stopped node's store.
//!
//! They return the same types as the API. Reading a document also yields its `poison`: the changes that were rejected
//! and left out when it was built.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Serialize;
use serde_json::Value;
use starling_api::Position;
use starling_api::charter::{LateChanges, LateQuery};
use starling_api::document::Document;
use starling_api::listing::{Item, ListingQuery};
use starling_api::space::Space;
use starling_api::status::StoreStatus;
use starling_crdt::base::id::{AuthorKey, DocumentName, SpaceId};
use starling_crdt::store::Incomplete;
use starling_node::inspect::Inspector;
use starling_node::node::bytes_on_disk;
use starling_node::service::ServiceError;
use starling_node::service::read::{self, Selection};

use super::{id, store_path};
use crate::stopped::node::StoppedNode;
use crate::terminal::failure::Failure;
use crate::terminal::output::note;

/// The status of a stopped node. Shared fields have the same form as in a running node's status.
#[derive(Serialize)]
pub(crate) struct StoppedStatus {
    /// Always false. Distinguishes this from a running node's status.
    pub(crate) running: bool,
    /// Version of this program.
    pub(crate) version: &'static str,
    /// Public key, hex; absent before the first start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) key: Option<String>,
    /// The libp2p peer ID of the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) peer_id: Option<String>,
    /// The spaces in the store.
    pub(crate) spaces: Vec<Space>,
    /// The store's size and position.
    pub(crate) store: StoreStatus,
}

/// Lists the spaces of a stopped node.
pub(crate) fn spaces(directory: &Path) -> Result<Vec<Space>, Failure> {
    open(directory)?.reports(id::known(directory)?)
}

/// Reads the status of a stopped node.
pub(crate) fn status(directory: &Path) -> Result<StoppedStatus, Failure> {
    let node = open(directory)?;
    let identity = id::known(directory)?;
    let bytes = store_path(directory)
        .metadata()
        .map_err(|error| Failure::failed("cannot determine the store's size").caused_by(&error))?;
    let with_count = |space: Space| {
        let ids = space.id.parse().ok().zip(identity);
        let unconfirmed =
            ids.and_then(|(id, own)| starling_node::internal::unconfirmed(&node.reader, id, own));
        Space { unconfirmed, ..space }
    };
    Ok(StoppedStatus {
        running: false,
        version: env!("CARGO_PKG_VERSION"),
        key: identity.map(|key| key.to_string()),
        peer_id: identity.map(|key| id::peer_id(&key)),
        spaces: node.reports(identity)?.into_iter().map(with_count).collect(),
        store: StoreStatus {
            bytes: bytes_on_disk(&bytes),
            room: None,
            grown: None,
            position: Position(node.position.clone()),
        },
    })
}

/// One space of a stopped node.
pub(crate) struct StoppedSpace {
    node: StoppedNode,
    space: SpaceId,
    names: BTreeMap<AuthorKey, String>,
}

impl StoppedSpace {
    /// Opens the space named `wanted`, or the only one.
    pub(crate) fn open(directory: &Path, wanted: Option<&str>) -> Result<Self, Failure> {
        let node = open(directory)?;
        Ok(Self { space: node.space(wanted)?, node, names: BTreeMap::new() })
    }

    /// Makes queries name their authors. Keys stand in for names that cannot be read.
    pub(crate) fn load_names(&mut self, directory: &Path) {
        self.names = starling_crdt::replica::stored_names(&self.node.reader, self.space).unwrap_or_default();
        if let (Ok(Some(key)), Some(name)) =
            (id::known(directory), starling_node::internal::last_name(directory))
        {
            self.names.insert(key, name);
        }
    }

    pub(crate) fn names(&self) -> BTreeMap<String, String> {
        self.names.iter().map(|(key, name)| (key.to_string(), name.clone())).collect()
    }

    pub(crate) fn position(&self) -> Position {
        Position(self.node.position.clone())
    }

    /// Returns true if the store lacks a part of a transaction that may concern the documents under `prefix`. A record
    /// that cannot be read counts as none, so that a damaged store can still be exported.
    pub(crate) fn is_partial(&self, prefix: &str) -> bool {
        let reader = &self.node.reader;
        let record = reader.space(self.space).ok();
        let incomplete = record.and_then(|record| Incomplete::read(reader.store(), record.index).ok());
        incomplete.is_some_and(|incomplete| incomplete.actors.values().any(|parts| parts.overlaps(prefix)))
    }

    pub(crate) fn inspector(&self) -> Inspector<'_> {
        Inspector::new(&self.node.reader, self.space, self.names.clone())
    }

    /// Returns the changes by removed members that their removal did not accept.
    pub(crate) fn late_changes(&self, query: &LateQuery) -> Option<LateChanges> {
        read::late_changes(&self.node.reader, self.space, query).ok()
    }

    pub(crate) fn get(
        &self,
        name: &str,
        at: Option<&str>,
        pointer: Option<&str>,
    ) -> Result<Document, Failure> {
        let name = document_name(name)?;
        let selection = Selection::parse(at, pointer)?;
        let mut inspector = self.inspector();
        let found = read::get(&mut inspector, &name, &selection);
        for (name, poison) in inspector.take_unbuilt() {
            note(&format!("{} changes of {name} could not be applied and are not shown", poison.len()));
        }
        Ok(found?.to_document()?)
    }

    /// Passes each page of a listing to `each`, up to `limit` items in all.
    pub(crate) fn list(
        &self,
        mut query: ListingQuery,
        limit: Option<u64>,
        mut each: impl FnMut(Vec<Item>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut left = limit.unwrap_or(u64::MAX);
        while left > 0 {
            query.limit = u32::try_from(left).ok();
            let page = read::list(&self.node.reader, self.space, &query)?;
            left = left.saturating_sub(page.items.len() as u64);
            each(page.items)?;
            query.after = page.next;
            if query.after.is_none() {
                break;
            }
        }
        Ok(())
    }

    /// Reads a document's value for an export.
    pub(crate) fn export_value(&self, name: &str) -> Result<Value, Failure> {
        let name = document_name(name)?;
        // The last argument accepts the first result, because the current value needs no older history.
        let seen =
            self.node.reader.recent(self.space, &name, |view, _| view.document().read(None, None), |_| true);
        let (value, poison) = seen.map_err(ServiceError::from)?;
        let value = value.map_err(|error| Failure::failed("cannot read a document").caused_by(&error))?;
        report_unexported(&name, poison.len());
        starling_api::internal::json::parse(&value.to_text())
            .map_err(|error| Failure::failed("cannot convert a document to JSON").caused_by(&error))
    }

    /// Reads a document as an Automerge file.
    pub(crate) fn export_file(&self, name: &str) -> Result<Vec<u8>, Failure> {
        let name = document_name(name)?;
        let (file, poison) = read::automerge_file(&self.node.reader, self.space, &name)?;
        report_unexported(&name, poison.len());
        Ok(file.bytes)
    }
}

/// Parses a document name as a running node would.
pub(crate) fn document_name(name: &str) -> Result<DocumentName, Failure> {
    Ok(read::document_name(name)?)
}

fn report_unexported(name: &DocumentName, changes: usize) {
    if changes > 0 {
        note(&format!("{changes} changes of {name} could not be applied and are not exported"));
    }
}

fn open(directory: &Path) -> Result<StoppedNode, Failure> {
    let node = StoppedNode::open(directory)?;
    // Print this for scripts too, because the data may be stale.
    note("the node is not running; reading from its store");
    Ok(node)
}
