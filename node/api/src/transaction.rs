//! Transactions, which the writing node stores whole or not at all, and the validation rules of a space.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::document::{BatchLine, Confirmed};
use crate::{Heads, Position};

/// Most writes in a transaction.
pub const WRITES_MAX: usize = 1_024;
/// Largest body of a transaction.
pub const BYTES_MAX: usize = 8 * 1024 * 1024;

/// One write of a transaction. Its conditions are checked on the writing node only.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Line {
    /// The write. A put must have no base.
    #[serde(flatten)]
    pub write: BatchLine,
    /// Only if these are the document's heads.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub if_heads: Option<Heads>,
    /// Only if the document does not exist.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub if_absent: bool,
}

impl From<BatchLine> for Line {
    fn from(write: BatchLine) -> Self {
        Self { write, if_heads: None, if_absent: false }
    }
}

/// The answer of `POST /v1/spaces/{space}/transactions`: every write is durable on this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Committed {
    /// The ID under which the writes can be undone.
    pub unit: String,
    /// The position of the commit.
    pub position: Position,
    /// One result for each write, in order.
    pub results: Vec<LineResult>,
    /// The members that have every write, if confirmation was requested.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub confirmed: Option<Confirmed>,
}

impl Committed {
    /// An answer without a confirmation.
    #[must_use]
    pub fn new(unit: String, position: Position, results: Vec<LineResult>) -> Self {
        Self { unit, position, results, confirmed: None }
    }
}

/// The result of one write of a transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct LineResult {
    /// The document.
    pub doc: String,
    /// Its heads after the write.
    pub heads: Heads,
    /// False if the document already had this value.
    pub changed: bool,
}

/// The answer of `GET /v1/spaces/{space}/rules`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct RuleList {
    /// The filter for each prefix.
    #[serde(deserialize_with = "crate::internal::json::map")]
    pub rules: BTreeMap<String, Value>,
}
