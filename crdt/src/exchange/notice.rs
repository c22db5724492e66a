//! Notices: one-way exchange requests, answered with `Done`.
//!
//! They share their numbering with [`super::Request`]. A 0.1 node refuses them as unsupported, without a penalty.

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Decoder, Encode};

use super::confirm::Envelope;
use crate::bounded::decode_list;
use crate::id::SpaceId;
use crate::presence::{Liveness, Progress, View};
use crate::proof::ForkProof;
use crate::seal::EpochKey;

/// Signed items in one notice. As many of the longest heartbeats fit into a frame.
pub(crate) const NOTICE_ITEMS_MAX: usize = 128;

#[derive(Clone, PartialEq, Debug, Encode, Decode)]
pub(crate) enum Notice {
    /// Acknowledgements on their way to whoever asked, each with the hops it has made.
    #[n(16)]
    Acks {
        #[n(0)]
        space: SpaceId,
        #[cbor(n(1), decode_with = "decode_items")]
        acks: Vec<(Envelope, u8)>,
    },
    /// What the sender knows about the members.
    #[n(17)]
    View {
        #[n(0)]
        space: SpaceId,
        #[n(1)]
        view: View,
    },
    /// Heartbeats that the receiver's view lacked, each with its age in milliseconds and the sender's opinion.
    #[n(18)]
    Heartbeats {
        #[n(0)]
        space: SpaceId,
        #[cbor(n(1), decode_with = "decode_items")]
        heartbeats: Vec<(ByteVec, u64, Liveness)>,
    },
    /// The sender has fetched changes by anti-entropy, which gossip will not bring, and now holds this much.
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
    /// Whether the sender could do without this connection.
    #[n(19)]
    WellConnected(#[n(0)] bool),
    /// The sender's gossip key, and the hash of the removals that it covers.
    #[n(32)]
    GossipKey {
        #[n(0)]
        space: SpaceId,
        #[cbor(n(1), with = "minicbor::bytes")]
        covers: [u8; 32],
        #[n(2)]
        key: EpochKey,
    },
    /// A proof that the receiver may lack.
    #[n(33)]
    Fork {
        #[n(0)]
        space: SpaceId,
        #[n(1)]
        proof: Box<ForkProof>,
    },
}

fn decode_items<'b, C, T: Decode<'b, C>>(
    d: &mut Decoder<'b>,
    ctx: &mut C,
) -> Result<Vec<T>, minicbor::decode::Error> {
    decode_list(d, ctx, NOTICE_ITEMS_MAX, "items in a notice")
}
