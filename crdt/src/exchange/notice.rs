//! Notices: messages to a neighbour besides those of release 0.1, such as membership views, expiring entries and gossip
//! keys. Most are one-way, and are acknowledged with `Done`.
//!
//! They share their numbering with [`super::Request`]. A 0.1 node refuses them as unsupported, without a penalty.

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Decoder, Encode};

use super::confirm::Envelope;
use super::retention::RetentionRequest;
use crate::bounded::decode_list;
use crate::history::ItemKey;
use crate::id::SpaceId;
use crate::presence::{Liveness, Progress, Roster, View};
use crate::proof::ForkProof;
use crate::seal::EpochKey;

/// Maximum signed items in one notice. This many heartbeats of maximum size fit in a frame.
pub(crate) const NOTICE_ITEMS_MAX: usize = 128;
/// Maximum items in the response to a [`Notice::List`].
pub(crate) const LISTED_ITEMS_MAX: u64 = 4_096;

#[derive(Clone, PartialEq, Debug, Encode, Decode)]
pub(crate) enum Notice {
    /// Acknowledgements being forwarded to the requester, each with its hop count.
    #[n(16)]
    Acks {
        #[n(0)]
        space: SpaceId,
        #[cbor(n(1), decode_with = "decode_items")]
        acks: Vec<(Envelope, u8)>,
    },
    /// The sender's membership view.
    #[n(17)]
    View {
        #[n(0)]
        space: SpaceId,
        #[n(1)]
        view: View,
    },
    /// Heartbeats that the receiver's membership view lacked, each with its age in milliseconds and the member's
    /// liveness according to the sender.
    #[n(18)]
    Heartbeats {
        #[n(0)]
        space: SpaceId,
        #[cbor(n(1), decode_with = "decode_items")]
        heartbeats: Vec<(ByteVec, u64, Liveness)>,
    },
    /// The sender's progress after fetching changes by anti-entropy, which gossip will not deliver.
    #[n(20)]
    Fetched(#[n(0)] SpaceId, #[n(1)] Progress),
    /// A digest of the sender's expiring entries. A receiver that differs replies with its own.
    #[n(24)]
    EntryDigest {
        #[n(0)]
        space: SpaceId,
        #[n(1)]
        digest: Box<[u64; 32]>,
        #[n(2)]
        is_reply: bool,
    },
    /// Expiring entries, each with its remaining milliseconds.
    #[n(25)]
    Entries {
        #[n(0)]
        space: SpaceId,
        #[cbor(n(1), decode_with = "decode_items")]
        entries: Vec<(Envelope, u32)>,
    },
    /// True if the sender can spare this connection.
    #[n(19)]
    WellConnected(#[n(0)] bool),
    /// The sender's epoch key, and the hash of the removals that were in effect when the key was generated.
    #[n(32)]
    GossipKey {
        #[n(0)]
        space: SpaceId,
        #[cbor(n(1), with = "minicbor::bytes")]
        covers: [u8; 32],
        #[n(2)]
        key: EpochKey,
    },
    /// A fork proof that the receiver may lack.
    #[n(33)]
    Fork {
        #[n(0)]
        space: SpaceId,
        #[n(1)]
        proof: Box<ForkProof>,
    },
    /// Unlike the others, this is answered with a [`RetentionResponse`](super::retention::RetentionResponse).
    #[n(40)]
    Retention(#[n(0)] SpaceId, #[n(1)] RetentionRequest),
    /// Asks for up to `limit` items that follow `after` in the order of document names and actors. It is answered with
    /// [`Ranges`](super::Response::Ranges) that hold one list, which is empty at the end or if `after` is unknown.
    #[n(41)]
    List {
        #[n(0)]
        space: SpaceId,
        #[n(1)]
        after: Option<ItemKey>,
        #[n(2)]
        limit: u64,
    },
    /// The sender's roster. It goes only to a leaf whose greeting showed another.
    #[n(42)]
    Roster(#[n(0)] SpaceId, #[n(1)] Roster),
}

fn decode_items<'b, C, T: Decode<'b, C>>(
    d: &mut Decoder<'b>,
    ctx: &mut C,
) -> Result<Vec<T>, minicbor::decode::Error> {
    decode_list(d, ctx, NOTICE_ITEMS_MAX, "items in a notice")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::encode;
    use crate::gossip::ExtendedFrame;

    #[test]
    fn listings_and_combined_deltas_have_their_documented_encoding() {
        let list = Notice::List { space: SpaceId([1; 32]), after: Some(ItemKey([2; 16])), limit: 3 };
        assert_eq!(
            encode(&list),
            [&[0x82, 24, 41, 0x83, 0x58, 32][..], &[1; 32], &[0x50], &[2; 16], &[3]].concat()
        );
        assert_eq!(encode(&ExtendedFrame::Deltas(None, Vec::new())), [0x82, 17, 0x82, 0xf6, 0x80]);
    }
}
