//! The wire format of anti-entropy requests and responses. Each request gets exactly one response.
//!
//! A *notice* is a request to a neighbour about anything but statements and differing items, such as a membership view,
//! expiring entries or a gossip key. Most are one-way, and are acknowledged with `Done`.

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Decoder, Encode};

use super::confirm::Envelope;
use super::retention::{self, RetentionRequest, Summary};
use super::tiles::Tiles;
use crate::base::bounded::decode_list;
use crate::base::codec::{self, CodecError, Signable};
use crate::base::id::{Actor, AuthorKey, ChangeHash, DocumentName, Position, SpaceId, StatementId};
use crate::base::limits::SYNC_FRAME_BYTES_MAX;
use crate::base::seal::EpochKey;
use crate::history::ItemKey;
use crate::history::incarnation::Incarnation;
use crate::history::proof::ForkProof;
use crate::protocol::membership::{Liveness, Progress, Roster, View};

/// Version of the anti-entropy protocol that this node implements.
pub const SYNC_VERSION: u32 = 0;

/// Maximum length of a list whose elements may be empty on the wire.
///
/// Two million such elements fit in a frame, and each can take 500 bytes of memory. No honest list reaches the limit: a
/// statement or delta takes at least 128 bytes, and other lists are shorter.
const LISTED_MAX: usize = SYNC_FRAME_BYTES_MAX / 128;
/// Maximum signed items in one notice. This many heartbeats of maximum size fit in a frame.
pub(crate) const NOTICE_ITEMS_MAX: usize = 128;
/// Maximum items in the response to a [`Request::List`].
pub(crate) const LISTED_ITEMS_MAX: u64 = 4_096;
/// Maximum characters decoded from a refusal reason, which is untrusted text shown to users.
const REASON_CHARS_MAX: usize = 256;

fn decode_listed<'b, C, T: Decode<'b, C>>(
    d: &mut Decoder<'b>,
    ctx: &mut C,
) -> Result<Vec<T>, minicbor::decode::Error> {
    decode_list(d, ctx, LISTED_MAX, "elements in one list")
}

