//! Requests from clients on this host. Each gets one [`Output::Reply`](crate::replica::Output::Reply), and a write that
//! succeeds gets a second for its [`Confirmation`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::check::CheckRequest;
use super::input::Write;
use super::output::WriteOutcome;
use super::part::Part;
use super::recovery::AwaitedSync;
use super::selection::Selection;
use crate::admin::verify::{AsideDigest, Damage};
use crate::base::address::Address;
use crate::base::id::{AuthorKey, ChangeHash, DocumentName, SpaceId};
use crate::base::identity::Identity;
use crate::base::seal::EpochKey;
use crate::charter::{Draft, Label, Prefix, Role, Ticket, VerifiedStatement};
use crate::document::check::{Check, Validator};
use crate::document::{Annotation, Edit, Inverse, Json, RejectedChange, Undo};
use crate::protocol::entry::{Put, Saved};
use crate::protocol::sync::versions::DocumentSet;

/// A request from a client on this host.
#[derive(Debug)]
pub enum LocalRequest {
    /// Create a space with this node as its founder.
    CreateSpace {
        /// The space's name.
        name: Label,
        /// A random nonce from the operating system.
        nonce: [u8; 16],
        /// A random gossip key from the operating system.
        epoch_key: EpochKey,
    },
    /// Join a space.
    Join {
        /// The ticket.
        ticket: Box<Ticket>,
        /// As for [`Self::AwaitSync`].
        awaited: Option<AwaitedSync>,
    },
    /// Join a space with statements that admit this node. It takes one step, so no peer is asked to approve.
    Bootstrap {
        /// The ticket of a bootstrap secret.
        ticket: Box<Ticket>,
        /// As for [`Self::Submit`].
        statements: Vec<VerifiedStatement>,
        /// As for [`Self::AwaitSync`].
        awaited: Option<AwaitedSync>,
    },
    /// Leave a space and delete this node's copy of it.
    LeaveSpace {
        /// The space.
        space: SpaceId,
        /// Timeout for another node to confirm that it holds all the space's changes. `None` leaves even if this node
        /// has the only copy.
        confirm: Option<Duration>,
    },
    /// Announce that this node is stopping, and wait for a member that stays to confirm the space.
    Drain {
        /// The space.
        space: SpaceId,
        /// Maximum time to wait.
        timeout: Duration,
    },
    /// Create an invitation ticket.
    Invite {
        /// The space.
        space: SpaceId,
        /// The role to grant.
        role: Role,
        /// Limits the role to document names with this prefix.
        prefix: Option<Prefix>,
        /// Maximum number of joins.
        uses: Option<u32>,
        /// The ticket's lifetime.
        expires_in: Option<Duration>,
        /// The ticket's key pair, generated from the operating system's randomness.
        secret: Identity,
    },
    /// Add signed statements and publish them. It stops at the first that is refused.
    Submit {
        /// The space.
        space: SpaceId,
        /// The statements, in causal order.
        statements: Vec<VerifiedStatement>,
    },
    /// Sign drafts with this node's key and submit them.
    Issue {
        /// The space.
        space: SpaceId,
        /// The drafts, in causal order.
        drafts: Vec<Draft>,
    },
    /// Change documents.
    Write(Box<WriteRequest>),
    /// Create, refresh or remove this node's expiring entry.
    PutEntry {
        /// The space.
        space: SpaceId,
        /// The entry.
        put: Put,
    },
    /// Emit [`Output::SavedEntries`](crate::replica::Output::SavedEntries) before the reply.
    SaveEntries {
        /// The space.
        space: SpaceId,
    },
    /// Add the expiring entries of an earlier run. Invalid and outdated ones are ignored.
    RestoreEntries {
        /// The space.
        space: SpaceId,
        /// The entries.
        saved: Vec<Saved>,
    },
    /// Quarantine invalid changes that a build outside the replica found.
    Quarantine {
        /// The space.
        space: SpaceId,
        /// The document.
        document: DocumentName,
        /// The invalid changes, with reasons.
        poison: Vec<RejectedChange>,
    },
    /// Like [`Self::ReadmitAll`] for one change and its dependencies. It fails if the change is not hidden.
    Readmit {
        /// The space.
        space: SpaceId,
        /// The document.
        document: DocumentName,
        /// The quarantined change.
        change: ChangeHash,
    },
    /// Restore valid changes that a removal or a fork hides, and ignore the others. It may restore only some, so
    /// repeat it for as long as [`Reader::hidden`](crate::view::Reader::hidden) lists fewer.
    ReadmitAll {
        /// The space.
        space: SpaceId,
        /// The document.
        document: DocumentName,
        /// The quarantined changes.
        changes: BTreeSet<ChangeHash>,
    },
    /// Like [`Self::ReadmitAll`] for overdue edits only. They replace the values that they clash with.
    ReadmitForced {
        /// The space.
        space: SpaceId,
        /// The document.
        document: DocumentName,
        /// The overdue changes.
        changes: BTreeSet<ChangeHash>,
    },
    /// Prepare a document for its erasure, as [`Planner::settling`](crate::admin::Planner::settling) says.
    Settle {
        /// The space.
        space: SpaceId,
        /// The document.
        document: DocumentName,
        /// The values to write afresh.
        afresh: Vec<crate::document::Pointer>,
    },
    /// Give up an overdue edit, together with its undos.
    DiscardOverdue {
        /// The space.
        space: SpaceId,
        /// The document.
        document: DocumentName,
        /// The overdue change.
        change: ChangeHash,
    },
    /// Wait until other nodes confirm what this node holds now.
    Wait {
        /// The space.
        space: SpaceId,
        /// The data that they must confirm.
        wait: WaitRequest,
    },
    /// List the items that differ between this node and a member.
    Compare {
        /// The space.
        space: SpaceId,
        /// Restricts the comparison to this document.
        document: Option<DocumentName>,
        /// The member to compare with.
        peer: AuthorKey,
        /// Maximum time to wait.
        timeout: Duration,
    },
    /// Mark this node's copy as possibly out of date, until [`Output::Synced`](crate::replica::Output::Synced).
    AwaitSync {
        /// The space.
        space: SpaceId,
        /// The sync to wait for.
        awaited: AwaitedSync,
    },
    /// Declare this node's copy up to date without a sync.
    AssumeSynced {
        /// The space.
        space: SpaceId,
    },
    /// Check that this node's copy is current enough for a destructive action.
    Check {
        /// The space.
        space: SpaceId,
        /// The conditions of the action.
        check: CheckRequest,
    },
    /// Dial this address and keep it as a seed.
    AddPeer {
        /// The address, as the operator gave it.
        address: Address,
    },
    /// Remove seeds.
    RemovePeer {
        /// All addresses that the operator's argument resolves to. At least one must be a seed.
        addresses: Vec<Address>,
    },
    /// Disconnect a peer and refuse its connections.
    Block {
        /// The peer.
        peer: AuthorKey,
        /// The block's duration, or `None` for a permanent block.
        duration: Option<Duration>,
    },
    /// Lift a block.
    Unblock {
        /// The peer.
        peer: AuthorKey,
    },
    /// Merge adjacent deltas in all documents and report statistics.
    Compact,
    /// Repair one part of the store, if it is still corrupt.
    Repair {
        /// The part to repair.
        damage: Damage,
        /// Digests of the corrupt rows that have been saved elsewhere. No other row is removed.
        kept: BTreeSet<AsideDigest>,
    },
    /// Report this node's status.
    Status,
    /// List the connected and blocked peers.
    Peers,
    /// List a space's members and their states.
    Members {
        /// The space.
        space: SpaceId,
    },
    /// List the removed keys, as [`Reply::Members`](crate::replica::Reply::Members).
    FormerMembers {
        /// The space.
        space: SpaceId,
    },
    /// Share the charter, and report on some members.
    Charter {
        /// The space.
        space: SpaceId,
        /// The members to report on.
        selection: Selection,
    },
    /// Report a space's incidents and sync state.
    Recovery {
        /// The space.
        space: SpaceId,
    },
    /// Report the state of a space's retention.
    Retention {
        /// The space.
        space: SpaceId,
    },
}

