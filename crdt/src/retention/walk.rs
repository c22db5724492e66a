//! Paged iteration over a space's documents for pruning and erasure, so that each page fits in one short commit.

use std::collections::BTreeSet;
use std::ops::Bound;

use super::Manifest;
use crate::history::Source;
use crate::id::DocumentName;
use crate::store::retention::{Kind, name_in};
use crate::store::tables::SpaceIndex;
use crate::store::{KeyRange, StoreError, StoreRead, Table, after_prefix};

/// Most documents in one page.
const PAGE_DOCUMENTS: usize = 512;
/// A page ends once its results amount to about this many row writes.
const PAGE_ROWS: u64 = 512;

/// The documents to visit.
#[derive(Clone, Copy)]
pub(crate) enum Names<'a> {
    /// Those in the store or in a manifest.
    All(&'a Manifest),
    Dormant,
}

/// The position of a walk.
#[derive(Clone, Debug, Default)]
pub(crate) struct Page {
    after: Option<DocumentName>,
    pub(crate) is_last: bool,
    /// Set once the work on a document has failed, so that the walk must be repeated.
    pub(crate) has_skipped: bool,
}

impl Page {
    /// Visits the documents after this page, and returns the next position. `visit` returns the number of row writes
    /// that its result needs.
    pub(crate) fn next(
        &self,
        (store, space): (&dyn StoreRead, SpaceIndex),
        names: Names<'_>,
        mut visit: impl FnMut(Source<'_>) -> Result<u64, StoreError>,
    ) -> Result<Self, StoreError> {
        let (table, prefix, manifest) = match names {
            Names::All(manifest) => (Table::Documents, space.all(), Some(manifest)),
            Names::Dormant => (Table::Meta, Kind::Dormant.key(space, &[]), None),
        };
        let start = [&prefix, self.after.as_ref().map_or("", DocumentName::as_str).as_bytes()].concat();
        let end = after_prefix(&prefix).unwrap_or_default();
        let range = KeyRange { start: Bound::Excluded(&start), end: Bound::Excluded(&end) };
        let rows = store.rows(table, range, PAGE_DOCUMENTS)?;
        let mut found = BTreeSet::from_iter(rows.iter().filter_map(|(key, _)| name_in(&key[prefix.len()..])));
        let from = self.after.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let listed = manifest
            .into_iter()
            .flat_map(|manifest| manifest.range::<DocumentName, _>((from, Bound::Unbounded)));
        found.extend(listed.take(PAGE_DOCUMENTS).map(|(name, _)| name.clone()));

        let mut next = Self { after: None, is_last: true, ..*self };
        let mut writes = 0;
        for name in found.into_iter().take(PAGE_DOCUMENTS) {
            writes += visit(Source { store, space, name: &name })?;
            next = Self { after: Some(name), is_last: false, ..*self };
            if writes >= PAGE_ROWS {
                break;
            }
        }
        Ok(next)
    }
}
