//! Reads that need only a store. A running node and the commands on a stopped one share them.
//!
//! They block, and check no access. History, blame and conflicts are in [`crate::inspect`].

mod current;
mod names;
mod scan;
mod spaces;

use starling_api::{
    Code, Problem,
    document::Document,
    listing::{Listing, ListingQuery},
};
use starling_crdt::base::id::{ChangeHash, DocumentName, Position, SpaceId};
use starling_crdt::document::{Json, Pointer, RejectedChange};
use starling_crdt::store::Timeline;
use starling_crdt::view::Reader;

pub use super::charter::late::late_changes;
pub(super) use current::{Access, CurrentValues};
pub(super) use names::SpaceNames;
pub use names::{find_space, space_names};
pub(crate) use scan::TextPage;
pub(super) use scan::{Scan, parse_value};
pub use spaces::space_summary;

use super::{
    error::{ServiceError, refused},
    report,
};
use crate::driver::value_cache::{Rendered, ValueCache};
use crate::inspect::{self, Inspected, Inspector};

/// Which part and version of a document to read. The default is the whole current value.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Selection {
    /// Heads, prefixes of heads, or a time.
    pub at: Option<String>,
    /// A value inside the document.
    pub pointer: Option<Pointer>,
}

impl Selection {
    /// Returns true if it selects the whole current value.
    pub(super) fn is_whole(&self) -> bool {
        self.at.is_none() && self.pointer.is_none()
    }

    /// Parses the `at` and `pointer` arguments of a read.
    pub fn parse(at: Option<&str>, pointer: Option<&str>) -> Result<Self, ServiceError> {
        let pointer = pointer.map(str::parse::<Pointer>).transpose();
        let pointer = pointer.map_err(|error| refused(Code::BadPointer, error.to_string()))?;
        Ok(Self { at: at.map(str::to_owned), pointer })
    }
}

/// The result of a read.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Found {
    /// The selected value.
    pub value: Json,
    /// The heads it was read at.
    pub heads: Vec<ChangeHash>,
}

impl Found {
    pub(super) fn parse(Rendered { text, heads }: Rendered) -> Result<Self, ServiceError> {
        Ok(Self { value: Json::parse(&*text).map_err(scan::invalid_value)?, heads })
    }

    /// The result as the HTTP client returns it, without an entity tag.
    pub fn to_document(&self) -> Result<Document, ServiceError> {
        let value = inspect::to_api_value(&self.value).map_err(ServiceError)?;
        Ok(Document { value, heads: report::heads(&self.heads), etag: None })
    }
}

/// A document with its history, in automerge's file format.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct AutomergeFile {
    /// The file.
    pub bytes: Vec<u8>,
    /// The document's heads.
    pub heads: Vec<ChangeHash>,
}

/// Refuses a prefix that no stored or new document can have.
pub(super) fn check_prefix(reader: &Reader, space: SpaceId, prefix: &str) -> Result<(), ServiceError> {
    match starling_api::prefix::check_new(prefix) {
        Err(problem) if reader.list(space, prefix, None, 1, true)?.documents.is_empty() => {
            Err(problem.into())
        }
        _ => Ok(()),
    }
}

/// Parses a document name.
pub fn document_name(text: &str) -> Result<DocumentName, ServiceError> {
    DocumentName::new(text).map_err(|error| refused(Code::BadDocumentName, error.to_string()))
}

/// The position of the store's last commit.
pub fn position(reader: &Reader) -> Result<Position, ServiceError> {
    let store = reader.store();
    Ok(Timeline::load(store)?.position(crate::storage::store_summary::last_commit(store)?))
}

/// One page of documents, ordered by name.
pub fn list(reader: &Reader, space: SpaceId, query: &ListingQuery) -> Result<Listing, ServiceError> {
    let mut inspector = Inspector::new(reader, space, Default::default());
    Scan { reader, space, entries: None, cache: &ValueCache::default() }.page(&mut inspector, query)?.parsed()
}

/// Reads a document.
pub fn get(
    inspector: &mut Inspector<'_>,
    name: &DocumentName,
    selection: &Selection,
) -> Result<Found, ServiceError> {
    if selection.is_whole() {
        return Found::parse(current_text(inspector, &ValueCache::default(), Access::Offline, name)?);
    }
    let read = inspector.read(name, selection.at.as_deref(), selection.pointer.as_ref());
    read.map(|(value, heads)| Found { value, heads }).map_err(ServiceError)
}

/// Reads the current version of a document as JSON text.
pub(super) fn current_text(
    inspector: &mut Inspector<'_>,
    cache: &ValueCache,
    access: Access,
    name: &DocumentName,
) -> Inspected<Rendered> {
    let (reader, space) = inspector.source();
    match (CurrentValues::new(reader, cache, space, access), reader.document(space, name)) {
        (Ok(values), Ok(record)) => values.get(name, &record, || render(inspector, name)),
        // The inspector explains what is missing.
        _ => render(inspector, name),
    }
}

/// Builds a document, and renders its current version.
fn render(inspector: &mut Inspector<'_>, name: &DocumentName) -> Inspected<Rendered> {
    let (value, heads) = inspector.read(name, None, None)?;
    Ok(Rendered { text: value.to_text().into(), heads })
}

/// The current heads of a document, without loading it.
pub(super) fn heads(
    reader: &Reader,
    space: SpaceId,
    name: &DocumentName,
) -> Result<Vec<ChangeHash>, ServiceError> {
    let known = reader.document(space, name)?;
    if known.deleted { Err(deleted(name)) } else { Ok(known.heads) }
}

/// A document as an automerge file, and the changes that could not be applied.
pub fn automerge_file(
    reader: &Reader,
    space: SpaceId,
    name: &DocumentName,
) -> Result<(AutomergeFile, Vec<RejectedChange>), ServiceError> {
    let (exported, poison) = reader.export_history(space, name)?;
    if exported.deleted {
        return Err(deleted(name));
    }
    let too_long = || {
        Problem::new(
            Code::LimitReached,
            format!("the history of {name:?} is too large for one automerge file"),
        )
        .with_hint("export its value as JSON; `starling backup` keeps its history")
    };
    Ok((AutomergeFile { bytes: exported.bytes.ok_or_else(too_long)?, heads: exported.heads }, poison))
}

fn deleted(name: &DocumentName) -> ServiceError {
    Problem::new(Code::UnknownDocument, format!("document {name:?} is deleted"))
        .with_hint("use `starling history`, or read an earlier version with --at")
        .into()
}
