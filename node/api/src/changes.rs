//! Types for annotated writes, and for history queries that filter by prefix, unit and hash.
//!
//! An *annotation* is the message and unit of a write. A *unit* is an ID under which several writes can be undone
//! together. These types extend those of [`crate::past`].

use serde::{Deserialize, Serialize};

use crate::past::{ChangeItem, HistoryPage, HistoryQuery};
use crate::retention::OldestVersion;

/// Query parameters that annotate a write. `history` shows them with the change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AnnotationQuery {
    /// A message of one line, up to 400 bytes.
    pub message: Option<String>,
    /// An ID under which several writes can be undone together: `u` and 12 to 32 random lower-case hex digits.
    pub unit: Option<String>,
}

/// Query of `GET /v1/spaces/{space}/history/{*name}` and `GET /v1/spaces/{space}/history`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ChangesQuery {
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

impl From<HistoryQuery> for ChangesQuery {
    fn from(HistoryQuery { author, since, after, limit }: HistoryQuery) -> Self {
        Self { author, since, after, limit, ..Self::default() }
    }
}

/// One change of a document, with its annotation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "ChangeItem"))]
#[non_exhaustive]
pub struct AnnotatedChange {
    /// The change.
    #[serde(flatten)]
    pub item: ChangeItem,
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

impl From<ChangeItem> for AnnotatedChange {
    fn from(item: ChangeItem) -> Self {
        Self { item, message: None, unit: None, token: None, wins: false, follows: Vec::new() }
    }
}

/// Response of the history routes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "HistoryPage"))]
#[non_exhaustive]
pub struct ChangesPage {
    /// Newest first: each change precedes its dependencies. A space's history is grouped by document, starting with the
    /// one that changed most recently on this node.
    pub items: Vec<AnnotatedChange>,
    /// Cursor to pass as `after` for the next page; absent on the last.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub next: Option<String>,
    /// On the last page of one document's history: the oldest available version, if earlier changes were pruned or
    /// erased.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub pruned: Option<OldestVersion>,
}

impl From<ChangesPage> for HistoryPage {
    fn from(page: ChangesPage) -> Self {
        Self { items: page.items.into_iter().map(|change| change.item).collect(), next: page.next }
    }
}
