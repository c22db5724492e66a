//! The write-ahead log (WAL): the batches committed since redb's last commit, each written contiguously.
//!
//! For one small commit redb writes about fifteen scattered pages, whereas the WAL needs one block and one sync. A
//! batch is durable once it is in the WAL. The WAL has two segments. A full segment is frozen and new batches go to the
//! other. A checkpoint then writes the frozen segment to redb in one commit, together with the number of its last
//! batch.
//!
//! A batch accepted by [`Wal::append`] survives any crash until [`Wal::release`] or [`Wal::restart`] marks it as
//! checkpointed, and its blocks are not overwritten with other data before then. A batch torn by a crash is discarded.
//! Corruption before the tail is distinguished from a torn tail.
//!
//! Replay relies on two facts: batches are numbered consecutively, and a segment is reused from its first block only
//! after it has been fully checkpointed. So the first batch missing from redb starts one of the segments, and the batch
//! after a segment's last, if any, starts the other.
//!
//! For example, redb has batches up to 4, segment 0 holds `9 2 3 4` and segment 1 holds `5 6 7 8`. Replay finds 5 at
//! the start of segment 1 and reads up to 8, then finds 9 at the start of segment 0 and stops at the stale 2. Segment 1
//! is frozen, and segment 0 is active.

mod block;

use starling_crdt::store::{StoreError, WriteBatch};

use crate::fault::io_error;
use crate::image::BLOCK_BYTES;
use crate::layout::{Layout, WAL_SEGMENTS};
use crate::medium::Handle;
use block::{batch_at, batch_number_of, block_count, decode, encode_blocks};

/// A batch larger than `1 / LARGE_SHARE` of a segment goes directly to redb: two of them would fill the segment.
const LARGE_SHARE: usize = 2;

/// The WAL of an open store.
pub(crate) struct Wal {
    /// Blocks per segment.
    segment_blocks: usize,
    /// Index of the active segment.
    current: usize,
    /// Blocks used in the active segment.
    used: usize,
    /// True if the other segment holds batches that may not be checkpointed yet.
    frozen: bool,
    /// Number of the last accepted batch.
    last: u64,
}

/// The destination of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    /// The active segment.
    ActiveSegment,
    /// The other segment, once it has been checkpointed.
    OtherSegment,
    /// Directly to redb.
    Redb,
}

/// Handling of corruption before the tail of the WAL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnDamage {
    /// Fail, because the batches after the corruption were acknowledged.
    Refuse,
    /// Replay the batches before the corruption and stop.
    ReplayPrefix,
}

/// The result of WAL replay: the batches that are not yet in redb, in order.
#[derive(Default)]
pub(crate) struct Replayed {
    /// Batches of the frozen segment.
    pub(crate) frozen: Vec<WriteBatch>,
    /// Batches of the active segment.
    pub(crate) current: Vec<WriteBatch>,
    /// Description of the corruption at which replay stopped, if any.
    pub(crate) damage: Option<String>,
    /// Offsets and bytes to write back, so that a later replay finds only these batches.
    blocks_to_rewrite: Vec<(usize, Vec<u8>)>,
}

/// The batches that replay found in one segment, and the number of blocks they occupy.
struct SegmentScan {
    segment: usize,
    blocks: usize,
    batches: Vec<WriteBatch>,
}

impl Wal {
    fn new(layout: Layout, checkpointed: u64) -> Self {
        let segment_blocks = layout.segment_blocks();
        Self { segment_blocks, current: 0, used: 0, frozen: false, last: checkpointed }
    }

    /// Reads the WAL. `checkpointed` is the number of the last batch that is already in redb.
    pub(crate) fn read(
        handle: &Handle,
        checkpointed: u64,
        on_damage: OnDamage,
    ) -> Result<(Self, Replayed), StoreError> {
        let mut wal = Self::new(handle.layout(), checkpointed);
        if wal.segment_blocks == 0 {
            return Ok((wal, Replayed::default()));
        }
        let mut bytes = vec![0; WAL_SEGMENTS * wal.segment_blocks * BLOCK_BYTES];
        let unreadable = match (handle.read_wal(0, &mut bytes), on_damage) {
            (Ok(()), _) => 0,
            (Err(error), OnDamage::Refuse) => return Err(io_error(&error)),
            (Err(_), OnDamage::ReplayPrefix) => read_blocks(handle, &mut bytes),
        };
        let blocks: Vec<&[u8]> =
            bytes.as_chunks::<BLOCK_BYTES>().0.iter().map(|block| block.as_slice()).collect();
        let segments: Vec<&[&[u8]]> = blocks.chunks_exact(wal.segment_blocks).collect();
        let mut scans: Vec<SegmentScan> = Vec::new();
        while let Some(scan) = scan_next_segment(&segments, &scans, wal.last + 1)? {
            wal.last += scan.batches.len() as u64;
            scans.push(scan);
        }
        // A batch is written only after the previous one is durable, so a valid block of a later batch means corruption
        // rather than a torn tail.
        let is_later = |block: &&[u8]| batch_number_of(block).is_some_and(|batch| batch > wal.last + 1);
        let damage = blocks
            .iter()
            .any(is_later)
            .then(|| {
                format!("its WAL is corrupt after commit {} of those it contains", wal.last - checkpointed)
            })
            .or_else(|| (unreadable > 0).then(|| format!("{unreadable} of its WAL blocks cannot be read")));
        if on_damage == OnDamage::Refuse
            && let Some(what) = damage
        {
            return Err(StoreError::Corrupt(what));
        }
        let blocks_to_rewrite = wal.blocks_to_rewrite(&bytes, &scans);
        let mut replayed = Replayed { blocks_to_rewrite, damage, ..Replayed::default() };
        if let Some(scan) = scans.pop() {
            wal.current = scan.segment;
            wal.used = scan.blocks;
            replayed.current = scan.batches;
        }
        if let Some(scan) = scans.pop() {
            wal.frozen = true;
            replayed.frozen = scan.batches;
        }
        Ok((wal, replayed))
    }

