//! Builds documents for readers: from a snapshot for the present, and from further back for the past.
//!
//! Only a long history has cached snapshots. Readers cannot write, so they queue new snapshots for the replica to store.

use std::sync::Mutex;

use super::{ReadFault, Reader, Shared};
use crate::base::id::{DocumentName, SpaceId};
use crate::base::limits::DOCUMENT_OBJECTS_ADVISED;
use crate::base::locks::lock;
use crate::document::RejectedChange;
use crate::history::Source;
use crate::store::StoreError;
use crate::store::Table;
use crate::store::retention::Kind;
use crate::store::tables::DocumentRecord;
use crate::view::{BuiltView, Effort, Refreshed, Size, SnapshotOffer, ViewCache};

/// Most refreshes of a view for one read while the replica keeps adding changes. After that the view may be slightly
/// ahead of or behind its record.
const VIEW_PASSES_MAX: usize = 4;
/// Most snapshots queued for the replica. Further ones are dropped.
const OFFERS_MAX: usize = 16;

/// The extent of history that a view must cover.
#[derive(Clone, Copy, PartialEq)]
enum Reach {
    Present,
    /// Start from a snapshot of fewer than this many changes. 0 asks for the whole history.
    Before(u64),
}

impl Reader {
    /// Builds or updates the document with its whole history, and calls `look` on it. Also returns the changes that
    /// could not be applied, which the caller reports to the replica. A history beyond
    /// [`crate::base::limits::DOCUMENT_OPS_MAX`] starts from a snapshot.
    ///
    /// # Errors
    /// [`ReadFault`].
    pub fn view<T>(
        &self,
        space: SpaceId,
        name: &DocumentName,
        look: impl FnOnce(&BuiltView, &DocumentRecord) -> T,
    ) -> Result<(T, Vec<RejectedChange>), ReadFault> {
        self.look(space, name, Reach::Before(0), look)
    }

    /// Like [`Reader::view`], but a long history starts from its newest snapshot (see
    /// [`crate::document::Document::trimmed_until`]). Retries with older snapshots until `suffices` accepts the result.
    /// A version from inside a long partition therefore loads every change since the partition began.
    ///
    /// # Errors
    /// [`ReadFault`].
    pub fn recent<T>(
        &self,
        space: SpaceId,
        name: &DocumentName,
        mut look: impl FnMut(&BuiltView, &DocumentRecord) -> T,
        suffices: impl Fn(&T) -> bool,
    ) -> Result<(T, Vec<RejectedChange>), ReadFault> {
        let mut reach = Reach::Present;
        loop {
            let ((output, trimmed), poison) = self.look(space, name, reach, |view, known| {
                (look(view, known), if view.is_complete() { 0 } else { view.trimmed() })
            })?;
            // Stop at the whole history, or if the limits prevented a build from an older snapshot.
            let is_furthest = trimmed == 0 || matches!(reach, Reach::Before(changes) if trimmed >= changes);
            if is_furthest || suffices(&output) {
                return Ok((output, poison));
            }
            reach = Reach::Before(trimmed);
        }
    }

    /// The snapshots that reads have taken since the last call, for [`crate::replica::Input::Snapshot`].
    pub fn take_snapshots(&self) -> Vec<SnapshotOffer> {
        std::mem::take(&mut lock(&self.offers))
    }

    fn look<T>(
        &self,
        space: SpaceId,
        name: &DocumentName,
        reach: Reach,
        look: impl FnOnce(&BuiltView, &DocumentRecord) -> T,
    ) -> Result<(T, Vec<RejectedChange>), ReadFault> {
        let source = Source { store: self.store(), space: self.space(space)?.index, name };
        let key = (source.space, name.clone());
        let mut record = self.document(space, name)?;
        let is_long = Size { changes: record.changes, bytes: record.bytes.unwrap_or(0) }.is_long();
        let views = if reach != Reach::Present && is_long { &self.past } else { &self.views };
        let shared = shared(&mut lock(views), &key);
        let mut view = lock(&shared);
        // Start over if the cached view begins too late, or is a new entry that has no reach yet.
        if let Reach::Before(changes) = reach
            && is_long
            && ((view.trimmed() >= changes && !view.is_complete()) || view.reach().is_none())
        {
            *view = BuiltView::before(changes);
        }
        // Pruning keeps the heads.
        if view.document().changes() > 0 && view.predates_prune(source)? {
            view.clear();
        }
        let mut poison = Vec::new();
        for _ in 0..VIEW_PASSES_MAX {
            if view.document().heads() == record.heads || !poison.is_empty() {
                break;
            }
            let was_built = view.document().changes() > 0;
            let commit = record.commit;
            let offer;
            Refreshed { poison, offer } = refresh(&mut view, source, is_long)?;
            if let Some(offer) = offer {
                let mut offers = lock(&self.offers);
                offers.push(offer);
                offers.truncate(OFFERS_MAX);
            }
            record = self.document(space, name)?;
            let is_stuck =
                view.document().heads() != record.heads && (record.commit == commit || !poison.is_empty());
            if !is_long && was_built && is_stuck && source.has_rows(Table::Forks)? {
                // The refresh failed to reach the record's heads, and a newer commit does not explain that. The view
                // may hold a fork's branch that has since been replaced, so start over.
                *view = BuiltView::empty();
                poison = Vec::new();
            }
        }
        let output = look(&view, &record);
        let bytes = view.approximate_bytes();
        if view.document().objects() > DOCUMENT_OBJECTS_ADVISED {
            lock(&self.large).note(&key, view.document().objects());
        }
        drop(view);
        let mut views = lock(views);
        // Other readers may have evicted it during the build.
        views.insert(key, shared, bytes);
        views.trim();
        Ok((output, poison))
    }
}

/// Brings a view up to date. A prune can commit between two reads, so any fault is confirmed on a snapshot of the store.
fn refresh(view: &mut BuiltView, source: Source<'_>, is_long: bool) -> Result<Refreshed, StoreError> {
    let attempt = |view: &mut BuiltView, source: Source<'_>| match is_long {
        true => view.refresh_recent(source, Effort::Full).map(Option::unwrap_or_default),
        false => {
            Ok(Refreshed { poison: view.refresh(source.store, source.space, source.name)?, offer: None })
        }
    };
    let first = attempt(view, source);
    // Every space that uses pruning or erasure has a `Kind::State` row. In any other, the first result is final.
    if first.as_ref().is_ok_and(|refreshed| refreshed.poison.is_empty())
        || !matches!(source.store.value(Table::Meta, &Kind::State.key(source.space, &[])), Ok(Some(_)))
    {
        return first;
    }
    view.clear();
    attempt(view, Source { store: &*source.store.snapshot()?, ..source })
}

fn shared(views: &mut ViewCache<Shared>, key: &crate::view::DocumentKey) -> Shared {
    if let Some(shared) = views.touch(key) {
        return shared.clone();
    }
    let shared = Shared::new(Mutex::new(BuiltView::empty()));
    views.insert(key.clone(), shared.clone(), 0);
    shared
}
