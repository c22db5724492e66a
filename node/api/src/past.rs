//! Request and response types for document history, blame, diffs and conflicts.
//!
//! History is in causal order, newest first: a change precedes its dependencies. Times come from the authors' clocks.
//! They are used to select changes, never to order them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{Heads, document::Conflict, retention::OldestVersion};

/// Query of `GET /v1/spaces/{space}/history/{*name}` and `GET /v1/spaces/{space}/history`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct HistoryQuery {
    /// Only changes by this member: its name, key or a unique key prefix.
    pub author: Option<String>,
    /// Only changes dated at or after this time (RFC 3339).
    pub since: Option<String>,
    /// Only documents whose name starts with this.
    pub prefix: Option<String>,
    /// Only the changes of this unit.
    pub unit: Option<String>,
    /// Only these changes: comma-separated hashes, or prefixes of at least four digits.
    pub changes: Option<String>,
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// Maximum number of items. The node caps it.
    pub limit: Option<u32>,
    /// In the history of a space: only this many of the newest changes to each document.
    pub per_document: Option<u32>,
}

/// A change and its author.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Writer {
    /// The change, hex.
    pub change: String,
    /// Key of the author, hex.
    pub author: String,
    /// The author's node name, if known.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub author_name: Option<String>,
    /// The author's actor, hex: one run of one process.
    pub actor: String,
    /// Time of the change by the author's clock, RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub claimed_time: Option<String>,
}

/// The delta whose signature covers a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SignedBy {
    /// Sequence number of its first change.
    pub first_seq: u64,
    /// Sequence number of its last change, over which the author signed.
    pub last_seq: u64,
    /// The signature, hex.
    pub signature: String,
}

/// One operation of a change. List indexes refer to the current document.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Deed {
    /// The operation.
    #[serde(flatten)]
    pub what: DeedKind,
    /// Its location. For an insertion, this is the list or text.
    pub pointer: String,
    /// True if the location no longer exists. `pointer` is then the nearest one that does.
    #[serde(skip_serializing_if = "is_false", default)]
    pub gone: bool,
}

/// The kind of an operation, with its arguments.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(tag = "op", rename_all = "kebab-case")]
pub enum DeedKind {
    /// Set a value.
    Set {
        /// The value, with special forms.
        #[serde(deserialize_with = "crate::internal::json::value")]
        value: Value,
    },
    /// Removed a value.
    Remove,
    /// Added to a counter.
    Increment {
        /// The amount.
        by: i64,
    },
    /// Inserted an element into a list.
    Insert {
        /// The element, with special forms.
        #[serde(deserialize_with = "crate::internal::json::value")]
        value: Value,
    },
    /// Inserted characters into a text.
    InsertText {
        /// The characters.
        text: String,
    },
    /// Removed characters of a text.
    RemoveText {
        /// Number of characters.
        characters: u64,
    },
}

/// One change of a document, with its annotation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ChangeItem {
    /// The document.
    pub doc: String,
    /// The change and its author.
    #[serde(flatten)]
    pub writer: Writer,
    /// Its sequence number among its actor's changes to this document, from 1.
    pub seq: u64,
    /// Its dependencies, hex.
    pub rests_on: Vec<String>,
    /// True if it deleted the document.
    #[serde(skip_serializing_if = "is_false", default)]
    pub deletes: bool,
    /// Size of the change in bytes.
    pub bytes: u64,
    /// Its operations, in order.
    pub did: Vec<Deed>,
    /// Number of operations of a large change that `did` omits.
    #[serde(skip_serializing_if = "is_zero", default)]
    pub more: u64,
    /// The delta that signs it. A signature that covers the change was checked for this response.
    pub delta: SignedBy,
    /// The author's message.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub message: Option<String>,
    /// The ID of the bulk write that it is part of.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub unit: Option<String>,
    /// The name of the API token that made it, on the author's node.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub token: Option<String>,
    /// True if it was written to beat concurrent ordinary writes.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub wins: bool,
    /// The changes that a deletion follows, if `rests_on` names only the unlisted change that holds its annotation.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub follows: Vec<String>,
}

/// Response of the history routes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HistoryPage {
    /// Newest first: each change precedes its dependencies. A space's history is grouped by document, starting with the
    /// one that changed most recently on this node.
    pub items: Vec<ChangeItem>,
    /// Cursor to pass as `after` for the next page; absent on the last.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub next: Option<String>,
    /// On the last page of one document's history: the oldest available version, if earlier changes were pruned or
    /// erased.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub pruned: Option<OldestVersion>,
}

