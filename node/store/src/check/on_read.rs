//! Checksum verification of each page when redb reads it, for a reader that needs only a few.
//!
//! redb reaches every page from the header, through its parent. The parent was therefore verified first, and supplied
//! the page's checksum.

use std::collections::BTreeMap;
use std::io::Result as IoResult;

use redb::StorageBackend;
use starling_crdt::store::StoreError;

use super::{PendingPage, Trees};
use crate::pages::{Header, PAGE_BYTES};

/// The pages that verified pages refer to, by offset.
pub(crate) struct ReadCheck {
    trees: Trees,
    expected: BTreeMap<u64, PendingPage>,
}

impl ReadCheck {
    /// Returns `None` unless the store was closed cleanly. Otherwise only a scan can tell which commit is complete.
    pub(crate) fn of(
        backend: &dyn StorageBackend,
        start: u64,
        identity: &'static str,
    ) -> IoResult<Option<Self>> {
        let Some(header) = Header::read(backend, start)?.filter(|header| header.is_clean) else {
            return Ok(None);
        };
        let [commit] = header.commits.as_slice() else { return Ok(None) };
        let mut trees = Trees::new(start, header.regions, identity);
        let expected = trees.roots(commit).into_iter().map(|page| (page.at, page)).collect();
        Ok(Some(Self { trees, expected }))
    }

    /// Verifies bytes that redb has read. The header and the pages that redb wrote itself have no known checksum.
    pub(crate) fn verify(&mut self, offset: u64, bytes: &[u8]) -> Result<(), StoreError> {
        let Some(page) = self.expected.get(&offset).copied() else { return Ok(()) };
        let mut children = Vec::new();
        self.trees.page(&page, bytes, &mut children)?;
        self.expected.extend(children.into_iter().map(|child| (child.at, child)));
        Ok(())
    }

    /// Forgets the checksums of pages that redb has overwritten in memory.
    pub(crate) fn overwritten(&mut self, offset: u64, bytes: usize) {
        for at in (offset..offset + bytes as u64).step_by(PAGE_BYTES as usize) {
            self.expected.remove(&at);
        }
    }
}
