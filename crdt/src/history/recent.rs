//! Loads the index of a long history in bounded memory, with only its recent changes.
//!
//! A *summary* is a cache row that stands for the older changes. Loading starts from it if it is usable, and otherwise
//! streams all changes into a new one.

use super::load::{Signatures, load_whole, quarantined, verify_delta, waiting};
use super::{DocumentHistory, Pending, Source, Summary, stored_delta};
use crate::base::id::{Actor, SpaceId};
use crate::history::incarnation::VerifiedIncarnation;
use crate::store::{StoreError, Table, cache};

/// A history and its partly admitted deltas.
pub(crate) type Loaded = (DocumentHistory, Vec<Pending>);

/// Finds the certificate of an actor.
type Incarnations<'a> = &'a dyn Fn(Actor) -> Result<Option<VerifiedIncarnation>, StoreError>;

/// The preferred starting point of a load.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Start {
    Summary,
    /// Ignore the summary, because the cache is damaged.
    Scratch,
    /// Load and verify every change, and keep all of them in memory.
    Whole,
}

impl Source<'_> {
    /// Number of changes that loading the history must read.
    pub(crate) fn unsummarised(self) -> Result<u64, StoreError> {
        let Some(record) = self.record()? else { return Ok(0) };
        if !cache::is_long(&record) || self.has_rows(Table::Forks)? {
            return Ok(record.changes);
        }
        Ok(record.changes.saturating_sub(Summary::of(self)?.map_or(0, |summary| summary.held.changes)))
    }

    /// Like [`load_whole`], but verifies the changes by each actor's hash chain and last signature. Of a long
    /// history without forks, only the changes after its summary are loaded.
    pub(crate) fn load(
        self,
        id: SpaceId,
        start: Start,
        incarnations: Incarnations<'_>,
    ) -> Result<Loaded, StoreError> {
        if let Some(record) = self.record()?.filter(cache::is_long)
            && start != Start::Whole
            && !self.has_rows(Table::Forks)?
        {
            let base = self.outline()?;
            let summary = Summary::of(self)?.filter(|_| start == Start::Summary);
            let saved = summary.map(|summary| DocumentHistory::saved(summary, base.as_ref()));
            // Try the summary, then a start from scratch. The latter makes a new summary, which must not cover a partly
            // admitted delta.
            let from_scratch =
                record.pending.is_none().then(|| (DocumentHistory::starting_from(base.as_ref()), true));
            for (mut history, knows_heads) in saved.into_iter().chain(from_scratch) {
                let Some(pending) = self.resume(id, &mut history, incarnations)? else { continue };
                let quarantined = quarantined(self)?;
                // A summary does not record exclusions, so recompute the view from the newest snapshot's floor.
                if !knows_heads || !quarantined.is_empty() {
                    history.extend_to(self, self.floor(|_| true)?)?;
                    history.exclude_only(quarantined);
                }
                return Ok((history, pending));
            }
        }
        let signatures = if start == Start::Whole { Signatures::All } else { Signatures::Last };
        load_whole(self, id, incarnations, signatures)
    }

    /// Inserts the stored changes that `history` lacks, and returns the partly admitted deltas. `None` if the history
    /// does not lead to the stored frontier, or its cache rows are incomplete.
    fn resume(
        self,
        id: SpaceId,
        history: &mut DocumentHistory,
        incarnations: Incarnations<'_>,
    ) -> Result<Option<Vec<Pending>>, StoreError> {
        let saved = history.tips();
        let tips = self.frontier()?;
        let mut unfinished = Vec::new();
        let has_pending = self.record()?.is_none_or(|record| record.pending.is_some());
        if !history.catch_up(self, &tips, !has_pending)? {
            return Ok(None);
        }
        for (actor, tip) in tips.iter().filter(|(actor, tip)| saved.get(*actor) != Some(*tip)) {
            // The last delta's signature covers the whole chain. To find pending changes, read every new delta.
            let mut next =
                if has_pending { saved.get(actor).map_or(1, |saved| saved.seq + 1) } else { tip.seq };
            while next <= tip.seq
                && let Some((first_seq, stored)) =
                    stored_delta(self.store, self.space, self.name, *actor, next)?
            {
                next = stored.last_admitted(first_seq) + 1;
                verify_delta(
                    id,
                    self.name,
                    (*actor, first_seq),
                    stored,
                    incarnations,
                    &mut |delta, bytes| unfinished.push((delta, bytes)),
                )?;
            }
        }
        let mut pending = Vec::new();
        for (delta, bytes) in unfinished {
            if !history.recall(self, delta.chunks(), &[])? {
                return Ok(None);
            }
            pending.extend(waiting(history, delta, bytes));
        }
        Ok(Some(pending))
    }
}