/// Query of `GET /v1/spaces/{space}/blame/{*name}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct BlameQuery {
    /// Only values at and below this RFC 6901 pointer.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub pointer: Option<String>,
    /// At these heads, or at this time, instead of now.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub at: Option<String>,
    /// Number of values to skip: the `next` of the previous page. Also pass that page's `heads` as `at`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub skip: Option<u64>,
    /// Maximum number of items. The node caps it.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub limit: Option<u32>,
}

/// A value and its author.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WrittenValue {
    /// The value, with special forms.
    #[serde(deserialize_with = "crate::internal::json::value")]
    pub value: Value,
    /// The change that wrote it.
    #[serde(flatten)]
    pub writer: Writer,
}

/// A span of a text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TextPart {
    /// Its characters.
    pub text: String,
    /// The change that inserted them.
    #[serde(flatten)]
    pub writer: Writer,
}

/// One location in a document, with the authors of its values.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BlameItem {
    /// The location, as an RFC 6901 pointer.
    pub pointer: String,
    /// The value that a plain read shows.
    #[serde(flatten)]
    pub shown: WrittenValue,
    /// Concurrent values that the shown value hides.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub hidden: Vec<WrittenValue>,
    /// The spans of a text that several changes wrote.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub parts: Vec<TextPart>,
}

/// Response of `GET /v1/spaces/{space}/blame/{*name}`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BlamePage {
    /// The heads it was read at.
    pub heads: Heads,
    /// In document order.
    pub items: Vec<BlameItem>,
    /// Cursor to pass as `skip` for the next page; absent on the last.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub next: Option<u64>,
    /// The changes in `items` that were pruned, hex. A keeper attests their authors and times. The authors of all other
    /// changes are proven by their own signatures.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub attested: Vec<String>,
}

/// Query of `GET /v1/spaces/{space}/diff/{*name}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DiffQuery {
    /// The version to compare from: heads or a time.
    pub from: String,
    /// The version to compare to: heads or a time. Default: the current version.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub to: Option<String>,
}

/// The kind of a JSON Patch (RFC 6902) operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum PatchOp {
    /// Adds a value.
    Add,
    /// Removes a value.
    Remove,
    /// Replaces a value.
    Replace,
}

/// One JSON Patch operation, with the previous value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Difference {
    /// The kind of operation.
    pub op: PatchOp,
    /// The location, as an RFC 6901 pointer into the result of the preceding operations.
    pub path: String,
    /// The new value; absent for a removal.
    #[serde(skip_serializing_if = "Option::is_none", default, deserialize_with = "crate::document::present")]
    pub value: Option<Value>,
    /// The previous value, if there was one. RFC 6902 lets readers ignore this field.
    #[serde(skip_serializing_if = "Option::is_none", default, deserialize_with = "crate::document::present")]
    pub before: Option<Value>,
}

/// Response of `GET /v1/spaces/{space}/diff/{*name}`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Diff {
    /// The heads of the version compared from.
    pub from: Heads,
    /// The heads of the version compared to.
    pub to: Heads,
    /// A JSON Patch that turns `from` into `to`.
    pub patch: Vec<Difference>,
}

/// Query of `GET /v1/spaces/{space}/conflicts`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ConflictsQuery {
    /// Only documents whose name starts with this.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub prefix: Option<String>,
    /// Only documents after this one: the `next` of the previous page.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub after: Option<String>,
    /// End the page with the document that brings it to this many conflicts. The node caps it.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub limit: Option<u32>,
}

/// A conflict, and the document it is in.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DocumentConflict {
    /// The document.
    pub doc: String,
    /// The location and its values.
    #[serde(flatten)]
    pub conflict: Conflict,
}

/// Response of `GET /v1/spaces/{space}/conflicts`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConflictsPage {
    /// Sorted by document name, then in document order. A page can be empty without being the last.
    pub items: Vec<DocumentConflict>,
    /// Cursor to pass as `after` for the next page; absent on the last.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub next: Option<String>,
    /// The listed changes that were written with `wins`, hex.
    #[serde(skip_serializing_if = "BTreeSet::is_empty", default)]
    pub wins: BTreeSet<String>,
    /// The page's documents that break a validation rule, sorted by name. They are found in the background, so the list
    /// lags behind changes.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub broken_rules: Vec<BrokenRule>,
}

/// A document that breaks a validation rule, because of a merge or because it is older than the rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BrokenRule {
    /// The document.
    pub doc: String,
    /// The prefix of the first rule that it breaks.
    pub rule: String,
}

const fn is_false(value: &bool) -> bool {
    !*value
}

const fn is_zero(value: &u64) -> bool {
    *value == 0
}
