//! Request and response types for retention and erasure: the policy, the progress of pruning, and the store's contents.
//!
//! These types can gain fields. Build one from `default()` and set what you need.

use serde::{Deserialize, Serialize};

use crate::{Heads, member::Holder};

/// A prefix whose documents a keeper deletes once they stop changing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ExpiryRule {
    /// The start of the documents' names.
    pub prefix: String,
    /// Seconds of the keeper's running time since it got the rule or last saw the document change.
    pub age_s: u64,
}

/// Body of `POST /v1/spaces/{space}/retention`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SetRetention {
    /// Seconds for which history is kept, at least 5. With 0, nothing more is pruned or expires, and keepers only erase.
    pub period_s: u64,
    /// Seconds for which pruning waits for an absent member. Default: the current value, or 90 days.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub grace_s: Option<u64>,
    /// The members that prune: names, keys or key prefixes. Default: the current keepers, or this node.
    #[serde(default)]
    pub keepers: Vec<String>,
    /// Replaces all expiry rules. Default: the current rules.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub expire: Option<Vec<ExpiryRule>>,
    /// Leave the policy as it is, and make the prune that a `prune-invalid` warning names count again.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub accept_prune: Option<String>,
    /// After the drafts that end a keeper's role are submitted: the `unasked` keepers of that answer, by key. The node
    /// waits for them, and accepts a prune that one of them made meanwhile.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub former_keepers: Vec<String>,
    /// Proceed although this node may be out of date.
    #[serde(default)]
    pub allow_stale: bool,
    // Only for 0.8.0: its clients always send this field.
    /// Has no effect.
    #[serde(default)]
    pub force: bool,
    /// Only report the effect.
    #[serde(default)]
    pub dry_run: bool,
    /// An admin's public key. The node changes nothing and returns `drafts` for that key to sign.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub issuer: Option<String>,
}

/// A retention policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Policy {
    /// Seconds for which history is kept.
    pub period_s: u64,
    /// Seconds for which pruning waits for an absent member.
    pub grace_s: u64,
    /// The members that were named as keepers. The first prunes, and the others stand by.
    pub keepers: Vec<Holder>,
    /// The expiry rules.
    pub expire: Vec<ExpiryRule>,
}

/// Response of `POST /v1/spaces/{space}/retention`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct RetentionChange {
    /// In a dry run, the number of documents that each expiry rule covers, by prefix.
    #[serde(skip_serializing_if = "std::collections::BTreeMap::is_empty", default)]
    pub covered: std::collections::BTreeMap<String, u64>,
    /// True if statements were committed on this node.
    pub applied: bool,
    /// The ID of the policy's statement; absent if that policy is already in force.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub statement: Option<String>,
    /// The keepers whose role this ends, and that are not known to have stopped pruning.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub unasked: Vec<Holder>,
    /// The ID of a prune that raced the end of its keeper's role, and is accepted.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub accepted_prune: Option<String>,
    /// The resulting policy; absent if nothing is pruned.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub policy: Option<Policy>,
    /// Without a policy: the members that are named to carry out erasures.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub keepers: Vec<Holder>,
    /// True for the space's first policy or erasure, which cannot be rolled back.
    pub opts_in: bool,
    // Only for 0.8.0: its clients require this field.
    /// Always empty.
    pub outdated: Vec<Holder>,
    /// With `issuer`: the unsigned statements, in base64 and in order.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub drafts: Option<Vec<String>>,
}

/// Body of `POST /v1/spaces/{space}/erasures`. It needs either `doc` or `prefix`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Erase {
    /// The document whose history is erased.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub doc: Option<String>,
    /// Erase the history of every document whose name starts with this. It must not be empty.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub prefix: Option<String>,
    /// Proceed although this node may be out of date.
    #[serde(default)]
    pub allow_stale: bool,
    /// Erase a document that is already pruned.
    #[serde(default)]
    pub force: bool,
    /// Only report the effect.
    #[serde(default)]
    pub dry_run: bool,
    /// An admin's public key. The node changes nothing and returns `drafts` for that key to sign.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub issuer: Option<String>,
}

