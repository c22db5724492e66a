//! Reports on what an operator must know after a revocation, fork, restore or replacement.
//!
//! An incident lasts until it is repaired or dismissed.

use std::collections::BTreeSet;

use super::freshness::CopyState;
use crate::base::id::{AuthorKey, DocumentName, StatementId};
use crate::base::time::WallTime;
use crate::charter::{Label, Struck};

/// The reason why a node's copy of a space may be out of date. The default is a node that has just joined.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct AwaitedSync {
    /// The store was restored or copied.
    pub is_restored: bool,
    /// The key of the bootstrap secret that this node's secret replaced, if that was issued without a node.
    pub replaced_key: Option<AuthorKey>,
    pub(crate) state: CopyState,
    pub(crate) is_joining: bool,
    pub(crate) is_created: bool,
    pub(crate) has_secret: bool,
}

/// The reply to [`LocalRequest::Recovery`](crate::replica::LocalRequest::Recovery).
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Recovery {
    /// The incidents that have not been dismissed.
    pub incidents: Vec<Incident>,
    /// The incidents that this node has dismissed for itself, and no admin has.
    pub dismissed_locally: Vec<Incident>,
    /// The node exchanges documents at most with its seeds, because its charter may lack a revocation.
    pub withholds: bool,
    /// One of the node's seeds leads to the node itself.
    pub is_own_seed: bool,
    /// The node has a seed that is not known to lead to itself.
    pub has_other_seed: bool,
    /// The members that the node has not synced with, while it awaits a sync.
    pub awaited_members: Vec<AuthorKey>,
    /// The configured seeds that have not answered, until the node's copy is current.
    pub missing_seeds: Vec<crate::base::address::Address>,
    /// The members that hold up expiry, because they were connected and did not finish a sync.
    pub silent_members: Vec<AuthorKey>,
    /// The space has no other node and no open invite.
    pub is_alone: bool,
    /// The keys that are revoked in the whole space, each with the time that its revocation claims.
    pub revoked: Vec<(AuthorKey, WallTime)>,
    /// The members that this node does not sync with, because another space shows them revoked from all spaces.
    pub refused: BTreeSet<AuthorKey>,
    /// The connected peers that are refused because their release is below the space's minimum, with their versions.
    pub too_old: std::collections::BTreeMap<AuthorKey, Label>,
    /// The members on the previous release that keep the minimum from rising, in every space of this node.
    pub holding_back: BTreeSet<AuthorKey>,
    /// The removed keys that joined by an invite that is closed.
    pub closed_joins: BTreeSet<AuthorKey>,
    /// The keys that a rotation has replaced.
    pub replaced_keys: BTreeSet<AuthorKey>,
    /// The admin keys that run no node.
    pub offline_admins: BTreeSet<AuthorKey>,
    /// The number of overdue edits on each member that has any, by its last report.
    pub overdue: std::collections::BTreeMap<AuthorKey, u64>,
    /// The members that are written off by force.
    pub forced_write_offs: BTreeSet<AuthorKey>,
    /// The members that have deleted their copy with `space leave`.
    pub left_space: BTreeSet<AuthorKey>,
    /// How full the membership log is, in percent of the nearest of its limits.
    pub log_used_percent: usize,
    /// The age of the oldest change that each live member lacked at the last sync or wait, if that showed it.
    pub lags: std::collections::BTreeMap<AuthorKey, std::time::Duration>,
    /// The members that recently differed from this node by no more than writes in flight.
    pub keeping_up: BTreeSet<AuthorKey>,
    /// The members with changes that the last sync or wait did not bring to this node.
    pub ahead: BTreeSet<AuthorKey>,
    /// The last commit whose changes and statements each member is known to have held, with the age of the evidence.
    pub held: std::collections::BTreeMap<AuthorKey, (u64, std::time::Duration)>,
    /// The highest of those, among the members that are expected to keep their copy; 0 if there is none.
    pub confirmed_commit: u64,
}

/// Hidden work or a reversed decision.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Incident {
    /// Equal on all nodes that hold the same changes. It changes when the incident grows.
    pub id: [u8; 16],
    /// The event.
    pub kind: IncidentKind,
}

/// The kinds of [`Incident`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum IncidentKind {
    /// A removal did not accept these valid changes, so they are not shown.
    Excluded(StatementId, Affected),
    /// A fork cut off these valid changes to one document, and nobody has written them again.
    Cut(Affected),
    /// A removal did not accept these changes, but they are shown because a member built on them.
    Kept(StatementId, Affected),
    /// A removal struck this statement.
    Struck(StatementId, Struck),
    /// These members hold edits that no longer apply, because their history was pruned or erased. Only a holder knows
    /// the documents and authors, and can readmit them.
    Overdue(Vec<AuthorKey>, Affected),
    /// This node did not install this keeper's baseline, because it would alter this document.
    RefusedPrune(AuthorKey, DocumentName),
    /// This node gave up a baseline by a former keeper. Deletions that only that baseline covered are undone.
    WithdrawnPrune(AuthorKey),
}

/// The changes in an [`Incident`].
#[derive(Clone, Debug, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Affected {
    /// Number of changes.
    pub changes: u64,
    /// Number of documents.
    pub documents: u64,
    /// The first of the documents, by name.
    pub first_document: Option<DocumentName>,
    /// The authors.
    pub authors: BTreeSet<AuthorKey>,
}
