//! Lookups in one document's stored rows that do not load its history: its record, its frontier and single changes.

use std::collections::BTreeMap;

use super::{HistoryTotals, frontier, stored_delta};
use crate::base::id::{Actor, ChangeHash, DocumentName};
use crate::history::chunk::ChangeChunk;

use crate::store::tables::{DocumentRecord, FrontierRecord, SpaceIndex, document_record};
use crate::store::{KeyRange, StoreError, StoreRead, Table, after_prefix};

/// Each actor's last change.
pub(crate) type Frontier = BTreeMap<Actor, FrontierRecord>;

/// A prefix of a history that is entirely in the view, described by its tips, heads and totals. Floors come from
/// snapshots. The view's heads and totals can be recomputed from a floor and the later changes alone. The default is
/// the empty prefix.
#[derive(Clone, Debug, Default)]
pub(crate) struct Floor {
    pub(crate) tips: Frontier,
    pub(crate) heads: Vec<ChangeHash>,
    pub(crate) held: HistoryTotals,
}

impl Floor {
    /// Number of the actor's changes in the prefix.
    pub(crate) fn seq(&self, actor: Actor) -> u64 {
        self.tips.get(&actor).map_or(0, |tip| tip.seq)
    }
}

/// A document's rows in a store.
#[derive(Clone, Copy)]
pub(crate) struct Source<'a> {
    pub(crate) store: &'a dyn StoreRead,
    pub(crate) space: SpaceIndex,
    pub(crate) name: &'a DocumentName,
}

impl Source<'_> {
    /// The document's record; `None` if it is missing or damaged.
    pub(crate) fn record(self) -> Result<Option<DocumentRecord>, StoreError> {
        let row = self.store.value(Table::Documents, &self.space.document(self.name.as_str()))?;
        Ok(row.and_then(|row| document_record(self.name, &row).ok()))
    }

    /// Returns true if the store has neither a record, even a damaged one, nor a change of this document.
    pub(crate) fn is_new(self) -> Result<bool, StoreError> {
        let record = self.store.value(Table::Documents, &self.space.document(self.name.as_str()))?;
        Ok(record.is_none() && !self.has_rows(Table::Frontiers)?)
    }

    pub(crate) fn has_rows(self, table: Table) -> Result<bool, StoreError> {
        let start = self.space.document_rows(self.name);
        let end = after_prefix(&start).unwrap_or_default();
        Ok(!self.store.rows(table, KeyRange::between(&start, &end), 1)?.is_empty())
    }

    pub(crate) fn chunk(self, actor: Actor, seq: u64) -> Result<Option<ChangeChunk>, StoreError> {
        let chunk =
            stored_delta(self.store, self.space, self.name, actor, seq)?.and_then(|(first_seq, delta)| {
                ChangeChunk::parse_stored(delta.changes.get(usize::try_from(seq - first_seq).ok()?)?).ok()
            });
        Ok(chunk.filter(|chunk| (chunk.actor, chunk.seq) == (actor, seq)))
    }

    pub(crate) fn frontier(self) -> Result<Frontier, StoreError> {
        frontier(self.store, self.space, self.name)
    }

    /// Each actor's last change that is not quarantined. The actor's later changes are all quarantined.
    pub(crate) fn shown_frontier(self) -> Result<Frontier, StoreError> {
        self.shown(&self.frontier()?)
    }

    /// Like `shown_frontier`, limited to `tips`.
    pub(crate) fn shown(self, tips: &Frontier) -> Result<Frontier, StoreError> {
        let mut shown = self.shown_once(tips.clone())?;
        // The reads of one `shown_once` may span a commit, which could leave a change in the result without its dependency.
        // Repeat until two results agree.
        while shown != *tips
            && let again = self.shown_once(tips.clone())?
            && again != shown
        {
            shown = again;
        }
        Ok(shown)
    }

    fn shown_once(self, tips: Frontier) -> Result<Frontier, StoreError> {
        if !self.has_rows(Table::Quarantine)? {
            return Ok(tips);
        }
        self.shorten(tips, |chunk| self.is_shown(chunk))
    }

    pub(super) fn is_shown(self, chunk: &ChangeChunk) -> Result<bool, StoreError> {
        Ok(self.store.value(Table::Quarantine, &self.space.quarantined(self.name, chunk.hash))?.is_none())
    }

    /// Lowers each tip, by binary search, to the actor's last change that satisfies `is_kept`, and drops actors that have
    /// none. If the predicate holds for a change, it must hold for all of the actor's earlier changes. The base is kept.
    pub(crate) fn shorten(
        self,
        mut tips: Frontier,
        is_kept: impl Fn(&ChangeChunk) -> Result<bool, StoreError>,
    ) -> Result<Frontier, StoreError> {
        let missing = || StoreError::Corrupt(format!("document {:?}: a delta is missing", self.name));
        let pruned = self.pruned()?;
        for (actor, tip) in &mut tips {
            // `tip.seq` is the highest number known to pass; `first_rejected` is the lowest known to fail.
            let mut seq = tip.seq;
            let mut first_rejected = tip.seq + 1;
            *tip = pruned.get(actor).copied().unwrap_or(FrontierRecord { seq: 0, ..*tip });
            while seq > tip.seq {
                let chunk = self.chunk(*actor, seq)?.ok_or_else(missing)?;
                if is_kept(&chunk)? {
                    *tip = FrontierRecord { seq, hash: chunk.hash };
                } else {
                    first_rejected = seq;
                }
                seq = tip.seq.midpoint(first_rejected);
            }
        }
        tips.retain(|_, tip| tip.seq > 0);
        Ok(tips)
    }

    /// Returns true if the stored history up to `until` has the history up to `tips` as a prefix.
    pub(crate) fn starts_with(self, until: &Frontier, tips: &Frontier) -> Result<bool, StoreError> {
        for (actor, tip) in tips {
            let Some(last) = until.get(actor).filter(|last| last.seq >= tip.seq) else { return Ok(false) };
            if last != tip
                && self.chunk(*actor, tip.seq)?.is_none_or(|chunk| chunk.hash != tip.hash)
                && self.pruned()?.get(actor) != Some(tip)
            {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
