//! Heartbeats: small signed messages in which a node reports its own status.

use std::ops::Deref;
use std::sync::Arc;

use minicbor::{Decode, Decoder, Encode};

use crate::base::address::{Address, decode_addresses};
use crate::base::bounded::decode_list;
use crate::base::codec::{CodecError, Signable, decode, encode};
use crate::base::id::{AuthorKey, SpaceId};
use crate::base::identity::{BadSignature, Identity, Signature, verify};
use crate::base::limits::{HEARTBEAT_BYTES_MAX, HEARTBEAT_LOST_MAX};
use crate::base::time::WallTime;
use crate::charter::Label;

/// The status that a node reports in its heartbeat.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map)]
pub struct NodeFacts {
    /// The node's name.
    #[n(0)]
    pub name: Label,
    /// Version of its software.
    #[n(1)]
    pub version: Label,
    /// Addresses at which it can be dialled; at most 16.
    #[cbor(n(2), decode_with = "decode_addresses")]
    pub addresses: Vec<Address>,
    /// Fingerprint of its statements.
    #[cbor(n(3), with = "minicbor::bytes")]
    pub statements: [u8; 8],
    /// Fingerprint of its documents.
    #[cbor(n(4), with = "minicbor::bytes")]
    pub documents: [u8; 8],
    /// Number of its documents.
    #[n(5)]
    pub document_count: u64,
    /// Number of changes that it has admitted.
    #[n(6)]
    pub change_count: u64,
    /// Its commit counter.
    #[n(7)]
    pub commit: u64,
}

/// A loss report: the sender's connection to a neighbour broke.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map)]
pub struct LossReport {
    /// The lost neighbour.
    #[n(0)]
    pub author: AuthorKey,
    /// The neighbour's highest known heartbeat counter. A heartbeat with a higher one refutes the report. A counter of
    /// 0 only prompts the neighbour for a heartbeat.
    #[n(1)]
    pub counter: u64,
}

/// A heartbeat as received. Only its encoding has been checked.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map)]
pub struct Heartbeat {
    /// The space.
    #[n(0)]
    pub space: SpaceId,
    /// The sender.
    #[n(1)]
    pub author: AuthorKey,
    /// Increases with every heartbeat of this author, also across restarts.
    #[n(2)]
    pub counter: u64,
    /// The sender's status.
    #[n(3)]
    pub facts: NodeFacts,
    /// Expected time until the next heartbeat, in milliseconds.
    #[n(4)]
    pub period_ms: u32,
    /// True if the sender is about to stop.
    #[n(5)]
    pub leaving: bool,
    /// Neighbours that the sender has just lost; at most 16.
    #[cbor(n(6), decode_with = "decode_lost")]
    pub lost: Vec<LossReport>,
    /// Send time by the sender's clock. Failure detection does not use it.
    #[n(7)]
    pub time: WallTime,
    /// Signature of [`Heartbeat::signable`] by the author.
    #[n(8)]
    pub signature: Signature,
}

fn decode_lost<'b, C>(d: &mut Decoder<'b>, ctx: &mut C) -> Result<Vec<LossReport>, minicbor::decode::Error> {
    decode_list(d, ctx, HEARTBEAT_LOST_MAX, "lost neighbours")
}

/// An error from decoding or verifying a heartbeat.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HeartbeatError {
    /// The encoding is malformed, or a field exceeds its limit.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// The heartbeat exceeds the size limit.
    #[error("heartbeat of {0} bytes exceeds the limit of {HEARTBEAT_BYTES_MAX}")]
    TooLong(usize),
    /// The signature does not match.
    #[error(transparent)]
    Signature(#[from] BadSignature),
}

impl Heartbeat {
    /// The bytes that the author signs.
    pub fn signable(&self) -> Signable {
        let facts = &self.facts;
        let head = Signable::new("starling/beacon")
            .bytes(self.space.as_bytes())
            .bytes(self.author.as_bytes())
            .number(self.counter)
            .bytes(facts.name.as_str().as_bytes())
            .bytes(facts.version.as_str().as_bytes())
            .number(facts.addresses.len() as u64);
        let addresses = facts
            .addresses
            .iter()
            .fold(head, |signable, address| signable.bytes(address.as_str().as_bytes()));
        let middle = addresses
            .bytes(&facts.statements)
            .bytes(&facts.documents)
            .number(facts.document_count)
            .number(facts.change_count)
            .number(facts.commit)
            .number(u64::from(self.period_ms))
            .number(u64::from(self.leaving))
            .number(self.lost.len() as u64);
        let lost = self
            .lost
            .iter()
            .fold(middle, |signable, lost| signable.bytes(lost.author.as_bytes()).number(lost.counter));
        lost.number(self.time.0.cast_unsigned())
    }

    /// Encodes the heartbeat.
    pub fn to_bytes(&self) -> Vec<u8> {
        encode(self)
    }

    /// Decodes a heartbeat without checking its signature. Unknown fields are skipped.
    ///
    /// # Errors
    /// [`HeartbeatError`], but never for the signature.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, HeartbeatError> {
        if bytes.len() > HEARTBEAT_BYTES_MAX {
            return Err(HeartbeatError::TooLong(bytes.len()));
        }
        Ok(decode(bytes, "beacon")?)
    }

    /// Checks the signature.
    ///
    /// # Errors
    /// [`BadSignature`] when it does not match.
    pub fn verify(self) -> Result<VerifiedHeartbeat, BadSignature> {
        verify(self.author, &self.signable(), &self.signature)?;
        Ok(VerifiedHeartbeat(Arc::new(self)))
    }
}

/// A heartbeat with a valid signature. Clones share one allocation, because each member's latest heartbeat is retained.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VerifiedHeartbeat(Arc<Heartbeat>);

impl VerifiedHeartbeat {
    /// Decodes a heartbeat and checks its signature.
    ///
    /// # Errors
    /// [`HeartbeatError`] if the encoding or the signature is invalid.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, HeartbeatError> {
        Ok(Heartbeat::from_bytes(bytes)?.verify()?)
    }

    /// Signs a heartbeat, overwriting its `author` and `signature` fields.
    pub fn sign(mut heartbeat: Heartbeat, author: &Identity) -> Self {
        heartbeat.author = author.key();
        heartbeat.signature = author.sign(&heartbeat.signable());
        Self(Arc::new(heartbeat))
    }
}

impl Deref for VerifiedHeartbeat {
    type Target = Heartbeat;

    fn deref(&self) -> &Heartbeat {
        &self.0
    }
}
