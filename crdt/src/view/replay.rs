//! Replays a stored history into a snapshot, in memory proportional to the live size.
//!
//! Changes stream into a `Compactor` in causal order. Whenever its contents have doubled or approach the size limits,
//! the replay *trims*: it takes a snapshot and continues from that. A later change may turn out to need trimmed data. A
//! replay of the whole history then starts over, and postpones trimming until after that change.

use std::collections::BTreeSet;

use super::SnapshotOffer;
use crate::document::{Compactor, Document, Poison, PoisonReason, Snapshot, percent_used};
use crate::history::{Frontier, HistoryTotals, Source, Stream};
use crate::id::ChangeHash;
use crate::limits::{APPLY_OPS_MAX, CHECK_BYTES_MAX};
use crate::store::{StoreError, cache};

/// Above this percentage of the build limits, a replay trims even before its planned trim point.
const FULL_PERCENT: u64 = 90;

pub(super) struct Replayed {
    pub(super) snapshot: Snapshot,
    pub(super) poison: Vec<Poison>,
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
    pub(super) offer: &'a mut SnapshotOffer,
}

impl Replay<'_> {
    pub(super) fn resume(&mut self, base: &Snapshot) -> Result<Replayed, Stop> {
        self.run(Compactor::resume(base).ok_or(Stop::Defect)?, &base.floor().tips, 0)
    }

    /// Replays the whole history. If a change refers to trimmed data, another pass validates it. Each pass at least
    /// doubles the operation counter at which trimming starts, which bounds the number of passes.
    pub(super) fn all(&mut self) -> Result<Replayed, Stop> {
        let mut trim_from = 0;
        loop {
            match self.run(Compactor::new(), &Frontier::new(), trim_from) {
                Err(Stop::NeedsTrimmed(counter)) => trim_from = (counter + 1).max(2 * trim_from),
                outcome => return outcome,
            }
        }
    }

    /// Replays the changes after `after`. Below the operation counter `trim_from` it trims only when nearly full.
    fn run(&mut self, mut compactor: Compactor, after: &Frontier, trim_from: u64) -> Result<Replayed, Stop> {
        let (mut stream, recent) =
            (Stream::new(self.source, after, self.until)?, cache::interval() as usize / 16);
        let (mut poison, mut refused, mut after_last_trim) =
            (Vec::new(), BTreeSet::<ChangeHash>::new(), *compactor.working());
        while let Some(group) = stream.next_group()? {
            let counter = group.first().map_or(0, |change| change.chunk.start_op);
            for change in group {
                let (hash, culprit) =
                    (change.chunk.hash, change.chunk.dependencies.iter().find(|hash| refused.contains(hash)));
                let reason = match culprit.copied() {
                    Some(culprit) => Some(PoisonReason::Dependency(culprit)),
                    None => match compactor.add(change.chunk, change.bytes) {
                        Ok(()) => None,
                        Err(reason) if compactor.is_final_rejection(reason) => Some(reason),
                        // This pass postponed trimming for the change but had to trim anyway: the history before it is
                        // too long to hold.
                        Err(_) if counter < trim_from => Some(PoisonReason::NoRoom),
                        Err(_) => return Err(Stop::NeedsTrimmed(counter)),
                    },
                };
                if let Some(reason) = reason {
                    refused.insert(hash);
                    poison.push(Poison { hash, reason });
                }
            }
            let working = compactor.working();
            // Require two points of growth since the last trim, or a nearly full snapshot would be retaken every time.
            let is_full = percent_used(working) >= FULL_PERCENT.max(percent_used(&after_last_trim) + 2);
            if is_full || (counter >= trim_from && has_doubled(&after_last_trim, working)) {
                let snapshot = compactor
                    .snapshot(recent, stream.upcoming().map(|chunk| chunk.dependencies.as_slice()))
                    .ok_or(Stop::Defect)?;
                compactor = Compactor::resume(&snapshot).ok_or(Stop::Defect)?;
                after_last_trim = *compactor.working();
                self.offer.add(self.source, &snapshot);
            }
        }
        Ok(Replayed { snapshot: compactor.snapshot(recent, std::iter::empty()).ok_or(Stop::Defect)?, poison })
    }
}

/// Returns true if enough was added since the last snapshot to justify another.
fn has_doubled(after_last_trim: &HistoryTotals, working: &HistoryTotals) -> bool {
    let added = working.without(after_last_trim);
    (added.changes >= 4 * cache::interval() || added.ops >= APPLY_OPS_MAX || added.bytes >= CHECK_BYTES_MAX)
        && added.bytes >= after_last_trim.bytes
}

impl Source<'_> {
    /// The keys of the usable snapshots whose value, conflicts or heads differ from the history's.
    pub(crate) fn wrong_snapshots(self) -> Result<Vec<Vec<u8>>, StoreError> {
        let contents_of = |snapshot: &Snapshot| {
            Document::restore(snapshot)
                .map(|document| (document.read(None, None), document.conflicts(), document.heads()))
        };
        let (shown, mut wrong, mut last) = (self.shown_frontier()?, Vec::new(), None::<Snapshot>);
        for stored in self.snapshots_before(u64::MAX).collect::<Result<Vec<_>, _>>()?.into_iter().rev() {
            let Some(snapshot) = stored.open(self, &shown)? else { continue };
            let until = &snapshot.floor().tips;
            let mut replay = Replay { source: self, until, offer: &mut SnapshotOffer::new(self.space) };
            let resumed = match &last {
                Some(last) if self.starts_with(until, &last.floor().tips)? => replay.resume(last).ok(),
                _ => None,
            };
            last = match resumed.map_or_else(|| replay.all(), Ok) {
                Err(Stop::Store(error)) => return Err(error),
                outcome => outcome.ok().map(|replayed| replayed.snapshot),
            };
            if last.as_ref().and_then(contents_of) != contents_of(&snapshot) {
                wrong.push(stored.row.0);
            }
        }
        Ok(wrong)
    }
}
