//! Compacts a stored history into a snapshot by replaying it. Memory is proportional to the live size, not to the whole
//! history.
//!
//! Changes stream into a `Compactor` in causal order. Whenever its contents have doubled or approach the size limits,
//! the replay *trims*: it takes a snapshot and continues from that. A later change may turn out to need trimmed data. A
//! replay of the whole history then starts over, and postpones trimming until after that change.
//!
//! Concurrent changes cannot be trimmed, so merging a partition holds every side's changes in memory, except what the
//! longest side wrote beyond the others.
//!
//! Only data within a snapshot's horizon is trimmed.

use std::collections::BTreeSet;

use super::SnapshotOffer;
use crate::base::id::ChangeHash;
use crate::base::limits::{APPLY_OPS_MAX, CHECK_BYTES_MAX};
use crate::document::{Compactor, RejectedChange, RejectionReason, Snapshot, percent_used};
use crate::history::{Frontier, HistoryTotals, Source, Stream};
use crate::store::{StoreError, cache};

/// Above this percentage of the build limits, a replay trims even before its planned trim point.
const FULL_PERCENT: u64 = 90;

pub(crate) struct Replayed {
    pub(crate) snapshot: Snapshot,
    /// The rejected changes and their descendants, which the snapshot leaves out.
    pub(crate) poison: Vec<RejectedChange>,
}

/// The reason a replay did not finish.
pub(super) enum Stop {
    /// The change at this operation counter needs data that was trimmed.
    NeedsTrimmed(u64),
    /// A snapshot could not be made or read back, which is a defect of this program.
    Defect,
    Store(StoreError),
}

impl From<StoreError> for Stop {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

pub(super) struct Replay<'a> {
    pub(super) source: Source<'a>,
    pub(super) until: &'a Frontier,
    /// Collects the snapshots made during the replay.
    pub(super) offer: Option<&'a mut SnapshotOffer>,
    /// The dependencies of changes beyond `until` that must still apply to the result.
    pub(super) later: &'a [Vec<ChangeHash>],
}

/// Number of newest changes that a cached snapshot leaves outside its horizon.
fn recent_changes() -> usize {
    cache::interval() as usize / 16
}

impl Replay<'_> {
    pub(super) fn resume(&mut self, base: &Snapshot) -> Result<Replayed, Stop> {
        self.run(Compactor::resume(base).ok_or(Stop::Defect)?, &base.floor().tips, None, recent_changes())
    }

    /// Replays the whole history, from its base if it is pruned.
    pub(super) fn all(&mut self) -> Result<Replayed, Stop> {
        let base = self.source.base()?.map(|base| base.snapshot);
        let after = base.as_ref().map(|base| base.floor().tips).unwrap_or_default();
        self.on_origin(base.as_ref(), &after, recent_changes())
    }

    /// Replays the changes after `after` on `origin`, which nothing precedes. If a change refers to trimmed data, another
    /// pass validates it. Each pass at least doubles the operation counter at which trimming starts, which bounds the
    /// number of passes.
    fn on_origin(
        &mut self,
        origin: Option<&Snapshot>,
        after: &Frontier,
        recent: usize,
    ) -> Result<Replayed, Stop> {
        let mut trim_from = 0;
        loop {
            let compactor =
                origin.map_or_else(|| Some(Compactor::new()), Compactor::resume).ok_or(Stop::Defect)?;
            match self.run(compactor, after, Some(trim_from), recent) {
                Err(Stop::NeedsTrimmed(counter)) => trim_from = (counter + 1).max(2 * trim_from),
                outcome => return outcome,
            }
        }
    }

    /// Replays the changes after `after`. `trim_from` is set if nothing precedes the compactor's contents: below that
    /// operation counter it trims only when nearly full.
    fn run(
        &mut self,
        mut compactor: Compactor,
        after: &Frontier,
        trim_from: Option<u64>,
        recent: usize,
    ) -> Result<Replayed, Stop> {
        let mut is_untrimmed = trim_from.is_some();
        let trim_from = trim_from.unwrap_or(0);
        let mut stream = Stream::new(self.source, after, self.until)?;
        let later = self.later.iter().map(Vec::as_slice);
        let mut poison = Vec::new();
        let mut refused = BTreeSet::<ChangeHash>::new();
        let mut after_last_trim = *compactor.working();
        while let Some(group) = stream.next_group()? {
            let counter = group.first().map_or(0, |change| change.chunk.start_op);
            for change in group {
                let culprit = change.chunk.dependencies.iter().find(|hash| refused.contains(hash));
                let hash = change.chunk.hash;
                let reason = match culprit.copied() {
                    Some(culprit) => Some(RejectionReason::Dependency(culprit)),
                    None => match compactor.add(change.chunk, change.bytes) {
                        Ok(()) => None,
                        Err(reason) if is_untrimmed || compactor.is_final_rejection(reason) => Some(reason),
                        // This pass postponed trimming for the change but had to trim anyway: the history before it is
                        // too long to hold.
                        Err(_) if counter < trim_from => Some(RejectionReason::NoRoom),
                        Err(_) => return Err(Stop::NeedsTrimmed(counter)),
                    },
                };
                if let Some(reason) = reason {
                    refused.insert(hash);
                    poison.push(RejectedChange { hash, reason });
                }
            }
            let working = compactor.working();
            // Require two points of growth since the last trim, or a nearly full snapshot would be retaken every time.
            let is_full = percent_used(working) >= FULL_PERCENT.max(percent_used(&after_last_trim) + 2);
            if is_full || (counter >= trim_from && has_doubled(&after_last_trim, working)) {
                let snapshot = compactor
                    .snapshot(
                        recent,
                        stream
                            .upcoming()
                            .map(|chunk| chunk.dependencies.as_slice())
                            .chain(later.clone().map(|hashes| hashes as &[_])),
                    )
                    .ok_or(Stop::Defect)?;
                compactor = Compactor::resume(&snapshot).ok_or(Stop::Defect)?;
                after_last_trim = *compactor.working();
                is_untrimmed = false;
                self.offer.iter_mut().for_each(|offer| offer.add(self.source, &snapshot));
            }
        }
        Ok(Replayed { snapshot: compactor.snapshot(recent, later).ok_or(Stop::Defect)?, poison })
    }
}

