//! Request and response types for quarantined changes (stored but not applied) and fork proofs.
//!
//! Everything reported has been checked against signatures. `claimed_time` is by the author's clock, and `since` is by
//! the responding node's clock.

use serde::{Deserialize, Serialize};

use crate::past::Writer;

/// Query of `GET /v1/spaces/{space}/quarantine`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct QuarantineQuery {
    /// Only this document.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub doc: Option<String>,
    /// Only documents after this one: the `next` of the previous page.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub after: Option<String>,
}

/// A quarantined change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QuarantineItem {
    /// The document.
    pub doc: String,
    /// The change and its author.
    #[serde(flatten)]
    pub writer: Writer,
    /// Its sequence number among its actor's changes to this document, from 1.
    pub seq: u64,
    /// The reason as a stable code: the name of a rule, or `rests-on-quarantined`.
    pub code: String,
    /// The reason in human-readable form.
    pub reason: String,
    /// Time at which this node detected it, RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub since: Option<String>,
    /// Its dependencies that are also quarantined, hex.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub rests_on: Vec<String>,
    /// Number of changes that are quarantined because they depend on it; absent if not counted.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub holds_back: Option<u64>,
    /// The recommended action.
    pub advice: String,
}

/// Response of `GET /v1/spaces/{space}/quarantine`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QuarantinePage {
    /// Sorted by document name. Within a document, the changes that are themselves at fault come first.
    pub items: Vec<QuarantineItem>,
    /// Number of quarantined changes of these documents that `items` omits.
    #[serde(skip_serializing_if = "is_zero", default)]
    pub more: u64,
    /// Cursor to pass as `after` for the next page; absent on the last.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub next: Option<String>,
}

/// Query of `GET /v1/spaces/{space}/forks`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ForksQuery {
    /// Only this document.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub doc: Option<String>,
    /// Only forks after this one: the `next` of the previous page.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub after: Option<String>,
}

/// One of two changes with the same sequence number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ForkSide {
    /// The change, hex.
    pub change: String,
    /// The time its author claims, RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub claimed_time: Option<String>,
    /// True if this change is the one in this node's history.
    pub held: bool,
}

/// A proven fork: an author signed two changes with the same sequence number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ForkItem {
    /// The document.
    pub doc: String,
    /// Public key of the author, hex.
    pub author: String,
    /// The author's node name.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub author_name: Option<String>,
    /// The actor, hex.
    pub actor: String,
    /// The sequence number that both changes have.
    pub seq: u64,
    /// The two changes.
    pub changes: Vec<ForkSide>,
    /// Time at which this node detected it, RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub since: Option<String>,
    /// The recommended action.
    pub advice: String,
    /// The proof, hex. `starling verify --proof` checks it on any machine.
    pub proof: String,
}

/// Response of `GET /v1/spaces/{space}/forks`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ForksPage {
    /// By document and actor.
    pub items: Vec<ForkItem>,
    /// Cursor to pass as `after` for the next page; absent on the last.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub next: Option<String>,
}

const fn is_zero(value: &u64) -> bool {
    *value == 0
}