impl LocalRequest {
    /// One write without options.
    pub fn write(write: Write) -> Self {
        WriteRequest::single(write, WriteOptions::default()).into()
    }

    /// A wait until any `nodes` hold a document, or the whole space.
    pub fn wait(space: SpaceId, document: Option<DocumentName>, nodes: Nodes, timeout: Duration) -> Self {
        Self::Wait { space, wait: WaitRequest::new(Subject::of(document, None), nodes, timeout) }
    }

    /// Returns the request's space, if it has one.
    pub fn space(&self) -> Option<SpaceId> {
        match self {
            Self::Join { ticket, .. } | Self::Bootstrap { ticket, .. } => Some(ticket.genesis.space_id()),
            Self::Write(request) => request.writes.first().map(|part| part.outline.space),
            Self::LeaveSpace { space, .. }
            | Self::Drain { space, .. }
            | Self::Invite { space, .. }
            | Self::Submit { space, .. }
            | Self::Issue { space, .. }
            | Self::PutEntry { space, .. }
            | Self::SaveEntries { space }
            | Self::RestoreEntries { space, .. }
            | Self::Quarantine { space, .. }
            | Self::Readmit { space, .. }
            | Self::ReadmitAll { space, .. }
            | Self::ReadmitForced { space, .. }
            | Self::Settle { space, .. }
            | Self::DiscardOverdue { space, .. }
            | Self::Wait { space, .. }
            | Self::Compare { space, .. }
            | Self::AwaitSync { space, .. }
            | Self::AssumeSynced { space }
            | Self::Check { space, .. }
            | Self::Members { space }
            | Self::FormerMembers { space }
            | Self::Charter { space, .. }
            | Self::Recovery { space }
            | Self::Retention { space } => Some(*space),
            Self::CreateSpace { .. }
            | Self::AddPeer { .. }
            | Self::RemovePeer { .. }
            | Self::Block { .. }
            | Self::Unblock { .. }
            | Self::Compact
            | Self::Repair { .. }
            | Self::Status
            | Self::Peers => None,
        }
    }

