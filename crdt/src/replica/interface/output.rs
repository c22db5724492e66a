//! Outputs of a step, with replies and refusals. They are released only after the commit.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use super::check::Shortfall;
use super::comparison::ComparisonOutcome;
use super::freshness::FreshnessReport;
use super::input::{MessageToken, RequestTicket};
use super::recovery::Recovery;
use super::retention::{Prune, RetentionStatus};
use super::selection::Selected;
use super::status::{MemberReport, PeerReport, Status};
use crate::admin::verify::Repaired;
use crate::base::address::Address;
use crate::base::feature::Release;
use crate::base::id::{AuthorKey, ChangeHash, DocumentName, Position, SpaceId, Topic};
use crate::charter::{IssueError, JoinRefused, Label, Ticket, VoidReason};
use crate::document::EditError;
use crate::protocol::connect::DialTarget;
use crate::protocol::entry::{Entry, Saved};
use crate::protocol::gossip::router::Routing;
use crate::protocol::membership::StateChange;
use crate::protocol::rate_limit::Offence;
use crate::store::StoreError;

/// A command or notification for the shell.
#[derive(Debug)]
pub enum Output {
    /// Reply to a local request.
    Reply {
        /// The request's ticket.
        ticket: RequestTicket,
        /// The result.
        reply: Result<Reply, Refusal>,
    },
    /// A document changed.
    Changed(DocumentChange),
    /// An expiring entry was put, refreshed or removed, or has expired.
    Entry {
        /// Its space.
        space: SpaceId,
        /// Its name.
        name: DocumentName,
        /// The entry now visible under the name, if any.
        entry: Option<Entry>,
    },
    /// The entries to save for [`LocalRequest::SaveEntries`](crate::replica::LocalRequest::SaveEntries). They are no
    /// part of the reply, because their order among the changes of entries matters.
    SavedEntries(SpaceId, Vec<Saved>),
    /// The space has completed its first sync of this run, or needs none.
    Synced(SpaceId),
    /// The state of a space's copy has changed.
    Freshness(SpaceId, FreshnessReport),
    /// This node has installed a baseline.
    Pruned(SpaceId, Prune),
    /// Build a document on another thread, because it would block the replica for too long. The shell reports
    /// completion with [`Input::Built`](crate::replica::Input::Built). Only one build is outstanding at a time.
    Build {
        /// The space.
        space: SpaceId,
        /// The document.
        document: DocumentName,
    },
    /// Subscribe to a gossip topic.
    Subscribe(Topic),
    /// Unsubscribe from a gossip topic.
    Unsubscribe(Topic),
    /// Publish a gossip message.
    Publish {
        /// The topic.
        topic: Topic,
        /// The encrypted payload.
        payload: Vec<u8>,
        /// The way to send it.
        routing: Routing,
        /// The neighbours that do not need it, sorted.
        except: Vec<AuthorKey>,
    },
    /// The gossip message with this token is urgent. Its verdict follows.
    Urgent(MessageToken),
    /// These leaves do not need the gossip message with this token. Its verdict follows.
    Withhold(MessageToken, Vec<AuthorKey>),
    /// Report the validation result of a gossip message.
    Verdict {
        /// The message's token.
        token: MessageToken,
        /// The result.
        verdict: Verdict,
    },
    /// Send a request to a peer. The response arrives as an input.
    SendRequest {
        /// The recipient.
        peer: AuthorKey,
        /// The request's ID.
        id: u64,
        /// The encoded request.
        body: Vec<u8>,
    },
    /// Send a response to a peer.
    SendResponse {
        /// The recipient.
        peer: AuthorKey,
        /// The ID of the peer's request.
        id: u64,
        /// The encoded response.
        body: Vec<u8>,
    },
    /// Open a connection.
    Dial {
        /// Identifies the dial in its result.
        target: DialTarget,
        /// The expected peer, if known.
        peer: Option<AuthorKey>,
        /// The addresses to try, in order of preference.
        addresses: Vec<Address>,
    },
    /// Connect to a member, through a relay if necessary. The only expected result is
    /// [`Input::PeerUp`](crate::replica::Input::PeerUp).
    Reach {
        /// The member.
        peer: AuthorKey,
        /// Its relayed and direct addresses.
        addresses: Vec<Address>,
    },
    /// The last connection that this node opened to the member did not carry a sync. Prefer another transport for the next.
    Reroute(AuthorKey),
    /// Close every connection to a peer.
    Disconnect {
        /// The peer.
        peer: AuthorKey,
        /// The reason, for the log.
        reason: &'static str,
    },
    /// Refuse connections with a peer from now on.
    Block(AuthorKey),
    /// Accept connections with a peer again.
    Unblock(AuthorKey),
    /// These are now the other members of this node's spaces. Forward all gossip to them, and relay for them.
    Members(Vec<AuthorKey>),
    /// The topic, the minimum release and the other members of each space. Send its gossip only to members that are
    /// known to run that release or a later one.
    TopicMembers(Vec<(Topic, Release, Vec<AuthorKey>)>),
    /// A key has become a member of one space, or is one no longer. Only a replica that was asked to emits it.
    Member {
        /// The space's topic.
        topic: Topic,
        /// The key.
        key: AuthorKey,
        /// Its name in the charter.
        name: Option<Label>,
        /// It is now a member of this space.
        is_here: bool,
        /// It is now a member of any of this node's spaces.
        is_anywhere: bool,
    },
    /// A member's state changed.
    MemberChanged {
        /// The space.
        space: SpaceId,
        /// The member, its old and new state, and the reason.
        change: StateChange,
    },
    /// The number of consecutive failures to sync with a member, across connections, has changed. Zero ends them.
    SyncFailures {
        /// The member.
        peer: AuthorKey,
        /// The new number.
        count: u32,
    },
    /// A peer violated the protocol.
    Offence {
        /// The peer.
        peer: AuthorKey,
        /// The kind of violation.
        offence: Offence,
        /// A short, stable code for the specific fault.
        code: &'static str,
    },
    /// Increment a metric.
    Count {
        /// The counter.
        what: Metric,
        /// The increment.
        by: u64,
    },
    /// Log an event for the operator.
    LogEvent(LogEvent),
}

