//! The wire format of anti-entropy requests and responses. Each request gets exactly one response.

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Decoder, Encode};

use super::tiles::Tiles;
use crate::bounded::decode_list;
use crate::codec::{self, CodecError, Signable};
use crate::history::ItemKey;
use crate::id::{Actor, AuthorKey, ChangeHash, DocumentName, Position, SpaceId, StatementId};
use crate::incarnation::Incarnation;
use crate::limits::EXCHANGE_FRAME_BYTES_MAX;

/// Version of the anti-entropy protocol that this node implements.
#[doc(alias = "anti-entropy version")]
pub const EXCHANGE_VERSION: u32 = 0;

/// Maximum length of a list whose elements may be empty on the wire.
///
/// Two million such elements fit in a frame, and each can take 500 bytes of memory. No honest list reaches the limit: a
/// statement or delta takes at least 128 bytes, and other lists are shorter.
const LISTED_MAX: usize = EXCHANGE_FRAME_BYTES_MAX / 128;
/// Maximum characters decoded from a refusal reason, which is untrusted text shown to users.
const REASON_CHARS_MAX: usize = 256;

fn decode_listed<'b, C, T: Decode<'b, C>>(
    d: &mut Decoder<'b>,
    ctx: &mut C,
) -> Result<Vec<T>, minicbor::decode::Error> {
    decode_list(d, ctx, LISTED_MAX, "elements in one list")
}

fn decode_reason<C>(d: &mut Decoder<'_>, _: &mut C) -> Result<String, minicbor::decode::Error> {
    Ok(d.str()?.chars().filter(|c| !c.is_control()).take(REASON_CHARS_MAX).collect())
}

