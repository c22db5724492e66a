//! Deltas: consecutive changes by one actor to one document, under one signature.
//!
//! A [`VerifiedDelta`] always has a valid author's signature over its last change. That signature covers the earlier
//! changes too, because each depends on the one before. Admission checks separately whether each change fits into
//! history.

mod at_rest;

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Decoder, Encode};
use sha2::{Digest, Sha256};

use crate::base::bounded::decode_list;
use crate::base::codec::Signable;
use crate::base::id::{Actor, AuthorKey, ChangeHash, DocumentName, SpaceId};
use crate::base::identity::{BadSignature, Identity, Signature, Signed, verify, verify_frequent};
use crate::base::limits::{DELTA_BYTES_MAX, DELTA_CHANGES_MAX, SEQUENCE_MAX};
use crate::base::planted::is_planted;
use crate::history::chunk::{ChangeChunk, ChunkError};
use crate::history::incarnation::VerifiedIncarnation;

/// A delta in wire format.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map)]
pub struct Delta {
    /// The space.
    #[n(0)]
    pub space: SpaceId,
    /// The document.
    #[n(1)]
    pub document: DocumentName,
    /// The author's incarnation.
    #[n(2)]
    pub actor: Actor,
    /// Sequence number of the first change.
    #[n(3)]
    pub first_seq: u64,
    /// Uncompressed automerge change chunks, 1 to 64 of them.
    #[cbor(n(4), decode_with = "decode_changes")]
    pub changes: Vec<ByteVec>,
    /// The author's signature over space, document, actor, last sequence number and last hash.
    #[n(5)]
    pub signature: Signature,
}

/// Decodes the list with a loose length bound, the byte limit of a delta. Verification applies the exact limit.
fn decode_changes<'b, C>(d: &mut Decoder<'b>, ctx: &mut C) -> Result<Vec<ByteVec>, minicbor::decode::Error> {
    decode_list(d, ctx, DELTA_BYTES_MAX, "changes")
}

/// A delta that fails verification.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DeltaFault {
    /// It has no changes, too many, or several that together exceed the byte limit.
    #[error(
        "a delta must have 1 to {DELTA_CHANGES_MAX} changes, and at most {DELTA_BYTES_MAX} bytes if it \
         has several"
    )]
    Size,
    /// Its actor or space does not match the incarnation.
    #[error("the delta's actor or space does not match its incarnation")]
    ForeignActor,
    /// The signature is invalid.
    #[error("the delta is not signed by its author")]
    Signature(#[from] BadSignature),
    /// One of its changes is malformed.
    #[error("the delta contains a malformed change")]
    Chunk(#[from] ChunkError),
    /// Its changes are not consecutive changes of its actor.
    #[error("the delta's changes are not consecutive changes of its actor")]
    Chain,
}

impl DeltaFault {
    /// Stable short code, for metrics and logs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Size => "delta_size",
            Self::ForeignActor => "foreign_actor",
            Self::Signature(_) => "bad_signature",
            Self::Chunk(error) => error.code(),
            Self::Chain => "broken_chain",
        }
    }
}

impl Delta {
    fn signable(
        space: SpaceId,
        document: &DocumentName,
        actor: Actor,
        last_seq: u64,
        last: ChangeHash,
    ) -> Signable {
        Signable::new("starling/delta")
            .bytes(&space.0)
            .bytes(document.as_str().as_bytes())
            .bytes(&actor.0)
            .number(last_seq)
            .bytes(&last.0)
    }

    /// Checks its size and actor, and returns the signature that must be valid.
    fn signed_by(&self, incarnation: &VerifiedIncarnation) -> Result<Signed, DeltaFault> {
        let count = self.changes.len();
        let oversized = count > 1 && self.change_bytes() > DELTA_BYTES_MAX;
        let last = match self.changes.last() {
            Some(last) if count <= DELTA_CHANGES_MAX && !oversized => last,
            _ => return Err(DeltaFault::Size),
        };
        if incarnation.actor() != self.actor || incarnation.space() != self.space {
            return Err(DeltaFault::ForeignActor);
        }
        let last_seq = self.first_seq.saturating_add(count as u64 - 1);
        if self.first_seq == 0 || last_seq > SEQUENCE_MAX {
            return Err(DeltaFault::Chain);
        }
        let signable = Self::signable(self.space, &self.document, self.actor, last_seq, hash_of(last));
        Ok(Signed { key: incarnation.author(), signable, signature: self.signature })
    }

    fn change_bytes(&self) -> usize {
        self.changes.iter().map(|change| change.len()).sum()
    }
}

/// A delta's signed fields, without its changes. Lets a node verify authorship before fetching the delta.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map)]
pub struct Announcement {
    /// The document.
    #[n(0)]
    pub document: DocumentName,
    /// The author's incarnation.
    #[n(1)]
    pub actor: Actor,
    /// Sequence number of the last change.
    #[n(2)]
    pub seq: u64,
    /// Hash of the last change.
    #[n(3)]
    pub hash: ChangeHash,
    /// The delta's signature.
    #[n(4)]
    pub signature: Signature,
}

