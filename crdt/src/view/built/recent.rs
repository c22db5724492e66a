//! Builds a document with a long history from a snapshot and the changes after it, to avoid applying them all.
//!
//! A refresh first tries to apply the new changes to the document in memory (`catch_up`). It rejects a change that
//! needs data which the snapshot dropped, so on any rejection the view is rebuilt: from the newest snapshot, then from
//! each older one, and finally from the whole history (`rebuild`). Queries about the past need more history than the
//! newest snapshot keeps, and use `reach_back` instead.

use super::BuiltView;
use crate::base::limits::{BUILD_BYTES_MAX, CHECK_BYTES_MAX};
use crate::document::{Document, Extent, RejectedChange, RejectionReason, Snapshot, fits};
use crate::history::{Frontier, HistoryTotals, Source};
use crate::store::retention::BlobId;
use crate::store::{StoreError, cache};
use crate::view::SnapshotOffer;
use crate::view::replay::{Replay, Replayed, Stop};

/// A history with this many bytes, in at least `LONG_CHANGES_MIN` changes, also gets snapshots.
const LONG_BYTES: u64 = 512 * 1024;
const LONG_CHANGES_MIN: u64 = 8;
/// Largest snapshot that is restored with [`Effort::Brief`].
const BRIEF_SNAPSHOT_BYTES: usize = 256 * 1024;

/// The time budget of a refresh.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Effort {
    /// Only add changes to the document already built.
    CatchUp,
    /// Tens of milliseconds: on the replica's thread.
    Brief,
    Full,
}

/// The size of a history, or of a part of one.
#[derive(Clone, Copy)]
pub(crate) struct Size {
    pub(crate) changes: u64,
    pub(crate) bytes: u64,
}

impl Size {
    /// Returns true if a history of this size uses snapshots.
    pub(crate) fn is_long(self) -> bool {
        self.changes >= cache::interval() || (self.changes >= LONG_CHANGES_MIN && self.bytes >= LONG_BYTES)
    }

    /// Returns true if reading this much takes too long for the replica's thread.
    pub(crate) fn is_slow(self) -> bool {
        self.changes > 8 * cache::interval() || self.bytes > CHECK_BYTES_MAX
    }

    /// Returns true if a history of this size needs a newer snapshot than the one with this `extent`. The later changes
    /// must be a long history themselves, and at least as large as the data that the snapshot keeps. So a large
    /// snapshot is renewed less often, which bounds the work per change.
    pub(crate) fn outgrows(self, extent: Extent) -> bool {
        let tail = self.after(extent);
        tail.is_long() && tail.bytes >= extent.kept_bytes
    }

    fn after(self, extent: Extent) -> Self {
        Self {
            changes: self.changes.saturating_sub(extent.changes),
            bytes: self.bytes.saturating_sub(extent.bytes),
        }
    }
}

/// The by-products of a refresh.
#[derive(Default)]
pub(crate) struct Refreshed {
    /// The changes that could not be applied, which must be quarantined.
    pub(crate) poison: Vec<RejectedChange>,
    /// New snapshots for the replica to store, and obsolete ones for it to remove.
    pub(crate) offer: Option<SnapshotOffer>,
}

/// The target history of a refresh.
struct Goal<'a> {
    source: Source<'a>,
    frontier: Frontier,
    size: Size,
    effort: Effort,
    /// The blobs of the base, if the history is pruned.
    base: Vec<BlobId>,
}

impl<'a> Goal<'a> {
    fn new(source: Source<'a>, frontier: Frontier, effort: Effort) -> Result<Self, StoreError> {
        let outline = source.outline()?;
        let sum = |tips: &Frontier| tips.values().map(|tip| tip.seq).sum::<u64>();
        // Sequence numbers include pruned changes. The base, which the outline describes, counts as one in their place.
        let changes = sum(&frontier).saturating_sub(outline.as_ref().map_or(0, |base| sum(&base.tips()) - 1));
        let base = outline.map(|outline| outline.parts).unwrap_or_default();
        // Estimate the bytes pro rata, because the record includes quarantined changes and lacks those of the current
        // step.
        let bytes = source.record()?.map_or(0, |record| {
            (u128::from(record.bytes.unwrap_or(0)) * u128::from(changes) / u128::from(record.changes.max(1)))
                as u64
        });
        Ok(Self { source, frontier, size: Size { changes, bytes }, effort, base })
    }

