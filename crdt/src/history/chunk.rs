//! A bounded decoder that checks untrusted Automerge change chunks before Automerge sees them.
//!
//! A *chunk* is the binary encoding of one change: a header, then its operations as a table with one column per
//! attribute. Columns are run-length encoded. A [`ChangeChunk`] holds the parsed header.
//!
//! The decoder never panics, and its cost depends only on the input length: repeated rows are counted, never iterated,
//! so a run of a billion operations costs only its few bytes. An accepted chunk is an uncompressed change within all
//! protocol limits. Automerge's own parser, which does iterate, therefore sees a bounded number of operations.
//!
//! Checked elsewhere: the validity of the operations (the validator in `document`), canonical encoding
//! ([`crate::document::canonical`]), signatures and missing dependencies. Format:
//! <https://automerge.org/automerge-binary-format-spec/>, change chunks, as Automerge 0.12 reads them.

mod columns;
mod error;
mod operations;
mod reader;
mod rows;
mod serial;
mod share;

pub(crate) use serial::Serial;
pub(crate) use share::Share;

use sha2::{Digest, Sha256};

pub use error::ChunkError;
pub(crate) use operations::{Action, Key, OpId, Operation, Operations, Scalar};
pub(crate) use rows::NonCanonical;

use crate::base::id::{Actor, ChangeHash};
use crate::base::limits::{
    CHANGE_ACTORS_MAX, CHANGE_BYTES_MAX, CHANGE_DEPENDENCIES_MAX, CHANGE_MESSAGE_BYTES_MAX,
    CHANGE_NAME_BYTES_MAX, CHANGE_OPS_MAX, CHANGE_TIME_SECONDS_MAX, OP_COUNTER_MAX,
};
use reader::Reader;

/// First bytes of every automerge chunk.
const MAGIC: [u8; 4] = [0x85, 0x6f, 0x4a, 0x83];
/// Length of the checksum, a prefix of the hash of the following bytes.
const CHECKSUM_BYTES: usize = 4;
/// Chunk type of an uncompressed change.
const TYPE_CHANGE: u8 = 1;
/// Chunk type of a deflated change: refused, since inflating has no bound.
const TYPE_COMPRESSED: u8 = 2;

/// Message of a change that deletes its document.
pub const DELETION_MESSAGE: &str = "delete";

/// Returns true if a change with this message deletes its document. A document is deleted exactly when every head of
/// its view is such a change.
pub fn is_deletion(message: Option<&str>) -> bool {
    message == Some(DELETION_MESSAGE)
        || message.and_then(|message| Serial::parse(message.strip_prefix(NUMBERED_DELETION)?)).is_some()
}

/// The start of the message of a deletion that has a serial number.
pub(crate) const NUMBERED_DELETION: &str = "delete\n~op ";

/// The header of a change chunk. Its operations are counted but not decoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeChunk {
    /// The change's hash, as automerge computes it.
    pub hash: ChangeHash,
    /// Hashes of the changes it directly depends on, sorted and distinct.
    pub dependencies: Vec<ChangeHash>,
    /// The actor that made it.
    pub actor: Actor,
    /// Sequence number among the actor's changes to this document, from 1.
    pub seq: u64,
    /// Counter of its first operation.
    pub start_op: u64,
    /// Number of its operations.
    pub ops: u64,
    /// Wall-clock time its author claims, in seconds since 1970.
    pub time: i64,
    /// Its message, absent when empty.
    pub message: Option<String>,
    /// Actors, other than its own, whose operations it refers to: sorted and distinct.
    pub other_actors: Vec<Actor>,
    /// Total bytes of the field and mark names that its operations use, counting every use. A run of a few bytes can
    /// repeat a long name 100,000 times.
    pub name_bytes: u64,
    /// Its length, in bytes.
    pub bytes: u32,
}

