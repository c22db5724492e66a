//! The sync messages by which nodes coordinate the pruning of history.
//!
//! Nodes offer their baselines, and fetch the content as blobs. A *receipt* is a member's signed report of its progress
//! in pruning and erasure, for which keepers wait before they prune.

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Decoder, Encode};

use super::MessageError;
use super::confirm::{Body, Envelope, Signed};
use crate::base::bounded::decode_list;
use crate::base::codec::CodecError;
use crate::base::id::{SpaceId, StatementId};
use crate::charter::Charter;
use crate::protocol::membership::{HeartbeatError, ShortKey};
use crate::store::retention::{BlobId, Kind};
use crate::store::tables::SpaceIndex;
use crate::store::{StoreError, StoreRead};
use crate::view::retention::{BLOB_BYTES_MAX, Header};

/// Most baselines that a node offers: the installed one and the rivals that a keeper has yet to merge with it.
pub(crate) const OFFERED_MAX: usize = 8;
/// Most other baselines that a node remembers having processed.
pub(crate) const PROCESSED_MAX: usize = 32;
/// Most blobs or receipts in one message.
pub(crate) const LISTED_MAX: usize = 1_024;
/// Most absent members, and most erasures, in a receipt.
pub(crate) const ABSENT_MAX: usize = 1_024;
pub(crate) const ERASED_MAX: usize = 8;
/// Largest body of a receipt, with a margin for fields of newer versions.
const RECEIPT_BYTES_MAX: usize = 16 * 1024;

/// The hash of a baseline's signed header.
pub(crate) type BaselineId = BlobId;

impl Body for Header {
    const DOMAIN: &'static str = "starling/baseline";
}

impl Signed<Header> {
    pub(crate) fn id(&self) -> BaselineId {
        BlobId(self.digest())
    }

    /// Returns true if its signer is a keeper, or was one and still counts.
    pub(crate) fn is_by_keeper(&self, charter: &Charter) -> bool {
        charter.keepers().contains(&self.author())
            || (self.is_lasting() && charter.past_keepers().get(&self.author()) == Some(&true))
    }

    /// Returns true if it is by a keeper, or the charter has accepted it.
    pub(crate) fn stands(&self, charter: &Charter) -> bool {
        self.is_by_keeper(charter) || charter.accepts_baseline(self.digest(), self.author())
    }

    /// The header of the baseline that a node has installed.
    pub(crate) fn installed(
        store: &dyn StoreRead,
        id: SpaceId,
        space: SpaceIndex,
    ) -> Result<Option<Self>, StoreError> {
        let header = Kind::Header.read(store, space, &[])?.map(|envelope| Self::verify(id, envelope));
        header.transpose().map_err(|error| StoreError::Corrupt(format!("the installed baseline: {error}")))
    }
}

/// A member's progress. A node accepts a receipt only after a complete sync with the peer that passed it on, so it
/// then holds every change that the member held when signing.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
#[cbor(map)]
pub struct Receipt {
    /// Increases with each receipt of its author.
    #[n(0)]
    pub(crate) counter: u64,
    /// A keeper's current mark.
    #[n(1)]
    pub(crate) mark: Option<u64>,
    /// The members for which the keeper's grace period has ended.
    #[n(2)]
    pub(crate) absent: Vec<ShortKey>,
    /// The keepers' marks whose changes the author holds. It no longer writes as an actor from before them.
    #[n(3)]
    pub(crate) confirmed: Vec<u64>,
    /// The mark of the author's baseline.
    #[n(4)]
    pub(crate) installed: Option<u64>,
    /// The latest erasures of the old kind that the author has applied, together with those that they cite.
    #[n(5)]
    pub(crate) erased: Vec<StatementId>,
    /// True if erased bytes may remain in the author's store file until it restarts.
    #[n(6)]
    pub(crate) needs_restart: bool,
    #[n(7)]
    pub(crate) overdue: Option<OverdueSummary>,
    /// A keeper's latest mark for erasures.
    #[n(8)]
    pub(crate) erasure_mark: Option<u64>,
    /// The documents that a keeper cannot erase until they are settled: the first eight bytes of each request's ID and
    /// item keys.
    #[n(9)]
    pub(crate) unsettled: Option<Vec<(u64, u64)>>,
    /// The number of requests for erasure whose answers the author has applied.
    #[n(10)]
    pub(crate) answered: Option<u64>,
}

