//! An index of a space's overdue edits, for warnings and readmission.

use std::collections::{BTreeMap, BTreeSet};

use super::readmission::Readmission;
use crate::codec::Signable;
use crate::exchange::retention::OverdueSummary;
use crate::id::{AuthorKey, ChangeHash, DocumentName, StatementId};
use crate::replica::recovery::Affected;
use crate::replica::step::Step;
use crate::retention::{Erasures, Ledger};
use crate::store::retention::{Kind, OverdueRecord, name_in};
use crate::store::tables::{SpaceIndex, record};
use crate::store::{StoreError, StoreRead, Table};

#[derive(Default)]
pub(super) struct OverdueIndex {
    /// The author of each edit, by document. It mirrors the stored records.
    authors: BTreeMap<DocumentName, BTreeMap<ChangeHash, AuthorKey>>,
    pub(super) readmission: Readmission,
}

impl OverdueIndex {
    pub(super) fn load(store: &dyn StoreRead, index: SpaceIndex) -> Result<Self, StoreError> {
        let mut found = Self::default();
        Kind::Overdue.each(store, index, |key, row| {
            if let Some((name, edit)) = name_in(key).zip(record::<OverdueRecord>(row, "overdue edit").ok()) {
                found.readmission.add(&name);
                found.authors.entry(name).or_default().insert(edit.change, edit.author);
            }
            Ok(())
        })?;
        Ok(found)
    }

    pub(super) fn has(&self, name: &DocumentName) -> bool {
        self.authors.contains_key(name)
    }

    pub(super) fn contains(&self, name: &DocumentName, change: &ChangeHash) -> bool {
        self.authors.get(name).is_some_and(|edits| edits.contains_key(change))
    }

    pub(super) fn add(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        name: &DocumentName,
        edits: &[OverdueRecord],
    ) {
        for edit in edits {
            self.readmission.add(name);
            step.transaction.put(Table::Meta, OverdueRecord::key(index, name, edit.change), edit);
            self.authors.entry(name.clone()).or_default().insert(edit.change, edit.author);
        }
    }

    pub(super) fn remove(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        name: &DocumentName,
        changes: &[ChangeHash],
    ) {
        let Some(edits) = self.authors.get_mut(name) else { return };
        for change in changes.iter().filter(|change| edits.remove(change).is_some()) {
            step.transaction.remove(Table::Meta, OverdueRecord::key(index, name, *change));
            self.readmission.resume(name);
        }
        if edits.is_empty() {
            self.authors.remove(name);
            self.readmission.forget(name);
        }
    }

    fn remove_where(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        is_removed: impl Fn(&DocumentName, &OverdueRecord) -> bool,
    ) -> Result<(), StoreError> {
        for name in Vec::from_iter(self.authors.keys().cloned()) {
            let edits = OverdueRecord::all(&step.transaction, index, &name)?;
            let removed =
                Vec::from_iter(edits.iter().filter(|edit| is_removed(&name, edit)).map(|edit| edit.change));
            self.remove(step, index, &name, &removed);
        }
        Ok(())
    }

    /// Removes the edits that a keeper had after all, or that were readmitted on another node.
    pub(super) fn clear_applied(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        ledger: &Ledger,
    ) -> Result<(), StoreError> {
        self.remove_where(step, index, |name, edit| {
            ledger.has_repeated(name, edit.change)
                || (!edit.is_replaced_base && ledger.contains(name, edit.id))
        })
    }

    /// Removes all edits, if an operator has dismissed the warning about exactly these. Those that are about to be
    /// written again come first.
    pub(super) fn discard_dismissed(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        dismissed: impl FnOnce() -> BTreeSet<[u8; 16]>,
    ) {
        if self.readmission.wakeup().is_none()
            && self.summary().is_some_and(|summary| dismissed().contains(&summary.id))
        {
            for (name, edits) in std::mem::take(self).authors {
                edits.into_keys().for_each(|change| {
                    step.transaction.remove(Table::Meta, OverdueRecord::key(index, &name, change))
                });
            }
        }
    }

    /// Removes the edits that were saved before their document's erasure.
    pub(super) fn erase(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        erasures: &Erasures,
        released: &BTreeSet<StatementId>,
    ) -> Result<(), StoreError> {
        self.remove_where(step, index, |name, edit| {
            erasures
                .last(name)
                .is_some_and(|erasure| released.contains(&erasure) && edit.erasure != Some(erasure))
        })
    }

    pub(super) fn summary(&self) -> Option<OverdueSummary> {
        let changes = || self.authors.values().flat_map(BTreeMap::keys);
        let hash =
            changes().fold(Signable::new("starling/overdue"), |all, change| all.bytes(&change.0)).hash();
        let id = std::array::from_fn(|at| hash[at]);
        (!self.authors.is_empty()).then(|| OverdueSummary {
            id,
            changes: changes().count() as u64,
            documents: self.authors.len() as u64,
        })
    }

    /// Adds the details that only the holder knows.
    pub(super) fn describe(&self, affected: &mut Affected) {
        affected.first_document = self.authors.keys().next().cloned();
        affected.authors = self.authors.values().flat_map(BTreeMap::values).copied().collect();
    }
}
