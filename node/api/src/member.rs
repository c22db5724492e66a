//! Request and response types for the members of a space, and for waiting until writes have replicated.

mod lag;

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Heads;
use crate::space::Role;

#[doc(hidden)]
pub use lag::IN_FLIGHT_MAX_MS;
pub use lag::{Lag, LagState};

/// Maximum time for which a request can wait for other nodes.
pub const WAIT_TIME_MAX: Duration = Duration::from_secs(600);

/// A member's state as seen by this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum MemberState {
    /// This node itself.
    #[serde(rename = "self")]
    Own,
    /// Connected, or a heartbeat arrived recently.
    Alive,
    /// Suspected to have failed, for example because a heartbeat is overdue.
    Suspect,
    /// Suspect for longer than the suspicion timeout.
    Away,
    /// Announced that it is stopping or leaving the space.
    Left,
    /// No heartbeat has ever arrived.
    Unknown,
}

impl MemberState {
    /// The name used in the API.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Own => "self",
            Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Away => "away",
            Self::Left => "left",
            Self::Unknown => "unknown",
        }
    }
}

impl std::fmt::Display for MemberState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

/// A member and the data from its last heartbeat. `age_ms` gives the age of that data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Member {
    /// Its node name, or the first digits of its key if it has not announced one.
    pub name: String,
    /// Public key, hex.
    pub key: String,
    /// The role of its strongest right.
    pub role: Role,
    /// The document prefix that the role is limited to; absent if unlimited.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub prefix: Option<String>,
    /// Its membership state.
    pub state: MemberState,
    /// The reason for the state, as a stable code.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub reason: Option<String>,
    /// True if its node is connected.
    #[serde(skip_serializing_if = "is_false", default)]
    pub connected: bool,
    /// Last measured round-trip time in milliseconds, if connected.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub round_trip_ms: Option<u64>,
    /// Milliseconds since it entered this state.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub since_ms: Option<u64>,
    /// Version of its program.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub version: Option<String>,
    /// The addresses it advertises.
    #[serde(default)]
    pub addresses: Vec<String>,
    /// True if its documents matched this node's at its last heartbeat.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub in_sync: Option<bool>,
    /// Number of documents at its last heartbeat.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub documents: Option<u64>,
    /// Number of changes at its last heartbeat.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub changes: Option<u64>,
    /// Age of the heartbeat data in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub age_ms: Option<u64>,
    /// Number of documents by which its last heartbeat is behind this node's current count.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub documents_behind: Option<u64>,
    /// Number of changes by which its last heartbeat is behind this node's current count. Each node may still lack
    /// changes that the other has; a comparison shows which.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub changes_behind: Option<u64>,
    /// Offset of its clock from this node's at its last heartbeat, in milliseconds; negative if behind. Network delay
    /// makes the clock appear further behind.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub clock_offset_ms: Option<i64>,
    /// Every right that no other implies, strongest first.
    #[serde(default)]
    pub rights: Vec<Right>,
    /// The number of its overdue edits by its last report, if it has any. They may exist nowhere else.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overdue: Option<u64>,
    /// True if it is another node and a short-lived host, which does not count towards a number of confirmations.
    #[serde(default, skip_serializing_if = "is_false")]
    pub ephemeral: bool,
    /// True if it has left the space, or is an ephemeral host that is gone.
    #[serde(default, skip_serializing_if = "is_false")]
    pub gone: bool,
    /// Replication lag in milliseconds: the time for which this node had had the oldest change that the member lacked,
    /// at the last sync or wait. Absent if neither has shown it, or if the member is not alive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_ms: Option<u64>,
    /// True if a sync or wait in the last minute found no difference but writes in flight. Unlike `in_sync`, it holds
    /// while members write.
    #[serde(default, skip_serializing_if = "is_false")]
    pub keeps_up: bool,
    /// True if it has changes that the last sync or wait did not bring to this node.
    #[serde(default, skip_serializing_if = "is_false")]
    pub ahead: bool,
    /// The verdict that follows from the other fields. Absent if they show too little.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<Lag>,
    /// With `has` or `has_prefix`: milliseconds since it last showed that it stores this node's current version.
    /// Absent if that is unknown, which does not mean that it lacks it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_ms: Option<u64>,
}

