//! Outputs of a step, with the replies. They are released only after the commit.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use super::check::Shortfall;
use super::comparison::ComparisonOutcome;
use super::freshness::FreshnessReport;
use super::input::{MessageToken, RequestTicket};
use super::recovery::Recovery;
use super::refusal::Refusal;
use super::retention::{Prune, RetentionStatus};
use super::selection::Selected;
use super::status::{MemberReport, PeerReport, Status};
use crate::admin::verify::Repaired;
use crate::base::address::Address;
use crate::base::feature::Release;
use crate::base::id::{AuthorKey, ChangeHash, DocumentName, Position, SpaceId, Topic};
use crate::charter::{Label, Ticket, VoidReason};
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
