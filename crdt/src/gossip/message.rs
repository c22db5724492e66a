//! The gossip frames and exchange requests added since 0.1, and their screened forms.

use std::time::Duration;

use minicbor::{Decode, Encode};

use super::{Refused, ScreenedFrame};
use crate::codec;
use crate::entry::{Digest, Version};
use crate::exchange::confirm::{ACK_BYTES_MAX, Ack, ConfirmRequest, Envelope, Signed};
use crate::exchange::notice::Notice;
use crate::id::SpaceId;
use crate::presence::{BeaconError, Hearsay, Progress, VerifiedBeacon, View};
use crate::proof::VerifiedFork;
use crate::seal::{self, EpochKey};

/// Further kinds of [`super::Frame`], in the same numbering. A 0.1 node drops them without a penalty.
#[derive(Clone, PartialEq, Debug, Encode, Decode)]
pub(crate) enum ExtendedFrame {
    #[n(16)]
    ConfirmRequest(#[n(0)] Envelope),
    #[n(24)]
    Entry(#[n(0)] Envelope),
}

impl ExtendedFrame {
    pub(crate) fn seal(&self, key: &EpochKey) -> Vec<u8> {
        seal::seal(key, &codec::encode(self))
    }

    pub(super) fn screen(self, space: SpaceId) -> Result<ScreenedMessage, Refused> {
        match self {
            Self::Entry(envelope) => Ok(ScreenedMessage::Entry(Signed::verify(space, envelope)?)),
            Self::ConfirmRequest(envelope) => {
                Ok(ScreenedMessage::ConfirmRequest(Signed::verify(space, envelope)?))
            }
        }
    }
}

/// Any gossip payload, after every check that needs no history.
#[derive(Clone, Debug)]
#[non_exhaustive]
#[expect(clippy::large_enum_variant, reason = "nearly all are frames, so a box would only cost")]
pub enum ScreenedMessage {
    /// One of the kinds of 0.1, or a refusal.
    Frame(ScreenedFrame),
    /// A request for confirmation.
    ConfirmRequest(Signed<ConfirmRequest>),
    /// A put of an expiring entry.
    Entry(Signed<Version>),
}

/// A neighbour's one-way request, after every check that needs no history.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum ScreenedNotice {
    /// Acknowledgements, each with the hops it has made.
    Acks(SpaceId, Vec<(Signed<Ack>, u8)>),
    /// What the neighbour knows about the members.
    View(SpaceId, View),
    /// Heartbeats that this node has missed.
    Heartbeats(SpaceId, Vec<Hearsay>),
    /// The neighbour has fetched changes, and now holds this much.
    Fetched(SpaceId, Progress),
    /// A digest of its expiring entries, and whether that replies to ours.
    EntryDigest(SpaceId, Box<Digest>, bool),
    /// Expiring entries, each with its remaining milliseconds.
    Entries(SpaceId, Vec<(Signed<Version>, u32)>),
    /// Whether the neighbour could do without this connection.
    WellConnected(bool),
    /// The neighbour's gossip key, after the hash of the removals that it covers.
    GossipKey(SpaceId, [u8; 32], EpochKey),
    /// A proven fork.
    Fork(Box<VerifiedFork>),
    /// It is refused.
    Refused(Refused),
}

impl ScreenedNotice {
    /// Signatures are checked only for spaces that this node holds.
    pub(super) fn screen(notice: Notice, holds: impl Fn(SpaceId) -> bool) -> Result<Self, Refused> {
        Ok(match notice {
            Notice::Acks { space, acks } => {
                let acks =
                    acks.into_iter().filter(|(ack, _)| holds(space) && ack.body.len() <= ACK_BYTES_MAX);
                let acks = acks.map(|(ack, hops)| Ok((Signed::verify(space, ack)?, hops)));
                Self::Acks(space, acks.collect::<Result<_, BeaconError>>()?)
            }
            Notice::Heartbeats { space, heartbeats } => {
                let heard = heartbeats.into_iter().filter(|_| holds(space)).map(|(bytes, age, liveness)| {
                    Ok(Hearsay {
                        beacon: VerifiedBeacon::from_bytes(&bytes)?,
                        age: Duration::from_millis(age),
                        liveness,
                    })
                });
                Self::Heartbeats(space, heard.collect::<Result<_, BeaconError>>()?)
            }
            Notice::GossipKey { space, covers, key } => Self::GossipKey(space, covers, key),
            Notice::Fork { space, .. } if !holds(space) => Self::Refused(Refused::UnknownTopic),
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
                let entries = entries.into_iter().filter(|_| holds(space));
                let entries = entries.map(|(entry, left)| Ok((Signed::verify(space, entry)?, left)));
                Self::Entries(space, entries.collect::<Result<_, BeaconError>>()?)
            }
            Notice::View { space, view } => Self::View(space, view),
            Notice::WellConnected(well_connected) => Self::WellConnected(well_connected),
        })
    }

    /// The space it is about, if it is about one.
    pub fn space(&self) -> Option<SpaceId> {
        match self {
            Self::Fetched(space, _)
            | Self::Acks(space, _)
            | Self::GossipKey(space, ..)
            | Self::View(space, _)
            | Self::Heartbeats(space, _) => Some(*space),
            Self::Fork(verified) => Some(verified.fork.space),
            Self::EntryDigest(space, ..) | Self::Entries(space, _) => Some(*space),
            Self::WellConnected(_) | Self::Refused(_) => None,
        }
    }
}
