//! Request and response types for documents: listings, reads, writes, watches, conflicts and batches.

mod batch;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    Heads, Position, Problem,
    member::{Holder, Nodes},
};

#[cfg(feature = "schema")]
pub(crate) use batch::BatchResultWire;
pub use batch::{BatchLine, BatchQuery, BatchResult};

/// Response header that carries a document's heads, comma separated.
pub const HEADS_HEADER: &str = "starling-heads";

/// Response header that carries the store position at which the response was read.
pub const POSITION_HEADER: &str = "starling-position";

/// Request header that makes a write safe to send again.
pub const IDEMPOTENCY_HEADER: &str = "idempotency-key";

/// Response header that marks the repeated answer to an earlier write with the same [`IDEMPOTENCY_HEADER`].
pub const REPLAYED_HEADER: &str = "starling-replayed";

/// Media type of batches and other streams of records.
pub const NDJSON_MEDIA_TYPE: &str = "application/x-ndjson";

/// Media type of a JSON Merge Patch (RFC 7396).
pub const MERGE_PATCH_MEDIA_TYPE: &str = "application/merge-patch+json";

/// Media type of a JSON Patch (RFC 6902).
pub const JSON_PATCH_MEDIA_TYPE: &str = "application/json-patch+json";

/// Media type of a document as an Automerge file.
pub const AUTOMERGE_MEDIA_TYPE: &str = "application/octet-stream";

/// Query of `GET /v1/spaces/{space}/docs`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ListQuery {
    /// Only names that start with this.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub prefix: Option<String>,
    /// Only names after this one: the `next` of the previous page.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub after: Option<String>,
    /// Maximum number of items. The node caps it.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub limit: Option<u32>,
    /// Include deleted documents.
    #[serde(skip_serializing_if = "is_false", default)]
    pub deleted: bool,
}

/// One document in a listing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DocumentItem {
    /// Its name.
    pub name: String,
    /// Heads of its view.
    pub heads: Heads,
    /// Number of changes in its history on this node.
    pub changes: u64,
    /// True if it is deleted.
    #[serde(skip_serializing_if = "is_false", default)]
    pub deleted: bool,
    /// Time of the last change that this node stored, by the author's clock, RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub modified: Option<String>,
    /// Key of that change's author, hex.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub author: Option<String>,
}

/// Response of `GET /v1/spaces/{space}/docs`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DocumentList {
    /// In order of name.
    pub items: Vec<DocumentItem>,
    /// Cursor to pass as `after` for the next page; absent on the last.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub next: Option<String>,
}

/// Query of `GET /v1/spaces/{space}/docs/{*name}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ReadQuery {
    /// Read at these heads (comma separated, each complete or a unique prefix of at least four digits), or at this time
    /// (RFC 3339, by the authors' clocks), instead of the current view.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub at: Option<String>,
    /// Only the value at this RFC 6901 pointer.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub pointer: Option<String>,
    /// The response format; JSON by default. The Automerge format supports only the whole current document.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub format: Option<ReadFormat>,
}

/// The format in which a document is read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum ReadFormat {
    /// Its value as JSON.
    #[default]
    Json,
    /// The document with its history, as a standard Automerge file.
    Automerge,
}

/// Query of `PUT`, `PATCH` and `DELETE` on a document and of `POST …/ops/{*name}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct WriteQuery {
    /// The heads (comma separated) the body was derived from; absent means the current view. Only for `PUT`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub base: Option<String>,
    /// Write only if these (comma separated) are the heads of this node's view.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub if_heads: Option<String>,
    /// Respond only when this many other nodes have the write. It also takes `all` and `reachable`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub confirm: Option<String>,
    /// Timeout for the confirmation: `5s` by default, at most `10m`. Only with `confirm`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub timeout: Option<String>,
}

/// A document as read.
#[derive(Clone, Debug, PartialEq)]
pub struct Document {
    /// Its value, or the value at the requested pointer.
    pub value: Value,
    /// The heads it was read at; empty if they do not fit in a header. The entity tag still detects changes in that
    /// case.
    pub heads: Heads,
    /// The entity tag, with its quotes, for If-Match and If-None-Match.
    pub etag: Option<String>,
}

/// The result of a durable write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Written {
    /// Heads of the document after the write. After a put with a base they may include concurrent changes, so they
    /// are not the base for the next put.
    pub heads: Heads,
    /// The store position after the write.
    pub position: Position,
    /// True if the write changed anything. A put of the current value writes nothing.
    pub changed: bool,
    /// True if the write created the document, or the increment created the counter.
    #[serde(skip_serializing_if = "is_false", default)]
    pub created: bool,
    /// After an increment: the counter's new value on this node. Increments that have not arrived yet are missing from it.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub value: Option<i64>,
    /// The confirmation, if requested. The status is then 202 unless `satisfied` is true.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub confirmed: Option<Confirmed>,
}

impl Written {
    /// Returns true if this was a put from a stale base that conflicts with a change made since.
    #[must_use]
    pub fn opened_conflict(&self) -> bool {
        // Any other change depends on all heads.
        self.changed && self.heads.hashes().len() > 1
    }
}