fn decode_items<'b, C, T: Decode<'b, C>>(
    d: &mut Decoder<'b>,
    ctx: &mut C,
) -> Result<Vec<T>, minicbor::decode::Error> {
    decode_list(d, ctx, NOTICE_ITEMS_MAX, "items in a notice")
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
    Look(#[n(0)] StatusRequest),
    /// Asks for the items that follow one in the order of document names and actors. It is answered with
    /// [`Response::Ranges`] that hold one list, which is empty at the end or if `after` is unknown.
    #[n(41)]
    List {
        /// The space.
        #[n(0)]
        space: SpaceId,
        /// The last item that the requester has listed.
        #[n(1)]
        after: Option<ItemKey>,
        /// Maximum number of items.
        #[n(2)]
        limit: u64,
    },
    /// Asks for baselines and receipts, or for blobs.
    #[n(40)]
    Retention(#[n(0)] SpaceId, #[n(1)] RetentionRequest),
    /// The sender's progress after fetching changes by anti-entropy, which gossip will not deliver.
    #[n(20)]
    Fetched(#[n(0)] SpaceId, #[n(1)] Progress),
    /// Acknowledgements being forwarded to the requester.
    #[n(16)]
    Acks {
        /// The space.
        #[n(0)]
        space: SpaceId,
        /// The signed acknowledgements, each with its hop count.
        #[cbor(n(1), decode_with = "decode_items")]
        acks: Vec<(Envelope, u8)>,
    },
    /// The sender's membership view.
    #[n(17)]
    View {
        /// The space.
        #[n(0)]
        space: SpaceId,
        /// The view.
        #[n(1)]
        view: View,
    },
    /// Heartbeats that the receiver's membership view lacked.
    #[n(18)]
    Heartbeats {
        /// The space.
        #[n(0)]
        space: SpaceId,
        /// The encoded heartbeats, each with its age in milliseconds and the member's liveness according to the sender.
        #[cbor(n(1), decode_with = "decode_items")]
        heartbeats: Vec<(ByteVec, u64, Liveness)>,
    },
    /// The sender's roster. It goes only to a leaf whose greeting showed another.
    #[n(42)]
    Roster(#[n(0)] SpaceId, #[n(1)] Roster),
    /// True if the sender can spare this connection.
    #[n(19)]
    WellConnected(#[n(0)] bool),
    /// A digest of the sender's expiring entries. A receiver that differs replies with its own.
    #[n(24)]
    EntryDigest {
        /// The space.
        #[n(0)]
        space: SpaceId,
        /// The digest.
        #[n(1)]
        digest: Box<[u64; 32]>,
        /// True if this is a reply to the receiver's digest.
        #[n(2)]
        is_reply: bool,
    },
    /// Expiring entries.
    #[n(25)]
    Entries {
        /// The space.
        #[n(0)]
        space: SpaceId,
        /// The signed entries, each with its remaining milliseconds.
        #[cbor(n(1), decode_with = "decode_items")]
        entries: Vec<(Envelope, u32)>,
    },
    /// The sender's epoch key.
    #[n(32)]
    GossipKey {
        /// The space.
        #[n(0)]
        space: SpaceId,
        /// The hash of the removals that were in effect when the key was generated.
        #[cbor(n(1), with = "minicbor::bytes")]
        covers: [u8; 32],
        /// The key.
        #[n(2)]
        key: EpochKey,
    },
    /// A fork proof that the receiver may lack.
    #[n(33)]
    Fork {
        /// The space.
        #[n(0)]
        space: SpaceId,
        /// The proof.
        #[n(1)]
        proof: Box<ForkProof>,
    },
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
            | Self::Look(StatusRequest { space, .. })
            | Self::List { space, .. }
            | Self::Retention(space, _)
            | Self::Fetched(space, _)
            | Self::Acks { space, .. }
            | Self::View { space, .. }
            | Self::Heartbeats { space, .. }
            | Self::Roster(space, _)
            | Self::EntryDigest { space, .. }
            | Self::Entries { space, .. }
            | Self::GossipKey { space, .. }
            | Self::Fork { space, .. } => Some(*space),
            Self::Hello(_) | Self::Join(_) | Self::WellConnected(_) => None,
        }
    }

    /// Returns true for a notice.
    pub fn is_notice(&self) -> bool {
        match self {
            Self::Hello(_)
            | Self::Statements { .. }
            | Self::TakeStatements { .. }
            | Self::Reconcile { .. }
            | Self::Fetch { .. }
            | Self::Offer { .. }
            | Self::Join(_)
            | Self::Confirm { .. }
            | Self::Look(_) => false,
            Self::List { .. }
            | Self::Retention(..)
            | Self::Fetched(..)
            | Self::Acks { .. }
            | Self::View { .. }
            | Self::Heartbeats { .. }
            | Self::Roster(..)
            | Self::WellConnected(_)
            | Self::EntryDigest { .. }
            | Self::Entries { .. }
            | Self::GossipKey { .. }
            | Self::Fork { .. } => true,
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
    /// Response to `TakeStatements`, `Offer` and the one-way notices.
    #[n(2)]
    Done,
    /// Response to `Reconcile`: one entry per range, in order; `None` if the fingerprints are equal.
    #[n(3)]
    Ranges(#[cbor(n(0), decode_with = "decode_listed")] Vec<Option<RangeResponse>>),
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
    /// Response to `StatusRequest`.
    #[n(9)]
    Looked(#[n(0)] SyncStatus),
    /// Response to a `Retention` request for the status.
    #[n(40)]
    Retention {
        /// The space.
        #[n(0)]
        space: SpaceId,
        /// The responder's baselines and receipts.
        #[n(1)]
        summary: Summary,
        /// The signed headers of the baselines that the requester has not processed.
        #[cbor(n(2), decode_with = "retention::decode_listed")]
        headers: Vec<Envelope>,
        /// The signed receipts after the requester's cursor.
        #[cbor(n(3), decode_with = "retention::decode_listed")]
        receipts: Vec<Envelope>,
        /// The cursor after these receipts, and true if more follow.
        #[n(4)]
        next: (u64, bool),
    },
    /// Response to a `Retention` request for blobs.
    #[n(41)]
    Blobs(#[cbor(n(0), decode_with = "retention::decode_listed")] Vec<ByteVec>),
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
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum RangeResponse {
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
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct StatusRequest {
    /// The space.
    #[n(0)]
    pub space: SpaceId,
    /// The item keys to resolve to names.
    #[n(1)]
    pub items: Vec<ItemKey>,
}

/// A node's sync status in a space.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct SyncStatus {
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
    #[error("the message is of version {found}; this node speaks version {SYNC_VERSION}")]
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
    let mut bytes = codec::encode(&SYNC_VERSION);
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
    if found != SYNC_VERSION {
        return Err(MessageError::Version { found });
    }
    let rest = bytes.get(decoder.position()..).unwrap_or_default();
    Ok(codec::decode(rest, "exchange message")?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::codec::encode;
    use crate::protocol::gossip::Frame;

    #[test]
    fn listings_and_combined_deltas_have_their_documented_encoding() {
        let list = Request::List { space: SpaceId([1; 32]), after: Some(ItemKey([2; 16])), limit: 3 };
        assert_eq!(
            encode(&list),
            [&[0x82, 24, 41, 0x83, 0x58, 32][..], &[1; 32], &[0x50], &[2; 16], &[3]].concat()
        );
        assert_eq!(encode(&Frame::Deltas(None, Vec::new(), None)), [0x82, 17, 0x82, 0xf6, 0x80]);
    }
}
