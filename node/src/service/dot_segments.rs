//! Rejects new document names that have a `.` or `..` segment.
//!
//! HTTP clients remove such segments from a URL (RFC 3986, 5.2.4), so a request for `tmp/../config/web` reaches
//! `config/web`. The service does not create these documents. Stored and replicated ones stay valid, because
//! every version must accept the same changes; they raise a warning until they are deleted.

use starling_api::{Code, Problem};
use starling_crdt::base::id::DocumentName;
use starling_crdt::document::Edit;
use starling_crdt::replica::Write;
use starling_crdt::view::{ReadFault, Reader};

use super::ServiceError;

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
