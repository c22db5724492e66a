//! Views: the visible part of a document's history, and the document built from it.
//!
//! To *build* a document is to apply its changes to Automerge. A document depends only on its view, not on the order in
//! which changes arrived. It is built on demand, in batches, with at most one build at a time. A change that cannot be
//! applied (a `RejectedChange`) is excluded with its descendants and reported, so that the replica quarantines it.
//!
//! The replica thread edits documents through a `WriterView`, and other threads read them through a `Reader`. Both use
//! `BuiltView`. A long history is built from a snapshot; see `document::snapshot`.
//!
//! This module excludes a change only if building fails on it. `document` validates changes, and the replica excludes
//! them for removals and forks.

mod base;
mod built;
mod cache;
pub(crate) mod corrections;
mod hidden;
mod large;
pub(crate) mod peek;
mod quarantine;
mod queries;
mod reader;
mod replay;
pub(crate) mod retention;
mod snapshots;
pub(crate) mod tiny;
pub(crate) mod value_row;
mod witness;
mod writer;

pub(crate) use base::ERASED_MESSAGE;
pub use base::PrunedHistory;
pub use built::BuiltView;
pub(crate) use built::{Effort, Refreshed, Size};
pub use cache::{Built, ViewCache};
pub use corrections::StoredMeta;
pub use hidden::HiddenChange;
pub(crate) use hidden::{
    Cause, Choice, Hidden, OverdueEdits, Rewritten, ShownEdits, preview, quarantine_rows,
};
pub use large::LargeDocuments;
pub use peek::peek;
pub(crate) use peek::peek_replayed;
pub use peek::{is_conflict_free, peek_short};
pub use preview::{Preview, preview_readmission};
pub use quarantine::{
    ForkPlace, KeptFork, QuarantineCounts, QuarantinedChange, QuarantinedDocument, QuarantinedWriter,
};
pub use queries::{count_overdue, has_bases, has_unreported_corrections, may_have_had_other_value};
pub use reader::{ChangeFilter, ChangedPage, DocumentPage, ExportedHistory, LongDocument, ReadFault, Reader};
pub use tiny::TinyDocuments;
pub use unconfirmed::{count_unconfirmed, last_commit_under};
pub use value_row::ValueRow;

pub(crate) use reader::unconfirmed;
pub use snapshots::SnapshotOffer;
pub use witness::{SignedChange, Witness};
pub use writer::WriterView;

use crate::base::id::DocumentName;
use crate::store::tables::SpaceIndex;

/// Names a document across the spaces of one store.
pub type DocumentKey = (SpaceIndex, DocumentName);