/// The JSON response to a write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Written"))]
#[non_exhaustive]
pub struct WriteResponse {
    /// The result.
    #[serde(flatten)]
    pub written: Written,
    /// True if the write was a put with a base, and conflicts with a change made since.
    #[serde(skip_serializing_if = "is_false", default)]
    pub conflict: bool,
    /// After a put with a base: the base for the same editor's next put, a version whose value is the body. If it is
    /// absent, read the document again first.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub base: Option<Heads>,
}

impl From<Written> for WriteResponse {
    fn from(written: Written) -> Self {
        Self { conflict: written.opened_conflict(), written, base: None }
    }
}

/// Confirmation of a write by other nodes. The write is durable on the local node in any case.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Confirmed {
    /// Requested number of other nodes.
    pub asked: Nodes,
    /// Number of other nodes that confirmed.
    pub count: u64,
    /// True if enough nodes confirmed.
    pub satisfied: bool,
    /// The members that confirmed.
    pub holders: Vec<Holder>,
    /// The members that did not confirm in time.
    pub missing: Vec<Holder>,
    /// The members that were not waited for because they were away or had left.
    pub not_waited_for: Vec<Holder>,
    /// The error that prevented the node from requesting confirmation, if any.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub problem: Option<Problem>,
}

/// Body of `POST /v1/spaces/{space}/ops/{*name}`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(tag = "op", rename_all = "lowercase", deny_unknown_fields)]
pub enum Operation {
    /// Add to a counter; an absent one is created.
    Increment {
        /// Pointer to the counter.
        pointer: String,
        /// The amount; may be negative.
        by: i64,
    },
    /// Replace one value.
    Set {
        /// Pointer to the value.
        pointer: String,
        /// The value, with special forms.
        #[serde(deserialize_with = "crate::internal::json::value")]
        value: Value,
    },
    /// Resolve a conflict by replacing all its values with one.
    Resolve {
        /// Pointer to the conflict.
        pointer: String,
        /// The value to keep; by default the one a plain read shows.
        #[serde(skip_serializing_if = "Option::is_none", default, deserialize_with = "present")]
        value: Option<Value>,
    },
    /// Restore an earlier version of the document.
    Revert {
        /// The heads, or the time, to go back to.
        to: String,
    },
    /// Remove one value: a member, or an element of a list.
    Remove {
        /// Pointer to the value.
        pointer: String,
    },
    /// Insert an element into a list.
    Insert {
        /// Pointer to the position to insert before; `-` as the last segment appends.
        pointer: String,
        /// The element.
        #[serde(deserialize_with = "crate::internal::json::value")]
        value: Value,
    },
    /// Replace characters of a text.
    Splice {
        /// Pointer to the text.
        pointer: String,
        /// Position of the first character replaced, in Unicode code points.
        at: u64,
        /// Number of characters to remove.
        #[serde(default)]
        delete: u64,
        /// The replacement text.
        #[serde(default)]
        insert: String,
    },
}

/// One of several values that were written concurrently to one location.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConflictValue {
    /// The value; absent if the field was removed or, at the empty pointer, the document was deleted.
    #[serde(skip_serializing_if = "Option::is_none", default, deserialize_with = "present")]
    pub value: Option<Value>,
    /// The actor that wrote it, hex.
    pub actor: String,
    /// Key of the author, hex.
    pub author: String,
    /// The author's node name, if known.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub author_name: Option<String>,
    /// The change that wrote it, hex, if known.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub change: Option<String>,
    /// True if a plain read shows this value.
    #[serde(skip_serializing_if = "is_false", default)]
    pub shown: bool,
}

/// A location with more than one value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Conflict {
    /// The location, as an RFC 6901 pointer.
    pub pointer: String,
    /// The values, starting with the one that a plain read shows.
    pub values: Vec<ConflictValue>,
    /// Number of values omitted because of the size limit. For a document's last reported conflict, it includes the
    /// values of all its omitted conflicts.
    #[serde(skip_serializing_if = "is_zero", default)]
    pub more: u64,
}

/// Response of `GET /v1/spaces/{space}/conflicts/{*name}`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConflictList {
    /// The heads at which the conflicts were read. A read at these heads shows the same state.
    #[serde(default)]
    pub heads: Heads,
    /// In document order.
    pub items: Vec<Conflict>,
    /// The listed changes that were written with `wins`, hex.
    #[serde(skip_serializing_if = "BTreeSet::is_empty", default)]
    pub wins: BTreeSet<String>,
}

/// Query of `GET /v1/spaces/{space}/watch`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct WatchQuery {
    /// Only documents whose name starts with this.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub prefix: Option<String>,
    /// Start after this position instead of now. `Last-Event-ID` overrides it.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub since: Option<String>,
}

/// One event of a watch: a document's view changed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WatchEvent {
    /// ID of the space, hex.
    pub space: String,
    /// The document.
    pub name: String,
    /// Its current heads.
    pub heads: Heads,
    /// Key of the author, hex, if the change had a single author.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub author: Option<String>,
    /// The store position after the change; also the event's `id`.
    pub position: Position,
    /// True if the document is deleted.
    #[serde(skip_serializing_if = "is_false", default)]
    pub deleted: bool,
}

/// Deserialises a present field as `Some`, even if it is `null`.
pub(crate) fn present<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<Value>, D::Error> {
    crate::internal::json::value(deserializer).map(Some)
}

const fn is_false(value: &bool) -> bool {
    !*value
}

const fn is_zero(value: &u64) -> bool {
    *value == 0
}
