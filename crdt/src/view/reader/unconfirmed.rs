//! Relates documents to the commits that other members are known to have held.

use std::collections::BTreeSet;

use super::{ReadFault, Reader, parse_changed_key, parse_document_row};
use crate::base::id::SpaceId;
use crate::store::retention::{Kind, name_in};
use crate::store::tables::walk_prefix;
use crate::store::{KeyRange, Table};

/// Counts the documents that changed after `commit` or have overdue edits, which no member confirms. Stops at `limit`.
///
/// # Errors
/// [`ReadFault`].
pub fn count_unconfirmed(
    reader: &Reader,
    space: SpaceId,
    commit: u64,
    limit: usize,
) -> Result<usize, ReadFault> {
    let index = reader.space(space)?.index;
    let [start, end] = [commit.saturating_add(1), u64::MAX].map(|commit| index.changed_from(commit));
    let mut names = BTreeSet::new();
    for (key, _) in reader.store().rows(Table::Changed, KeyRange::between(&start, &end), limit)? {
        names.insert(parse_changed_key(&key)?.1);
    }
    Kind::Overdue.each(reader.store(), index, |rest, _| {
        names.extend(name_in(rest).filter(|_| names.len() < limit));
        Ok(())
    })?;
    Ok(names.len())
}

/// The last commit that may have changed or deleted a document with this prefix; `None` if there is no such document.
///
/// # Errors
/// [`ReadFault`].
pub fn last_commit_under(reader: &Reader, space: SpaceId, prefix: &str) -> Result<Option<u64>, ReadFault> {
    let index = reader.space(space)?.index;
    let mut last = Ok(None);
    walk_prefix(reader.store(), Table::Documents, &index.document(prefix), |key, value| {
        if let Ok(commit) = last {
            last = parse_document_row(index, key, value).map(|(_, record)| commit.max(Some(record.commit)));
        }
        Ok(())
    })?;
    // A prune may have removed the record of a later deletion.
    let pruned = reader.feed_start(space)?;
    Ok(last?.map(|commit| commit.max(pruned)))
}
