//! Inputs of a step: local requests and network events.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::address::Address;
use crate::budget::Offence;
use crate::charter::{Label, Prefix, Role, Ticket};
use crate::connect::{AddressSource, DialTarget};
use crate::document::{Edit, Poison};
use crate::exchange::MessageError;
use crate::gossip::{ScreenedAnswer, ScreenedFrame, ScreenedRequest};
use crate::id::{AuthorKey, ChangeHash, DocumentName, SpaceId};
use crate::identity::Identity;
use crate::seal::EpochKey;
use crate::verify::{AsideDigest, Damage};

/// Identifies a local request until its reply.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct RequestTicket(pub u64);

/// Identifies a gossip message until its verdict.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct MessageToken(pub u64);

/// An input to a step.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "the variants are public, and each input is moved once")]
pub enum Input {
    /// A request from a local client.
    Local {
        /// Identifies the request in its reply.
        ticket: RequestTicket,
        /// The request.
        request: LocalRequest,
    },
    /// The client cancelled a local request. This ends a pending wait or comparison.
    #[doc(alias = "cancelled")]
    GivenUp {
        /// The cancelled request's ticket.
        ticket: RequestTicket,
        /// The request's space, so that the cancellation is queued behind the request.
        space: Option<SpaceId>,
    },
    /// A screened gossip message.
    Gossip {
        /// The neighbour that forwarded it.
        from: AuthorKey,
        /// Identifies the message in its verdict.
        token: MessageToken,
        /// The space of its topic, if this node holds it.
        space: Option<SpaceId>,
        /// The screened frame.
        frame: ScreenedFrame,
    },
    /// A request from a peer.
    #[doc(alias = "request")]
    Asked {
        /// The sender.
        peer: AuthorKey,
        /// Identifies the request in its response.
        id: u64,
        /// The screened request, or the decoding error.
        request: Result<ScreenedRequest, MessageError>,
    },
    /// A peer's response, or the failure of a request to it.
    #[doc(alias = "response")]
    Answered {
        /// The peer.
        peer: AuthorKey,
        /// The request's ID.
        id: u64,
        /// The screened response, or the reason for the failure.
        answer: Result<ScreenedAnswer, String>,
    },
    /// The first connection to a peer was established.
    PeerUp {
        /// The peer.
        peer: AuthorKey,
        /// The connection's remote address.
        address: Address,
        /// True if the peer opened the connection.
        inbound: bool,
    },
    /// The last connection to a peer closed.
    PeerDown {
        /// The peer.
        peer: AuthorKey,
    },
    /// A requested dial succeeded, possibly over an existing connection.
    Dialled {
        /// The dial's target.
        target: DialTarget,
        /// The peer that was reached.
        peer: AuthorKey,
    },
    /// A requested dial failed.
    DialFailed {
        /// The dial's target.
        target: DialTarget,
    },
    /// Addresses of a node were discovered.
    Discovered {
        /// The node.
        peer: AuthorKey,
        /// The addresses.
        addresses: Vec<Address>,
        /// The source of the addresses.
        source: AddressSource,
    },
    /// The shell detected a protocol violation.
    #[doc(alias = "protocol_violation")]
    Offence {
        /// The peer.
        peer: AuthorKey,
        /// The kind of violation.
        offence: Offence,
        /// A short, stable code for the specific fault.
        code: &'static str,
    },
    /// A ping completed.
    RoundTrip {
        /// The peer.
        peer: AuthorKey,
        /// The round-trip time.
        time: Duration,
    },
    /// A build requested by [`Effect::Build`](crate::replica::Effect::Build) finished.
    Built {
        /// The space.
        space: SpaceId,
        /// The document.
        document: DocumentName,
        /// The invalid changes, with reasons. Also empty if the document could not be read.
        poison: Vec<Poison>,
    },
    /// The addresses this node announces.
    Listening {
        /// The complete list.
        addresses: Vec<Address>,
    },
}

impl Input {
    /// Returns the input's space, if it names one. Queues use it for fairness between spaces.
    pub fn space(&self) -> Option<SpaceId> {
        match self {
            Self::Local { request, .. } => request.space(),
            Self::Gossip { space, .. } | Self::GivenUp { space, .. } => *space,
            Self::Built { space, .. } => Some(*space),
            Self::Asked { request: Ok(request), .. } => request.space(),
            _ => None,
        }
    }
}

