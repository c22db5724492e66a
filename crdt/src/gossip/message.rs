//! The gossip frames that release 0.1 lacks, such as confirmation requests and expiring entries, and the stateless
//! validation (*screening*) of these frames and of *notices*, the direct messages from a neighbour.

use std::time::Duration;

use minicbor::{Decode, Decoder, Encode};

use super::{Refused, ScreenedDelta, ScreenedFrame, Screener};
use crate::bounded::decode_list;
use crate::codec;
use crate::delta::Delta;
use crate::entry::{Digest, Version};
use crate::exchange::confirm::{ACK_BYTES_MAX, Ack, ConfirmRequest, Envelope, Signed};
use crate::exchange::notice::Notice;
use crate::exchange::retention::RetentionRequest;
use crate::history::ItemKey;
use crate::id::SpaceId;
use crate::incarnation::Incarnation;
use crate::presence::{BeaconError, Hearsay, Progress, VerifiedBeacon, View};
use crate::proof::VerifiedFork;
use crate::seal::{self, EpochKey};

/// Further kinds of [`super::Frame`], in the same numbering. A 0.1 node drops them without a penalty.
#[derive(Clone, PartialEq, Debug, Encode, Decode)]
pub(crate) enum ExtendedFrame {
    #[n(16)]
    ConfirmRequest(#[n(0)] Envelope),
    /// Deltas of one step, with their incarnation while it is recent. Sent only if every member runs 0.3.0 or later.
    #[n(17)]
    Deltas(#[n(0)] Option<Incarnation>, #[cbor(n(1), decode_with = "decode_deltas")] Vec<Delta>),
    #[n(24)]
    Entry(#[n(0)] Envelope),
}

/// Maximum deltas in one frame. A frame is admitted in one step, and forwarded only as a whole.
pub(crate) const FRAME_DELTAS_MAX: usize = 16;

fn decode_deltas<C>(d: &mut Decoder<'_>, ctx: &mut C) -> Result<Vec<Delta>, minicbor::decode::Error> {
    decode_list(d, ctx, FRAME_DELTAS_MAX, "deltas in a frame")
}

impl ExtendedFrame {
    pub(crate) fn seal(&self, key: &EpochKey) -> Vec<u8> {
        seal::seal(key, &codec::encode(self))
    }

    pub(super) fn screen(self, screener: &Screener, space: SpaceId) -> Result<ScreenedMessage, Refused> {
        match self {
            Self::Deltas(incarnation, deltas) => {
                let incarnation = incarnation.map(|attached| screener.verified(attached)).transpose()?;
                if deltas.iter().any(|delta| delta.space != space) {
                    return Err(Refused::ForeignSpace);
                }
                let deltas = deltas.into_iter().map(|delta| Ok((delta, incarnation.clone())));
                Ok(ScreenedMessage::Deltas(screener.screen_deltas(deltas)))
            }
            Self::Entry(envelope) => Ok(ScreenedMessage::Entry(Signed::verify(space, envelope)?)),
            Self::ConfirmRequest(envelope) => {
                Ok(ScreenedMessage::ConfirmRequest(Signed::verify(space, envelope)?))
            }
        }
    }
}

/// Any gossip payload after stateless validation.
#[doc(alias = "ValidatedMessage")]
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum ScreenedMessage {
    /// A frame of a kind that release 0.1 already had, or a rejected payload.
    Frame(ScreenedFrame),
    /// A request for confirmation.
    ConfirmRequest(Signed<ConfirmRequest>),
    /// A put of an expiring entry.
    Entry(Signed<Version>),
    /// Several deltas of one author, each validated separately.
    Deltas(Vec<ScreenedDelta>),
}

/// A neighbour's one-way request after stateless validation.
#[doc(alias = "ValidatedNotice")]
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum ScreenedNotice {
    /// Acknowledgements, each with its hop count.
    Acks(SpaceId, Vec<(Signed<Ack>, u8)>),
    /// The neighbour's membership view.
    View(SpaceId, View),
    /// Heartbeats that this node has missed.
    Heartbeats(SpaceId, Vec<Hearsay>),
    /// The neighbour's progress after fetching changes.
    Fetched(SpaceId, Progress),
    /// A digest of the neighbour's expiring entries, and true if it is a reply to this node's digest.
    EntryDigest(SpaceId, Box<Digest>, bool),
    /// Expiring entries, each with its remaining milliseconds.
    Entries(SpaceId, Vec<(Signed<Version>, u32)>),
    /// True if the neighbour can spare this connection.
    WellConnected(bool),
    /// The hash of a set of removals, and the neighbour's gossip key that covers them.
    GossipKey(SpaceId, [u8; 32], EpochKey),
    /// A proven fork.
    Fork(Box<VerifiedFork>),
    /// A request for baselines, receipts or blobs.
    Retention(SpaceId, RetentionRequest),
    /// A request for a number of items that follow one in name order.
    List(SpaceId, Option<ItemKey>, u64),
    /// The notice was rejected.
    Refused(Refused),
    /// A hub's summary of each member's name, version and addresses.
    Roster(SpaceId, crate::presence::Roster),
}

impl ScreenedNotice {
    /// Validates a notice. Signatures are checked only for spaces that this node has, according to `has_space`; signed
    /// content for other spaces is dropped.
    pub(super) fn screen(notice: Notice, has_space: impl Fn(SpaceId) -> bool) -> Result<Self, Refused> {
        Ok(match notice {
            Notice::Acks { space, acks } => {
                let acks =
                    acks.into_iter().filter(|(ack, _)| has_space(space) && ack.body.len() <= ACK_BYTES_MAX);
                let acks = acks.map(|(ack, hops)| Ok((Signed::verify(space, ack)?, hops)));
                Self::Acks(space, acks.collect::<Result<_, BeaconError>>()?)
            }
            Notice::Heartbeats { space, heartbeats } => {
                let heard =
                    heartbeats.into_iter().filter(|_| has_space(space)).map(|(bytes, age, liveness)| {
                        Ok(Hearsay {
                            beacon: VerifiedBeacon::from_bytes(&bytes)?,
                            age: Duration::from_millis(age),
                            liveness,
                        })
                    });
                Self::Heartbeats(space, heard.collect::<Result<_, BeaconError>>()?)
            }
            Notice::GossipKey { space, covers, key } => Self::GossipKey(space, covers, key),
            Notice::Fork { space, .. } if !has_space(space) => Self::Refused(Refused::UnknownTopic),
            Notice::Fork { proof, .. } => {
                let malformed = |fault: crate::proof::ProofFault| codec::CodecError::Malformed {
                    what: "fork proof",
                    why: fault.to_string(),
                };
                Self::Fork(Box::new(proof.into_verified().map_err(malformed)?))
            }
            Notice::Fetched(space, progress) => Self::Fetched(space, progress),
            Notice::EntryDigest { space, digest, is_reply } => Self::EntryDigest(space, digest, is_reply),
            Notice::Entries { space, entries } => {
                let entries = entries.into_iter().filter(|_| has_space(space));
                let entries = entries.map(|(entry, left)| Ok((Signed::verify(space, entry)?, left)));
                Self::Entries(space, entries.collect::<Result<_, BeaconError>>()?)
            }
            Notice::Retention(space, request) => Self::Retention(space, request),
            Notice::List { space, after, limit } => Self::List(space, after, limit),
            Notice::Roster(space, roster) => Self::Roster(space, roster),
            Notice::View { space, view } => Self::View(space, view),
            Notice::WellConnected(well_connected) => Self::WellConnected(well_connected),
        })
    }

    /// The space that the notice concerns, if any.
    pub fn space(&self) -> Option<SpaceId> {
        match self {
            Self::Fetched(space, _)
            | Self::Retention(space, _)
            | Self::List(space, ..)
            | Self::Acks(space, _)
            | Self::GossipKey(space, ..)
            | Self::View(space, _)
            | Self::Roster(space, _)
            | Self::Heartbeats(space, _) => Some(*space),
            Self::Fork(verified) => Some(verified.fork.space),
            Self::EntryDigest(space, ..) | Self::Entries(space, _) => Some(*space),
            Self::WellConnected(_) | Self::Refused(_) => None,
        }
    }
}
