//! A sparse in-memory byte image, used for a simulated disk's contents and for the write overlay on a disk that refuses
//! writes. Unwritten blocks take no memory and read as zeros.

use std::collections::BTreeMap;
use std::sync::Arc;

/// Bytes of one block: redb's page size, so that one page write touches one block.
pub(crate) const BLOCK_BYTES: usize = 4096;

/// The bytes of one block.
pub(crate) type Block = [u8; BLOCK_BYTES];

/// The image; cloning it shares the blocks.
#[derive(Clone, Default)]
pub(crate) struct Image {
    len: u64,
    blocks: BTreeMap<u64, Arc<Block>>,
}

/// Splits the `len` bytes at `offset` by block. Yields the block number, the offset in the block and the subrange.
fn parts(offset: u64, len: usize) -> impl Iterator<Item = (u64, usize, std::ops::Range<usize>)> {
    let mut done = 0;
    std::iter::from_fn(move || {
        let at = offset + done as u64;
        let start = (at % BLOCK_BYTES as u64) as usize;
        let taken = (len - done).min(BLOCK_BYTES - start);
        let part = (at / BLOCK_BYTES as u64, start, done..done + taken);
        done += taken;
        (taken > 0).then_some(part)
    })
}

impl Image {
    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    /// Truncates the image or extends it with zeros.
    pub(crate) fn resize(&mut self, len: u64) {
        if len < self.len {
            let partial = len / BLOCK_BYTES as u64;
            self.blocks.split_off(&len.div_ceil(BLOCK_BYTES as u64));
            if let Some(block) = self.blocks.get_mut(&partial) {
                Arc::make_mut(block)[(len % BLOCK_BYTES as u64) as usize..].fill(0);
            }
        }
        self.len = len;
    }

    /// Writes `bytes`, extending the image if necessary.
    pub(crate) fn write(&mut self, offset: u64, bytes: &[u8]) {
        for (block, start, range) in parts(offset, bytes.len()) {
            let taken = range.len();
            let block = self.blocks.entry(block).or_insert_with(|| Arc::new([0; BLOCK_BYTES]));
            Arc::make_mut(block)[start..start + taken].copy_from_slice(&bytes[range]);
        }
        self.len = self.len.max(offset + bytes.len() as u64);
    }

    /// Stores a whole block without copying it, extending the image if necessary.
    pub(crate) fn put(&mut self, number: u64, block: Arc<Block>) {
        self.blocks.insert(number, block);
        self.len = self.len.max((number + 1) * BLOCK_BYTES as u64);
    }

    /// Copies the written blocks into `out` and leaves the rest of it unchanged.
    pub(crate) fn copy_written_into(&self, offset: u64, out: &mut [u8]) {
        for (block, start, range) in parts(offset, out.len()) {
            if let Some(block) = self.blocks.get(&block) {
                let taken = range.len();
                out[range].copy_from_slice(&block[start..start + taken]);
            }
        }
    }

    /// Number of written blocks.
    pub(crate) fn blocks(&self) -> usize {
        self.blocks.len()
    }

    /// Returns the unwritten blocks that overlap the `len` bytes at `offset`.
    pub(crate) fn missing(&self, offset: u64, len: usize) -> Vec<u64> {
        parts(offset, len).map(|part| part.0).filter(|block| !self.blocks.contains_key(block)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(image: &Image) -> Vec<u8> {
        let mut out = vec![0; image.len() as usize];
        image.copy_written_into(0, &mut out);
        out
    }

    #[test]
    fn an_image_is_what_a_vector_would_be() {
        let mut image = Image::default();
        let mut model: Vec<u8> = Vec::new();
        let writes = [(0, 9000, 1), (4090, 20, 2), (8191, 2, 3), (20_000, 5000, 4)];
        for (offset, len, byte) in writes {
            image.write(offset as u64, &vec![byte; len]);
            model.resize(model.len().max(offset + len), 0);
            model[offset..offset + len].fill(byte);
            assert_eq!(bytes(&image), model);
        }
        for len in [4100, 4096, 30_000, 1, 0] {
            image.resize(len as u64);
            model.resize(len, 0);
            assert_eq!(bytes(&image), model);
        }
        assert_eq!(image.blocks(), 0);
    }

    #[test]
    fn put_equals_write_and_blocks_are_copy_on_write() {
        let mut put = Image::default();
        let mut written = Image::default();
        put.put(2, Arc::new([7; BLOCK_BYTES]));
        written.write(2 * BLOCK_BYTES as u64, &[7; BLOCK_BYTES]);
        assert_eq!((put.len(), bytes(&put)), (written.len(), bytes(&written)));
        let before = put.clone();
        put.write(2 * BLOCK_BYTES as u64 + 5, b"five");
        assert_eq!(bytes(&before), bytes(&written));
        assert_ne!(bytes(&put), bytes(&written));
    }

    #[test]
    fn clones_do_not_see_later_writes() {
        let mut image = Image::default();
        image.write(0, b"one");
        let before = image.clone();
        image.write(0, b"two");
        assert_eq!(bytes(&before), b"one");
        assert_eq!(bytes(&image), b"two");
    }
}
