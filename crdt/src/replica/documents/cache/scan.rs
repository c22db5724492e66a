//! Finds the stored documents that still need validation.

use std::collections::BTreeSet;
use std::ops::Bound;

use crate::document::RULES;
use crate::id::DocumentName;
use crate::store::tables::{QuarantineRecord, SpaceIndex, changed_key, named_key, record, walk_prefix};
use crate::store::{KeyRange, StoreError, StoreRead, Table, after_prefix};
use crate::view::DocumentKey;

/// Change feed rows read per page when a store is opened.
const CHANGED_ROWS: usize = 1_024;

/// Collects the documents of a space that changed after `commit`, each with its last commit.
pub(super) fn changed_since(
    store: &dyn StoreRead,
    space: SpaceIndex,
    commit: u64,
    into: &mut Vec<(u64, DocumentKey)>,
) -> Result<(), StoreError> {
    let all = space.all();
    let end = after_prefix(&all);
    let end = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    let mut start = space.changed_from(commit.saturating_add(1));
    loop {
        let range = KeyRange { start: Bound::Included(&start), end };
        let rows = store.rows(Table::Changed, range, CHANGED_ROWS)?;
        let full = rows.len() == CHANGED_ROWS;
        for (key, _) in &rows {
            // Skip a corrupt key; `verify` reports it.
            into.extend(changed_key(key).map(|(commit, name)| (commit, (space, name))));
        }
        let Some((last, _)) = rows.into_iter().next_back().filter(|_| full) else { return Ok(()) };
        start = last;
        start.push(0);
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
    row.is_ok_and(|row| row.code.is_some() && row.rules != Some(RULES))
}
