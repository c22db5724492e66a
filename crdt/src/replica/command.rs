//! Local requests about one space, added since 0.1.

use crate::charter::{Draft, VerifiedStatement};
use crate::entry::Put;
use crate::id::{ChangeHash, DocumentName};

/// A local request about one space. The reply is [`Reply::Done`](super::Reply::Done) unless stated.
#[derive(Debug)]
#[non_exhaustive]
pub enum Command {
    /// Adds signed statements, in causal order, and publishes them. Stops at the first that is refused.
    Submit(Vec<VerifiedStatement>),
    /// Signs drafts with this node's key and submits them.
    Issue(Vec<Draft>),
    /// Restores a change that a removal excluded, with its dependencies, by writing an empty change on top.
    Readmit {
        /// The document.
        document: DocumentName,
        /// The quarantined change.
        change: ChangeHash,
    },
    /// Lists the removed keys, as [`Reply::Members`](super::Reply::Members).
    FormerMembers,
    /// Creates, refreshes or removes this node's expiring entry.
    PutEntry(Put),
}
