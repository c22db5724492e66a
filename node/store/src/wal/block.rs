//! The WAL block format and the encoding of batches.
//!
//! Every batch starts a new block. Each block has its own header, so a batch's contents cannot be mistaken for a block.
//! A multi-block batch ends with a digest of the whole batch, so blocks of a failed append are never combined with
//! those of a retry under the same number.

use sha2::{Digest, Sha256};
use starling_crdt::store::{StoreError, Table, WriteBatch};

use crate::image::BLOCK_BYTES;

/// Block header size: batch number (8 bytes), block index within the batch (4), length of the encoded batch (4), and
/// half of the SHA-256 of those fields and the payload.
const HEAD_BYTES: usize = 8 + 4 + 4 + 16;
/// Payload bytes per block.
pub(super) const PAYLOAD_BYTES: usize = BLOCK_BYTES - HEAD_BYTES;
/// Size of a multi-block batch's trailer: half of the SHA-256 of the encoded batch.
const TRAILER_BYTES: usize = 16;
/// The value length that marks a tombstone.
const TOMBSTONE: u32 = u32::MAX;

/// A block with a valid checksum.
struct Block<'a> {
    batch: u64,
    index: u32,
    /// Length of the whole encoded batch.
    bytes: usize,
    payload: &'a [u8],
}

impl<'a> Block<'a> {
    fn open(block: &'a [u8]) -> Option<Self> {
        let (head, pieces) = block.split_first_chunk::<HEAD_BYTES>()?;
        let (batch, rest) = head.split_first_chunk::<8>()?;
        let (index, rest) = rest.split_first_chunk::<4>()?;
        let (bytes, digest) = rest.split_first_chunk::<4>()?;
        let index = u32::from_be_bytes(*index);
        let bytes = u32::from_be_bytes(*bytes) as usize;
        let left = bytes.checked_sub((index as usize).checked_mul(PAYLOAD_BYTES)?)?;
        let payload = pieces.get(..left.min(PAYLOAD_BYTES))?;
        let whole = !payload.is_empty() && digest_of(&head[..16], payload) == *digest;
        whole.then_some(Self { batch: u64::from_be_bytes(*batch), index, bytes, payload })
    }
}

fn digest_of(head: &[u8], payload: &[u8]) -> [u8; 16] {
    let digest = Sha256::new().chain_update(head).chain_update(payload).finalize();
    let mut half = [0; 16];
    half.copy_from_slice(&digest[..16]);
    half
}

/// Returns the block's batch number if its checksum is valid.
pub(super) fn batch_number_of(block: &[u8]) -> Option<u64> {
    Block::open(block).map(|block| block.batch)
}

/// Returns the encoded batch `number` and its block count, if `blocks` starts with an intact copy of it.
pub(super) fn batch_at(blocks: &[&[u8]], number: u64) -> Option<(Vec<u8>, usize)> {
    let first = Block::open(blocks.first()?)?;
    let mut bytes = Vec::new();
    let taken = first.bytes.div_ceil(PAYLOAD_BYTES);
    for (place, block) in blocks.get(..taken)?.iter().enumerate() {
        let block = Block::open(block)?;
        if (block.batch, block.index as usize, block.bytes) != (number, place, first.bytes) {
            return None;
        }
        bytes.extend_from_slice(block.payload);
    }
    if taken > 1 {
        let (batch, end) = bytes.split_last_chunk::<TRAILER_BYTES>()?;
        if digest_of(&[], batch) != *end {
            return None;
        }
        bytes.truncate(bytes.len() - TRAILER_BYTES);
    }
    Some((bytes, taken))
}

/// Number of blocks that the batch needs.
pub(super) fn block_count(batch: &WriteBatch) -> usize {
    let bytes = encoded_bytes(batch);
    (bytes + trailer_bytes(bytes)).div_ceil(PAYLOAD_BYTES)
}

/// Trailer size for an encoded batch of `batch` bytes.
fn trailer_bytes(batch: usize) -> usize {
    if batch > PAYLOAD_BYTES { TRAILER_BYTES } else { 0 }
}

/// Appends the trailer if the encoded batch needs more than one block.
fn with_trailer(mut batch: Vec<u8>) -> Vec<u8> {
    if trailer_bytes(batch.len()) > 0 {
        let end = digest_of(&[], &batch);
        batch.extend_from_slice(&end);
    }
    batch
}

/// Encodes the batch as checksummed blocks.
pub(super) fn encode_blocks(number: u64, batch: &WriteBatch) -> Vec<u8> {
    let batch = with_trailer(encode(batch));
    let mut blocks = Vec::with_capacity(batch.len().div_ceil(PAYLOAD_BYTES) * BLOCK_BYTES);
    for (index, payload) in batch.chunks(PAYLOAD_BYTES).enumerate() {
        let start = blocks.len();
        blocks.extend_from_slice(&number.to_be_bytes());
        blocks.extend_from_slice(&(index as u32).to_be_bytes());
        blocks.extend_from_slice(&(batch.len() as u32).to_be_bytes());
        let digest = digest_of(&blocks[start..], payload);
        blocks.extend_from_slice(&digest);
        blocks.extend_from_slice(payload);
        blocks.resize(start + BLOCK_BYTES, 0);
    }
    blocks
}

pub(super) fn encoded_bytes(batch: &WriteBatch) -> usize {
    batch
        .iter()
        .map(|(table, key, value)| 9 + table.name().len() + key.len() + value.map_or(0, <[u8]>::len))
        .sum()
}

/// Encodes each row as table name, key and value, all length-prefixed.
pub(super) fn encode(batch: &WriteBatch) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(encoded_bytes(batch));
    for (table, key, value) in batch.iter() {
        let name = table.name();
        bytes.push(name.len() as u8);
        bytes.extend_from_slice(name.as_bytes());
        bytes.extend_from_slice(&(key.len() as u32).to_be_bytes());
        bytes.extend_from_slice(key);
        bytes.extend_from_slice(&value.map_or(TOMBSTONE, |value| value.len() as u32).to_be_bytes());
        bytes.extend_from_slice(value.unwrap_or_default());
    }
    bytes
}

/// Decodes the output of `encode`.
pub(super) fn decode(mut bytes: &[u8]) -> Result<WriteBatch, StoreError> {
    let mut batch = WriteBatch::default();
    while !bytes.is_empty() {
        let row = row(&mut bytes);
        let (table, key, value) =
            row.ok_or_else(|| StoreError::Corrupt("its WAL contains a malformed row".to_owned()))?;
        match value {
            Some(value) => batch.put(table, key, value),
            None => batch.remove(table, key),
        }
    }
    Ok(batch)
}

type Written = (Table, Vec<u8>, Option<Vec<u8>>);

fn row(bytes: &mut &[u8]) -> Option<Written> {
    let length = usize::from(*bytes.split_off_first()?);
    let name = bytes.split_off(..length)?;
    let table = Table::ALL.into_iter().find(|table| table.name().as_bytes() == name)?;
    let length = number(bytes)?;
    let key = bytes.split_off(..length as usize)?.to_vec();
    let value = match number(bytes)? {
        TOMBSTONE => None,
        length => Some(bytes.split_off(..length as usize)?.to_vec()),
    };
    Some((table, key, value))
}

fn number(bytes: &mut &[u8]) -> Option<u32> {
    let (number, rest) = bytes.split_first_chunk::<4>()?;
    *bytes = rest;
    Some(u32::from_be_bytes(*number))
}
