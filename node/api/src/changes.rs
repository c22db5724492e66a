//! Types for annotated writes.
//!
//! An *annotation* is the message and unit of a write. A *unit* is an ID under which several writes can be undone
//! together.

use serde::Deserialize;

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
