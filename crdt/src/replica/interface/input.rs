//! Inputs of a step: local requests and network events.

use std::time::Duration;

use super::load::LoadResult;
use super::request::LocalRequest;
use crate::base::address::Address;
use crate::base::id::{AuthorKey, ChangeHash, DocumentName, SpaceId};
use crate::charter::Label;
use crate::document::{Edit, RejectedChange};
use crate::protocol::connect::{AddressSource, DialTarget};
use crate::protocol::gossip::{MessageValidator, ValidatedFrame, ValidatedRequest, ValidatedResponse};
use crate::protocol::rate_limit::Offence;
use crate::protocol::sync::MessageError;
use crate::view::SnapshotOffer;

/// Identifies a local request until its reply.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct RequestTicket(pub u64);

/// Identifies a gossip message until its verdict.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct MessageToken(pub u64);

/// An input to a step.
#[derive(Debug)]
pub enum Input {
    /// A request from a local client.
    Local {
        /// Identifies the request in its reply.
        ticket: RequestTicket,
        /// The request.
        request: LocalRequest,
    },
    /// The client cancelled a local request. This ends a pending wait or comparison.
    Cancelled {
        /// The cancelled request's ticket.
        ticket: RequestTicket,
        /// The request's space, so that the cancellation is queued behind the request.
        space: Option<SpaceId>,
    },
    /// A validated gossip message.
    Gossip {
        /// The neighbour that forwarded it.
        from: AuthorKey,
        /// Identifies the message in its verdict.
        token: MessageToken,
        /// The space of its topic, if this node holds it.
        space: Option<SpaceId>,
        /// The validated frame.
        frame: ValidatedFrame,
    },
    /// The shell has dropped gossip that was queued for this neighbour, which is told to sync.
    GossipDropped(AuthorKey),
    /// A request from a peer.
    Request {
        /// The sender.
        peer: AuthorKey,
        /// Identifies the request in its response.
        id: u64,
        /// The validated request, or the decoding error.
        request: Result<ValidatedRequest, MessageError>,
    },
    /// A peer's response, or the failure of a request to it.
    Response {
        /// The peer.
        peer: AuthorKey,
        /// The request's ID.
        id: u64,
        /// The validated response, or the reason for the failure.
        answer: Result<ValidatedResponse, String>,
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
    /// A connected peer has given its version. Nothing is synced with it before.
    Identified {
        /// The peer.
        peer: AuthorKey,
        /// The version, such as `0.9.0`.
        version: Label,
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
    /// The addresses this node announces.
    Listening {
        /// The complete list.
        addresses: Vec<Address>,
    },
    /// The shell detected a protocol violation.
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
    /// A build requested by [`Output::Build`](crate::replica::Output::Build) finished.
    Built {
        /// The space.
        space: SpaceId,
        /// The document.
        document: DocumentName,
        /// The invalid changes, with reasons. Also empty if the document could not be read.
        poison: Vec<RejectedChange>,
    },
    /// The result of a background load, from [`crate::replica::Load::run`].
    Loaded(LoadResult),
    /// A snapshot from [`crate::view::Reader::take_snapshots`].
    Snapshot(SnapshotOffer),
}

impl Input {
    /// The input for a result of [`MessageValidator::validate_gossip`].
    pub fn gossip(
        from: AuthorKey,
        token: MessageToken,
        (space, frame): (Option<SpaceId>, ValidatedFrame),
    ) -> Self {
        Self::Gossip { from, token, space, frame }
    }

    /// The input for a version as a peer has given it.
    pub fn identified(peer: AuthorKey, version: &str) -> Self {
        Self::Identified { peer, version: Label::new(version).unwrap_or_else(|_| Label::unknown()) }
    }

    /// Validates a peer's request.
    pub fn request(validator: &MessageValidator, peer: AuthorKey, id: u64, body: &[u8]) -> Self {
        Self::Request { peer, id, request: validator.validate_request(body) }
    }

    /// Validates a peer's response.
    pub fn response(validator: &MessageValidator, peer: AuthorKey, id: u64, body: &[u8]) -> Self {
        Self::Response { peer, id, answer: Ok(validator.validate_response(body)) }
    }

    /// Returns the input's space, if it names one. Queues use it for fairness between spaces.
    pub fn space(&self) -> Option<SpaceId> {
        match self {
            Self::Local { request, .. } => request.space(),
            Self::Gossip { space, .. } | Self::Cancelled { space, .. } => *space,
            Self::Built { space, .. } => Some(*space),
            Self::Request { request: Ok(request), .. } => request.space(),
            _ => None,
        }
    }
}

/// One write to a document. It becomes one change.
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
        let signable = sorted
            .iter()
            .fold(crate::base::codec::Signable::new("starling/etag"), |all, head| all.bytes(&head.0));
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