    /// Returns the bytes to write back for each segment, with their offset: its replayed blocks, followed by a zeroed
    /// block if one fits.
    fn blocks_to_rewrite(&self, bytes: &[u8], scans: &[SegmentScan]) -> Vec<(usize, Vec<u8>)> {
        let segment = |segment: usize| {
            let used = scans.iter().find(|scan| scan.segment == segment).map_or(0, |scan| scan.blocks);
            let start = segment * self.segment_blocks * BLOCK_BYTES;
            let mut content = bytes[start..start + used * BLOCK_BYTES].to_vec();
            content.resize((used + 1).min(self.segment_blocks) * BLOCK_BYTES, 0);
            (start, content)
        };
        (0..WAL_SEGMENTS).map(segment).collect()
    }

    /// Rewrites the replayed batches and syncs the medium. After a failed sync they may exist only in the page cache.
    /// Also erases the remains of a failed append, because the next batch reuses its number and may go to the other
    /// segment.
    pub(crate) fn rewrite_replayed(&self, handle: &Handle, replayed: &Replayed) -> Result<(), StoreError> {
        handle.rewrite_wal(&replayed.blocks_to_rewrite).map_err(|error| io_error(&error))
    }

    /// Returns true if every batch has been checkpointed.
    pub(crate) fn is_empty(&self) -> bool {
        self.used == 0 && !self.frozen
    }

    /// Returns true if a segment is frozen.
    pub(crate) fn is_frozen(&self) -> bool {
        self.frozen
    }

    /// Returns true if the active segment is more than half full.
    pub(crate) fn is_half_full(&self) -> bool {
        self.used * 2 > self.segment_blocks
    }

    /// Number of the last accepted batch.
    pub(crate) fn last(&self) -> u64 {
        self.last
    }

    /// Chooses the batch's destination by its size and the free space.
    pub(crate) fn destination(&self, batch: &WriteBatch) -> Destination {
        let taken = block_count(batch);
        if taken > self.segment_blocks / LARGE_SHARE {
            Destination::Redb
        } else if self.used + taken <= self.segment_blocks {
            Destination::ActiveSegment
        } else {
            Destination::OtherSegment
        }
    }

    /// Appends a batch durably, with one sync. The batch must fit in the active segment.
    pub(crate) fn append(&mut self, handle: &Handle, batch: &WriteBatch) -> Result<(), StoreError> {
        let blocks = encode_blocks(self.last + 1, batch);
        let at = (self.current * self.segment_blocks + self.used) * BLOCK_BYTES;
        handle.append_wal(at, &blocks).map_err(|error| io_error(&error))?;
        self.used += blocks.len() / BLOCK_BYTES;
        self.last += 1;
        Ok(())
    }

    /// Freezes the active segment and switches to the other, which must have been checkpointed.
    pub(crate) fn freeze(&mut self) {
        assert!(!self.frozen, "the other WAL segment is in use");
        self.current = 1 - self.current;
        self.used = 0;
        self.frozen = true;
    }

    /// Frees the frozen segment after its checkpoint.
    pub(crate) fn release(&mut self) {
        self.frozen = false;
    }

    /// Resets the WAL once redb holds every batch up to number `checkpointed`.
    pub(crate) fn restart(&mut self, checkpointed: u64) {
        self.used = 0;
        self.frozen = false;
        self.last = checkpointed;
    }
}

/// Reads the WAL block by block, zeroing unreadable blocks. Returns their number.
fn read_blocks(handle: &Handle, bytes: &mut [u8]) -> usize {
    let blocks = bytes.as_chunks_mut::<BLOCK_BYTES>().0.iter_mut().enumerate();
    blocks
        .filter_map(|(number, block)| {
            handle.read_wal(number * BLOCK_BYTES, block).err().map(|_| block.fill(0))
        })
        .count()
}

/// Reads the segment that starts with batch `next`, if any. Skips the segments already in `read`.
fn scan_next_segment(
    segments: &[&[&[u8]]],
    read: &[SegmentScan],
    mut next: u64,
) -> Result<Option<SegmentScan>, StoreError> {
    let mut unread = (0..segments.len()).filter(|segment| read.iter().all(|scan| scan.segment != *segment));
    let Some(segment) = unread.find(|segment| batch_at(segments[*segment], next).is_some()) else {
        return Ok(None);
    };
    let mut scan = SegmentScan { segment, blocks: 0, batches: Vec::new() };
    while let Some((batch, taken)) = batch_at(&segments[segment][scan.blocks..], next) {
        scan.batches.push(decode(&batch)?);
        scan.blocks += taken;
        next += 1;
    }
    Ok(Some(scan))
}

#[cfg(test)]
mod tests;
