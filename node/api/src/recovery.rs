//! Request and response types for restoring hidden changes, and for dismissing the warnings about them.
//!
//! A change is *hidden* if a removal or a fork excludes it, or if it needs history that was pruned or erased.
//! These types can gain fields. Build one from `default()` and set what you need.

use serde::{Deserialize, Serialize};

use crate::Problem;
use crate::undo::DocumentDiff;

/// Body of `POST /v1/spaces/{space}/readmissions`. Without `author` and `prefix` it selects every hidden change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ReadmitAll {
    /// Only changes by this current or former member: a name, key or key prefix.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub author: Option<String>,
    /// Only documents whose names start with this.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub prefix: Option<String>,
    /// The `next` of the previous page.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub after: Option<String>,
    /// Only report the effect.
    #[serde(default)]
    pub dry_run: bool,
    /// Let overdue edits replace the values that they clash with.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub force: bool,
}

/// One author's hidden changes to one document.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Readmitted {
    /// The document.
    pub doc: String,
    /// The author's key.
    pub author: String,
    /// That member's name, or the first digits of its key.
    pub author_name: String,
    /// `removal`, `fork` or `overdue`.
    pub cause: String,
    /// Number of changes that were restored, or would be.
    pub restored: u64,
    /// Number of changes that stay hidden, or would.
    pub remaining: u64,
    /// True if they stay hidden because their author was removed, and the request does not name it.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub left_out: bool,
    /// The reason why the document could not be written.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub error: Option<Problem>,
}

/// Response of `POST /v1/spaces/{space}/readmissions`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ReadmitPage {
    /// Ordered by document.
    pub items: Vec<Readmitted>,
    /// For a dry run, the documents that would change.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub differences: Vec<DocumentDiff>,
    /// Cursor to pass as `after`; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub next: Option<String>,
}

/// Body of `POST /v1/spaces/{space}/dismissals`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Dismiss {
    /// The warning: `hidden-changes`, `late-changes`, `struck`, `prune-refused`, `prune-withdrawn`, `not-synced` or
    /// `members-away`.
    pub code: String,
    /// For `members-away`, the members to write off.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub members: Vec<String>,
    /// For `members-away`: also leaves the members out of the warnings about versions and clocks.
    #[serde(default)]
    pub force: bool,
    /// An admin's public key. The node changes nothing and returns `drafts` for that key to sign.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub issuer: Option<String>,
}

/// Response of `POST /v1/spaces/{space}/dismissals`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Dismissed {
    /// Number of incidents that the warning covered; 0 if it was not raised.
    pub incidents: u64,
    /// True if the dismissal applies to every node, and false if only to this one.
    pub every_node: bool,
    /// True for a write-off that ends the members' grace period. One below the space's level does not.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub ends_grace: bool,
    /// With `issuer`: the unsigned statements, in base64 and in order.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub drafts: Option<Vec<String>>,
}
