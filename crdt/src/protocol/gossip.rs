//! Gossip frames and their stateless validation.
//!
//! A payload is one [`Frame`], encrypted with the space's epoch key. [`MessageValidator`] decrypts payloads and decodes
//! anti-entropy messages on any thread. It runs every check that needs no history, which keeps that work off the
//! replica's single thread.
//!
//! `router` chooses the recipients, and the caller sends to them. Gossip is best effort, and anti-entropy delivers
//! whatever it misses.

pub(crate) mod outgoing;
pub mod router;
pub(crate) mod validator;

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Decoder, Encode};

pub use validator::{MessageValidator, Spread};

use crate::base::bounded::decode_list;
use crate::base::codec::{self, CodecError};
use crate::base::id::{SpaceId, StatementId};
use crate::base::seal::{self, EpochKey, OpenError};
use crate::charter::{StatementError, VerifiedStatement};
use crate::history::ItemKey;
use crate::history::delta::{Announcement, Delta, DeltaFault, VerifiedAnnouncement, VerifiedDelta};
use crate::history::incarnation::{Incarnation, VerifiedIncarnation};
use crate::history::proof::VerifiedFork;
use crate::protocol::admission::DeltaRefused;
use crate::protocol::entry::Version;
use crate::protocol::membership::{HeartbeatError, RelayedHeartbeat, VerifiedHeartbeat};
use crate::protocol::rate_limit::Offence;
use crate::protocol::sync::confirm::{Ack, ConfirmRequest, Envelope, PushedAnswer, PushedRequest, Signed};
use crate::protocol::sync::retention::RetentionAnswer;
use crate::protocol::sync::{MessageError, Request, Response};

/// Maximum deltas in one frame. A frame is admitted in one step, and forwarded only as a whole.
const FRAME_DELTAS_MAX: usize = 128;

