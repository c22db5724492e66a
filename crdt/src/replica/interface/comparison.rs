//! The result types of `starling compare`, which lists the differences between this node and another.

use std::time::Duration;

use crate::base::id::{Actor, AuthorKey, DocumentName, Position};

/// The outcome of a comparison with another node.
#[derive(Clone, Debug)]
pub enum ComparisonOutcome {
    /// The comparison failed.
    Unasked(ComparisonError),
    /// The comparison finished with this result.
    With(Box<Comparison>),
}

/// The reason a comparison with another node failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ComparisonError {
    /// The node is not connected.
    NotConnected,
    /// The connection was lost during the comparison.
    Lost,
    /// The node did not respond in time.
    TimedOut,
    /// The node refused or sent an invalid response. Holds the reason.
    Refused(String),
}

/// A node's state in a space at one point in time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ComparedState {
    /// The node's last commit.
    pub position: Position,
    /// Fingerprint of all its items in the space. Equal items give equal fingerprints.
    pub fingerprint: u64,
}

/// The differences between this node and another.
#[derive(Clone, Debug)]
pub struct Comparison {
    /// This node's state when the comparison began.
    pub ours: ComparedState,
    /// This node's state when the comparison ended.
    pub ours_after: ComparedState,
    /// The other node's state at the first request.
    pub theirs: ComparedState,
    /// The other node's state at the last request.
    pub theirs_after: ComparedState,
    /// True if both nodes have the same charter statements.
    pub charters_equal: bool,
    /// The differing items, sorted by document and actor. At most [`crate::base::limits::COMPARED_ITEMS_MAX`].
    pub differences: Vec<Difference>,
    /// Lower bound on the number of differing items.
    pub differing: u64,
    /// True if `differences` lists every differing item.
    pub complete: bool,
    /// Number of requests that got a response.
    pub round_trips: u32,
    /// Total size of the requests, in bytes.
    pub sent: u64,
    /// Total size of the responses, in bytes.
    pub received: u64,
    /// Duration of the comparison.
    pub took: Duration,
}

/// An item (one actor's changes to one document) that differs between two nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Difference {
    /// The document. `None` if this node lacks the item and the other node did not return its name.
    pub document: Option<DocumentName>,
    /// The actor. `None` if `document` is.
    pub actor: Option<Actor>,
    /// The actor's author, if this node knows the actor.
    pub author: Option<AuthorKey>,
    /// Highest sequence number on this node, or 0 if it has none.
    pub ours: u64,
    /// Highest sequence number on the other node, or 0 if it has none.
    pub theirs: u64,
    /// True if the sequence numbers are equal but the changes differ.
    pub forked: bool,
}
