//! Validates a history change by change and makes snapshots of it, without the cost of an automerge document.
//!
//! It chooses each snapshot's horizon.

use super::prune::prune;
use super::{Aliases, KeptAction, Snapshot, extract};
use crate::base::id::ChangeHash;
use crate::document::capacity::Capacity;
use crate::document::index::{ChangeRef, Clock, Index, Kind, OpRef};
use crate::document::{RejectionReason, validate};
use crate::history::HistoryTotals;
use crate::history::chunk::{Action, ChangeChunk, Scalar};

/// Maximum bytes and operations in the recent changes that stay outside the horizon.
const RECENT_BYTES_MAX: usize = 64 * 1024;
const RECENT_OPS_MAX: u64 = 2_048;
/// An actor has a long branch if its changes outside the horizon exceed the number of recent changes by this factor.
/// Tests use a smaller factor because their histories are short.
const BRANCH_FACTOR: usize = if cfg!(test) { 2 } else { 16 };

/// A base snapshot, if any, and the validated changes added since.
pub(crate) struct Compactor {
    index: Index,
    /// Sorted (operation, predecessor) pairs.
    predecessor_pairs: Vec<(OpRef, OpRef)>,
    /// The action of each operation in the base snapshot.
    actions: Vec<KeptAction>,
    /// The changes after the snapshot.
    added: Vec<(ChangeChunk, Vec<u8>)>,
    /// True if any added change was concurrent with another change.
    has_concurrency: bool,
}

impl Compactor {
    pub(crate) fn new() -> Self {
        Self {
            index: Index::new(),
            predecessor_pairs: Vec::new(),
            actions: Vec::new(),
            added: Vec::new(),
            has_concurrency: false,
        }
    }

    /// Continues from a snapshot. Returns `None` if the snapshot is inconsistent.
    pub(crate) fn resume(snapshot: &Snapshot) -> Option<Self> {
        let index = std::panic::catch_unwind(|| Index::restore(snapshot, Aliases::default())).ok()??;
        let predecessor_pairs = (0..)
            .zip(snapshot.ops())
            .flat_map(|(op, kept)| kept.predecessors.iter().map(move |value| (op, *value)));
        let actions = snapshot.ops().map(|op| op.action.clone()).collect();
        Some(Self {
            index,
            predecessor_pairs: predecessor_pairs.collect(),
            actions,
            added: Vec::new(),
            has_concurrency: false,
        })
    }

    /// Totals of the part of the history that is in memory.
    pub(crate) fn working(&self) -> &HistoryTotals {
        self.index.working()
    }

    /// Returns true if a rejection is final, meaning that the whole history would give it too.
    pub(crate) fn is_final_rejection(&self, reason: RejectionReason) -> bool {
        // These four reasons can also mean that the change refers to something that the snapshot dropped.
        use RejectionReason::{Dependency, Predecessor, UnknownElement, UnknownObject};
        self.index.base().is_none()
            || !matches!(reason, Dependency(_) | Predecessor | UnknownElement | UnknownObject)
    }

    /// Validates a change and adds it to the history.
    pub(crate) fn add(&mut self, chunk: ChangeChunk, bytes: Vec<u8>) -> Result<(), RejectionReason> {
        if !Capacity::new().accepts(self.index.working(), &chunk) {
            return Err(RejectionReason::NoRoom);
        }
        validate::admit(&mut self.index, &chunk, &bytes)?;
        self.predecessor_pairs.extend(self.index.last_predecessors().iter().map(|(value, op)| (*op, *value)));
        self.has_concurrency |= self.index.heads_count() > 1;
        self.added.push((chunk, bytes));
        Ok(())
    }