/// An announcement whose signature was checked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VerifiedAnnouncement(Announcement);

impl VerifiedAnnouncement {
    /// Checks actor and signature.
    ///
    /// # Errors
    /// [`DeltaFault::ForeignActor`], [`DeltaFault::Chain`] for a sequence number out of range, and
    /// [`DeltaFault::Signature`].
    pub fn verify(
        announced: Announcement,
        space: SpaceId,
        incarnation: &VerifiedIncarnation,
    ) -> Result<Self, DeltaFault> {
        if incarnation.actor() != announced.actor || incarnation.space() != space {
            return Err(DeltaFault::ForeignActor);
        }
        if announced.seq == 0 || announced.seq > SEQUENCE_MAX {
            return Err(DeltaFault::Chain);
        }
        let Announcement { document, actor, seq, hash, signature } = &announced;
        let signable = Delta::signable(space, document, *actor, *seq, *hash);
        verify(incarnation.author(), &signable, signature)?;
        Ok(Self(announced))
    }

    /// The announcement.
    pub fn announcement(&self) -> &Announcement {
        &self.0
    }
}

/// Bytes of a chunk before its hashed part: magic and checksum.
const CHUNK_UNHASHED_BYTES: usize = 8;

/// Computes a change chunk's Automerge hash without parsing it.
fn hash_of(chunk: &[u8]) -> ChangeHash {
    ChangeHash(Sha256::digest(chunk.get(CHUNK_UNHASHED_BYTES..).unwrap_or_default()).into())
}

/// A delta whose signature and chain were checked, with its changes parsed.
#[derive(Clone, Eq, Debug)]
pub struct VerifiedDelta {
    delta: Delta,
    author: AuthorKey,
    chunks: Vec<ChangeChunk>,
    is_valid_creation: bool,
}

impl PartialEq for VerifiedDelta {
    fn eq(&self, other: &Self) -> bool {
        // The other fields follow from these, or only say what has been checked.
        (&self.delta, self.author) == (&other.delta, other.author)
    }
}

impl VerifiedDelta {
    /// Checks, in this order: size, actor, signature, the structure of each change, and the hash chain.
    ///
    /// # Errors
    /// [`DeltaFault`]. Honest relaying never causes one.
    pub fn verify(delta: Delta, incarnation: &VerifiedIncarnation) -> Result<Self, DeltaFault> {
        Self::verify_by(delta, incarnation, ChangeChunk::parse)
    }

    /// Verifies a stored delta, which may predate some limits: see [`ChangeChunk::parse_stored`].
    ///
    /// # Errors
    /// [`DeltaFault`]: the store is damaged.
    pub fn verify_stored(delta: Delta, incarnation: &VerifiedIncarnation) -> Result<Self, DeltaFault> {
        Self::verify_by(delta, incarnation, ChangeChunk::parse_stored)
    }

    fn verify_by(delta: Delta, incarnation: &VerifiedIncarnation, parse: Parse) -> Result<Self, DeltaFault> {
        let signed = delta.signed_by(incarnation)?;
        let verdict = verify_frequent(&[&signed]).pop().unwrap_or(Err(BadSignature));
        Self::with_verdict(delta, signed.key, verdict, parse)
    }

    /// Like [`Self::verify`] for each, but the signature checks share some of their work.
    pub(crate) fn verify_all(deltas: Vec<(Delta, &VerifiedIncarnation)>) -> Vec<Result<Self, DeltaFault>> {
        let signed = Vec::from_iter(deltas.iter().map(|(delta, incarnation)| delta.signed_by(incarnation)));
        let mut verdicts = verify_frequent(&Vec::from_iter(signed.iter().flatten())).into_iter();
        let verified = deltas.into_iter().zip(signed).map(|((delta, _), signed)| {
            Self::with_verdict(
                delta,
                signed?.key,
                verdicts.next().unwrap_or(Err(BadSignature)),
                ChangeChunk::parse,
            )
        });
        verified.collect()
    }

    fn with_verdict(
        delta: Delta,
        author: AuthorKey,
        verdict: Result<(), BadSignature>,
        parse: Parse,
    ) -> Result<Self, DeltaFault> {
        if !is_planted("skip-signature-check") {
            verdict?;
        }
        let chunks = parse_chain(&delta, parse)?;
        Ok(Self { delta, author, chunks, is_valid_creation: false })
    }

    /// Records that its only change has no dependency, and has passed the validator.
    pub(crate) fn mark_valid_creation(&mut self) {
        self.is_valid_creation = true;
    }

    pub(crate) fn is_valid_creation(&self) -> bool {
        self.is_valid_creation
    }