impl ChangeChunk {
    /// Parses exactly one uncompressed change chunk.
    ///
    /// # Errors
    /// [`ChunkError`] with the reason for the rejection.
    pub fn parse(bytes: &[u8]) -> Result<Self, ChunkError> {
        let chunk = Self::parse_stored(bytes)?;
        chunk.check_bounds()?;
        Ok(chunk)
    }

    /// Checks the limits that [`ChangeChunk::parse_stored`] skips.
    pub(crate) fn check_bounds(&self) -> Result<(), ChunkError> {
        if self.time.unsigned_abs() > CHANGE_TIME_SECONDS_MAX.unsigned_abs() {
            return Err(ChunkError::Time { seconds: self.time });
        }
        if self.name_bytes > CHANGE_NAME_BYTES_MAX {
            return Err(ChunkError::Names { bytes: self.name_bytes });
        }
        Ok(())
    }

    /// Parses a stored change without the limits on time and name bytes, which it may predate. A change over those
    /// limits is quarantined with its descendants, and nothing else is affected.
    ///
    /// # Errors
    /// As for [`ChangeChunk::parse`], except [`ChunkError::Time`] and [`ChunkError::Names`].
    pub fn parse_stored(bytes: &[u8]) -> Result<Self, ChunkError> {
        if bytes.len() > CHANGE_BYTES_MAX {
            return Err(ChunkError::TooLong { bytes: bytes.len() });
        }
        let (hash, content) = open(bytes)?;
        let mut reader = Reader::new(content);
        let dependencies = dependencies(&mut reader)?;
        let actor = actor(&mut reader)?;
        let seq = reader.unsigned()?;
        if seq == 0 {
            return Err(ChunkError::ZeroSequence);
        }
        let start_op = reader.unsigned()?;
        let time = reader.signed()?;
        let message = message(&mut reader)?;
        let other_actors = other_actors(&mut reader, actor)?;
        let columns::Counted { ops, name_bytes } =
            columns::count(&mut reader, other_actors.len() as u64 + 1)?;
        if reader.remaining() > 0 {
            return Err(ChunkError::ExtraBytes { bytes: reader.remaining() });
        }
        if ops > CHANGE_OPS_MAX {
            return Err(ChunkError::TooManyOps);
        }
        if start_op == 0 || start_op.checked_add(ops).is_none_or(|end| end >= OP_COUNTER_MAX) {
            return Err(ChunkError::OpCounter { start_op });
        }
        // The length was checked against `CHANGE_BYTES_MAX`, so it fits.
        let bytes = bytes.len() as u32;
        Ok(Self {
            hash,
            dependencies,
            actor,
            seq,
            start_op,
            ops,
            time,
            message,
            other_actors,
            name_bytes,
            bytes,
        })
    }

    /// Advances the reader past the header, to the column list.
    fn skip_header(&self, reader: &mut Reader<'_>) -> Result<(), ChunkError> {
        reader.take(MAGIC.len() + CHECKSUM_BYTES)?;
        reader.byte()?;
        reader.length()?;
        let dependencies = reader.length()?;
        reader.take(dependencies.saturating_mul(ChangeHash::LEN))?;
        actor(reader)?;
        reader.unsigned()?;
        reader.unsigned()?;
        reader.signed()?;
        let message = reader.length()?;
        reader.take(message)?;
        let others = reader.length()?;
        (0..others).try_for_each(|_| actor(reader).map(drop))
    }

    /// Returns true if the change deletes its document.
    pub fn deletes(&self) -> bool {
        is_deletion(self.message.as_deref())
    }

    /// Operations counted against document limits. At least 1, because an empty change also uses memory.
    pub fn charged_ops(&self) -> u64 {
        self.ops.max(1)
    }

    /// Counter of its last operation; one less than [`Self::start_op`] when it has none.
    pub fn max_op(&self) -> u64 {
        self.start_op + self.ops - 1
    }
}

