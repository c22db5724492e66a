//! Store scans that refill the background validation queue, after a restart or when the queue has overflowed.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::base::id::DocumentName;
use crate::document::VALIDATION_VERSION;
use crate::store::tables::{QuarantineRecord, SpaceIndex, changed_key, named_key, record, walk_prefix};
use crate::store::{KeyRange, StoreError, StoreRead, Table};
use crate::view::DocumentKey;

/// Returns the first documents of a space whose last change is in `commits`, each with that commit. There are about
/// `limit`, because a commit is never split.
pub(crate) fn changed_between(
    store: &dyn StoreRead,
    space: SpaceIndex,
    commits: Range<u64>,
    limit: usize,
) -> Result<Vec<(u64, DocumentName)>, StoreError> {
    let read = |end, limit| -> Result<Vec<_>, StoreError> {
        let (start, end) = (space.changed_from(commits.start), space.changed_from(end));
        // Skip a corrupt key; `verify` reports it.
        Ok(store
            .rows(Table::Changed, KeyRange::between(&start, &end), limit)?
            .iter()
            .filter_map(|(key, _)| changed_key(key))
            .collect())
    };
    let first = read(commits.end, limit)?;
    match first.last() {
        Some((commit, _)) => read(commit.saturating_add(1), usize::MAX),
        None => Ok(first),
    }
}

/// Collects the documents of a space with changes quarantined under another release's validation rules.
pub(super) fn with_outdated_quarantine(
    store: &dyn StoreRead,
    space: SpaceIndex,
    into: &mut BTreeSet<DocumentKey>,
) -> Result<(), StoreError> {
    walk_prefix(store, Table::Quarantine, &space.all(), |key, row| {
        let name = named_key(key).filter(|_| is_outdated(row)).map(|(name, _)| DocumentName::new(name));
        into.extend(name.and_then(Result::ok).map(|name| (space, name)));
        Ok(())
    })
}

/// Returns true if a quarantine row was decided by another release's rules. A change that only depends on a quarantined
/// change has no verdict of its own.
fn is_outdated(row: &[u8]) -> bool {
    let row = record::<QuarantineRecord>(row, "quarantine record");
    row.is_ok_and(|row| row.code.is_some() && row.rules != Some(VALIDATION_VERSION))
}
