//! The write stage of an undo: applies the inverse edits that a reader thread planned on an earlier commit.
//!
//! It stops at an edit whose target has been written since.

use crate::base::id::DocumentName;
use crate::document::{NotWritten, OnClash, SavedEdit};
use crate::replica::documents::loads::WriteError;
use crate::replica::documents::writer::DocumentWriter;
use crate::replica::interface::output::Written;
use crate::replica::interface::refusal::Refusal;
use crate::replica::state::step::Step;

/// Stops at an edit whose place was written meanwhile. Those before it stay, each with its record, so a second undo
/// continues there.
pub(super) fn write(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    name: &DocumentName,
    edits: &[SavedEdit],
) -> Result<Written, WriteError> {
    writer.check_quota()?;
    let mut failure = None;
    let written = writer.write_saved(step, name, |document, how| {
        let write = |edit: &SavedEdit| {
            document
                .write_saved(&edit.restamped(how.stamp), OnClash::Refuse, how)
                .map_err(|error| failure = Some(error))
                .ok()
        };
        edits.iter().map_while(write).flatten().collect()
    })?;
    match failure {
        None => Ok(written),
        Some(NotWritten::Failed(error)) => Err(Refusal::Edit(error).into()),
        Some(NotWritten::Clashes | NotWritten::Waits) => {
            Err(Refusal::Precondition { heads: written.heads }.into())
        }
    }
}