/// Splits concatenated chunks by their length fields, without validating their content.
///
/// # Errors
/// [`ChunkError`] if a chunk has an invalid prefix or the last one is truncated.
pub fn split(bytes: &[u8]) -> Result<Vec<&[u8]>, ChunkError> {
    let mut reader = Reader::new(bytes);
    let mut chunks = Vec::new();
    while reader.remaining() > 0 {
        let start = reader.position();
        if reader.take(MAGIC.len())? != MAGIC {
            return Err(ChunkError::Magic);
        }
        reader.take(CHECKSUM_BYTES)?;
        reader.byte()?;
        let length = reader.length()?;
        reader.take(length)?;
        chunks.push(&bytes[start..reader.position()]);
    }
    Ok(chunks)
}

/// Checks the chunk's framing and returns its hash and content.
fn open(bytes: &[u8]) -> Result<(ChangeHash, &[u8]), ChunkError> {
    let mut reader = Reader::new(bytes);
    if reader.take(MAGIC.len())? != MAGIC {
        return Err(ChunkError::Magic);
    }
    let checksum = reader.take(CHECKSUM_BYTES)?;
    let hashed_from = reader.position();
    match reader.byte()? {
        TYPE_CHANGE => {}
        TYPE_COMPRESSED => return Err(ChunkError::Compressed),
        other => return Err(ChunkError::NotAChange { chunk_type: other }),
    }
    let length = reader.length()?;
    let content = reader.take(length)?;
    if reader.remaining() > 0 {
        return Err(ChunkError::Trailing { bytes: reader.remaining() });
    }
    let hash: [u8; 32] = Sha256::digest(&bytes[hashed_from..]).into();
    if hash[..CHECKSUM_BYTES] != *checksum {
        return Err(ChunkError::Checksum);
    }
    Ok((ChangeHash(hash), content))
}

fn dependencies(reader: &mut Reader<'_>) -> Result<Vec<ChangeHash>, ChunkError> {
    let count = reader.length()?;
    if count > CHANGE_DEPENDENCIES_MAX {
        return Err(ChunkError::TooManyDependencies { dependencies: count });
    }
    let mut dependencies: Vec<ChangeHash> = Vec::with_capacity(count);
    for _ in 0..count {
        let hash = ChangeHash::from_slice(reader.take(ChangeHash::LEN)?).ok_or(ChunkError::Truncated)?;
        if dependencies.last().is_some_and(|last| *last >= hash) {
            return Err(ChunkError::DependencyOrder);
        }
        dependencies.push(hash);
    }
    Ok(dependencies)
}

fn actor(reader: &mut Reader<'_>) -> Result<Actor, ChunkError> {
    let length = reader.length()?;
    if length != Actor::LEN {
        return Err(ChunkError::ActorLength { bytes: length });
    }
    Actor::from_slice(reader.take(length)?).ok_or(ChunkError::Truncated)
}

fn message(reader: &mut Reader<'_>) -> Result<Option<String>, ChunkError> {
    let length = reader.length()?;
    if length > CHANGE_MESSAGE_BYTES_MAX {
        return Err(ChunkError::MessageTooLong { bytes: length });
    }
    let text = std::str::from_utf8(reader.take(length)?).map_err(|_| ChunkError::NotUtf8)?;
    Ok((!text.is_empty()).then(|| text.to_owned()))
}

fn other_actors(reader: &mut Reader<'_>, own: Actor) -> Result<Vec<Actor>, ChunkError> {
    let count = reader.length()?;
    if count > CHANGE_ACTORS_MAX {
        return Err(ChunkError::TooManyActors { actors: count });
    }
    let mut others: Vec<Actor> = Vec::with_capacity(count.min(reader.remaining() / Actor::LEN));
    for _ in 0..count {
        let other = actor(reader)?;
        if other == own || others.last().is_some_and(|last| *last >= other) {
            return Err(ChunkError::ActorOrder);
        }
        others.push(other);
    }
    Ok(others)
}
