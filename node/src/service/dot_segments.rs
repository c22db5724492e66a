//! Document names with a `.` or `..` segment.
//!
//! HTTP clients remove such segments from a URL (RFC 3986, 5.2.4), so a request for `tmp/../config/web` reaches
//! `config/web`. The service does not create these documents. Stored and replicated ones stay valid, because
//! every version must accept the same changes; they raise a warning until they are deleted.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use starling_api::{Code, Problem};
use starling_crdt::document::Edit;
use starling_crdt::id::{AuthorKey, DocumentName, SpaceId};
use starling_crdt::replica::Write;
use starling_crdt::view::{ReadFault, Reader};

use super::ServiceError;

/// Documents examined per scan, so that `status` stays fast. The next scan continues from there.
const SCAN_DOCUMENTS_MAX: usize = 8_192;

pub(super) fn refusal(name: &DocumentName) -> ServiceError {
    Problem::new(Code::BadDocumentName, format!("document name {name:?} has a `.` or `..` segment"))
        .with_hint("choose another name; HTTP clients would resolve this one to a different path")
        .into()
}

/// Refuses a write to a name with a dot segment, unless the document exists or the write deletes it.
pub(super) fn check(reader: &Reader, write: &Write) -> Result<(), ServiceError> {
    if !write.document.has_dot_segment() || matches!(write.edit, Edit::Remove) {
        return Ok(());
    }
    match reader.document(write.space, &write.document) {
        Ok(record) if !record.deleted => Ok(()),
        Ok(_) | Err(ReadFault::UnknownDocument(_)) => Err(refusal(&write.document)),
        Err(fault) => Err(fault.into()),
    }
}

/// Finds documents with a dot segment incrementally. Holds, for each space, the commit up to which there is none.
#[derive(Default)]
pub(super) struct Scanner(Mutex<BTreeMap<SpaceId, u64>>);

impl Scanner {
    /// Returns the oldest documents with a dot segment, each with its last author. The cursor stops before the first
    /// one, so that it is reported until it is deleted.
    pub(super) fn scan(
        &self,
        reader: &Reader,
        space: SpaceId,
    ) -> Result<Vec<(DocumentName, AuthorKey)>, ReadFault> {
        let cursors = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let since = cursors().get(&space).copied().unwrap_or(0);
        let mut page = reader.changed_since(space, since, SCAN_DOCUMENTS_MAX)?;
        page.documents.retain(|(name, record)| !record.deleted && name.has_dot_segment());
        let scanned_to =
            page.documents.first().map_or(page.reached, |(_, record)| record.commit.saturating_sub(1));
        cursors().insert(space, scanned_to);
        Ok(page.documents.into_iter().map(|(name, record)| (name, record.author)).collect())
    }
}