impl Output {
    /// Returns true for an output that updates the shell's own state, such as its routes and what readers see. The shell
    /// applies these before it replies. A failed commit drops them.
    pub fn updates_state(&self) -> bool {
        matches!(
            self,
            Self::Entry { .. }
                | Self::SavedEntries(..)
                | Self::Synced(_)
                | Self::Freshness(..)
                | Self::Pruned(..)
                | Self::Urgent(_)
                | Self::Withhold(..)
                | Self::Reach { .. }
                | Self::Reroute(_)
                | Self::Members(_)
                | Self::TopicMembers(_)
                | Self::Member { .. }
                | Self::SyncFailures { .. }
        )
    }
}

/// The validation result of a gossip message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// Forward the message.
    Accept,
    /// Drop the message without a penalty.
    Ignore,
    /// Drop the message and penalise the neighbour that sent it.
    Reject,
}

/// A document changed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DocumentChange {
    /// The space.
    pub space: SpaceId,
    /// The document.
    pub document: DocumentName,
    /// Heads of its view, sorted.
    pub heads: Vec<ChangeHash>,
    /// Author of the last admitted change.
    pub author: AuthorKey,
    /// The commit, for `watch` to resume from.
    pub position: Position,
    /// True if the document is now deleted.
    pub deleted: bool,
}

/// The replica's counter metrics.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Metric {
    /// Local writes that changed a document.
    Written,
    /// Remote changes admitted.
    Admitted,
    /// Deltas refused, by stable code.
    Refused(&'static str),
    /// Deltas buffered to wait for a dependency.
    Orphaned,
    /// Orphans evicted from a full buffer.
    OrphansDropped,
    /// Fork proofs stored.
    Forks,
    /// Changes put into quarantine.
    Quarantined,
    /// Sync sessions started.
    SyncSessions,
    /// Bytes of deltas served to peers.
    ServedBytes,
    /// Bytes of deltas fetched from peers.
    FetchedBytes,
}

/// An event for the operator's log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LogEvent {
    /// A member witnessed this node's join, so it is now a member.
    Joined {
        /// The space.
        space: SpaceId,
    },
    /// A peer refused to witness this node's join.
    JoinRefused {
        /// The space.
        space: SpaceId,
        /// The peer that refused.
        peer: AuthorKey,
        /// The reason that the peer gave.
        reason: String,
    },
    /// An author signed two different changes with the same sequence number.
    Fork {
        /// The space.
        space: SpaceId,
        /// The document.
        document: DocumentName,
        /// The author.
        author: AuthorKey,
        /// The sequence number.
        seq: u64,
    },
    /// A change was excluded from the view.
    Quarantined {
        /// The space.
        space: SpaceId,
        /// The document.
        document: DocumentName,
        /// The change's hash.
        change: ChangeHash,
        /// The reason.
        reason: String,
    },
    /// A peer refused a sync session.
    SyncRefused {
        /// The peer.
        peer: AuthorKey,
        /// The reason that the peer gave.
        reason: String,
    },
    /// A peer is refused in a space, because its release is too old.
    PeerRefused {
        /// The space.
        space: SpaceId,
        /// The peer.
        peer: AuthorKey,
        /// The version that it runs.
        version: Label,
        /// The space's minimum release.
        needed: Release,
    },
    /// A space's minimum release has risen.
    LevelRaised {
        /// The space.
        space: SpaceId,
        /// The new minimum.
        release: Release,
    },
    /// A statement has no effect.
    VoidStatement {
        /// The space.
        space: SpaceId,
        /// The reason.
        reason: VoidReason,
    },
    /// A store operation failed. An unreadable row fails only the input that needed it.
    StoreFault {
        /// The store's error.
        error: StoreError,
    },
}