/// A request to a peer.
#[derive(Clone, PartialEq, Debug, Encode, Decode)]
pub enum Request {
    /// Finds the shared spaces and compares their fingerprints.
    #[n(0)]
    Hello(#[n(0)] Vec<Greeting>),
    /// Requests the statements that the requester lacks.
    #[n(1)]
    Statements {
        /// The space.
        #[n(0)]
        space: SpaceId,
        /// The requester's tips. It has these and everything they cite.
        #[n(1)]
        tips: Vec<StatementId>,
        /// Number of statements already received for these tips, which the responder skips.
        #[n(2)]
        after: u64,
    },
    /// Pushes statements that the responder lacks. They are encoded separately, so that an unknown kind does not affect
    /// the rest.
    #[n(2)]
    TakeStatements {
        /// The space.
        #[n(0)]
        space: SpaceId,
        /// The statements, each after those it cites.
        #[cbor(n(1), decode_with = "decode_listed")]
        statements: Vec<ByteVec>,
    },
    /// Compares the fingerprints of item ranges.
    #[n(3)]
    Reconcile {
        /// The space.
        #[n(0)]
        space: SpaceId,
        /// The salt for every fingerprint in this reconciliation.
        #[n(1)]
        salt: u64,
        /// The requester's ranges, as tiles of the whole key space.
        #[n(2)]
        ranges: Tiles,
    },
    /// Requests the missing changes of some items.
    #[n(4)]
    Fetch {
        /// The space.
        #[n(0)]
        space: SpaceId,
        /// The items, and the sequence number after which to start in each.
        #[n(1)]
        wants: Vec<Want>,
        /// Bytes of deltas that the requester's link can carry before the timeout. A larger delta is sent alone, after
        /// all others.
        #[n(2)]
        bytes_max: Option<u64>,
    },
    /// Offers items on which the responder is behind, and which it should fetch.
    #[n(5)]
    Offer {
        /// The space.
        #[n(0)]
        space: SpaceId,
        /// The sender's state of each item.
        #[n(1)]
        items: Vec<OfferedItem>,
    },
    /// Asks the responder to approve an encoded join request.
    #[n(6)]
    Join(#[n(0)] ByteVec),
    /// Checks that the responder has stored changes durably.
    #[n(7)]
    Confirm {
        /// The space.
        #[n(0)]
        space: SpaceId,
        /// The documents and heads to confirm.
        #[cbor(n(1), decode_with = "decode_listed")]
        documents: Vec<DocumentHeads>,
        /// The fingerprint of the requester's items, to confirm the whole space.
        #[n(2)]
        items: Option<u64>,
    },
    /// Requests the responder's sync status and the names of some items.
    #[n(8)]
    Look(#[n(0)] Look),
}

impl Request {
    /// The space that the request concerns, if any.
    pub fn space(&self) -> Option<SpaceId> {
        match self {
            Self::Statements { space, .. }
            | Self::TakeStatements { space, .. }
            | Self::Reconcile { space, .. }
            | Self::Fetch { space, .. }
            | Self::Offer { space, .. }
            | Self::Confirm { space, .. }
            | Self::Look(Look { space, .. }) => Some(*space),
            Self::Hello(_) | Self::Join(_) => None,
        }
    }
}

/// A response to a request.
#[derive(Clone, PartialEq, Debug, Encode, Decode)]
pub enum Response {
    /// Response to `Hello`: the shared spaces, with the responder's fingerprints.
    #[n(0)]
    Hello(#[n(0)] Vec<Greeting>),
    /// Response to `Statements`.
    #[n(1)]
    Statements {
        /// The statements that the requester lacks, in causal order.
        #[cbor(n(0), decode_with = "decode_listed")]
        statements: Vec<ByteVec>,
        /// The requester's tips that the responder lacks.
        #[n(1)]
        lacking: Vec<StatementId>,
        /// True if the response is truncated. Repeat the request with the same tips.
        #[n(2)]
        more: bool,
        /// The responder's tips.
        #[n(3)]
        tips: Vec<StatementId>,
    },
    /// Response to `TakeStatements` and `Offer`.
    #[n(2)]
    Done,
    /// Response to `Reconcile`: one entry per range, in order; `None` if the fingerprints are equal.
    #[n(3)]
    Ranges(#[cbor(n(0), decode_with = "decode_listed")] Vec<Option<RangeAnswer>>),
    /// Response to `Fetch`: deltas in causal order.
    #[n(4)]
    Deltas {
        /// Incarnations that the requester does not have yet.
        #[n(0)]
        incarnations: Vec<Incarnation>,
        /// The deltas, encoded separately so that a malformed one does not affect the rest.
        #[cbor(n(1), decode_with = "decode_listed")]
        deltas: Vec<ByteVec>,
        /// True if the response is truncated. Repeat the request.
        #[n(2)]
        more: bool,
    },
    /// Response to `Join`: the statements that make the requester a member.
    #[n(5)]
    Joined(#[cbor(n(0), decode_with = "decode_listed")] Vec<ByteVec>),
    /// Response to `Confirm`: one flag for the whole space, then one per document in order.
    #[n(6)]
    Confirmed(#[n(0)] Vec<bool>),
    /// Response to `Look`.
    #[n(9)]
    Looked(#[n(0)] Standing),
    /// A temporary refusal.
    #[n(7)]
    Busy {
        /// Delay before retrying, in milliseconds.
        #[n(0)]
        retry_after_ms: u32,
    },
    /// A permanent refusal.
    #[n(8)]
    Refused {
        /// Stable code.
        #[n(0)]
        code: RefusalCode,
        /// An explanation for the requester's operator.
        #[cbor(n(1), decode_with = "decode_reason")]
        reason: String,
    },
}

/// The reason why a peer refuses a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(index_only)]
pub enum RefusalCode {
    /// The responder does not have the space, or the requester is not a member. An outsider cannot distinguish the two.
    #[n(0)]
    NotAdmitted,
    /// The message is malformed.
    #[n(1)]
    Malformed,
    /// The message has an unknown version or kind.
    #[n(2)]
    Unsupported,
    /// The join is refused.
    #[n(3)]
    JoinRefused,
}

/// One space in a `Hello`. Only nodes that have the space can identify it from the tag.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Greeting {
    /// Hash of the space, the requester and the responder.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub tag: [u8; 16],
    /// Fingerprint of the charter's statements.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub statements: [u8; 8],
    /// Fingerprint of the items.
    #[n(2)]
    pub items: u64,
}

/// Computes the tag of a space in a greeting. Only nodes that have the space can recognise it.
pub fn greeting_tag(space: SpaceId, asker: AuthorKey, asked: AuthorKey) -> [u8; 16] {
    let hash = Signable::new("starling/greeting").bytes(&space.0).bytes(&asker.0).bytes(&asked.0).hash();
    let mut tag = [0; 16];
    tag.copy_from_slice(&hash[..16]);
    tag
}

/// The response for a range that differs.
#[doc(alias = "RangeResponse")]
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum RangeAnswer {
    /// The responder's subranges, which cover the range exactly.
    #[n(0)]
    Parts(#[n(0)] Tiles),
    /// All of the responder's items in the range.
    #[n(1)]
    Items(#[n(0)] Vec<OfferedItem>),
}

/// The state of an item, identified by key so that names are only sent on demand.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct OfferedItem {
    /// The item's key.
    #[n(0)]
    pub key: ItemKey,
    /// Sequence number of the actor's last admitted change to the document.
    #[n(1)]
    pub seq: u64,
    /// First 8 bytes of that change's hash.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub hash: [u8; 8],
}

/// A request for one actor's changes to one document, after a sequence number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
pub struct Want {
    /// The item's key.
    #[n(0)]
    pub key: ItemKey,
    /// The last sequence number that the requester has; 0 also requests the incarnation.
    #[n(1)]
    pub after: u64,
}

/// A request for a node's sync status in a space.
#[doc(alias = "StatusRequest")]
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Look {
    /// The space.
    #[n(0)]
    pub space: SpaceId,
    /// The item keys to resolve to names.
    #[n(1)]
    pub items: Vec<ItemKey>,
}

/// A node's sync status in a space.
#[doc(alias = "SyncStatus")]
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Standing {
    /// Position of the node's last commit.
    #[n(0)]
    pub position: Position,
    /// Fingerprint of its statements.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub statements: [u8; 8],
    /// Fingerprint of its items.
    #[n(2)]
    pub items: u64,
    /// The name of each requested item, in order; `None` if the node does not have it.
    #[cbor(n(3), decode_with = "decode_listed")]
    pub named: Vec<Option<ItemName>>,
}

/// The document and actor of an item.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct ItemName {
    /// The document.
    #[n(0)]
    pub document: DocumentName,
    /// The actor.
    #[n(1)]
    pub actor: Actor,
}

/// A document at some heads.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct DocumentHeads {
    /// The document.
    #[n(0)]
    pub document: DocumentName,
    /// The heads.
    #[n(1)]
    pub heads: Vec<ChangeHash>,
}

/// An error from decoding a message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    /// The message has an unsupported version.
    #[error("the message is of version {found}; this node speaks version {EXCHANGE_VERSION}")]
    Version {
        /// The version found.
        found: u32,
    },
    /// The message is malformed or of an unknown kind.
    #[error(transparent)]
    Codec(#[from] CodecError),
}

impl MessageError {
    /// Returns true if an honest node of a newer version could have sent the message.
    pub fn is_newer(&self) -> bool {
        matches!(self, Self::Version { .. } | Self::Codec(CodecError::UnknownKind { .. }))
    }
}

/// Encodes a message with a version prefix.
pub fn encode_message<T: Encode<()>>(message: &T) -> Vec<u8> {
    let mut bytes = codec::encode(&EXCHANGE_VERSION);
    bytes.extend_from_slice(&codec::encode(message));
    bytes
}

/// Decodes a message with a version prefix.
///
/// # Errors
/// [`MessageError`].
pub fn decode_message<'b, T: Decode<'b, ()>>(bytes: &'b [u8]) -> Result<T, MessageError> {
    let mut decoder = minicbor::Decoder::new(bytes);
    let found = decoder
        .u32()
        .map_err(|error| CodecError::Malformed { what: "exchange version", why: error.to_string() })?;
    if found != EXCHANGE_VERSION {
        return Err(MessageError::Version { found });
    }
    let rest = bytes.get(decoder.position()..).unwrap_or_default();
    Ok(codec::decode(rest, "exchange message")?)
}