    fn exceeds_effort(&self, from: Extent) -> bool {
        self.effort != Effort::Full && self.size.after(from).is_slow()
    }
}

impl BuiltView {
    /// An empty view for queries about the past. It will build from a snapshot of fewer than `changes` changes, if that
    /// fits the node's limits. With 0 it builds the whole history.
    pub(crate) fn before(changes: u64) -> Self {
        Self { before: Some(changes), ..Self::empty() }
    }

    /// Empties the view, keeping its reach.
    pub(crate) fn clear(&mut self) {
        *self = Self { before: self.before, ..Self::empty() };
    }

    /// The argument of [`BuiltView::before`]; `None` for a view that starts from the newest snapshot.
    pub(crate) fn reach(&self) -> Option<u64> {
        self.before
    }

    /// Number of changes covered by the snapshot that the view was built from; 0 if it has the whole history.
    pub(crate) fn trimmed(&self) -> u64 {
        self.document.extent().changes
    }

    /// Like [`BuiltView::refresh`], but uses snapshots. All local changes must be stored. `None` if `effort` is not
    /// enough.
    pub(crate) fn refresh_recent(
        &mut self,
        source: Source<'_>,
        effort: Effort,
    ) -> Result<Option<Refreshed>, StoreError> {
        let goal = Goal::new(source, source.shown_frontier()?, effort)?;
        let before = self.before;
        // Take the view out, because a failed catch-up leaves rejections in it that are not final.
        let mut view = std::mem::replace(self, Self { before, ..Self::empty() });
        // Rebuild when a new snapshot is due, unless this is a view of the past or only a catch-up is allowed.
        let may_catch_up =
            before.is_some() || effort == Effort::CatchUp || !goal.size.outgrows(view.document.extent());
        if may_catch_up && !view.known.is_empty() && view.base == goal.base && view.catch_up(&goal)? {
            *self = view;
            return Ok(Some(Refreshed::default()));
        }
        drop(view);
        if effort == Effort::CatchUp {
            return Ok(None);
        }
        let built = match before {
            Some(changes) => Self::reach_back(&goal, changes)?,
            None => Self::rebuild(&goal)?,
        };
        Ok(built.map(|(view, refreshed)| {
            *self = Self { before, base: goal.base, ..view };
            refreshed
        }))
    }

    /// The document at a frontier. None if the history has a change that cannot be applied.
    pub(crate) fn version(source: Source<'_>, frontier: Frontier) -> Result<Option<Document>, StoreError> {
        Ok(Self::valid_part(source, frontier.clone())?.filter(|document| document.tips() == frontier))
    }

    /// The document at a frontier, without the changes that cannot be applied.
    pub(crate) fn valid_part(source: Source<'_>, frontier: Frontier) -> Result<Option<Document>, StoreError> {
        Ok(Self::rebuild(&Goal::new(source, frontier, Effort::Full)?)?.map(|(view, _)| view.document))
    }

    /// Replays from the newest snapshot to which all later changes can be applied.
    fn rebuild(goal: &Goal<'_>) -> Result<Option<(Self, Refreshed)>, StoreError> {
        let source = goal.source;
        let mut offer = SnapshotOffer::new(goal.source, goal.base.clone());
        let mut candidates = source.snapshots_before(u64::MAX);
        loop {
            let stored = candidates.next().transpose()?;
            // A row is a key and a value, here the encoded snapshot.
            if goal.effort == Effort::Brief
                && stored.as_ref().is_some_and(|stored| stored.row.1.len() > BRIEF_SNAPSHOT_BYTES)
            {
                return Ok(None);
            }
            let base = stored.as_ref().map(|stored| stored.open(source, &goal.frontier)).transpose()?;
            let extent = base.iter().flatten().next().map(Snapshot::extent).unwrap_or_default();
            let mut replay = Replay { source, until: &goal.frontier, offer: Some(&mut offer), later: &[] };
            // `base` is `Some(None)` for an unusable snapshot, and `None` when no snapshot is left to try.
            let outcome = match base {
                Some(None) => Err(Stop::Defect),
                _ if goal.exceeds_effort(extent) => return Ok(None),
                Some(Some(snapshot)) if extent.changes == goal.size.changes => {
                    Ok(Replayed { snapshot, poison: Vec::new() })
                }
                Some(Some(base)) => replay.resume(&base),
                None => replay.all(),
            };
            if let Err(Stop::Store(error)) = outcome {
                return Err(error);
            }
            if let Ok(Replayed { snapshot, poison }) = outcome
                && let Some(view) = Self::restore(&snapshot)
            {
                if (Size { changes: snapshot.held.changes, bytes: snapshot.held.bytes }).outgrows(extent) {
                    offer.add(source, &snapshot);
                }
                return Ok(Some((view, Refreshed { poison, offer: offer.finish(source)? })));
            }
            match stored {
                Some(stored) => offer.discard(stored),
                // Only a build of the whole history identifies a change on which Automerge fails.
                None => {
                    let failed = || {
                        StoreError::Corrupt(format!(
                            "document {:?} cannot be built; please report this bug",
                            source.name
                        ))
                    };
                    return Self::whole(source)?.ok_or_else(failed).map(Some);
                }
            }
        }
    }