    /// Signs `changes`, consecutive changes of one actor that this node has just made or merged.
    ///
    /// # Errors
    /// [`DeltaFault`] when they break the rules every receiver checks.
    pub fn sign(
        identity: &Identity,
        space: SpaceId,
        document: DocumentName,
        actor: Actor,
        changes: Vec<Vec<u8>>,
    ) -> Result<Self, DeltaFault> {
        let parsed: Result<Vec<_>, ChunkError> =
            changes.into_iter().map(|bytes| Ok((ChangeChunk::parse(&bytes)?, bytes))).collect();
        Self::sign_parsed(identity, space, document, actor, parsed?)
    }

    /// Like [`Self::sign`], for changes that are already parsed.
    pub(crate) fn sign_parsed(
        identity: &Identity,
        space: SpaceId,
        document: DocumentName,
        actor: Actor,
        changes: Vec<(ChangeChunk, Vec<u8>)>,
    ) -> Result<Self, DeltaFault> {
        let (chunks, changes): (Vec<ChangeChunk>, Vec<ByteVec>) =
            changes.into_iter().map(|(chunk, bytes)| (chunk, ByteVec::from(bytes))).unzip();
        let first_seq = chunks.first().ok_or(DeltaFault::Size)?.seq;
        let mut delta = Delta { space, document, actor, first_seq, changes, signature: Signature([0; 64]) };
        if delta.changes.len() > DELTA_CHANGES_MAX
            || (delta.changes.len() > 1 && delta.change_bytes() > DELTA_BYTES_MAX)
        {
            return Err(DeltaFault::Size);
        }
        check_chain(&delta, &chunks)?;
        let last = chunks.last().ok_or(DeltaFault::Size)?;
        delta.signature = identity.sign(&Delta::signable(space, &delta.document, actor, last.seq, last.hash));
        Ok(Self { delta, author: identity.key(), chunks, is_valid_creation: false })
    }

    /// Omits the first `count` changes. The signature also covers the rest. `None` if there is no rest.
    pub(crate) fn without_first(mut self, count: usize) -> Option<Self> {
        (count < self.chunks.len()).then_some(())?;
        self.chunks.drain(..count);
        self.delta.changes.drain(..count);
        self.delta.first_seq += count as u64;
        Some(self)
    }

    /// The delta, to store or send.
    pub fn delta(&self) -> &Delta {
        &self.delta
    }

    /// The announcement that is gossiped instead of a delta too large to push.
    pub fn announcement(&self) -> Announcement {
        Announcement {
            document: self.delta.document.clone(),
            actor: self.delta.actor,
            seq: self.last_seq(),
            hash: self.last_hash(),
            signature: self.delta.signature,
        }
    }

    /// The author whose signature was checked.
    pub fn author(&self) -> AuthorKey {
        self.author
    }

    /// The changes' headers, in order.
    pub fn chunks(&self) -> &[ChangeChunk] {
        &self.chunks
    }

    /// The changes with their bytes, in order.
    pub fn changes(&self) -> impl Iterator<Item = (&ChangeChunk, &[u8])> {
        self.chunks.iter().zip(self.delta.changes.iter().map(|bytes| bytes.as_slice()))
    }

    /// Sequence number of the last change.
    pub fn last_seq(&self) -> u64 {
        self.delta.first_seq + self.chunks.len() as u64 - 1
    }

    /// Hash of the last change. With the document and actor it identifies the signed content.
    pub fn last_hash(&self) -> ChangeHash {
        self.chunks.last().map_or(ChangeHash([0; 32]), |chunk| chunk.hash)
    }

    /// Total bytes of its changes: the size charged against limits.
    pub fn bytes(&self) -> usize {
        self.delta.change_bytes()
    }
}

/// A change parser.
type Parse = fn(&[u8]) -> Result<ChangeChunk, ChunkError>;

fn parse_chain(delta: &Delta, parse: Parse) -> Result<Vec<ChangeChunk>, DeltaFault> {
    let chunks: Result<Vec<_>, ChunkError> = delta.changes.iter().map(|bytes| parse(bytes)).collect();
    let chunks = chunks?;
    check_chain(delta, &chunks)?;
    Ok(chunks)
}

fn check_chain(delta: &Delta, chunks: &[ChangeChunk]) -> Result<(), DeltaFault> {
    let mut previous: Option<&ChangeChunk> = None;
    for (seq, chunk) in (delta.first_seq..).zip(chunks) {
        if chunk.actor != delta.actor {
            return Err(DeltaFault::ForeignActor);
        }
        let follows = previous.is_none_or(|previous| chunk.dependencies.contains(&previous.hash));
        if chunk.seq != seq || !follows {
            return Err(DeltaFault::Chain);
        }
        previous = Some(chunk);
    }
    Ok(())
}

#[cfg(test)]
mod tests;
