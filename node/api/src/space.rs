//! Request and response types for spaces, invites and joining.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::member::Holder;
use crate::status::Unconfirmed;

/// A member's role. Each role includes the rights of the preceding ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Read documents.
    Reader,
    /// Also write documents.
    Writer,
    /// Also invite others.
    Admin,
}

impl Role {
    /// The name used in the API.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Reader => "reader",
            Self::Writer => "writer",
            Self::Admin => "admin",
        }
    }
}

impl std::fmt::Display for Role {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

/// The state of this node's join of a space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum JoinState {
    /// The charter admits this node.
    Joined,
    /// No member has approved the join yet. The node keeps trying.
    Joining,
}

/// Body of `POST /v1/spaces`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CreateSpace {
    /// The space's name. It need not be unique across nodes.
    pub name: String,
}

/// One space as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Space {
    /// Hash of its genesis, hex. It is globally unique.
    pub id: String,
    /// The name given by its founders.
    pub name: String,
    /// Keys of the founders, hex.
    #[serde(default)]
    pub founders: Vec<String>,
    /// The state of this node's join.
    pub state: JoinState,
    /// This node's own role; absent while it has none.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub role: Option<Role>,
    /// The document prefix that this node's role is limited to; absent if unlimited.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub prefix: Option<String>,
    /// Documents that exist, without deleted ones.
    pub documents: u64,
    /// Number of stored changes.
    pub changes: u64,
    /// Bytes of stored and pending changes, in signed form. Documents last changed under a release that did not track
    /// sizes count as zero.
    #[serde(default)]
    pub bytes: u64,
    /// The space's quota on this node, in bytes; absent if unlimited.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub bytes_max: Option<u64>,
    /// Members the charter admits.
    pub members: u64,
    /// The oldest release that may take part in the space, such as `0.9.0`. It rises once every member is upgraded.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub level: Option<String>,
    /// Fingerprint of all stored changes, hex. It is equal on nodes that have the same changes.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub fingerprint: Option<String>,
    /// The reason given by the member that last refused the join.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub join_refused: Option<String>,
    /// Creation time by the founder's clock, RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub created: Option<String>,
    /// Only in a node's status, and absent if the store cannot be read.
    #[serde(flatten)]
    pub unconfirmed: Option<Unconfirmed>,
}

/// The start of `join_refused` on a revoked node. Clients reject a `JoinState` that they do not know.
const REVOKED_PREFIX: &str = "revoked ";

impl Space {
    /// Returns true if this node's membership was revoked. The state is then `joining`, and `join_refused` names the
    /// revoker.
    #[must_use]
    pub fn is_revoked(&self) -> bool {
        self.state == JoinState::Joining
            && self.join_refused.as_deref().is_some_and(|why| why.starts_with(REVOKED_PREFIX))
    }
}

/// Response of `GET /v1/spaces`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SpaceList {
    /// In order of name, then ID.
    pub items: Vec<Space>,
}

/// Response of `DELETE /v1/spaces/{space}`: the space was left.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SpaceLeft {
    /// ID of the space, hex.
    pub id: String,
    /// The name given by its founders.
    pub name: String,
    /// Documents that existed here.
    pub documents: u64,
    /// Changes that were held here and are being removed.
    pub changes: u64,
    /// The nodes that confirmed having all the data.
    #[serde(default)]
    pub holders: Vec<Holder>,
}

/// Query of `DELETE /v1/spaces/{space}`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LeaveQuery {
    /// Leave even if no other node confirms having this node's data, or this node is the last admin.
    #[serde(default)]
    pub force: bool,
}

/// Body of `POST /v1/spaces/{space}/invites`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CreateInvite {
    /// The role of members that join with the invite.
    pub role: Role,
    /// The document prefix that the role is limited to; absent if unlimited. It ends in `/`, or in `*` for plain text.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub prefix: Option<String>,
    /// Maximum number of joins: 1 if absent, and unlimited if 4294967295.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub uses: Option<u32>,
    /// Seconds until it expires, by the clock of the member that approves a join: a day if absent, and never from
    /// 4294967295 on.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub expires_in_s: Option<u64>,
}

/// The value of `uses` for a ticket that admits any number of hosts.
pub const USES_UNLIMITED: u32 = u32::MAX;
/// The value of `expires_in_s` for a ticket or a token that never expires.
pub const EXPIRES_NEVER: u64 = u32::MAX as u64;

impl CreateInvite {
    const LIFETIME_DEFAULT: Duration = Duration::from_hours(24);

    /// The number of joins that the ticket allows, unless it is unlimited.
    #[must_use]
    pub fn uses_max(&self) -> Option<u32> {
        Some(self.uses.unwrap_or(1)).filter(|uses| *uses != USES_UNLIMITED)
    }

    /// The time for which the ticket is valid, unless it never expires.
    #[must_use]
    pub fn lifetime(&self) -> Option<Duration> {
        match self.expires_in_s {
            None => Some(Self::LIFETIME_DEFAULT),
            Some(EXPIRES_NEVER..) => None,
            Some(seconds) => Some(Duration::from_secs(seconds)),
        }
    }
}

/// Response of `POST /v1/spaces/{space}/invites`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Invite {
    /// The ticket that the invited node passes to `join`. It is a secret.
    pub ticket: String,
    /// Hash of the invite statement, hex; safe to show.
    pub invite: String,
}

/// Body of `POST /v1/join`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Join {
    /// The ticket as `invite` printed it.
    pub ticket: String,
}

/// Response of `POST /v1/join`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Joined {
    /// ID of the space, hex.
    pub space: String,
    /// The name given by its founders.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub name: Option<String>,
    /// The state of the join.
    pub state: JoinState,
}