    /// Restores the newest usable snapshot of fewer than `changes` changes, and applies all later changes without
    /// trimming. Without such a snapshot it builds the whole history, or, if that exceeds the limits, falls back to
    /// `rebuild`.
    fn reach_back(goal: &Goal<'_>, changes: u64) -> Result<Option<(Self, Refreshed)>, StoreError> {
        let source = goal.source;
        let newest = source.snapshot(|_| true)?.map(|snapshot| snapshot.held).unwrap_or_default();
        for stored in source.snapshots_before(changes) {
            let Some(snapshot) = stored?.open(source, &goal.frontier)? else { continue };
            if goal.exceeds_effort(snapshot.extent()) {
                return Ok(None);
            }
            // Estimate the size in memory: the changes from here to the newest snapshot, plus this one's kept actors.
            let added = newest.without(&snapshot.held);
            if fits(&HistoryTotals { actors: added.actors + snapshot.working().actors, ..added })
                && let Some(mut view) = Self::restore(&snapshot)
                && view.catch_up(goal)?
            {
                return Ok(Some((view, Refreshed::default())));
            }
        }
        if goal.exceeds_effort(Extent::default()) {
            return Ok(None);
        }
        let whole = if fits(&newest) { Self::whole(source)? } else { None };
        whole.map_or_else(|| Self::rebuild(goal), |whole| Ok(Some(whole)))
    }

    /// Builds the whole history; `None` if it exceeds the limits. That quarantines nothing, because the live size may
    /// still fit.
    fn whole(source: Source<'_>) -> Result<Option<(Self, Refreshed)>, StoreError> {
        let mut view = Self::empty();
        let poison = view.refresh(source.store, source.space, source.name)?;
        let fits = poison.iter().all(|poison| poison.reason != RejectionReason::NoRoom);
        Ok(fits.then_some((view, Refreshed { poison, offer: None })))
    }

    fn restore(snapshot: &Snapshot) -> Option<Self> {
        let known = snapshot.floor().tips.into_iter().map(|(actor, tip)| (actor, tip.seq)).collect();
        Some(Self { document: Document::restore(snapshot)?, known, ..Self::empty() })
    }

    /// Applies new changes. Returns true if the view then holds exactly the visible history, all of it valid.
    fn catch_up(&mut self, goal: &Goal<'_>) -> Result<bool, StoreError> {
        let Source { store, space, name } = goal.source;
        let held = self.document.held();
        let reached = Extent { changes: held.changes, bytes: held.bytes, kept_bytes: 0 };
        if goal.exceeds_effort(reached) {
            return Ok(false);
        }
        let bytes_max = if goal.size.after(reached).is_slow() { BUILD_BYTES_MAX } else { u64::MAX };
        for tips in self.parts(store, space, name, goal.frontier.clone(), bytes_max)? {
            if !self.apply_up_to(store, space, name, &tips)?.is_empty() {
                return Ok(false);
            }
        }
        Ok(self.document.held().changes == goal.size.changes
            && goal.frontier.values().all(|tip| self.document.can_follow(&tip.hash))
            && !self.document.is_damaged())
    }
}