/// Response of `POST /v1/spaces/{space}/erasures`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Erasure {
    /// True if the request was committed on this node. It is in `pending_erasures` until this node has erased.
    pub applied: bool,
    /// The ID of the statement.
    pub statement: String,
    /// Number of documents, including deleted ones.
    pub documents: u64,
    /// Number of their changes on this node.
    pub changes: u64,
    /// True for the space's first policy or erasure, which cannot be rolled back.
    pub opts_in: bool,
    // Only for 0.8.0: its clients require this field.
    /// Always empty.
    pub outdated: Vec<Holder>,
    /// With `issuer`: the unsigned statements, in base64 and in order.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub drafts: Option<Vec<String>>,
    /// With `issuer`: the names of the documents, against which the signer checks the drafts.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub names: Option<Vec<String>>,
    /// The writers that did not answer, although a document needs that. It must be erased again when they are back.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub unasked: Vec<Holder>,
}

/// A request for erasure whose history this node still has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct PendingErasure {
    /// The ID of its statement.
    pub statement: String,
    /// Its time by its issuer's clock, in RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub claimed_time: Option<String>,
    /// The keeper that carries it out; absent if every keeper has departed.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub keeper: Option<Holder>,
    /// True if the keeper has erased, and only this node's own work is left.
    pub answered: bool,
    /// The members that must still confirm.
    pub awaited: Vec<Holder>,
    /// Some of the documents that had concurrent edits, and must be erased again.
    pub unsettled: Vec<String>,
    /// The documents with edits that have become overdue on this node, and must be readmitted or discarded first.
    pub overdue: Vec<String>,
}

/// The members' progress with an erasure and the erasures before it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ErasureProgress {
    /// The ID of the erasure's statement.
    pub statement: String,
    /// The members whose store file no longer has the bytes.
    pub erased: Vec<Holder>,
    /// The members that have erased, and must restart to remove the bytes from their store file.
    pub needs_restart: Vec<Holder>,
    /// The members that have not reported it yet.
    pub pending: Vec<Holder>,
    /// The nodes that ran erasures before 0.9.0 which this node has not finished. Later erasures wait for those.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub awaited: Vec<Holder>,
}

/// A prune that this node has installed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Prune {
    /// A number that increases with each prune.
    pub height: u64,
    /// The key of the keeper that made it.
    pub keeper: String,
    /// That member's name, or the first digits of its key.
    pub keeper_name: String,
    /// Its time by the keeper's clock, in RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub claimed_time: Option<String>,
}

/// A member that the next prune waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Awaited {
    /// Its key.
    pub key: String,
    /// Its name, or the first digits of its key.
    pub name: String,
    /// Milliseconds left of its grace period. Only a keeper reports this.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub grace_left_ms: Option<u64>,
}

/// The bytes of a space's changes on this node, by kind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Usage {
    /// The ID of the space.
    pub space: String,
    /// An estimate for present values: one change of average size for each document.
    pub live: u64,
    /// The other changes of existing documents.
    pub history: u64,
    /// The changes of deleted documents.
    pub deleted: u64,
    /// The changes that a removal hides.
    pub quarantined: u64,
    /// Number of deleted documents.
    pub deleted_documents: u64,
    /// Seconds for which history is kept; absent if nothing is pruned.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub retention_s: Option<u64>,
}

/// Response of `GET /v1/spaces/{space}/retention`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Retention {
    /// True if the space has ever had a policy or an erasure.
    pub opted_in: bool,
    /// The policy; absent if nothing is pruned.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub policy: Option<Policy>,
    /// The keepers that can still prune, under their current keys.
    pub keepers: Vec<Holder>,
    /// The named keepers that have not joined. Pruning waits for them.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub unjoined_keepers: Vec<Holder>,
    /// The last prune on this node.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub last_prune: Option<Prune>,
    /// True while this node prunes or erases.
    pub busy: bool,
    /// On a keeper: milliseconds of running time until its next prune, unless a member holds that up.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub next_prune_ms: Option<u64>,
    /// The members that hold up the next prune.
    pub waiting_for: Vec<Awaited>,
    /// The members whose grace period has ended.
    pub absent: Vec<Holder>,
    /// The progress of the last erasure.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub erasure: Option<ErasureProgress>,
    /// The erasures that this node has not finished, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub pending_erasures: Vec<PendingErasure>,
    /// The contents of the store.
    pub usage: Usage,
}

/// The oldest available version of a document whose earlier changes were pruned or erased.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct OldestVersion {
    /// Its heads.
    pub heads: Heads,
    /// Its time by its authors' clocks, in RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub claimed_time: Option<String>,
}
