//! The reasons why a local request fails.

use crate::base::address::Address;
use crate::base::id::{ChangeHash, DocumentName, SpaceId};
use crate::charter::{IssueError, JoinRefused};
use crate::document::EditError;
use crate::store::StoreError;

/// The reason why a local request failed. Nothing changed, unless the variant states otherwise.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// This node does not hold the space.
    #[error("this node is not in space {0}")]
    UnknownSpace(SpaceId),
    /// This node already holds the space.
    #[error("this node is already in space {0}")]
    KnownSpace(SpaceId),
    /// This node's key lacks the required right.
    #[error("this node may not {action}")]
    NotAllowed {
        /// The denied action.
        action: &'static str,
    },
    /// This node's membership in the space was revoked.
    #[error("this node may not write: its membership in this space was revoked")]
    Revoked,
    /// This node is handing over its last writes before it leaves the space.
    #[error("this node may not write while it is leaving the space")]
    Leaving,
    /// One write of a transaction was refused.
    #[error("{refusal}")]
    AtWrite {
        /// The index of the write.
        index: usize,
        /// The reason.
        refusal: Box<Refusal>,
    },
    /// The precondition does not hold.
    #[error("the document does not match the precondition")]
    Precondition {
        /// The document's current heads.
        heads: Vec<ChangeHash>,
    },
    /// There is no such document.
    #[error("no document {0:?}")]
    UnknownDocument(DocumentName),
    /// The edit cannot be applied to the document.
    #[error(transparent)]
    Edit(#[from] EditError),
    /// The result would fail the validation rule with this description.
    #[error("this node may not write a value that fails a rule")]
    FailsRule(String),
    /// Only a write to a field of a map can win.
    #[error("this node may not make a write to a list position win")]
    WinInList,
    /// The request asked only for a replay, and this node does not know its request ID.
    #[error("this node may not replay a request that it has not applied")]
    NothingToReplay,
    /// The request ID was used for a different write.
    #[error("request id {0:?} was used for another write within the last 24 hours")]
    RequestIdReused(String),
    /// The join was refused.
    #[error(transparent)]
    Join(#[from] JoinRefused),
    /// The statement would have no effect.
    #[error(transparent)]
    Issue(#[from] IssueError),
    /// The charter has reached its size limit.
    #[error("the membership log is full")]
    CharterFull,
    /// Another erasure has replaced a document since this one was planned.
    #[error("too many erasures of one document at once")]
    OutdatedErasure,
    /// This node has reached its limit of spaces.
    #[error("too many spaces")]
    TooManySpaces,
    /// This node has reached its limit of expiring entries.
    #[error("too many expiring entries")]
    TooManyEntries,
    /// Expiring entries are being put too often.
    #[error("too many puts of expiring entries")]
    TooManyEntryPuts,
    /// Another limit of this node was reached.
    #[error("too many {what}")]
    TooMany {
        /// The limited resource.
        what: &'static str,
    },
    /// The space has used up its quota on this node.
    #[error("the space uses {bytes} bytes, and its quota on this node is {most} bytes")]
    SpaceFull {
        /// Size of the space's changes, in bytes.
        bytes: u64,
        /// The quota, in bytes.
        most: u64,
    },
    /// No other node is known to hold all of this node's changes in the space.
    #[error("no other node confirmed that it has all of this space's changes")]
    HeldNowhereElse,
    /// An ephemeral host stops with a write that no permanent member has confirmed.
    #[error("no permanent member confirmed this ephemeral host's writes")]
    OnlyCopyIsEphemeral,
    /// A wait met an overdue edit that needs a person's decision.
    #[error("this node may not deliver overdue edits that are held for a decision")]
    OverdueHeld,
    /// A wait ended before an overdue edit was written again.
    #[error("this node may not deliver overdue edits that are not written again yet")]
    OverduePending,
    /// The write to confirm became overdue, and was discarded or erased.
    #[error("this node may not deliver a write that was discarded or erased")]
    OverdueGivenUp,
    /// The given peer is this node.
    #[error("that peer is this node")]
    ThisNode,
    /// The address is not a seed.
    #[error("that address is not among this node's added peers")]
    UnknownAddress {
        /// The current seeds.
        seeds: Vec<Address>,
    },
    /// The store failed. The write may or may not be durable.
    #[error("the store failed; whether the write is durable is unknown")]
    Store(#[from] StoreError),
    /// Automerge failed on the document, which is a bug in Starling. Nothing was written.
    #[error("internal error while loading or editing the document; nothing was written")]
    Internal,
}

impl Refusal {
    /// Refuses because this process has broken one of its own invariants. A debug build panics with that sentence.
    ///
    /// What a damaged store or a peer can cause is plain [`Self::Internal`].
    #[track_caller]
    pub(crate) fn bug(invariant: &str) -> Self {
        if cfg!(debug_assertions) {
            panic!("broken invariant: {invariant}");
        }
        Self::Internal
    }

    /// Returns the reason, and the index of the write at fault if this is a [`Self::AtWrite`].
    pub fn split(&self) -> (&Self, Option<usize>) {
        match self {
            Self::AtWrite { index, refusal } => (refusal, Some(*index)),
            refusal => (refusal, None),
        }
    }
}

/// Converts the failure of background work, which has no client to refuse.
pub(crate) fn store_error(refusal: Refusal) -> StoreError {
    match refusal {
        Refusal::Store(error) => error,
        refusal => StoreError::Corrupt(refusal.to_string()),
    }
}
