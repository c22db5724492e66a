//! Paged iteration over a space's documents for pruning and erasure, so that each page fits in one short commit.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use super::{DocumentKey, Manifest, document_key};
use crate::base::id::DocumentName;
use crate::history::Source;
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
    /// If present, the walk passes over any other document that no prune has touched.
    erased: Option<Arc<BTreeSet<DocumentKey>>>,
}

impl Page {
    /// The start of a walk that is limited to these documents, and those that have a base, get one or are dormant.
    pub(crate) fn limited_to(erased: BTreeSet<DocumentKey>) -> Self {
        Self { erased: Some(Arc::new(erased)), ..Self::default() }
    }

    pub(crate) fn is_limited(&self) -> bool {
        self.erased.is_some()
    }

    /// The start of another walk over the same documents.
    pub(crate) fn restarted(self) -> Self {
        Self { erased: self.erased, ..Self::default() }
    }

    /// The names in a page of rows.
    fn names(
        &self,
        store: &dyn StoreRead,
        table: Table,
        prefix: &[u8],
    ) -> Result<BTreeSet<DocumentName>, StoreError> {
        let start = [prefix, self.after.as_ref().map_or("", DocumentName::as_str).as_bytes()].concat();
        let end = after_prefix(prefix).unwrap_or_default();
        let range = KeyRange { start: Bound::Excluded(&start), end: Bound::Excluded(&end) };
        let rows = store.rows(table, range, PAGE_DOCUMENTS)?;
        Ok(rows.iter().filter_map(|(key, _)| name_in(&key[prefix.len()..])).collect())
    }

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
        let mut found = self.names(store, table, &prefix)?;
        let from = self.after.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let listed = manifest
            .into_iter()
            .flat_map(|manifest| manifest.range::<DocumentName, _>((from, Bound::Unbounded)));
        let mut touched = BTreeSet::from_iter(listed.take(PAGE_DOCUMENTS).map(|(name, _)| name.clone()));
        for kind in [Kind::Base, Kind::Dormant].into_iter().filter(|_| self.is_limited()) {
            touched.append(&mut self.names(store, Table::Meta, &kind.key(space, &[]))?);
        }
        found.extend(touched.iter().cloned());

        let mut next = Self { after: None, is_last: true, ..self.clone() };
        let mut writes = 0;
        for name in found.into_iter().take(PAGE_DOCUMENTS) {
            if self
                .erased
                .as_ref()
                .is_none_or(|it| touched.contains(&name) || it.contains(&document_key(&name)))
            {
                writes += visit(Source { store, space, name: &name })?;
            }
            (next.after, next.is_last) = (Some(name), false);
            if writes >= PAGE_ROWS {
                break;
            }
        }
        Ok(next)
    }
}
