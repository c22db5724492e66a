//! The state behind a [`LossyBackend`](super::LossyBackend): visible contents, durable contents and injected faults.

use std::collections::{BTreeMap, VecDeque};
use std::io::{Error as IoError, ErrorKind, Result as IoResult};
use std::ops::Range;
use std::sync::Arc;

use super::{Lasting, Loss, Operation, Plan};
use crate::image::{BLOCK_BYTES, Block, Image};

/// Size of an atomic disk write, in bytes.
pub(super) const SECTOR_BYTES: usize = 512;

/// Limit on buffered unsynced bytes. Beyond it the oldest become durable early, as in a kernel's write-back.
const UNSYNCED_BYTES_MAX: usize = 64 * 1024 * 1024;

enum Change {
    Write {
        offset: u64,
        bytes: Vec<u8>,
    },
    /// A write of one whole block, the common case. The visible and synced images share the block.
    Block {
        number: u64,
        block: Arc<Block>,
    },
    Resize(u64),
}

impl Change {
    fn write(offset: u64, data: &[u8]) -> Self {
        match <&Block>::try_from(data) {
            Ok(block) if offset.is_multiple_of(BLOCK_BYTES as u64) => {
                Self::Block { number: offset / BLOCK_BYTES as u64, block: Arc::new(*block) }
            }
            _ => Self::Write { offset, bytes: data.to_vec() },
        }
    }

    /// Offset and data of a write.
    fn written(&self) -> Option<(u64, &[u8])> {
        match self {
            Change::Write { offset, bytes } => Some((*offset, bytes)),
            Change::Block { number, block } => Some((number * BLOCK_BYTES as u64, block.as_slice())),
            Change::Resize(_) => None,
        }
    }

    fn bytes(&self) -> usize {
        self.written().map_or(0, |(_, bytes)| bytes.len())
    }

    fn apply(&self, image: &mut Image) {
        match self {
            Change::Write { offset, bytes } => image.write(*offset, bytes),
            Change::Block { number, block } => image.put(*number, Arc::clone(block)),
            Change::Resize(len) => image.resize(*len),
        }
    }
}

/// Contents and faults of a simulated disk.
#[derive(Default)]
pub(super) struct Disk {
    /// Contents visible to readers.
    pub(super) visible: Image,
    /// Durable contents.
    synced: Image,
    unsynced: VecDeque<Change>,
    pub(super) unsynced_bytes: usize,
    pub(super) operations: u64,
    pub(super) syncs: u64,
    pub(super) power_cut_at: Option<u64>,
    pub(super) failing: BTreeMap<Operation, ErrorKind>,
    /// Number of reads attempted so far.
    pub(super) reads: u64,
    pub(super) planned: Option<(u64, Plan)>,
    pub(super) planned_read: Option<(u64, Plan)>,
    pub(super) fired: bool,
    pub(super) blocks_max: Option<usize>,
    /// Reserved blocks. They hold no data but count against the capacity.
    pub(super) reserved_blocks: usize,
    /// Bytes that cannot be read.
    pub(super) unreadable: Option<Range<u64>>,
}

impl Disk {
    /// A disk that holds `image`, synced.
    pub(super) fn holding(image: Image) -> Self {
        Self { visible: image.clone(), synced: image, ..Self::default() }
    }

    fn has_power(&self) -> bool {
        self.power_cut_at.is_none_or(|at| self.operations < at)
    }

    /// Counts the operation, even if it fails, and returns the injected error, if any.
    fn admit(&mut self, operation: Operation) -> IoResult<()> {
        let done = match operation {
            Operation::Read => &mut self.reads,
            _ => &mut self.operations,
        };
        *done += 1;
        let done = *done;
        let power = match operation {
            Operation::Read => self.has_power(),
            // The operation at which the power is cut does not happen.
            _ => self.power_cut_at.is_none_or(|at| self.operations <= at),
        };
        if !power {
            return Err(without_power());
        }
        self.follow_plan(operation, done)?;
        self.failing.get(&operation).map_or(Ok(()), |kind| Err(IoError::from(*kind)))
    }