/// One gossip payload, before encryption.
#[derive(Clone, PartialEq, Debug, Encode, Decode)]
pub enum Frame {
    /// A delta, with its incarnation attached while the incarnation is recent.
    #[n(0)]
    Delta {
        /// The certificate of the delta's actor.
        #[n(0)]
        incarnation: Option<Incarnation>,
        /// The delta.
        #[n(1)]
        delta: Delta,
    },
    /// Deltas of one author, with their incarnation while it is recent, and a request if the author waits.
    #[n(17)]
    Deltas(
        #[n(0)] Option<Incarnation>,
        #[cbor(n(1), decode_with = "decode_deltas")] Vec<Delta>,
        #[n(2)] Option<Box<PushedRequest>>,
    ),
    /// A neighbour's answer to such a request. It is never forwarded.
    #[n(18)]
    Confirmed(#[n(0)] PushedAnswer),
    /// A delta too large for gossip, to be fetched from the peer that forwards this frame.
    #[n(1)]
    Announcement {
        /// The certificate of the delta's actor.
        #[n(0)]
        incarnation: Option<Incarnation>,
        /// The signed description of the delta.
        #[n(1)]
        announcement: Announcement,
    },
    /// A signed put of an expiring entry.
    #[n(24)]
    Entry(#[n(0)] Envelope),
    /// An encoded charter statement.
    #[n(2)]
    Statement(#[n(0)] ByteVec),
    /// An encoded heartbeat.
    #[n(3)]
    Heartbeat(#[n(0)] ByteVec),
    /// A signed request for confirmation.
    #[n(16)]
    ConfirmRequest(#[n(0)] Envelope),
}

fn decode_deltas<C>(d: &mut Decoder<'_>, ctx: &mut C) -> Result<Vec<Delta>, minicbor::decode::Error> {
    decode_list(d, ctx, FRAME_DELTAS_MAX, "deltas in a frame")
}

impl Frame {
    /// Encodes and encrypts the frame.
    pub fn seal(&self, key: &EpochKey) -> Vec<u8> {
        seal::seal(key, &codec::encode(self))
    }
}

/// The reason why a payload or response failed stateless validation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// The topic belongs to none of this node's spaces.
    #[error("the topic does not belong to any of this node's spaces")]
    UnknownTopic,
    /// The payload does not decrypt with the space's key.
    #[error(transparent)]
    Sealed(#[from] OpenError),
    /// The payload is malformed or of an unknown kind.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// The payload's space does not match its topic.
    #[error("the payload's space does not match its topic")]
    ForeignSpace,
    /// The delta is malformed or does not match its signature.
    #[error(transparent)]
    Delta(#[from] DeltaRefused),
    /// The incarnation is not signed by its author.
    #[error(transparent)]
    Incarnation(#[from] crate::history::incarnation::IncarnationFault),
    /// The statement is malformed or not signed by its issuer.
    #[error(transparent)]
    Statement(#[from] StatementError),
    /// The heartbeat is malformed or not signed by its author.
    #[error(transparent)]
    Heartbeat(#[from] HeartbeatError),
    /// The announcement does not match the signature of the delta's author.
    #[error(transparent)]
    Announcement(#[from] DeltaFault),
    /// An internal error during validation. This is a bug in Starling, not a protocol violation.
    #[error("internal error during validation")]
    Crash,
}

impl Refused {
    /// Stable short code, for metrics and logs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::UnknownTopic => "unknown_topic",
            Self::Sealed(_) => "not_sealed",
            Self::Codec(CodecError::UnknownKind { .. }) => "unknown_kind",
            Self::Codec(_) => "malformed",
            Self::ForeignSpace => "foreign_space",
            Self::Delta(refused) => refused.code(),
            Self::Incarnation(_) => "bad_incarnation",
            Self::Statement(error) => error.code(),
            Self::Heartbeat(_) => "bad_beacon",
            Self::Announcement(fault) => fault.code(),
            Self::Crash => "screening_failed",
        }
    }

    /// Returns the sender's protocol violation, or `None` if an honest node could have sent this, such as a payload
    /// with an unknown key or kind.
    pub fn offence(&self) -> Option<Offence> {
        match self {
            Self::UnknownTopic | Self::Sealed(_) | Self::Crash => None,
            Self::Codec(error) => codec_offence(error),
            Self::ForeignSpace => Some(Offence::Garbage),
            Self::Delta(DeltaRefused::Codec(error)) => codec_offence(error),
            Self::Delta(DeltaRefused::Canonical(_)) => Some(Offence::StructureViolation),
            Self::Delta(DeltaRefused::Fault(fault)) | Self::Announcement(fault) => Some(fault_offence(fault)),
            Self::Incarnation(_) => Some(Offence::BadSignature),
            Self::Statement(error) => statement_offence(error),
            Self::Heartbeat(HeartbeatError::Codec(error)) => codec_offence(error),
            Self::Heartbeat(HeartbeatError::TooLong(_)) => Some(Offence::Garbage),
            Self::Heartbeat(HeartbeatError::Signature(_)) => Some(Offence::BadSignature),
        }
    }
}

fn codec_offence(error: &CodecError) -> Option<Offence> {
    match error {
        CodecError::UnknownKind { .. } => None,
        _ => Some(Offence::Garbage),
    }
}

/// Every delta fault is a violation by the sender, even a relay. It follows from the bytes alone, by rules that all
/// nodes share, so an honest node never stores or forwards such a delta.
fn fault_offence(fault: &DeltaFault) -> Offence {
    match fault {
        DeltaFault::ForeignActor => Offence::ForeignActor,
        DeltaFault::Signature(_) => Offence::BadSignature,
        DeltaFault::Size | DeltaFault::Chunk(_) | DeltaFault::Chain => Offence::StructureViolation,
    }
}

/// Returns the protocol violation for an invalid statement, or `None` if the statement is from a newer version.
pub(crate) fn statement_offence(error: &StatementError) -> Option<Offence> {
    match error {
        StatementError::UnknownKind(_) => None,
        StatementError::Codec(error) => codec_offence(error),
        StatementError::TooLong(_) => Some(Offence::Garbage),
        StatementError::Signature(_) => Some(Offence::BadSignature),
    }
}

/// A delta after stateless validation.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all are verified, so a box would only cost")]
pub enum ValidatedDelta {
    /// The signature and structure are valid. Includes the incarnation if it was attached.
    Verified(VerifiedDelta, Option<VerifiedIncarnation>),
    /// The validator does not have the delta's incarnation, but the replica may.
    Unverified(Delta),
    /// The delta is invalid.
    Refused(Refused),
}

impl ValidatedDelta {
    /// The delta's item key, unless the delta was rejected.
    pub(crate) fn item(&self) -> Option<ItemKey> {
        match self {
            Self::Verified(delta, _) => Some(ItemKey::of(&delta.delta().document, delta.delta().actor)),
            Self::Unverified(delta) => Some(ItemKey::of(&delta.document, delta.actor)),
            Self::Refused(_) => None,
        }
    }
}

/// An announcement after stateless validation.
#[derive(Clone, Debug)]
pub enum ValidatedAnnouncement {
    /// The signature is valid. Includes the incarnation if it was attached.
    Verified(VerifiedAnnouncement, Option<VerifiedIncarnation>),
    /// The validator does not have the announcement's incarnation, but the replica may.
    Unverified(Announcement),
}

/// The validation result for one statement of a list.
pub type ValidatedStatement = Result<VerifiedStatement, StatementError>;

/// A gossip payload after stateless validation.
#[derive(Clone, Debug)]
pub enum ValidatedFrame {
    /// A delta.
    Delta(ValidatedDelta),
    /// Several deltas of one author, each validated separately, and its request for confirmation.
    Deltas(Vec<ValidatedDelta>, Option<Box<PushedRequest>>),
    /// A neighbour's answer to such a request.
    Confirmed(PushedAnswer),
    /// A delta to be fetched.
    Announcement(ValidatedAnnouncement),
    /// A put of an expiring entry.
    Entry(Signed<Version>),
    /// A charter statement.
    Statement(VerifiedStatement),
    /// A heartbeat.
    Heartbeat(VerifiedHeartbeat),
    /// A request for confirmation.
    ConfirmRequest(Signed<ConfirmRequest>),
    /// The payload was rejected.
    Refused(Refused),
}

/// An anti-entropy response after stateless validation.
#[derive(Clone, Debug)]
pub enum ValidatedResponse {
    /// Deltas, each validated separately.
    Deltas {
        /// The attached incarnations, except those with invalid signatures.
        incarnations: Vec<VerifiedIncarnation>,
        /// The deltas.
        deltas: Vec<ValidatedDelta>,
        /// True if the response is truncated.
        more: bool,
    },
    /// Statements that this node lacks, and the responder's tips.
    Statements {
        /// The statements, each after those it cites.
        statements: Vec<ValidatedStatement>,
        /// The tips in the request that the responder lacks.
        lacking: Vec<StatementId>,
        /// True if the response is truncated.
        more: bool,
        /// The responder's tips.
        tips: Vec<StatementId>,
    },
    /// The response to a join request: the statements that make this node a member.
    Joined(Vec<ValidatedStatement>),
    /// Baselines and receipts, or blobs.
    Retention(RetentionAnswer),
    /// Any other response.
    Plain(Response),
    /// The response could not be decoded.
    Malformed(MessageError),
}

/// An anti-entropy request after stateless validation.
#[derive(Clone, Debug)]
pub enum ValidatedRequest {
    /// Statements this node lacks.
    TakeStatements {
        /// The space.
        space: SpaceId,
        /// The statements, each after those it cites.
        statements: Vec<ValidatedStatement>,
    },
    /// Acknowledgements, each with its hop count.
    Acks(SpaceId, Vec<(Signed<Ack>, u8)>),
    /// Heartbeats that this node has missed.
    Heartbeats(SpaceId, Vec<RelayedHeartbeat>),
    /// Expiring entries, each with its remaining milliseconds.
    Entries(SpaceId, Vec<(Signed<Version>, u32)>),
    /// A proven fork.
    Fork(Box<VerifiedFork>),
    /// A request without signed content.
    Plain(Request),
    /// A notice whose signed content is invalid.
    Refused(Refused),
}

impl ValidatedRequest {
    /// The space that the request concerns, if any.
    pub fn space(&self) -> Option<SpaceId> {
        match self {
            Self::TakeStatements { space, .. }
            | Self::Acks(space, _)
            | Self::Heartbeats(space, _)
            | Self::Entries(space, _) => Some(*space),
            Self::Fork(verified) => Some(verified.fork.space),
            Self::Plain(request) => request.space(),
            Self::Refused(_) => None,
        }
    }

    /// As [`Request::is_notice`].
    pub fn is_notice(&self) -> bool {
        match self {
            Self::TakeStatements { .. } => false,
            Self::Acks(..) | Self::Heartbeats(..) | Self::Entries(..) | Self::Fork(_) | Self::Refused(_) => {
                true
            }
            Self::Plain(request) => request.is_notice(),
        }
    }
}
