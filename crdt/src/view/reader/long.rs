//! Reader queries for documents with long histories: their growth and use of the size limits, for status reports. It
//! also exports a history of any length as an automerge file.

use super::{ReadFault, Reader};
use crate::base::id::{ChangeHash, DocumentName, SpaceId};
use crate::base::limits::{DOCUMENT_BYTES_MAX, OP_COUNTER_MAX};
use crate::base::time::WallTime;
use crate::document::{RejectedChange, live_percent_used, percent_used};
use crate::history::{Frontier, Source, Stream, Summary};

/// Below this share of the history limits, the live size is not looked up.
const LIVE_SIZE_FROM_PERCENT: u64 = 25;

/// A document with a long history, as of its last summary.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LongDocument {
    /// Its name.
    pub name: DocumentName,
    /// Bytes of its changes.
    pub bytes: u64,
    /// Recent growth of `bytes`.
    pub bytes_per_day: u64,
    /// Upper bound on the percentage used of its nearest limit.
    pub percent_used: u64,
}

/// A document as an automerge file.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ExportedHistory {
    /// None if the history is larger than [`DOCUMENT_BYTES_MAX`].
    pub bytes: Option<Vec<u8>>,
    /// Its heads.
    pub heads: Vec<ChangeHash>,
    /// True if the document is deleted.
    pub deleted: bool,
}

impl Reader {
    /// Lists the undeleted documents with long histories.
    ///
    /// # Errors
    /// [`ReadFault`].
    pub fn long_documents(&self, space: SpaceId, now: WallTime) -> Result<Vec<LongDocument>, ReadFault> {
        let store = self.store();
        let space = self.space(space)?.index;
        let mut found = Vec::new();
        Summary::each(store, space, |name, summary| {
            let source = Source { store, space, name: &name };
            let held = summary.held;
            if source.record()?.is_none_or(|record| record.deleted) {
                return Ok(());
            }
            let mut used = percent_used(&held);
            if used >= LIVE_SIZE_FROM_PERCENT
                && let Some(snapshot) = source.snapshot(|_| true)?
            {
                // A new snapshot is due when the later changes are as large as this one, so the live size at most
                // doubles.
                used = used.min(2 * live_percent_used(&snapshot.working()));
            }
            found.push(LongDocument {
                bytes: held.bytes,
                bytes_per_day: summary.growth.bytes_per_day(now.0 / 1_000, held.bytes),
                percent_used: used.max(summary.max_op() * 100 / OP_COUNTER_MAX).min(100),
                name,
            });
            Ok(())
        })?;
        Ok(found)
    }

    /// A document with its whole history, and the changes that could not be applied. A history that is too long to
    /// build is written as its changes, one after the other, which automerge loads too.
    ///
    /// # Errors
    /// [`ReadFault`].
    pub fn export_history(
        &self,
        space: SpaceId,
        name: &DocumentName,
    ) -> Result<(ExportedHistory, Vec<RejectedChange>), ReadFault> {
        let source = Source { store: self.store(), space: self.space(space)?.index, name };
        // The remaining changes of a pruned history do not load without its base.
        let is_pruned = source.outline()?.is_some();
        let ((mut exported, tips), poison) = self.view(space, name, |view, record| {
            let document = view.document();
            let is_whole = view.is_complete() || is_pruned;
            let bytes = is_whole.then(|| document.to_automerge_file());
            let tips = (!is_whole && document.held().bytes <= DOCUMENT_BYTES_MAX).then(|| document.tips());
            (ExportedHistory { bytes, heads: document.heads(), deleted: record.deleted }, tips)
        })?;
        if let Some(tips) = tips {
            let mut stream = Stream::new(source, &Frontier::new(), &tips)?;
            let bytes = exported.bytes.insert(Vec::new());
            while let Some(group) = stream.next_group()? {
                group.iter().for_each(|change| bytes.extend_from_slice(&change.bytes));
            }
        }
        Ok((exported, poison))
    }
}