    /// Triggers the scheduled fault if it is due. `done` counts reads, or modifications, including this one.
    fn follow_plan(&mut self, operation: Operation, done: u64) -> IoResult<()> {
        let plan = match operation {
            Operation::Read => self.planned_read,
            _ => self.planned,
        };
        let Some((_, plan)) = plan.filter(|(after, _)| done == after + 1) else { return Ok(()) };
        self.fired = true;
        match plan {
            Plan::Fill => self.blocks_max = Some(self.visible.blocks()),
            Plan::Vanish => {
                for operation in [Operation::Read, Operation::Write, Operation::Resize, Operation::Sync] {
                    self.failing.insert(operation, ErrorKind::Other);
                }
            }
            Plan::Fail(kind, Lasting::Once) => return Err(IoError::from(kind)),
            Plan::Fail(kind, Lasting::ForGood) if operation == Operation::Read => {
                self.failing.insert(operation, kind);
            }
            Plan::Fail(kind, Lasting::ForGood) => {
                for operation in [Operation::Write, Operation::Resize, Operation::Sync] {
                    self.failing.insert(operation, kind);
                }
            }
        }
        Ok(())
    }

    fn change(&mut self, change: Change) {
        change.apply(&mut self.visible);
        self.unsynced_bytes += change.bytes();
        self.unsynced.push_back(change);
        while self.unsynced_bytes > UNSYNCED_BYTES_MAX {
            self.sync_oldest();
        }
    }

    fn sync_oldest(&mut self) {
        if let Some(change) = self.unsynced.pop_front() {
            self.unsynced_bytes -= change.bytes();
            change.apply(&mut self.synced);
        }
    }

    pub(super) fn len(&self) -> IoResult<u64> {
        if self.has_power() { Ok(self.visible.len()) } else { Err(without_power()) }
    }

    pub(super) fn read(&mut self, offset: u64, out: &mut [u8]) -> IoResult<()> {
        self.admit(Operation::Read)?;
        let end = offset.saturating_add(out.len() as u64);
        if end > self.visible.len() {
            return Err(IoError::from(ErrorKind::UnexpectedEof));
        }
        if self.unreadable.as_ref().is_some_and(|range| range.start < end && offset < range.end) {
            return Err(IoError::other("the simulated disk cannot read there"));
        }
        out.fill(0);
        self.visible.copy_written_into(offset, out);
        Ok(())
    }

    pub(super) fn set_len(&mut self, len: u64) -> IoResult<()> {
        self.admit(Operation::Resize)?;
        self.change(Change::Resize(len));
        Ok(())
    }

    pub(super) fn sync(&mut self) -> IoResult<()> {
        self.admit(Operation::Sync)?;
        while !self.unsynced.is_empty() {
            self.sync_oldest();
        }
        self.syncs += 1;
        Ok(())
    }

    /// Number of free blocks, or `None` if the capacity is unlimited.
    pub(super) fn free_blocks(&self) -> Option<usize> {
        self.blocks_max.map(|max| max.saturating_sub(self.visible.blocks() + self.reserved_blocks))
    }

    pub(super) fn write(&mut self, offset: u64, data: &[u8]) -> IoResult<()> {
        self.admit(Operation::Write)?;
        let missing = self.visible.missing(offset, data.len()).len();
        if self.free_blocks().is_some_and(|free_blocks| missing > free_blocks) {
            return Err(IoError::from(ErrorKind::StorageFull));
        }
        self.change(Change::write(offset, data));
        Ok(())
    }

    /// Returns the contents after a crash.
    pub(super) fn survivors(&self, loss: Loss) -> Image {
        match loss {
            Loss::All => self.synced.clone(),
            Loss::Nothing => self.visible.clone(),
            Loss::Some { seed } => self.drawn_survivors(Draw(seed)),
        }
    }

    fn drawn_survivors(&self, mut draw: Draw) -> Image {
        let mut image = self.synced.clone();
        for change in &self.unsynced {
            match (draw.below(4), change.written()) {
                (0, Some((offset, bytes))) => {
                    // Torn write: each sector survives independently. Sectors are aligned to the disk, not to the
                    // write.
                    let mut at = 0;
                    while at < bytes.len() {
                        let here = (offset as usize + at) % SECTOR_BYTES;
                        let end = (at + SECTOR_BYTES - here).min(bytes.len());
                        if draw.below(2) == 0 {
                            image.write(offset + at as u64, &bytes[at..end]);
                        }
                        at = end;
                    }
                }
                (1, _) => {}
                _ => change.apply(&mut image),
            }
        }
        image
    }
}

fn without_power() -> IoError {
    IoError::other("the simulated disk has no power")
}

/// SplitMix64 (Steele, Lea, Flood: Fast splittable pseudorandom number generators, 2014).
struct Draw(u64);

impl Draw {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound
    }
}