const fn is_false(value: &bool) -> bool {
    !*value
}

/// One right of a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Right {
    /// The role.
    pub role: Role,
    /// The document prefix that it is limited to. Every member can read the whole space.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub prefix: Option<String>,
}

impl Right {
    /// A role, under a prefix or in the whole space.
    #[must_use]
    pub fn new(role: Role, prefix: Option<String>) -> Self {
        Self { role, prefix }
    }
}

/// Query of `GET /v1/spaces/{space}/members`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct MemberQuery {
    /// Only the members that have left for good, or only the others. Default: both.
    pub gone: Option<bool>,
    /// Set `held_ms` for the members that are known to have had this document. It asks no member; a wait does.
    pub has: Option<String>,
    /// The same for all documents with this prefix, and their deletions.
    pub has_prefix: Option<String>,
}

/// Response of `GET /v1/spaces/{space}/members`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MemberList {
    /// In order of name, then key.
    pub items: Vec<Member>,
    /// The query's `has` or `has_prefix`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub has: Option<String>,
}

/// A required number of nodes: a count, `all` or `reachable`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Nodes {
    /// Every member that is not written off or gone, and has not left the space.
    All,
    /// Every member that is currently neither away nor left; at least one if there are other members.
    Reachable,
    /// At least this many nodes. A wait counts this node; the confirmation of a write counts only others. Short-lived
    /// hosts count only if the wait names them.
    AtLeast(u32),
}

impl Nodes {
    /// The default timeout of a write that these nodes must confirm. Hundreds of leaves need more than a few seconds.
    #[must_use]
    pub const fn default_timeout(self) -> Duration {
        Duration::from_secs(match self {
            Self::All | Self::Reachable => 20,
            Self::AtLeast(_) => 5,
        })
    }

    /// Converts a number of other nodes to the number for a wait, which counts the node itself.
    #[must_use]
    pub const fn with_own(self) -> Self {
        match self {
            Self::All | Self::Reachable => self,
            Self::AtLeast(others) => Self::AtLeast(others.saturating_add(1)),
        }
    }
}

impl Serialize for Nodes {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::All | Self::Reachable => serializer.collect_str(self),
            Self::AtLeast(count) => serializer.serialize_u32(*count),
        }
    }
}

impl<'de> Deserialize<'de> for Nodes {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Wire {
            Count(u32),
            Word(String),
        }
        match Wire::deserialize(deserializer) {
            Ok(Wire::Count(count)) => Ok(Self::AtLeast(count)),
            Ok(Wire::Word(word)) if word == "all" => Ok(Self::All),
            Ok(Wire::Word(word)) if word == "reachable" => Ok(Self::Reachable),
            _ => Err(serde::de::Error::custom("nodes must be a count, \"all\" or \"reachable\"")),
        }
    }
}

/// An error from parsing a number of nodes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a count, \"all\" or \"reachable\"")]
pub struct NodesError(String);

impl std::str::FromStr for Nodes {
    type Err = NodesError;

    fn from_str(text: &str) -> Result<Self, NodesError> {
        match text {
            "all" => Ok(Self::All),
            "reachable" => Ok(Self::Reachable),
            count => count.parse().map(Self::AtLeast).map_err(|_| NodesError(text.to_owned())),
        }
    }
}

impl std::fmt::Display for Nodes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::All => f.write_str("all"),
            Self::Reachable => f.write_str("reachable"),
            Self::AtLeast(count) => write!(f, "{count}"),
        }
    }
}

/// A wait for one document or the whole space. [`FullWait`] has the other options.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Wait {
    /// The document whose current heads must be replicated; absent means the whole space.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub doc: Option<String>,
    /// Required number of nodes, including this one.
    pub nodes: Nodes,
    /// Timeout. The node caps it at ten minutes.
    pub timeout_ms: u64,
}