    /// Estimates the request's memory use in bytes, for queue limits. The shell bounds the size of all but writes.
    pub fn weight(&self) -> usize {
        match self {
            Self::Write(request) => request.weight(),
            _ => 256,
        }
    }
}

impl From<WriteRequest> for LocalRequest {
    fn from(request: WriteRequest) -> Self {
        Self::Write(Box::new(request))
    }
}

/// Writes to different documents of one space, which are stored together or not at all.
#[derive(Clone, Debug)]
pub struct WriteRequest {
    /// The writes. The first has the request ID.
    pub writes: Vec<Part>,
    /// The options, which apply to every write.
    pub options: WriteOptions,
    /// The wait that begins with the writes.
    pub confirm: Option<Confirmation>,
    pub(crate) is_transaction: bool,
}

impl WriteRequest {
    /// A request with one write. An increment may be coalesced with others.
    pub fn single(write: impl Into<Part>, options: WriteOptions) -> Self {
        Self { writes: vec![write.into()], options, confirm: None, is_transaction: false }
    }

    /// A request whose refusal names the write at fault, with [`Refusal::AtWrite`](crate::replica::Refusal::AtWrite).
    pub fn transaction(writes: Vec<Part>, options: WriteOptions) -> Self {
        Self { writes, options, confirm: None, is_transaction: true }
    }

    pub(crate) fn weight(&self) -> usize {
        self.writes.iter().map(Part::weight).sum()
    }
}

/// A wait until other nodes each have all the writes of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Confirmation {
    /// The members that must confirm.
    pub nodes: Nodes,
    /// The time after which it fails.
    pub timeout: Duration,
}

impl Confirmation {
    /// The wait for the writes to `documents`, in order, that had this outcome.
    pub fn of(self, documents: impl Iterator<Item = DocumentName>, outcome: &WriteOutcome) -> WaitRequest {
        let writes = outcome.results().map(|written| {
            // A write that changed nothing relies on all earlier ones.
            let change =
                written.heads.first().copied().filter(|_| written.changed && written.heads.len() == 1);
            Some(OwnWrites { since: written.position.commit, change })
        });
        WaitRequest::new(Subject::Documents(documents.zip(writes).collect()), self.nodes, self.timeout)
    }
}

/// The options of a write request. Its changes record only the annotation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteOptions {
    /// Why and by whom the changes are made.
    pub annotation: Annotation,
    /// True for a put whose author needs a base for its next one.
    pub(crate) wants_base: bool,
    /// True for a request that may only get the reply to an earlier one with its ID. It makes no change.
    pub(crate) replay_only: bool,
    /// The rules that the result must pass.
    pub(crate) check: Option<Check>,
    /// The edits that make an undo.
    pub(crate) inverse: Option<Arc<Inverse>>,
    /// For a revert, the value to restore if it has been read already; `None` inside for a deleted document.
    restored: Option<Arc<Option<Json>>>,
}

