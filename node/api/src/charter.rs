//! Request and response types for a space's membership log (its *charter*): revocations, grants and invites.
//!
//! These types can gain fields. Build one from `default()` and set what you need.
//!
//! An admin is *senior* to another if fewer grants separate it from a founder, and a junior admin cannot revoke it.

use serde::{Deserialize, Serialize};

use crate::{member::Holder, space::Role};

/// Body of `POST /v1/spaces/{space}/revocations`. It needs `members`, `away_for_s` or `invites`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Revoke {
    /// Members to revoke: names, keys or key prefixes.
    #[serde(default)]
    pub members: Vec<String>,
    /// Also revoke the members that have been away or gone for this many seconds.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub away_for_s: Option<u64>,
    /// Invites to close: IDs or ID prefixes.
    #[serde(default)]
    pub invites: Vec<String>,
    /// Revoke only rights that lie within this prefix.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub prefix: Option<String>,
    /// Leave open the reusable invites that the members joined with.
    #[serde(default)]
    pub keep_invites: bool,
    /// Record that the members are being revoked from all of the admin's spaces. A node that lacks the revocation in one of
    /// them then refuses to sync with them there.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub all_spaces: bool,
    /// Instead of a revocation, pass the rights of `issuer`, the key of a node that is gone, to this public key.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub successor: Option<String>,
    /// Do not accept this statement, later ones by the revoked members, or later joins by the closed invites.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub reject_from: Option<String>,
    /// Proceed although this node cannot sync with a member that remains.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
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

/// Body of `POST /v1/spaces/{space}/grants`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Grant {
    /// A name or key prefix of a current or former member, or any full key.
    pub member: String,
    /// The role; writer if absent. Without a role and a prefix, a removed key gets no more than it had.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub role: Option<Role>,
    /// Limit the role to documents under this prefix. It ends in `/`, or in `*` for plain text.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub prefix: Option<String>,
    /// A name for a new member.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub name: Option<String>,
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

/// The effect of a revocation, a close or a grant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct CharterChange {
    /// The members that `away_for_s` selects, but that are senior to the signing key and stay.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub senior: Vec<Holder>,
    /// True if statements were committed on this node.
    pub applied: bool,
    /// The IDs of the statements. Empty if there is nothing to do.
    pub statements: Vec<String>,
    /// The members that the request names.
    pub members: Vec<Holder>,
    /// The keys that lose a right.
    pub revoked: Vec<Holder>,
    /// The keys that gain a right or get one back.
    pub granted: Vec<Holder>,
    /// For a grant, the right in words, such as `writer under sites/`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub right: Option<String>,
    /// The invites that stop working.
    pub closed_invites: Vec<String>,
    /// Reusable invites that still work. A revoked host may hold their secrets.
    pub open_invites: Vec<String>,
    /// Those of them by which a revoked host has joined, as with `keep_invites`. Absent if none is open.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub kept_invites: Option<Vec<String>>,
    /// The revoked members' usable invites that stay open, because only a more senior admin can close them.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub unclosed_invites: Vec<String>,
    /// The short-lived hosts of the closed secrets that are gone. They are also in `revoked`, unless the space's level is
    /// too low for that.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub gone: Vec<Holder>,
    /// True if no other permanent member confirmed the removal in time. It stays, and spreads once one is reached.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub unconfirmed: bool,
    /// Remaining members that a revoked one granted, invited or approved.
    pub admitted: Vec<Holder>,
    /// Number of changes by the revoked keys that are kept.
    pub accepted_changes: u64,
    /// Number of documents that contain those changes.
    pub accepted_documents: u64,
    // Only for 0.8.0: its clients require this field.
    /// Always empty.
    pub outdated: Vec<Holder>,
    // Only for 0.8.0: its published schema has this field.
    /// Always absent.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub outdated_absent: Vec<Holder>,
    /// Revoked admins that are as senior as the signer, and can still revoke it in turn.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub equals: Vec<Holder>,
    /// With `reject_from`: members that stay, although they may have joined after that statement.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub unordered: Vec<Holder>,
    /// The revoked members that are keepers.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub keepers: Vec<Holder>,
    /// True if they are the last keepers, so that pruning stops.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub stops_pruning: bool,
    /// With `issuer`: the unsigned statements, in base64 and in order.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub drafts: Option<Vec<String>>,
}

