//! Request and response types for comparing this node with other members, down to individual changes.
//!
//! A comparison fetches nothing, and anti-entropy continues while it runs. A result gives the store positions that were
//! compared. The changes it reports as missing may already be in transit.

use serde::{Deserialize, Serialize};

use crate::Position;

/// Body of `POST /v1/spaces/{space}/compare`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Compare {
    /// Members to compare with: names, keys or unique key prefixes.
    pub nodes: Vec<String>,
    /// Only this document; absent means the whole space.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub doc: Option<String>,
    /// Timeout for each member. The node caps it and has a default.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub timeout_ms: Option<u64>,
}

/// Query of `POST /v1/spaces/{space}/compare`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct CompareQuery {
    /// Only documents whose names start with this. A token for that prefix suffices.
    pub prefix: Option<String>,
}

/// Response of `POST /v1/spaces/{space}/compare`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ComparedList {
    /// One result for each requested node, in request order.
    pub items: Vec<Compared>,
}

/// The result of a comparison with one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Compared {
    /// The node's name.
    pub name: String,
    /// Its public key, hex.
    pub key: String,
    /// The outcome.
    #[serde(flatten)]
    pub outcome: Outcome,
}

/// The outcome of a comparison.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(tag = "outcome", rename_all = "kebab-case")]
pub enum Outcome {
    /// Both nodes have the same data.
    Equal(Told),
    /// The nodes differ.
    Differs(Told),
    /// The node was unreachable, or the comparison did not finish.
    Unasked {
        /// A stable code.
        code: UnaskedCode,
        /// A description of the failure and of the node's membership state.
        why: String,
    },
}

/// The reason why a comparison failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum UnaskedCode {
    /// The node is not connected.
    NotConnected,
    /// The connection broke during the comparison.
    ConnectionLost,
    /// The node did not respond in time.
    TimedOut,
    /// The node refused the request.
    Refused,
}

/// A comparison report: the differences and the positions that were compared.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Told {
    /// This node's positions at the start and at the end.
    pub ours: Span,
    /// The other node's positions at the first and the last request.
    pub theirs: Span,
    /// True if neither node gained data in the space during the comparison. The report is then exact for both
    /// positions.
    pub settled: bool,
    /// True if both nodes have the same charter statements.
    pub charters_equal: bool,
    /// A lower bound on the number of (document, actor) pairs that differ.
    pub differing: u64,
    /// True if `differences` lists all of them.
    pub complete: bool,
    /// The differences, by document and actor.
    pub differences: Vec<DifferingRun>,
    /// Total bytes of requests and responses.
    pub bytes: u64,
    /// Number of completed requests.
    pub round_trips: u32,
    /// Duration in milliseconds.
    pub took_ms: u64,
}

/// A node's store positions at the start and at the end of a comparison.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Span {
    /// The position at the start.
    pub from: Position,
    /// The position at the end.
    pub to: Position,
}

/// The way in which an actor's changes differ between two nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum DifferenceKind {
    /// The other node has changes that this one lacks.
    LackedHere,
    /// This node has changes that the other lacks.
    LackedThere,
    /// Both nodes have the same number of changes, but different ones: the author signed two with one sequence number.
    Forked,
}

/// A difference in one actor's changes to one document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DifferingRun {
    /// The document; absent only if the other node did not name it.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub doc: Option<String>,
    /// The actor, hex.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub actor: Option<String>,
    /// Its author's public key, hex; absent while this node does not know the actor.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub author: Option<String>,
    /// The author's node name.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub author_name: Option<String>,
    /// The kind of difference.
    pub kind: DifferenceKind,
    /// The actor's last sequence number in the document on this node; 0 if none.
    pub ours: u64,
    /// The actor's last sequence number in the document on the other node; 0 if none.
    pub theirs: u64,
}