/// A request from a client on this host.
#[derive(Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "tickets are made rarely, and writes, which are not, have a box"
)]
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
    },
    /// Leave a space and delete this node's copy of it.
    LeaveSpace {
        /// The space.
        space: SpaceId,
        /// Timeout for another node to confirm that it holds all the space's changes. `None` leaves even if this node
        /// has the only copy.
        confirm: Option<Duration>,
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
    /// Change a document.
    Write(Box<Write>),
    /// Quarantine invalid changes that a build outside the replica found.
    Quarantine {
        /// The space.
        space: SpaceId,
        /// The document.
        document: DocumentName,
        /// The invalid changes, with reasons.
        poison: Vec<Poison>,
    },
    /// Wait until other nodes hold the changes that this node holds now.
    Wait {
        /// The space.
        space: SpaceId,
        /// The document, or `None` for the whole space.
        document: Option<DocumentName>,
        /// The number of other nodes to wait for.
        nodes: Nodes,
        /// Maximum time to wait.
        timeout: Duration,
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
    #[doc(alias = "repair")]
    Mend {
        /// The part to repair.
        damage: Damage,
        /// Digests of the corrupt rows that have been saved elsewhere. No other row is removed.
        kept: BTreeSet<AsideDigest>,
    },
    /// Report this node's status.
    Status,
    /// List a space's members and their states.
    Members {
        /// The space.
        space: SpaceId,
    },
    /// List the connected and blocked peers.
    Peers,
}

impl LocalRequest {
    /// Returns the request's space, if it has one.
    pub fn space(&self) -> Option<SpaceId> {
        match self {
            Self::Write(write) => Some(write.space),
            Self::LeaveSpace { space, .. }
            | Self::Invite { space, .. }
            | Self::Quarantine { space, .. }
            | Self::Wait { space, .. }
            | Self::Compare { space, .. }
            | Self::Members { space } => Some(*space),
            Self::CreateSpace { .. }
            | Self::Join { .. }
            | Self::AddPeer { .. }
            | Self::RemovePeer { .. }
            | Self::Block { .. }
            | Self::Unblock { .. }
            | Self::Compact
            | Self::Mend { .. }
            | Self::Status
            | Self::Peers => None,
        }
    }

    /// Estimates the request's memory use in bytes, for queue limits.
    pub fn weight(&self) -> usize {
        match self {
            Self::Write(write) => 256 + write.document.as_str().len() + write.edit.weight(),
            _ => 256,
        }
    }
}

/// The number of other nodes to wait for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Nodes {
    /// A fixed number.
    Count(usize),
    /// Every member that is neither away nor left, and at least one if the space has other members.
    All,
}

/// A write request. It becomes one change.
#[derive(Clone, Debug)]
pub struct Write {
    /// The space.
    pub space: SpaceId,
    /// The document.
    pub document: DocumentName,
    /// The edit.
    pub edit: Edit,
    /// The precondition.
    pub condition: Condition,
    /// An idempotency key. Repeating the write within 24 hours changes nothing and returns the same reply.
    pub request_id: Option<String>,
}

/// The precondition of a write, checked against this node's view of the document. All parts must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Condition {
    /// The heads must be exactly these.
    pub heads: Option<Vec<ChangeHash>>,
    /// The entity tag must be one of these.
    pub tags: Option<Vec<EntityTag>>,
    /// The document must not exist.
    pub absent: bool,
    /// The document must exist.
    pub present: bool,
}

/// A hash over the sorted heads of a document's view.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct EntityTag(pub [u8; 16]);

impl EntityTag {
    /// The tag of a view with these heads.
    pub fn of(heads: &[ChangeHash]) -> Self {
        let mut sorted = heads.to_vec();
        sorted.sort_unstable();
        let signable =
            sorted.iter().fold(crate::codec::Signable::new("starling/etag"), |all, head| all.bytes(&head.0));
        let mut tag = [0; 16];
        tag.copy_from_slice(&signable.hash()[..16]);
        Self(tag)
    }
}

impl std::fmt::Display for EntityTag {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}
