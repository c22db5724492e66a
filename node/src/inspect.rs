//! History, blame, diffs, conflicts and quarantine for the API, from a running node or a stopped node's store.
//!
//! Results are paged, with limits on items, bytes and work. Each reported change is checked against its author's
//! signature by a `Witness`. The caller handles the transport and supplies the members' names.
//!
//! A long history is built from a snapshot and lacks the versions before it. If a read needs one of those, it fails
//! with `UnknownHeads` and `Reader::recent` retries from an older snapshot. Nothing precedes the start of a pruned or
//! erased history, so that error then names the oldest available version.

mod blame;
mod census;
mod conflicts;
mod differences;
mod evidence;
mod history;
mod moment;
mod overtaken;
mod people;
mod pruned;
mod revert;
mod undo;

use std::{collections::BTreeMap, time::Duration};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use starling_api::{Code, Heads, Problem};
use starling_crdt::base::id::{AuthorKey, ChangeHash, DocumentName, SpaceId};
use starling_crdt::document::{Document, Json, ReadError, RejectedChange};
use starling_crdt::store::StoreError;
use starling_crdt::store::tables::DocumentRecord;
use starling_crdt::view::{ReadFault, Reader};

pub(crate) use census::Census;

pub(crate) use moment::time_or_now;
pub(crate) use pruned::name_oldest;
pub(crate) use undo::Plan;

/// Default and maximum number of changes or values in a page.
const PAGE_ITEMS_MAX: usize = 1_000;
/// Bytes of values after which a page ends, however few items it has.
const PAGE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Maximum number of documents examined for one page of a space.
const PAGE_DOCUMENTS_MAX: usize = 1_000;
/// Time after which a page examines no further documents. Building one can take seconds, and clients time out after 30
/// s.
const PAGE_TIME_MAX: Duration = Duration::from_secs(5);

/// The result of an inspection.
pub type Inspected<T> = Result<T, Box<Problem>>;

/// Changes that could not be built into their documents, to be reported to the node.
pub type Unbuilt = Vec<(DocumentName, Vec<RejectedChange>)>;

/// Inspects the documents of one space.
pub struct Inspector<'a> {
    reader: &'a Reader,
    space: SpaceId,
    names: BTreeMap<AuthorKey, String>,
    unbuilt: Unbuilt,
    page_time_max: Duration,
}

impl<'a> Inspector<'a> {
    /// Creates an inspector for a space in the reader's store. `names` maps member keys to node names.
    pub fn new(reader: &'a Reader, space: SpaceId, names: BTreeMap<AuthorKey, String>) -> Self {
        Self { reader, space, names, unbuilt: Vec::new(), page_time_max: PAGE_TIME_MAX }
    }

    pub(crate) fn source(&self) -> (&'a Reader, SpaceId) {
        (self.reader, self.space)
    }

    /// Returns the changes that could not be built since the last call.
    pub fn take_unbuilt(&mut self) -> Unbuilt {
        std::mem::take(&mut self.unbuilt)
    }

    /// Resolves a version (heads, prefixes of heads, or a time) to heads of a document.
    ///
    /// # Errors
    /// A problem if the version is unknown or ambiguous.
    pub fn heads(&mut self, name: &DocumentName, text: &str) -> Inspected<Vec<ChangeHash>> {
        if let Some(heads) = self.stored_heads(name, text)? {
            return Ok(heads);
        }
        if let Some((_, heads)) = self.version(name, text)? {
            return Ok(heads);
        }
        self.with_document(name, |document, _| moment::heads(document, text))?
    }

    /// Reads the value at `pointer` as JSON, with the heads it was read at. `at` selects a version, which can also name
    /// revoked or forked changes; the default is the current one. A deleted document can be read only with `at`.
    ///
    /// # Errors
    /// A problem if the document, version or pointer is not found.
    pub fn read(
        &mut self,
        name: &DocumentName,
        at: Option<&str>,
        pointer: Option<&starling_crdt::document::Pointer>,
    ) -> Inspected<(Json, Vec<ChangeHash>)> {
        let found = self.read_unquarantined(name, at, pointer);
        if let (Err(problem), Some(text)) = (&found, at)
            && matches!(problem.code, Code::UnknownHeads | Code::UnknownDocument)
            && let Some(version) = self.quarantined_version(name, text)?
        {
            return Ok((version.read(pointer, None).map_err(|error| read_problem(&error))?, version.heads()));
        }
        found
    }

