//! Compares a document's stored value with its history.

use super::DocumentCheck;
use crate::store::{StoreError, StoreRead, Table, cache};
use crate::view::value_row::ValueRow;

impl DocumentCheck<'_> {
    /// Call it after the other checks. The repair of any damage removes the row, because it cannot be compared then.
    pub(super) fn value_row(&mut self, store: &dyn StoreRead) -> Result<(), StoreError> {
        let key = ValueRow::key(self.space.index, &self.name);
        let Some(row) = store.value(Table::Meta, &key)? else { return Ok(()) };
        let is_wrong = |record| ValueRow::is_wrong(store, self.space.index, &self.name, record);
        if self.result.wrong.findings.is_empty()
            && (!cache::is_intact(&key, &row) || self.result.record.as_ref().is_some_and(is_wrong))
        {
            self.add_finding("cache", "the cached value differs from history; it will be rebuilt");
        }
        if !self.result.wrong.findings.is_empty() {
            self.result.wrong.repair.batch.remove(Table::Meta, key);
        }
        Ok(())
    }
}
