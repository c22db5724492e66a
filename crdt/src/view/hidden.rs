//! Queries for the valid changes that a removal, a fork, a prune or an erasure hides, which `readmit` can restore.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use super::kept_out::first_overdue;
use super::{ReadFault, Reader};
use crate::history::{Source, chunks_up_to, frontier};
use crate::id::{AuthorKey, ChangeHash, DocumentName, SpaceId};
use crate::incarnation::Incarnation;
use crate::store::retention::OverdueRecord;
use crate::store::tables::{QuarantineRecord, named_key, record, walk_prefix};
use crate::store::{KeyRange, StoreError, Table, after_prefix};

/// A valid change that is not shown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct HiddenChange {
    /// Its hash.
    pub change: ChangeHash,
    /// Its author.
    pub author: AuthorKey,
    /// True if a fork hides it.
    pub is_cut: bool,
    /// True if the history that it needs was pruned or erased.
    pub is_overdue: bool,
}

impl Reader {
    /// Returns the first document under `prefix` and after `after` that has quarantined or overdue changes.
    ///
    /// # Errors
    /// [`ReadFault`].
    pub fn next_quarantined(
        &self,
        space: SpaceId,
        prefix: &str,
        after: Option<&DocumentName>,
    ) -> Result<Option<DocumentName>, ReadFault> {
        let index = self.space(space)?.index;
        let (first, past) =
            (index.document(prefix), after.and_then(|name| after_prefix(&index.document_rows(name))));
        let (end, start) = (after_prefix(&first), past.map_or(first.clone(), |past| past.max(first)));
        if end.as_ref().is_some_and(|end| start >= *end) {
            return Ok(None);
        }
        let end = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let rows =
            self.store().rows(Table::Quarantine, KeyRange { start: Bound::Included(&start), end }, 1)?;
        let name = |key: &[u8]| DocumentName::new(named_key(key)?.0).ok();
        let malformed = || StoreError::Corrupt("a quarantine key is malformed".into());
        let held = rows.first().map(|(key, _)| name(key).ok_or_else(malformed)).transpose()?;
        Ok(held.into_iter().chain(first_overdue(self.store(), index, prefix, after)?).min())
    }

    /// Lists a document's hidden changes that `is_selected` accepts, in causal order. The hidden changes that a selected
    /// late change depends on are included, because they return with it.
    ///
    /// # Errors
    /// [`ReadFault`].
    pub fn hidden(
        &self,
        space: SpaceId,
        name: &DocumentName,
        is_selected: impl Fn(&HiddenChange) -> bool,
    ) -> Result<Vec<HiddenChange>, ReadFault> {
        let (index, snapshot) = (self.space(space)?.index, self.store().snapshot()?);
        let (store, prefix, mut rows) = (&*snapshot, index.document_rows(name), BTreeMap::new());
        walk_prefix(store, Table::Quarantine, &prefix, |key, row| {
            let row = record::<QuarantineRecord>(row, "quarantine record")
                .ok()
                .filter(QuarantineRecord::is_readmissible);
            rows.extend(ChangeHash::from_slice(&key[prefix.len()..]).zip(row.map(|row| row.is_forked())));
            Ok(())
        })?;
        let overdue = OverdueRecord::all(store, index, name)?.into_iter();
        let overdue = overdue.map(|edit| HiddenChange {
            change: edit.change,
            author: edit.author,
            is_cut: false,
            is_overdue: true,
        });
        let mut overdue = Vec::from_iter(overdue.filter(&is_selected));
        if rows.is_empty() {
            return Ok(overdue);
        }
        let (tips, mut authors) = (frontier(store, index, name)?, BTreeMap::new());
        for actor in tips.keys() {
            // An actor that only the base names has no incarnation, and no hidden change.
            if let Some(row) = store.value(Table::Incarnations, &index.incarnation(*actor))? {
                authors.insert(*actor, record::<Incarnation>(&row, "incarnation")?.author);
            }
        }
        let shown = Source { store, space: index, name }.shown(&tips)?;
        let shown = shown.into_iter().map(|(actor, tip)| (actor, tip.seq)).collect();
        let (mut hidden, mut needed) = (Vec::new(), BTreeSet::new());
        for chunk in chunks_up_to(store, index, name, &tips, &shown, &|_| true)?.into_iter().rev() {
            let (Some(&is_cut), Some(&author)) = (rows.get(&chunk.hash), authors.get(&chunk.actor)) else {
                continue;
            };
            let change = HiddenChange { change: chunk.hash, author, is_cut, is_overdue: false };
            if needed.contains(&chunk.hash) || is_selected(&change) {
                hidden.push(change);
                needed.extend(chunk.dependencies.into_iter().filter(|_| !is_cut));
            }
        }
        overdue.extend(hidden.into_iter().rev());
        Ok(overdue)
    }
}
