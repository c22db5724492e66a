//! Documents through time, as the API tells them: of a running node, and of a store that lies still.
//!
//! Promises: every answer comes in pages of bounded length, weight and work; of each change that is told,
//! a signature of its author is checked for the answer. Leaves out where requests come from, and what
//! members call themselves, which the caller says.

mod blame;
mod census;
mod conflicts;
mod differences;
mod evidence;
mod history;
mod moment;
mod people;

use std::{collections::BTreeMap, time::Duration};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use starling_api::{Code, Heads, Problem};
use starling_crdt::{
    document::{Document, Json, Poison, ReadError},
    id::{AuthorKey, ChangeHash, DocumentName, SpaceId},
    store::{StoreError, tables::DocumentRecord},
    view::{ReadFault, Reader},
};

pub(crate) use census::Census;

/// Changes or values in one page, unless fewer are asked for.
const PAGE_ITEMS_MAX: usize = 1_000;
/// Bytes of values after which a page ends, however few items it has.
const PAGE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Documents that one page of a space looks into.
const PAGE_DOCUMENTS_MAX: usize = 1_000;
/// How long a page looks into further documents, each of which may take seconds to build: clients wait half a minute for
/// an answer.
const PAGE_TIME_MAX: Duration = Duration::from_secs(5);

/// What an inspection gives, or why it gives nothing.
pub type Inspected<T> = Result<T, Box<Problem>>;

/// Changes that could not be built into their documents, to be reported to the node.
pub type Unbuilt = Vec<(DocumentName, Vec<Poison>)>;

/// Looks into the documents of one space.
pub struct Inspector<'a> {
    reader: &'a Reader,
    space: SpaceId,
    names: BTreeMap<AuthorKey, String>,
    unbuilt: Unbuilt,
    page_time_max: Duration,
}

impl<'a> Inspector<'a> {
    /// Of a space that the reader's store holds; `names` are what its members call themselves.
    pub fn new(reader: &'a Reader, space: SpaceId, names: BTreeMap<AuthorKey, String>) -> Self {
        Self { reader, space, names, unbuilt: Vec::new(), page_time_max: PAGE_TIME_MAX }
    }

    /// The changes that could not be built since this was asked last.
    pub fn take_unbuilt(&mut self) -> Unbuilt {
        std::mem::take(&mut self.unbuilt)
    }

    /// The present heads that a text stands for in a document: heads, beginnings of them, or a time.
    ///
    /// # Errors
    /// A problem, when it stands for none or for several.
    pub fn heads(&mut self, name: &DocumentName, text: &str) -> Inspected<Vec<ChangeHash>> {
        if let Some((_, heads)) = self.version(name, text)? {
            return Ok(heads);
        }
        self.look(name, |document, _| moment::heads(document, text))?
    }

    /// The value at a pointer as JSON, and the heads it was read at: those a text stands for, or the
    /// present ones. A deleted document has none without a text. The text can also name revoked or forked changes.
    ///
    /// # Errors
    /// A problem, when there is nothing to read.
    pub fn read(
        &mut self,
        name: &DocumentName,
        at: Option<&str>,
        pointer: Option<&starling_crdt::document::Pointer>,
    ) -> Inspected<(Json, Vec<ChangeHash>)> {
        let found = self.read_shown(name, at, pointer);
        if let (Err(problem), Some(text)) = (&found, at)
            && matches!(problem.code, Code::UnknownHeads | Code::UnknownDocument)
            && let Some(version) = self.quarantined_version(name, text)?
        {
            return Ok((version.read(pointer, None).map_err(|error| unreadable(&error))?, version.heads()));
        }
        found
    }

    fn read_shown(
        &mut self,
        name: &DocumentName,
        at: Option<&str>,
        pointer: Option<&starling_crdt::document::Pointer>,
    ) -> Inspected<(Json, Vec<ChangeHash>)> {
        if let Some(text) = at
            && let Some((version, heads)) = self.version(name, text)?
        {
            return Ok((version.read(pointer, None).map_err(|error| unreadable(&error))?, heads));
        }
        self.look(name, |document, known| {
            let Some(text) = at else {
                if known.deleted {
                    return Err(deleted(name));
                }
                return Ok((
                    document.read(pointer, None).map_err(|error| unreadable(&error))?,
                    document.heads(),
                ));
            };
            let heads = moment::heads(document, text)?;
            let value = document.read(pointer, Some(&heads)).map_err(|error| unreadable(&error))?;
            Ok((value, heads))
        })?
    }

    /// Looks at a built document; what could not be built is kept for the node.
    fn look<T>(
        &mut self,
        name: &DocumentName,
        look: impl Fn(&Document, &DocumentRecord) -> Inspected<T>,
    ) -> Inspected<Inspected<T>> {
        let seen = self.reader.recent(self.space, name, |view, known| look(view.document(), known), suffices);
        let (seen, poison) = seen.map_err(|fault| unread(&fault))?;
        if !poison.is_empty() {
            self.unbuilt.push((name.clone(), poison));
        }
        Ok(seen)
    }
}

/// Whether an answer stands although the document may have been built from a snapshot, which lacks older versions.
fn suffices<T>(answer: &Inspected<T>) -> bool {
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

/// Why a document cannot be read, as a problem.
pub(crate) fn unreadable(error: &ReadError) -> Box<Problem> {
    let code = match error {
        ReadError::UnknownHead(_) => Code::UnknownHeads,
        ReadError::NotFound(_) => Code::UnknownPointer,
        ReadError::Damaged | ReadError::Crash => Code::Internal,
    };
    problem(code, error.to_string())
}

/// Why there is no document to read, as a problem.
pub(crate) fn unread(fault: &ReadFault) -> Box<Problem> {
    match fault {
        ReadFault::UnknownSpace(_) => problem(Code::UnknownSpace, fault.to_string()),
        ReadFault::UnknownDocument(_) => problem(Code::UnknownDocument, fault.to_string()),
        ReadFault::Store(error) => broken(error),
    }
}

/// Why the store cannot be read, as a problem.
pub(crate) fn broken(error: &StoreError) -> Box<Problem> {
    let hint = match error {
        StoreError::Corrupt(_) => "run `starling verify --repair`",
        StoreError::Full | StoreError::Io(_) => "see the node's log",
    };
    Box::new(Problem::new(Code::StoreFailed, error.to_string()).with_hint(hint))
}

/// The API's value of a document's value. Both spell special forms alike, so the text is the way.
pub(crate) fn plain(value: &Json) -> Inspected<serde_json::Value> {
    serde_json::from_str(&value.to_text())
        .map_err(|error| problem(Code::Internal, format!("a stored value has no JSON form: {error}")))
}

fn heads_of(hashes: &[ChangeHash]) -> Heads {
    // Hashes of the core are hex of the right length, which is all that is asked of them.
    Heads::try_from(hashes.iter().map(ToString::to_string).collect::<Vec<_>>()).unwrap_or_default()
}

/// A place in a walk, as a page gives it for the next one: it can stand in a query as it is, whatever a document's
/// name in it holds.
fn cursor_text(place: &str) -> String {
    URL_SAFE_NO_PAD.encode(place)
}

/// The place that a cursor says; nothing for a text that no page gave.
fn cursor_place(text: &str) -> Option<String> {
    String::from_utf8(URL_SAFE_NO_PAD.decode(text).ok()?).ok()
}

/// How many items a page has: what was asked for, within the node's bound.
fn page_items(asked: Option<u32>) -> usize {
    let asked = asked.map_or(PAGE_ITEMS_MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
    asked.clamp(1, PAGE_ITEMS_MAX)
}

#[cfg(test)]
mod tests;