    fn read_unquarantined(
        &mut self,
        name: &DocumentName,
        at: Option<&str>,
        pointer: Option<&starling_crdt::document::Pointer>,
    ) -> Inspected<(Json, Vec<ChangeHash>)> {
        if let Some(text) = at
            && let Some((version, heads)) = self.version(name, text)?
        {
            return Ok((version.read(pointer, None).map_err(|error| read_problem(&error))?, heads));
        }
        self.with_document(name, |document, record| {
            let Some(text) = at else {
                if record.deleted {
                    return Err(deleted(name));
                }
                return Ok((
                    document.read(pointer, None).map_err(|error| read_problem(&error))?,
                    document.heads(),
                ));
            };
            let heads = moment::heads(document, text)?;
            let value = document.read(pointer, Some(&heads)).map_err(|error| read_problem(&error))?;
            Ok((value, heads))
        })?
    }

    /// Calls `with_document` on the built document, and records changes that could not be built. The outer error is a
    /// failure to load the document; the inner result is the callback's.
    pub(crate) fn with_document<T>(
        &mut self,
        name: &DocumentName,
        with_document: impl Fn(&Document, &DocumentRecord) -> Inspected<T>,
    ) -> Inspected<Inspected<T>> {
        let outcome = self.reader.recent(
            self.space,
            name,
            |view, record| with_document(view.document(), record),
            is_final,
        );
        let (outcome, poison) = outcome.map_err(|fault| load_problem(&fault))?;
        if !poison.is_empty() {
            self.unbuilt.push((name.clone(), poison));
        }
        Ok(self.name_oldest(name, outcome))
    }
}

/// Returns false if the read failed with `UnknownHeads`, so that a retry from an older snapshot may succeed.
fn is_final<T>(answer: &Inspected<T>) -> bool {
    !matches!(answer, Err(problem) if problem.code == Code::UnknownHeads)
}

fn problem(code: Code, detail: impl Into<String>) -> Box<Problem> {
    Box::new(Problem::new(code, detail))
}

fn deleted(name: &DocumentName) -> Box<Problem> {
    let problem = Problem::new(Code::UnknownDocument, format!("document {name:?} is deleted"));
    Box::new(
        problem
            .with_hint("its history is still available: use `starling history`, or read it at earlier heads"),
    )
}

/// Converts an error from reading a document to a problem.
pub(crate) fn read_problem(error: &ReadError) -> Box<Problem> {
    let code = match error {
        ReadError::UnknownHead(_) => Code::UnknownHeads,
        ReadError::NotFound(_) => Code::UnknownPointer,
        ReadError::Damaged | ReadError::Crash => Code::Internal,
    };
    problem(code, error.to_string())
}

/// Converts an error from loading a document to a problem.
pub(crate) fn load_problem(fault: &ReadFault) -> Box<Problem> {
    match fault {
        ReadFault::UnknownSpace(_) => problem(Code::UnknownSpace, fault.to_string()),
        ReadFault::UnknownDocument(_) => problem(Code::UnknownDocument, fault.to_string()),
        ReadFault::Store(error) => store_problem(error),
    }
}

/// Converts a store error to a problem.
pub(crate) fn store_problem(error: &StoreError) -> Box<Problem> {
    let hint = match error {
        StoreError::Corrupt(_) => "run `starling verify --repair`",
        StoreError::Full | StoreError::Io(_) => "see the node's log",
    };
    Box::new(Problem::new(Code::StoreFailed, error.to_string()).with_hint(hint))
}

/// Converts a document value to an API value via JSON text, since both encode special forms in the same way.
pub(crate) fn to_api_value(value: &Json) -> Inspected<serde_json::Value> {
    starling_api::internal::json::parse(&value.to_text())
        .map_err(|error| problem(Code::Internal, format!("a stored value has no JSON form: {error}")))
}

fn heads_of(hashes: &[ChangeHash]) -> Heads {
    // The core's hashes print as hex of the right length, so the conversion cannot fail.
    Heads::try_from(hashes.iter().map(ToString::to_string).collect::<Vec<_>>()).unwrap_or_default()
}

/// Encodes a pagination cursor. The result is URL-safe, whatever document name it contains.
fn encode_cursor(place: &str) -> String {
    URL_SAFE_NO_PAD.encode(place)
}

/// Decodes a pagination cursor. Returns `None` if it is malformed.
fn decode_cursor(text: &str) -> Option<String> {
    String::from_utf8(URL_SAFE_NO_PAD.decode(text).ok()?).ok()
}

/// Clamps the requested page size to the node's limit.
fn page_items(asked: Option<u32>) -> usize {
    let asked = asked.map_or(PAGE_ITEMS_MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
    asked.clamp(1, PAGE_ITEMS_MAX)
}

#[cfg(test)]
mod tests;
