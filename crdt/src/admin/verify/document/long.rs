//! Verifies a long history by streaming it in bounded memory, and checks its cache rows.

use super::{Checked, DocumentCheck, ValidDelta, verify_delta_row};
use crate::history::{Source, Start};
use crate::store::cache::{self, Cache};
use crate::store::tables::{FrontierRecord, MetaRecord, QuarantineRecord, record, walk_prefix};
use crate::store::{StoreError, StoreRead, Table};
use crate::view::Size;

impl DocumentCheck<'_> {
    /// Fast path for a long history: a streaming check. Returns `None` if the history is short, forked or damaged, or
    /// has pending changes. The caller then runs the full check, which holds the whole history in memory.
    pub(super) fn stream(
        mut self,
        store: &dyn StoreRead,
        meta: MetaRecord,
    ) -> Result<Option<Checked>, StoreError> {
        let authors = self.space;
        let name = self.name.clone();
        let source = Source { store, space: authors.index, name: &name };
        if source.record()?.is_none_or(|record| !cache::is_long(&record)) || source.has_rows(Table::Forks)? {
            return Ok(None);
        }
        self.base(store)?;
        let prefix = authors.index.document_rows(&name);
        let mut tips = source.pruned().unwrap_or_default();
        let mut is_valid = true;
        let mut quarantined = 0;
        walk_prefix(store, Table::Deltas, &prefix, |key, value| {
            match verify_delta_row(authors, &name, key, value) {
                Ok(ValidDelta { stored, delta, .. }) => {
                    let last = tips.insert(
                        delta.delta().actor,
                        FrontierRecord { seq: delta.last_seq(), hash: delta.last_hash() },
                    );
                    is_valid &= stored.pending_bytes() == 0
                        && delta.delta().first_seq == last.map_or(1, |last| last.seq + 1);
                    self.result.deltas += 1;
                    self.result.arrival = self.result.arrival.max(stored.arrival);
                }
                Err(_) => is_valid = false,
            }
            Ok(())
        })?;
        walk_prefix(store, Table::Quarantine, &prefix, |_, value| {
            quarantined += 1;
            is_valid &= record::<QuarantineRecord>(value, "quarantine record").is_ok();
            Ok(())
        })?;
        if !is_valid
            || !self.result.wrong.findings.is_empty()
            || self.result.arrival > meta.arrival
            || source.frontier() != Ok(tips)
        {
            return Ok(None);
        }
        let Ok((history, _)) =
            source.load(authors.space, Start::Scratch, &|actor| Ok(authors.incarnation(actor).cloned()))
        else {
            return Ok(None);
        };
        self.result.changes = history.changes();
        self.history = history;
        self.record(store, meta)?;
        if !self.result.wrong.findings.is_empty() || self.history.excluded().len() != quarantined {
            return Ok(None);
        }
        self.caches(store)?;
        self.value_row(store)?;
        Ok(Some(self.result))
    }

    /// Checks the cache rows. A stale row is not damage, because every use checks it against history.
    pub(super) fn caches(&mut self, store: &dyn StoreRead) -> Result<(), StoreError> {
        if !(Size { changes: self.history.changes(), bytes: self.history.change_bytes() }).is_long() {
            return Ok(());
        }
        // Snapshots can only be compared with an undamaged history.
        if self.result.wrong.findings.is_empty() {
            for key in (Source { store, space: self.space.index, name: &self.name }).wrong_snapshots()? {
                self.add_finding("cache", "a cached snapshot differs from history; it will be rebuilt");
                self.result.wrong.repair.batch.remove(Table::Meta, key);
            }
        }
        for kind in Cache::ALL {
            for (key, value) in kind.rows(store, self.space.index, &self.name)? {
                if !cache::is_intact(&key, &value) {
                    self.add_finding(
                        "cache",
                        "a cached snapshot or index is damaged; it will be rebuilt from history",
                    );
                    self.result.wrong.repair.batch.remove(Table::Meta, key);
                }
            }
        }
        Ok(())
    }
}
