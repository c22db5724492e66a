//! Builds a view from a stored snapshot and the changes after it, where that gives the same document.

use std::collections::BTreeMap;

use super::BuiltView;
use crate::document::{Document, Poison};
use crate::history::{frontier, is_disputed};
use crate::id::Actor;
use crate::store::tables::FrontierRecord;
use crate::store::{StoreError, cache};
use crate::view::snapshots::{SnapshotOffer, Source, Stored};

type Frontier = BTreeMap<Actor, FrontierRecord>;

/// When a view next deals with snapshots, in changes of its document.
#[derive(Default)]
pub(super) struct Schedule {
    /// It may only start from a snapshot of fewer changes.
    start_before: Option<u64>,
    trim_at: u64,
    offer_at: u64,
}

impl BuiltView {
    /// Empty, and to be built from a snapshot of fewer than so many changes, or from the whole history.
    pub(crate) fn before(changes: u64) -> Self {
        Self { schedule: Schedule { start_before: Some(changes), ..Schedule::default() }, ..Self::empty() }
    }

    /// Changes in the snapshot that it was built from.
    pub(crate) fn trimmed(&self) -> u64 {
        self.document.age().trimmed()
    }

    /// As [`BuiltView::refresh`], but from the newest snapshot that fits. The own changes of a trimmed view must be stored.
    pub(crate) fn refresh_recent(&mut self, source: Source<'_>) -> Result<Vec<Poison>, StoreError> {
        let Source { store, space, name } = source;
        if self.trimmed() > 0 {
            // A failure may leave refusals behind, which are no verdicts.
            let mut view = std::mem::replace(self, Self::before(self.trimmed()));
            if view.catch_up(source, &frontier(store, space, name)?)? {
                *self = view;
                return Ok(Vec::new());
            }
        }
        let mut before = self.schedule.start_before.unwrap_or(u64::MAX);
        while self.known.is_empty()
            && let Some(stored) = source.snapshot_before(before)?
        {
            if let Some(view) = Self::restore(source, &stored)? {
                *self = view;
                return Ok(Vec::new());
            }
            before = stored.changes;
        }
        self.refresh(store, space, name)
    }

    /// Moves on to a newer snapshot now and then, given how many changes are stored. All own ones must be.
    pub(crate) fn trim(&mut self, source: Source<'_>, changes: u64) -> Result<(), StoreError> {
        let is_due = changes >= self.schedule.trim_at.max(self.trimmed() + cache::interval());
        if !is_due || self.known.is_empty() {
            return Ok(());
        }
        self.schedule.trim_at = changes + (cache::interval() / 2).max((changes - self.trimmed()) / 64);
        // A change that is concurrent with a very new snapshot may still be on its way.
        let settled = source.snapshot_before(changes - cache::interval() / 8)?;
        if let Some(stored) = settled.filter(|stored| stored.changes > self.trimmed())
            && let Some(view) = Self::restore(source, &stored)?
        {
            *self = view;
        }
        Ok(())
    }

    /// A snapshot to store, if one is due.
    pub(crate) fn offer(&mut self, source: Source<'_>) -> Result<Option<SnapshotOffer>, StoreError> {
        let age = self.document.age();
        if age.changes() < self.schedule.offer_at.max(age.trimmed() + cache::interval())
            || !self.quarantined.is_empty()
        {
            return Ok(None);
        }
        let offer;
        (offer, self.schedule.offer_at) = source.offer(age, || self.document.snapshot())?;
        Ok(offer)
    }

    fn restore(source: Source<'_>, stored: &Stored) -> Result<Option<Self>, StoreError> {
        let Some(snapshot) = stored.open() else { return Ok(None) };
        let Some(document) = Document::restore(&snapshot) else { return Ok(None) };
        let known = snapshot.changes().map(|(actor, seq, _)| (actor, seq)).collect();
        let mut view = Self { document, known, ..Self::empty() };
        let fits = view.catch_up(source, &frontier(source.store, source.space, source.name)?)?;
        view.schedule.trim_at = view.document.age().changes() + cache::interval() / 2;
        Ok(fits.then_some(view))
    }

    /// Brings a trimmed view up to a frontier. Returns whether it now holds exactly the stored history, all of it valid.
    fn catch_up(
        &mut self,
        Source { store, space, name }: Source<'_>,
        frontier: &Frontier,
    ) -> Result<bool, StoreError> {
        if is_disputed(store, space, name)? {
            return Ok(false);
        }
        for tips in self.parts(store, space, name, frontier.clone(), super::BUILD_BYTES_MAX)? {
            if !self.take_in(store, space, name, &tips)?.is_empty() {
                return Ok(false);
            }
        }
        let is_held = |(actor, tip): (&Actor, &FrontierRecord)| {
            self.known.get(actor) == Some(&tip.seq) && self.document.contains(&tip.hash)
        };
        Ok(self.known.len() == frontier.len()
            && frontier.iter().all(is_held)
            && !self.document.needs_history())
    }
}