    /// Takes a snapshot. The horizon is the common causal past of the `recent` newest changes and of the upcoming
    /// changes, whose dependencies are in `upcoming`. With concurrent writers more changes count as recent, because the
    /// next change may lag behind.
    pub(crate) fn snapshot<'a>(
        &self,
        recent: usize,
        upcoming: impl Iterator<Item = &'a [ChangeHash]>,
    ) -> Option<Snapshot> {
        let index = &self.index;
        let mut ops = 0;
        let mut bytes = 0;
        let branch = BRANCH_FACTOR * (recent + 1);
        let mut has_branches = false;
        let recent = if self.has_concurrency { recent * BRANCH_FACTOR / 2 } else { recent };
        // Count fewer changes as recent if they are large. If all added changes fit, the rest come from the base
        // snapshot.
        let within_limits = self.added.iter().rev().take(recent).take_while(|(chunk, change)| {
            ops += chunk.ops;
            bytes += change.len();
            ops <= RECENT_OPS_MAX && bytes <= RECENT_BYTES_MAX
        });
        let within_limits = within_limits.count();
        let recent = if within_limits == self.added.len() { recent } else { within_limits };
        let mut upcoming = upcoming.peekable();
        let is_end_of_history = upcoming.peek().is_none();
        let newest = (0..index.changes() as ChangeRef).rev().take(recent + 1).map(|change| vec![change]);
        let mut horizon = self.common_past(newest, upcoming);
        // At the end of the history, move the horizon into any long branch left by a partition. Replaying the branch
        // again later costs less than loading all of it into automerge.
        for changes in index.changes_by_actor().filter(|_| is_end_of_history) {
            if changes.iter().rev().nth(branch).is_some_and(|change| !index.covers(&horizon, *change)) {
                has_branches = true;
                horizon.merge(&index.clock([changes[changes.len() - 1 - recent]]));
            }
        }
        Some(Snapshot { has_branches, ..self.extract(horizon)? })
    }

    /// Takes a snapshot whose horizon is everything that the upcoming changes have seen, on every branch.
    pub(super) fn snapshot_of_all<'a>(
        &self,
        upcoming: impl Iterator<Item = &'a [ChangeHash]>,
    ) -> Option<Snapshot> {
        self.extract(self.common_past([self.index.head_changes().collect()].into_iter(), upcoming))
    }

    fn common_past<'a>(
        &self,
        versions: impl Iterator<Item = Vec<ChangeRef>>,
        upcoming: impl Iterator<Item = &'a [ChangeHash]>,
    ) -> Clock {
        let index = &self.index;
        // Skip an upcoming change with an unknown dependency: it follows another upcoming change, which is counted.
        // A dependency on a retired actor is within the horizon and is ignored.
        let next = upcoming.filter_map(|hashes| {
            hashes
                .iter()
                .filter(|hash| index.retired(hash).is_none())
                .map(|hash| index.node_of(hash))
                .collect()
        });
        versions.chain(next).map(|changes| index.clock(changes)).reduce(Clock::meet).unwrap_or_default()
    }

    fn extract(&self, mut horizon: Clock) -> Option<Snapshot> {
        let index = &self.index;
        if let Some(base) = index.base() {
            horizon.merge(&base.horizon);
        }
        let pruned = prune(index, &horizon, &self.predecessor_pairs);
        extract::snapshot(index, &horizon, &pruned, |change| self.actions(change))
    }

    /// The action of each operation of an indexed change.
    fn actions(&self, change: ChangeRef) -> Option<Vec<KeptAction>> {
        let Some(added) = (change as usize + self.added.len()).checked_sub(self.index.changes()) else {
            return Some(self.index.ops_of(change).map(|op| self.actions[op as usize].clone()).collect());
        };
        let (chunk, bytes) = &self.added[added];
        let mut operations = chunk.operations(bytes).ok()?;
        let mut actions = Vec::new();
        while let Some(op) = operations.next().ok()? {
            actions.push(match op.action {
                Action::MakeMap => KeptAction::Make(Kind::Map),
                Action::MakeList => KeptAction::Make(Kind::List),
                Action::MakeText => KeptAction::Make(Kind::Text),
                Action::Delete => KeptAction::Delete,
                Action::Increment(_) => KeptAction::Increment,
                Action::Put(Scalar::Counter(_)) => KeptAction::Counter,
                Action::Put(Scalar::Null) => KeptAction::Null,
                Action::Put(Scalar::Bool(value)) => KeptAction::Bool(value),
                Action::Put(Scalar::Unsigned(number)) => KeptAction::Unsigned(number),
                Action::Put(Scalar::Integer(number)) => KeptAction::Integer(number),
                Action::Put(Scalar::Float(number)) => KeptAction::Float(number),
                Action::Put(Scalar::Text(text)) => KeptAction::Text(text.to_owned()),
                Action::Put(Scalar::Bytes(bytes)) => KeptAction::Bytes(bytes.to_vec().into()),
                Action::Put(Scalar::Time(ms)) => KeptAction::Time(ms),
                Action::Unsupported => return None,
            });
        }
        Some(actions)
    }
}
