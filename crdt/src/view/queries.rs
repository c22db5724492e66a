//! Small queries over a store, for the node and the CLI.

use crate::base::id::DocumentName;
use crate::base::id::SpaceId;
use crate::store::retention::Kind;
use crate::view::{ReadFault, Reader};

/// Counts the overdue edits of a space.
///
/// # Errors
/// [`ReadFault`].
pub fn count_overdue(reader: &Reader, space: SpaceId) -> Result<u64, ReadFault> {
    let mut count = 0;
    Kind::Overdue.each(reader.store(), reader.space(space)?.index, |_, _| {
        count += 1;
        Ok(())
    })?;
    Ok(count)
}

/// Returns true if some document of a space starts from a base. A base counts as one change, but can hold conflicts.
///
/// # Errors
/// [`ReadFault`].
pub fn has_bases(reader: &Reader, space: SpaceId) -> Result<bool, ReadFault> {
    Ok(Kind::Base.has_rows(reader.store(), reader.space(space)?.index)?)
}

/// Returns true if an older release may have shown a document's current version with another value.
///
/// # Errors
/// [`ReadFault`].
pub fn may_have_had_other_value(
    reader: &Reader,
    space: SpaceId,
    name: &DocumentName,
) -> Result<bool, ReadFault> {
    let record = reader.document(space, name)?;
    Ok(crate::view::corrections::may_have_differed(reader.store(), reader.space(space)?.index, &record)?)
}

/// Returns true if another release has written to the store, and this one has not yet reported every document whose
/// value it may have corrected.
///
/// # Errors
/// [`ReadFault`].
pub fn has_unreported_corrections(reader: &Reader) -> Result<bool, ReadFault> {
    Ok(crate::view::corrections::unexamined(reader.store())? > 0)
}