impl From<Annotation> for WriteOptions {
    fn from(annotation: Annotation) -> Self {
        Self { annotation, ..Self::default() }
    }
}

impl WriteOptions {
    /// The options for the write of an undo's value. The replica then writes the inverse operations, so that they merge
    /// with concurrent ones.
    pub fn for_undo(undo: &Undo) -> Self {
        Self { inverse: undo.inverse.clone(), ..undo.annotation.clone().into() }
    }

    /// Asks for [`WriteOutcome::next_base`](crate::replica::WriteOutcome::next_base) if `edit` is a put with a base.
    #[must_use]
    pub fn with_next_base(self, edit: &Edit) -> Self {
        Self { wants_base: matches!(edit, Edit::Put { base: Some(_), .. }), ..self }
    }

    /// Refuses the write unless this node has applied its request ID.
    #[must_use]
    pub fn with_replay_only(self, replay_only: bool) -> Self {
        Self { replay_only, ..self }
    }

    /// Refuses the write unless its result passes `validator`.
    #[must_use]
    pub fn with_check(self, validator: Option<Arc<dyn Validator>>) -> Self {
        Self { check: validator.map(Check), ..self }
    }

    /// Gives a revert the value of its version, so that the replica need not load the changes since.
    #[must_use]
    pub fn with_restored(self, value: Option<Json>) -> Self {
        Self { restored: Some(Arc::new(value)), ..self }
    }

    /// The same options with another annotation.
    pub(crate) fn annotated(&self, annotation: Annotation) -> Self {
        Self { annotation, ..self.clone() }
    }

    /// The edit that [`Self::with_restored`] makes of a revert.
    pub(crate) fn restoring_edit(&self) -> Option<Edit> {
        Some(self.restored.as_deref()?.clone().map_or(Edit::Remove, |value| Edit::Put { value, base: None }))
    }

    /// The commit message of a write. An undo and a put that asks for its next base always get a merge tag.
    pub(crate) fn commit_message(&self) -> Option<String> {
        if self.wants_base || self.inverse.is_some() {
            Some(self.annotation.pending_message())
        } else {
            self.annotation.commit_message()
        }
    }
}

/// The number of other nodes to wait for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Nodes {
    /// A fixed number. An ephemeral host counts only if it is in one of the wait's groups.
    Count(usize),
    /// Every member that is neither away nor left, and at least one if the space has other members.
    Reachable,
    /// Every member that is not written off or gone, and has not left the space.
    All,
}

/// A request to wait for confirmation.
#[derive(Debug)]
pub struct WaitRequest {
    /// The fact to confirm.
    pub subject: Subject,
    /// The members that must confirm.
    pub nodes: Nodes,
    /// One member of each of these groups must be among them.
    pub groups: Vec<BTreeSet<AuthorKey>>,
    /// True if a member counts only once this node also has what that member had, and it held no overdue edit. That
    /// covers the subject's document if it has exactly one, and otherwise the space.
    pub fetches: bool,
    /// The time after which it fails.
    pub timeout: Duration,
}

impl WaitRequest {
    /// A wait for any members.
    #[must_use]
    pub fn new(subject: Subject, nodes: Nodes, timeout: Duration) -> Self {
        Self { subject, nodes, groups: Vec::new(), fetches: false, timeout }
    }
}

/// The fact that a member confirms in a wait. Without [`OwnWrites`], every overdue edit in it fails the wait.
#[derive(Debug)]
pub enum Subject {
    /// It has everything in the space.
    Space(Option<OwnWrites>),
    /// It has the current heads of all these documents.
    Documents(BTreeMap<DocumentName, Option<OwnWrites>>),
    /// It shows the same versions of these documents as this node, and has the same statements.
    Versions(DocumentSet),
    /// It has the same statements. Only these members are asked.
    Statements(BTreeSet<AuthorKey>),
}

impl Subject {
    /// One document, or the whole space.
    #[must_use]
    pub fn of(document: Option<DocumentName>, own_writes: Option<OwnWrites>) -> Self {
        document.map_or(Self::Space(own_writes), |name| Self::Documents([(name, own_writes)].into()))
    }
}

/// The writes that a caller has just made.
#[derive(Clone, Copy, Debug)]
pub struct OwnWrites {
    /// A commit that is no later than the first of them. Every edit that became overdue since may be one.
    pub since: u64,
    /// The head after a single write. If that change becomes overdue, no other edit counts.
    pub change: Option<ChangeHash>,
}
