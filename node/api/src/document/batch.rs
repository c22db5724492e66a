//! Request and result lines of a batch: many writes in one request, as newline-delimited JSON.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::is_false;
use crate::{Heads, Problem};

/// Query of `POST /v1/spaces/{space}/batch`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct BatchQuery {
    /// Number of the first line, if the batch continues an earlier one with the same `Idempotency-Key`. Default: 1.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub first: Option<u64>,
}

/// One line of a batch's body.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(tag = "op", rename_all = "lowercase", deny_unknown_fields)]
pub enum BatchLine {
    /// Write a whole document.
    Put {
        /// The document.
        doc: String,
        /// Its new value.
        #[serde(deserialize_with = "crate::internal::json::value")]
        value: Value,
        /// The heads the value was derived from.
        #[serde(skip_serializing_if = "Option::is_none", default)]
        base: Option<Heads>,
    },
    /// Delete a document.
    Delete {
        /// The document.
        doc: String,
    },
    /// Replace one value.
    Set {
        /// The document.
        doc: String,
        /// Pointer to the value.
        pointer: String,
        /// The value.
        #[serde(deserialize_with = "crate::internal::json::value")]
        value: Value,
    },
    /// Add to a counter.
    Increment {
        /// The document.
        doc: String,
        /// Pointer to the counter.
        pointer: String,
        /// The amount.
        by: i64,
    },
    /// Remove one value.
    Remove {
        /// The document.
        doc: String,
        /// Pointer to the value.
        pointer: String,
    },
    /// Insert an element into a list.
    Insert {
        /// The document.
        doc: String,
        /// Pointer to the position to insert before.
        pointer: String,
        /// The element.
        #[serde(deserialize_with = "crate::internal::json::value")]
        value: Value,
    },
    /// Replace characters of a text.
    Splice {
        /// The document.
        doc: String,
        /// Pointer to the text.
        pointer: String,
        /// Position of the first character replaced.
        at: u64,
        /// Number of characters to remove.
        #[serde(default)]
        delete: u64,
        /// The replacement text.
        #[serde(default)]
        insert: String,
    },
    /// Apply a JSON Patch (RFC 6902).
    Patch {
        /// The document.
        doc: String,
        /// The patch.
        #[serde(deserialize_with = "crate::internal::json::value")]
        patch: Value,
    },
    /// Apply a JSON Merge Patch (RFC 7396).
    Merge {
        /// The document.
        doc: String,
        /// The patch.
        #[serde(deserialize_with = "crate::internal::json::value")]
        patch: Value,
    },
}

impl BatchLine {
    /// The target document.
    #[must_use]
    pub fn doc(&self) -> &str {
        match self {
            Self::Put { doc, .. }
            | Self::Delete { doc }
            | Self::Set { doc, .. }
            | Self::Increment { doc, .. }
            | Self::Remove { doc, .. }
            | Self::Insert { doc, .. }
            | Self::Splice { doc, .. }
            | Self::Patch { doc, .. }
            | Self::Merge { doc, .. } => doc,
        }
    }
}

/// One line of a batch's response. Results are in request order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "BatchResultWire", into = "BatchResultWire")]
pub struct BatchResult {
    /// The document; absent if the line could not be parsed.
    pub doc: Option<String>,
    /// The heads after the write, or the reason it was rejected.
    pub outcome: Result<Heads, Problem>,
    /// True if an earlier request with the same ID made the write.
    pub replayed: bool,
}

/// The wire format of a [`BatchResult`].
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct BatchResultWire {
    #[serde(skip_serializing_if = "Option::is_none", default)]
    doc: Option<String>,
    #[serde(skip_serializing_if = "is_false", default)]
    ok: bool,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    heads: Option<Heads>,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    error: Option<Problem>,
    /// True if an earlier request with the same ID made the write.
    #[serde(skip_serializing_if = "is_false", default)]
    replayed: bool,
}

impl From<BatchResult> for BatchResultWire {
    fn from(result: BatchResult) -> Self {
        let ok = result.outcome.is_ok();
        let (heads, error) = match result.outcome {
            Ok(heads) => (Some(heads), None),
            Err(problem) => (None, Some(problem)),
        };
        Self { doc: result.doc, ok, heads, error, replayed: result.replayed }
    }
}

impl TryFrom<BatchResultWire> for BatchResult {
    type Error = &'static str;

    fn try_from(wire: BatchResultWire) -> Result<Self, Self::Error> {
        let outcome = match (wire.ok, wire.heads, wire.error) {
            (true, Some(heads), None) => Ok(heads),
            (false, None, Some(problem)) => Err(problem),
            _ => return Err("a batch result is either ok with heads or an error"),
        };
        Ok(Self { doc: wire.doc, outcome, replayed: wire.replayed })
    }
}
