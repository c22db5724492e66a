//! Fork proofs that can be verified offline.
//!
//! An author equivocates by signing two changes with the same actor, document and sequence number. The two signed
//! deltas and the actor's incarnation prove that on their own. Verification checks all three signatures before it
//! returns a [`ProvenFork`]. A proof cannot show which change is older or correct.
//!
//! An actor's *cut* in a document is the sequence number of its earliest proven fork there. Its changes from the cut on
//! are quarantined on both branches with their descendants, except those that a revocation has pinned.

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use crate::base::codec::{self, CodecError};
use crate::base::id::{Actor, AuthorKey, ChangeHash, DocumentName, SpaceId};
use crate::base::limits::CHANGE_BYTES_MAX;
use crate::history::chunk::ChangeChunk;
use crate::history::delta::{Delta, DeltaFault, VerifiedDelta};
use crate::history::incarnation::{Incarnation, IncarnationFault, VerifiedIncarnation};

/// File type marker: the first field of a proof.
const KIND: &str = "starling fork proof";
/// Format version that this program writes and reads.
const VERSION: u32 = 0;
/// Longest encoded proof, in bytes: two deltas of one largest change, a certificate, and their framing.
pub const FORK_PROOF_BYTES_MAX: usize = 2 * CHANGE_BYTES_MAX + 64 * 1024;

/// A fork proof in wire format. Its signatures are unverified.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map)]
pub struct ForkProof {
    /// Always [`KIND`]; identifies the file type.
    #[n(0)]
    kind: String,
    /// Format version.
    #[n(1)]
    version: u32,
    /// Binds the actor to the author.
    #[n(2)]
    incarnation: Incarnation,
    /// One encoded delta.
    #[n(3)]
    first: ByteVec,
    /// The encoded delta that contradicts it.
    #[n(4)]
    second: ByteVec,
}

/// An invalid fork proof.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProofFault {
    /// It exceeds the maximum size of a proof.
    #[error("it is too large to be a fork proof")]
    TooLong,
    /// It does not decode as a proof.
    #[error("it is not a fork proof")]
    Codec(#[from] CodecError),
    /// It is of another kind, or of a later version.
    #[error("its kind or version is not supported")]
    Unknown,
    /// The certificate is not signed by its author.
    #[error("its incarnation has an invalid signature")]
    Incarnation(#[from] IncarnationFault),
    /// A delta fails verification against the incarnation.
    #[error("one of its deltas has an invalid signature")]
    Delta(#[from] DeltaFault),
    /// The two deltas belong to different documents.
    #[error("its two deltas belong to different documents")]
    TwoDocuments,
    /// The two deltas do not conflict.
    #[error("its two deltas do not contradict each other")]
    NoContradiction,
}

/// One of two conflicting changes with the same sequence number.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Contradiction {
    /// Its hash.
    pub hash: ChangeHash,
    /// Seconds since 1970, as its author claims.
    pub time_seconds: i64,
}

/// A fork whose proof was checked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProvenFork {
    /// The space.
    pub space: SpaceId,
    /// The document.
    pub document: DocumentName,
    /// The author that signed both changes.
    pub author: AuthorKey,
    /// The actor of both changes.
    pub actor: Actor,
    /// The first sequence number at which they differ.
    pub seq: u64,
    /// The conflicting changes, from the first and the second delta.
    pub changes: [Contradiction; 2],
}

/// A verified proof, split into the parts that a store keeps.
#[derive(Clone, Debug)]
pub struct VerifiedFork {
    pub(crate) fork: ProvenFork,
    pub(crate) incarnation: VerifiedIncarnation,
    pub(crate) deltas: [Vec<u8>; 2],
}

impl ForkProof {
    pub(crate) fn into_verified(self) -> Result<VerifiedFork, ProofFault> {
        let fork = self.verify()?;
        Ok(VerifiedFork {
            fork,
            incarnation: VerifiedIncarnation::verify(self.incarnation)?,
            deltas: [self.first.into(), self.second.into()],
        })
    }

    /// Assembles a proof from a certificate and two encoded deltas. [`ForkProof::verify`] checks it.
    pub fn new(incarnation: Incarnation, first: Vec<u8>, second: Vec<u8>) -> Self {
        Self { kind: KIND.into(), version: VERSION, incarnation, first: first.into(), second: second.into() }
    }

    /// Encodes the proof in its file format.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Decodes a proof without checking signatures.
    ///
    /// # Errors
    /// [`ProofFault`] for a wrong size, encoding, kind or version.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, ProofFault> {
        if bytes.len() > FORK_PROOF_BYTES_MAX {
            return Err(ProofFault::TooLong);
        }
        let proof: Self = codec::decode(bytes, "fork proof")?;
        if proof.kind == KIND && proof.version == VERSION { Ok(proof) } else { Err(ProofFault::Unknown) }
    }

    /// Verifies the proof.
    ///
    /// # Errors
    /// [`ProofFault`] if it does not prove a fork.
    pub fn verify(&self) -> Result<ProvenFork, ProofFault> {
        let incarnation = VerifiedIncarnation::verify(self.incarnation.clone())?;
        let read = |bytes: &[u8]| -> Result<VerifiedDelta, ProofFault> {
            let delta: Delta = codec::decode(bytes, "delta")?;
            // A delta may predate one of the current limits.
            Ok(VerifiedDelta::verify_stored(delta, &incarnation)?)
        };
        let (first, second) = (read(&self.first)?, read(&self.second)?);
        let document = first.delta().document.clone();
        if document != second.delta().document {
            return Err(ProofFault::TwoDocuments);
        }
        let contradiction_of =
            |chunk: &ChangeChunk| Contradiction { hash: chunk.hash, time_seconds: chunk.time };
        let contradiction = first.chunks().iter().find_map(|one| {
            let other = second.chunks().iter().find(|other| other.seq == one.seq)?;
            (one.hash != other.hash).then(|| (one.seq, [contradiction_of(one), contradiction_of(other)]))
        });
        let (seq, changes) = contradiction.ok_or(ProofFault::NoContradiction)?;
        let space = incarnation.space();
        let author = incarnation.author();
        let actor = incarnation.actor();
        Ok(ProvenFork { space, document, author, actor, seq, changes })
    }
}

#[cfg(test)]
mod tests;
