//! Request and response types for store maintenance: verification, repair, compaction and backup.

use serde::{Deserialize, Serialize};

/// Media type of a backup.
pub const BACKUP_MEDIA_TYPE: &str = "application/x-starling-backup";

/// One fault in a store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Finding {
    /// A stable code.
    pub code: String,
    /// ID of the space, hex, if known.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub space: Option<String>,
    /// The affected document, if any.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub doc: Option<String>,
    /// A description of the fault.
    pub what: String,
    /// True if `verify --repair` can repair it.
    pub mendable: bool,
}

/// Changes that were in history and can no longer be read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Loss {
    /// ID of the space, hex.
    pub space: String,
    /// The document.
    pub doc: String,
    /// The actor that made the changes, hex.
    pub actor: String,
    /// The author's key, hex, if the incarnation is still readable.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub author: Option<String>,
    /// True if this node wrote the changes. They can then be recovered only if another node has them.
    pub own: bool,
    /// The first sequence number lost.
    pub first: u64,
    /// The last sequence number lost.
    pub last: u64,
}

/// Body of `POST /v1/verify`. Without a body the node only verifies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Verify {
    /// Repair what can be repaired, then verify again.
    #[serde(default)]
    pub repair: bool,
}

/// Response of `POST /v1/verify`: the current state of the store, and any repairs made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Verification {
    /// The current findings.
    #[serde(flatten)]
    pub found: Verified,
    /// The findings before the repair; absent if no repair was requested.
    #[serde(flatten, skip_serializing_if = "Option::is_none", default)]
    pub repair: Option<Repaired>,
}

/// The result of a store repair.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Repaired {
    /// The findings before the repair. Those marked `mendable` were repaired.
    pub repaired: Verified,
    /// The file on the node's host with the rows that were moved out of the store; absent if there were none.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub aside: Option<String>,
}

/// The findings of a store verification.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Verified {
    /// True if no faults were found.
    pub sound: bool,
    /// Spaces checked.
    pub spaces: u64,
    /// Documents checked.
    pub documents: u64,
    /// Deltas whose signatures were checked.
    pub deltas: u64,
    /// Changes in history.
    pub changes: u64,
    /// Total number of faults.
    pub wrong: u64,
    /// The first 1,000 faults.
    #[serde(default)]
    pub findings: Vec<Finding>,
    /// Total number of runs of changes that were in history and are unreadable.
    pub lost: u64,
    /// The first 1,000 of those runs.
    #[serde(default)]
    pub losses: Vec<Loss>,
}

/// Response of `POST /v1/compact`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Compacted {
    /// Documents examined.
    pub documents: u64,
    /// Number of signed deltas before compaction.
    pub deltas_before: u64,
    /// Number of deltas after compaction.
    pub deltas_after: u64,
    /// Bytes of the deltas before.
    pub bytes_before: u64,
    /// Bytes of the deltas after.
    pub bytes_after: u64,
    /// Runs left uncompacted because they are partly damaged. `verify` lists them.
    pub refused: u64,
    /// Size of the store file afterwards, in bytes. Later writes reuse the freed space. The file shrinks only when
    /// `compact` runs on a stopped node.
    pub store_bytes: u64,
}