/// The reply to a successful local request.
#[derive(Debug)]
pub enum Reply {
    /// A space was created.
    Space(SpaceId),
    /// A join is in progress or already complete.
    Joining {
        /// The space.
        space: SpaceId,
        /// True if this node is a member.
        joined: bool,
    },
    /// A new invitation ticket.
    Ticket(Box<Ticket>),
    /// A write is durable on this node.
    Written(WriteOutcome),
    /// The result of waiting for replication.
    Waited(Waited),
    /// This node left a space. The listed members confirmed that they hold all its changes.
    Left(Vec<AuthorKey>),
    /// The result of a comparison with another node.
    Compared(ComparisonOutcome),
    /// The result of a check of this node's copy. The error says why it is not current enough.
    Checked(Result<(), Shortfall>),
    /// The result of a compaction pass.
    Compacted(Compacted),
    /// The result of a store repair.
    Repaired(Box<Repaired>),
    /// This node's status.
    Status(Box<Status>),
    /// Members of a space.
    Members(Vec<MemberReport>),
    /// Peers, connected or blocked.
    Peers(Vec<PeerReport>),
    /// A space's charter, with reports on some members.
    Charter(Selected),
    /// A space's incidents and sync state.
    Recovery(SpaceId, Box<Recovery>),
    /// The state of a space's retention.
    Retention(SpaceId, Box<RetentionStatus>),
    /// The request succeeded and returns no data.
    Done,
}

/// The result of a write request, which a repeat of the request gets again.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WriteOutcome {
    /// The result of the first write.
    pub written: Written,
    /// The results of a transaction's other writes.
    pub others: Vec<Written>,
    /// The version whose value is the body of a put, if the client asked for it as the base of its next put.
    pub next_base: Option<Vec<ChangeHash>>,
    /// After a single increment: the counter's value on this node.
    pub counter: Option<i64>,
    /// The unit under which the request was first written.
    pub unit: Option<String>,
    /// True if an earlier request with the same ID had this result.
    pub is_replay: bool,
}

impl WriteOutcome {
    /// The result of each write, in order.
    pub fn results(&self) -> impl Iterator<Item = &Written> {
        std::iter::once(&self.written).chain(&self.others)
    }
}

/// The result of a write that is durable on this node.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map)]
pub struct Written {
    /// The document's heads after the write.
    #[n(0)]
    pub heads: Vec<ChangeHash>,
    /// The position of the commit that contains the write.
    #[n(1)]
    pub position: Position,
    /// True if the write changed the document.
    #[n(2)]
    pub changed: bool,
    /// True if the write created the document or, for an increment, the counter.
    #[n(3)]
    pub created: bool,
}

impl Written {
    /// Returns true if this was a put from a stale base that conflicts with a change made since.
    pub fn opened_conflict(&self) -> bool {
        // Any other change depends on all heads.
        self.changed && self.heads.len() > 1
    }
}

/// Statistics of a compaction pass.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Compacted {
    /// Documents scanned.
    pub documents: u64,
    /// Deltas before compaction.
    pub deltas_before: u64,
    /// Deltas after compaction.
    pub deltas_after: u64,
    /// Size of the delta rows before compaction, in bytes.
    pub bytes_before: u64,
    /// Size of the delta rows after compaction, in bytes.
    pub bytes_after: u64,
    /// Merges skipped because of corruption: groups whose signature does not verify, and documents abandoned at an
    /// unreadable delta.
    pub refused: u64,
}

/// The result of waiting for replication.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Waited {
    /// True if the requested number of nodes hold the changes.
    pub satisfied: bool,
    /// Members that confirmed the changes.
    pub holders: Vec<AuthorKey>,
    /// Members that were asked but lack the changes or did not respond.
    pub missing: Vec<AuthorKey>,
    /// Members that are away or left, and were not waited for.
    pub not_waited_for: Vec<AuthorKey>,
    /// The names of these members, as far as they are known, and of this node.
    pub names: BTreeMap<AuthorKey, Label>,
}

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