/// Most documents, and most patterns, in one wait.
pub const WAIT_DOCUMENTS_MAX: usize = crate::transaction::WRITES_MAX;

/// Body of `POST /v1/spaces/{space}/wait`. It takes at most one of `doc`, `docs` and `equal`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Wait"))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct FullWait {
    /// The document whose current heads must be replicated. Default: the whole space.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub doc: Option<String>,
    /// Up to 1,024 documents. Only a node that has all of them counts.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub docs: Option<Vec<DocumentVersion>>,
    /// Only a node that shows the same versions of these documents as this node counts, and none with further changes.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub equal: Option<DocumentSet>,
    /// Required number of nodes, including this one.
    pub nodes: Nodes,
    /// Patterns of names, in which `*` stands for any text. Each must match another member that has confirmed. A full
    /// key stands for that member.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub from: Vec<String>,
    /// If true, a member counts only once this node also has what that member had when it answered, of `doc` or of the
    /// whole space, and only if it held no overdue edit there.
    #[serde(skip_serializing_if = "is_false", default)]
    pub fetch: bool,
    /// Timeout. The node caps it at ten minutes.
    pub timeout_ms: u64,
}

impl From<Wait> for FullWait {
    fn from(Wait { doc, nodes, timeout_ms }: Wait) -> Self {
        Self { doc, docs: None, equal: None, nodes, from: Vec::new(), fetch: false, timeout_ms }
    }
}

/// A document to wait for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DocumentVersion {
    /// Its name.
    pub doc: String,
    /// The node first waits until it has these heads itself.
    #[serde(skip_serializing_if = "Heads::is_empty", default)]
    pub heads: Heads,
}

impl DocumentVersion {
    /// Empty heads stand for the node's current ones.
    #[must_use]
    pub fn new(doc: String, heads: Heads) -> Self {
        Self { doc, heads }
    }
}

/// The documents that a wait compares. It takes one of the two fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DocumentSet {
    /// Up to 1,024 names.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub names: Option<Vec<String>>,
    /// The start of the names. With over 50,000 such documents, no member confirms.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub prefix: Option<String>,
}

/// A member, by key and name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Holder {
    /// Public key, hex.
    pub key: String,
    /// Its node name.
    pub name: String,
}

/// Response of `POST /v1/spaces/{space}/wait`; status 200 when satisfied, 202 when not.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Waited {
    /// The members that have the data, starting with this node.
    pub holders: Vec<Holder>,
    /// The members that did not confirm in time.
    pub missing: Vec<Holder>,
    /// The members that were not waited for because they were away or had left.
    pub not_waited_for: Vec<Holder>,
    /// True if enough members have the data.
    pub satisfied: bool,
    /// Present if the wait failed because the node has overdue edits, awaits its first sync or lacks the named heads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<crate::Problem>,
    /// The position of the node's next commit, for `since` in a later wait.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<String>,
}

/// Query of a wait for the caller's own writes, which older overdue edits do not fail.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct WaitQuery {
    /// The position of the first write, or of a wait before it. Edits that were overdue before then are ignored.
    pub since: Option<String>,
    /// With `since`, the head after a single write. If that change becomes overdue, all other edits are ignored.
    pub change: Option<String>,
    /// Heads of the document, separated by commas. The node first waits until it has them itself, because behind a
    /// load balancer another node may have made the write.
    pub heads: Option<String>,
}

impl Waited {
    /// The confirmation of a write, which counts only the other nodes.
    #[must_use]
    pub fn into_confirmed(self, asked: Nodes) -> crate::document::Confirmed {
        let Self { holders, missing, not_waited_for, satisfied, problem, .. } = self;
        // The first holder is the node itself.
        let holders = Vec::from_iter(holders.into_iter().skip(1));
        let count = holders.len() as u64;
        crate::document::Confirmed { asked, count, satisfied, holders, missing, not_waited_for, problem }
    }
}