/// Body of `POST /v1/spaces/{space}/statements`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Statements {
    /// Signed statements, in base64, each after those it cites.
    pub statements: Vec<String>,
}

/// Response of `POST /v1/spaces/{space}/statements`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Submitted {
    /// The IDs of the statements, which are committed on this node.
    pub statements: Vec<String>,
    /// True if they revoke a member or close an invite, and no other permanent member confirmed that in time.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub unconfirmed: bool,
}

/// Query of `GET /v1/spaces/{space}/charter`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct CharterQuery {
    /// The `next` of the previous page.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub after: Option<String>,
}

/// One entry of the membership log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct CharterEntry {
    /// The statement's ID; the space's ID for the first entry.
    pub statement: String,
    /// One of create, grant, invite, join, close, revoke, rotate, retention, erase, accept and level. Later releases
    /// may add more.
    pub kind: String,
    /// The key that signed it.
    pub issuer: String,
    /// That member's name, or the first digits of its key.
    pub issuer_name: String,
    /// Time of issue by the issuer's clock, in RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub claimed_time: Option<String>,
    /// Time at which it reached this node, in RFC 3339. Absent if it came with the node's first sync.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub first_seen: Option<String>,
    /// The key that it admits or removes.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub member: Option<Holder>,
    /// A human-readable summary.
    pub summary: String,
    /// True if it is in effect; false if a concurrent removal voided it.
    pub stands: bool,
}

/// Response of `GET /v1/spaces/{space}/charter`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct CharterPage {
    /// In causal order, oldest first.
    pub items: Vec<CharterEntry>,
    /// Cursor to pass as `after`; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub next: Option<String>,
}

/// One invite, without its secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct InviteItem {
    /// Its ID.
    pub invite: String,
    /// One of open, closed, expired and used-up.
    pub state: String,
    /// The role it gives.
    pub role: String,
    /// The prefix that the role is limited to.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub prefix: Option<String>,
    /// The key that issued it.
    pub issuer: String,
    /// That member's name, or the first digits of its key.
    pub issuer_name: String,
    /// Creation time by the issuer's clock, in RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub created: Option<String>,
    /// Expiry time; absent if it never expires.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub expires: Option<String>,
    /// Maximum number of joins; absent if unlimited.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub uses: Option<u32>,
    /// The members that joined with it. After a partition they can exceed `uses`.
    pub joined: Vec<Holder>,
}

/// Response of `GET /v1/spaces/{space}/invites`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct InviteList {
    /// Oldest first.
    pub items: Vec<InviteItem>,
}

/// Query of `GET /v1/spaces/{space}/late-changes`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct LateQuery {
    /// Only this document.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub doc: Option<String>,
    /// Only changes by this full key.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub author: Option<String>,
}

/// Consecutive changes that a removal did not accept, but that stay because a member built on them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct KeptRun {
    /// The document.
    pub doc: String,
    /// The removed key.
    pub author: String,
    /// The actor.
    pub actor: String,
    /// The first sequence number.
    pub first_seq: u64,
    /// Number of changes.
    pub changes: u64,
    /// The ID of the removal.
    pub removal: String,
}

/// Response of `GET /v1/spaces/{space}/late-changes`: changes that a removal did not accept.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct LateChanges {
    /// Number of changes in quarantine.
    pub quarantined: u64,
    /// Number of changes that stay in their documents.
    pub kept: u64,
    /// The first 1,000 runs of those that stay, by document name.
    pub items: Vec<KeptRun>,
}

/// Body and response of `POST /v1/spaces/{space}/readmit`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Readmit {
    /// The document.
    pub doc: String,
    /// The hash of a quarantined change. A request may give a prefix.
    pub change: String,
    /// Let overdue edits replace the values that they clash with.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub force: bool,
    /// Give up this overdue edit instead.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub discard: bool,
}

/// Response of `GET /v1/spaces/{space}/statements`: the data needed to issue tickets with an admin key.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct CharterExport {
    /// A ticket that grants no access. It is still a secret: it contains the space's first gossip key.
    pub template: String,
    /// Every signed statement, in base64, each after those it cites.
    pub statements: Vec<String>,
    /// True if the node has not synced since it joined or was restored, so that statements may be missing.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub stale: bool,
    /// True unless a current member has confirmed its copy in this run and within an hour, or it is the sole member.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub unconfirmed: bool,
}