/// Returns true if enough was added since the last snapshot to justify another.
fn has_doubled(after_last_trim: &HistoryTotals, working: &HistoryTotals) -> bool {
    let added = working.without(after_last_trim);
    (added.changes >= 4 * cache::interval() || added.ops >= APPLY_OPS_MAX || added.bytes >= CHECK_BYTES_MAX)
        && added.bytes >= after_last_trim.bytes
}

impl Source<'_> {
    /// Replays the stored changes between two frontiers on `origin`, and trims the result as far as the `later` changes
    /// allow. `later` holds their dependencies.
    pub(crate) fn replay_on(
        self,
        origin: Option<&Snapshot>,
        [after, until]: [&Frontier; 2],
        later: &[Vec<ChangeHash>],
    ) -> Result<Replayed, StoreError> {
        // With 0 recent changes, none is left outside the horizon merely because it is new.
        (Replay { source: self, until, offer: None, later }).on_origin(origin, after, 0).map_err(|stop| {
            match stop {
                Stop::Store(error) => error,
                _ => StoreError::Corrupt(format!(
                    "document {:?} cannot be replayed; please report this bug",
                    self.name
                )),
            }
        })
    }

    /// The keys of the usable snapshots whose value, conflicts or heads differ from the history's.
    pub(crate) fn wrong_snapshots(self) -> Result<Vec<Vec<u8>>, StoreError> {
        let shown = self.shown_frontier()?;
        let mut wrong = Vec::new();
        let mut last = None::<Snapshot>;
        for stored in self.snapshots_before(u64::MAX).collect::<Result<Vec<_>, _>>()?.into_iter().rev() {
            let Some(snapshot) = stored.open(self, &shown)? else { continue };
            let until = &snapshot.floor().tips;
            let mut replay = Replay { source: self, until, offer: None, later: &[] };
            let resumed = match &last {
                Some(last) if self.starts_with(until, &last.floor().tips)? => replay.resume(last).ok(),
                _ => None,
            };
            last = match resumed.map_or_else(|| replay.all(), Ok) {
                Err(Stop::Store(error)) => return Err(error),
                outcome => outcome.ok().map(|replayed| replayed.snapshot),
            };
            if last.as_ref().and_then(Snapshot::contents) != snapshot.contents() {
                wrong.push(stored.row.0);
            }
        }
        Ok(wrong)
    }
}
