//! Request and response types for the undo, revert and diff of many documents.
//!
//! Each request handles one page of documents, in order of name.

use serde::{Deserialize, Serialize};

use crate::{
    Heads, Problem,
    past::{Difference, Writer},
};

/// Body of `POST /v1/spaces/{space}/undo`. It needs `unit`, `changes`, or both `author` and `since`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Undo {
    /// Proceed although this node has not synced since it joined or was restored.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub allow_stale: bool,
    /// Undo the changes of this unit.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub unit: Option<String>,
    /// Undo these changes of `doc`: hashes, or unique prefixes of at least four digits.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub changes: Vec<String>,
    /// Undo changes by this member: its name, key or a unique key prefix.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub author: Option<String>,
    /// Undo changes dated at or after this time (RFC 3339).
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub since: Option<String>,
    /// Only this document.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub doc: Option<String>,
    /// Only documents whose name starts with this.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub prefix: Option<String>,
    /// Write nothing, and return each document's `patch`.
    #[serde(default)]
    pub dry_run: bool,
    /// The `next` of the previous page.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub after: Option<String>,
}

/// Body of `POST /v1/spaces/{space}/revert`. It needs `doc` or `prefix`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Revert {
    /// The time to go back to. With `doc`, it can also be heads.
    pub to: String,
    /// Only this document.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub doc: Option<String>,
    /// Only documents whose name starts with this.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub prefix: Option<String>,
    /// Write nothing, and return each document's `patch`.
    #[serde(default)]
    pub dry_run: bool,
    /// The `next` of the previous page.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub after: Option<String>,
}

/// Query of `GET /v1/spaces/{space}/diff`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SpaceDiffQuery {
    /// The time to compare from, or `now`.
    pub from: String,
    /// The time to compare to. Default: `now`.
    pub to: Option<String>,
    /// Only documents whose name starts with this.
    pub prefix: Option<String>,
    /// The `next` of the previous page.
    pub after: Option<String>,
}

/// The effect on a document as a whole.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Effect {
    /// Its value changes.
    Changed,
    /// It is created, or restored after a deletion.
    Created,
    /// It is deleted.
    Deleted,
    /// Nothing changes.
    #[default]
    Unchanged,
    /// An earlier undo has reversed the selected changes.
    AlreadyUndone,
}

impl Effect {
    /// The name, as in JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Changed => "changed",
            Self::Created => "created",
            Self::Deleted => "deleted",
            Self::Unchanged => "unchanged",
            Self::AlreadyUndone => "already-undone",
        }
    }
}

/// The result for one document.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct DocumentDiff {
    /// The document.
    pub doc: String,
    /// The effect on the document.
    pub effect: Effect,
    /// The differences, for a diff or a dry run. An absent document counts as an empty object.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub patch: Vec<Difference>,
    /// Its heads after the write.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub heads: Option<Heads>,
    /// Pointers to the places that an undo left alone, because a later change had touched them or `kept` lists them.
    /// For a document that was already undone, a pointer may enclose several such places.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub skipped: Vec<String>,
    /// The undone values that stay, because a concurrent change wrote them too.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub kept: Vec<KeptValue>,
    /// Pointers to the conflicts that an undo ends. Their hidden values are no longer listed.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub ended_conflicts: Vec<String>,
    /// Up to ten changes that a revert takes back although another member made them, or they are concurrent with the
    /// restored version.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub also_undoes: Vec<Writer>,
    /// True if a revert keeps a change that is dated in the very second that it goes back to.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub keeps_same_second: bool,
    /// Why the document could not be read or written.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub error: Option<Problem>,
}

/// A value that stays until a concurrent change is undone too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct KeptValue {
    /// Its field, or the outermost list or text around it.
    pub pointer: String,
    /// The concurrent change.
    pub by: Writer,
    /// That change's unit.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub unit: Option<String>,
}

impl KeptValue {
    /// Creates one from its fields.
    #[must_use]
    pub fn new(pointer: String, by: Writer, unit: Option<String>) -> Self {
        Self { pointer, by, unit }
    }
}

/// Response of the undo, revert and diff routes of a space.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct DiffPage {
    /// The documents that differ, or have a selected change. A page can be empty without being the last.
    pub items: Vec<DocumentDiff>,
    /// Number of documents examined for this page.
    pub examined: u64,
    /// Cursor to pass as `after` for the next page; absent on the last.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub next: Option<String>,
}