/// The overdue edits that a member holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct OverdueSummary {
    /// The ID of their incident.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub(crate) id: [u8; 16],
    #[n(1)]
    pub(crate) changes: u64,
    #[n(2)]
    pub(crate) documents: u64,
}

impl Body for Receipt {
    const DOMAIN: &'static str = "starling/receipt";
}

/// A node's baselines and receipts in one space.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Summary {
    /// The baselines whose blobs it serves.
    #[cbor(n(0), decode_with = "decode_ids")]
    pub(crate) offered: Vec<BaselineId>,
    /// The baselines that it has installed completely, or will not install.
    #[cbor(n(1), decode_with = "decode_ids")]
    pub(crate) processed: Vec<BaselineId>,
    /// A digest of its receipts.
    #[n(2)]
    pub(crate) receipts: u64,
}

fn decode_ids<C>(d: &mut Decoder<'_>, ctx: &mut C) -> Result<Vec<BaselineId>, minicbor::decode::Error> {
    decode_list(d, ctx, OFFERED_MAX + PROCESSED_MAX, "baselines")
}

pub(super) fn decode_listed<'b, C, T: Decode<'b, C>>(
    d: &mut Decoder<'b>,
    ctx: &mut C,
) -> Result<Vec<T>, minicbor::decode::Error> {
    decode_list(d, ctx, LISTED_MAX, "elements in one list")
}

/// A request about retention.
#[derive(Clone, PartialEq, Debug, Encode, Decode)]
pub enum RetentionRequest {
    /// Asks for the headers that the requester has not processed, and for the receipts after a cursor.
    #[n(0)]
    Status(#[n(0)] Summary, #[n(1)] u64),
    /// Asks for blobs, up to a number of bytes but at least one.
    #[n(1)]
    Blobs(#[cbor(n(0), decode_with = "decode_listed")] Vec<BlobId>, #[n(1)] Option<u64>),
}

/// A response about retention, with its signatures and hashes checked.
#[derive(Clone, Debug)]
pub enum RetentionAnswer {
    /// The responder's baselines and receipts.
    Status(SpaceId, Status),
    /// Blobs, each with its hash.
    Blobs(Vec<(BlobId, Vec<u8>)>),
}

/// A peer's baselines and receipts in one space.
#[derive(Clone, Debug)]
pub struct Status {
    pub(crate) summary: Summary,
    pub(crate) headers: Vec<Signed<Header>>,
    pub(crate) receipts: Vec<Signed<Receipt>>,
    pub(crate) next: (u64, bool),
}

impl RetentionAnswer {
    /// Verifies the fields of a [`Response::Retention`](super::Response::Retention).
    pub(crate) fn status(
        space: SpaceId,
        summary: Summary,
        headers: Vec<Envelope>,
        receipts: Vec<Envelope>,
        next: (u64, bool),
    ) -> Result<Self, MessageError> {
        let malformed = |error: HeartbeatError| CodecError::Malformed {
            what: "baseline or receipt",
            why: error.to_string(),
        };
        let receipts = receipts.into_iter().filter(|receipt| receipt.body.len() <= RECEIPT_BYTES_MAX);
        let receipts = receipts.map(|receipt| Signed::verify(space, receipt));
        let receipts = receipts.collect::<Result<_, _>>().map_err(malformed)?;
        let headers = headers.into_iter().take(OFFERED_MAX).map(|header| Signed::verify(space, header));
        let headers = headers.collect::<Result<_, _>>().map_err(malformed)?;
        Ok(Self::Status(space, Status { summary, headers, receipts, next }))
    }

    /// Hashes the blobs of a response, and drops those that are too long.
    pub(crate) fn blobs(blobs: Vec<ByteVec>) -> Self {
        let blobs = blobs.into_iter().filter(|blob| blob.len() <= BLOB_BYTES_MAX);
        Self::Blobs(blobs.map(|blob| (BlobId::of(&blob), blob.into())).collect())
    }
}
