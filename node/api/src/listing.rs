//! Request and response types for listings that can include values and expiring entries, and apply a filter.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    Position,
    document::{DocumentItem, ListQuery},
};

/// Query of `GET /v1/spaces/{space}/docs`. It extends [`ListQuery`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ListingQuery {
    /// Only names that start with this.
    pub prefix: Option<String>,
    /// Only names after this one: the `next` of the previous page.
    pub after: Option<String>,
    /// Maximum number of items, up to 1,000.
    pub limit: Option<u32>,
    /// Include deleted documents. They match no filter.
    #[serde(default)]
    pub deleted: bool,
    /// Include each item's value.
    #[serde(default)]
    pub values: bool,
    /// Include expiring entries.
    #[serde(default)]
    pub entries: bool,
    /// Only values that match this RFC 9535 filter expression, such as `@.port == 80`.
    #[serde(rename = "where")]
    pub filter: Option<String>,
    /// List the documents as they were at this time (RFC 3339). Only their heads and values are of that time.
    pub at: Option<String>,
}

impl From<ListQuery> for ListingQuery {
    fn from(ListQuery { prefix, after, limit, deleted }: ListQuery) -> Self {
        Self { prefix, after, limit, deleted, ..Self::default() }
    }
}

/// A document or an expiring entry. An entry has no heads and no changes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "DocumentItem"))]
#[non_exhaustive]
pub struct Item {
    /// Its name, version and author.
    #[serde(flatten)]
    pub document: DocumentItem,
    /// Its value, if requested.
    #[serde(
        skip_serializing_if = "Option::is_none",
        default,
        deserialize_with = "crate::internal::json::optional"
    )]
    pub value: Option<Value>,
    /// The TTL of an expiring entry, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub ttl_ms: Option<u64>,
    /// Milliseconds until an entry expires, unless it is put again.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub expires_in_ms: Option<u64>,
}

impl From<DocumentItem> for Item {
    fn from(document: DocumentItem) -> Self {
        Self { document, value: None, ttl_ms: None, expires_in_ms: None }
    }
}

/// One page of a listing.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "DocumentList"))]
#[non_exhaustive]
pub struct Listing {
    /// Sorted by name. A page can be empty without being the last.
    pub items: Vec<Item>,
    /// Cursor to pass as `after` for the next page; absent on the last.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub next: Option<String>,
    /// The position just before the page was read. A watch from the first page's position misses no change.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub position: Option<Position>,
}
