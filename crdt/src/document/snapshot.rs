//! Snapshots: the live operations of a document after one change, the *cut*, with their original ids.
//!
//! A document restored from one is *trimmed*. It accepts only changes that descend from the cut and name nothing that
//! was dropped. For those it gives the values, conflicts and local changes that the whole history would. What it refuses
//! is no verdict: the caller goes back to an older snapshot, or to the whole history.
//! See `docs/decisions/0061-snapshots.md`.

mod extract;
mod restore;

use minicbor::{Decode, Encode};

use super::index::{Index, Kind};
use super::tag::Intent;
use super::{Document, RULES};
use crate::history::Held;
use crate::id::{Actor, ChangeHash};
pub(super) use extract::Live;
pub(super) use restore::Aliases;

/// See the module. Operations and changes are named by their positions in it.
#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct Snapshot {
    #[n(0)]
    pub(super) rules: u32,
    #[n(1)]
    pub(super) held: Held,
    /// The latest time that any change claims.
    #[n(2)]
    pub(super) latest_time: i64,
    /// Each actor's last change and those that values are attributed to, in causal order. The cut is last.
    #[n(3)]
    pub(super) changes: Vec<KeptChange>,
    /// In causal order.
    #[n(4)]
    pub(super) ops: Vec<KeptOp>,
}

#[derive(Debug, Clone, Encode, Decode)]
pub(super) struct KeptChange {
    #[n(0)]
    pub(super) hash: ChangeHash,
    #[n(1)]
    pub(super) actor: Actor,
    #[n(2)]
    pub(super) seq: u64,
    #[n(3)]
    pub(super) max_op: u32,
    #[n(4)]
    pub(super) time: i64,
    #[n(5)]
    pub(super) step: u32,
    #[n(6)]
    pub(super) intent: Intent,
    #[n(7)]
    pub(super) deletion: bool,
}

#[derive(Debug, Clone, Encode, Decode)]
pub(super) struct KeptOp {
    #[n(0)]
    pub(super) change: u32,
    #[n(1)]
    pub(super) counter: u32,
    /// The operation that made its object; none for the root.
    #[n(2)]
    pub(super) holder: Option<u32>,
    #[n(3)]
    pub(super) key: KeptKey,
    #[n(4)]
    pub(super) value: KeptValue,
    /// As [`super::index::Op::content`].
    #[n(5)]
    pub(super) content: u64,
}

#[derive(Debug, Clone, Encode, Decode)]
pub(super) enum KeptKey {
    #[n(0)]
    Member(#[n(0)] String),
    /// An insertion behind this element, or at the start.
    #[n(1)]
    Behind(#[n(0)] Option<u32>),
    /// An overwrite of this element.
    #[n(2)]
    Element(#[n(0)] u32),
}

#[derive(Debug, Clone, Encode, Decode)]
pub(super) enum KeptValue {
    /// As JSON text.
    #[n(0)]
    Scalar(#[n(0)] String),
    #[n(1)]
    Counter {
        /// Automerge's value.
        #[n(0)]
        value: i64,
        /// The sum of the dropped increments at its place, for one of the counters there.
        #[n(1)]
        carried: i64,
    },
    #[n(2)]
    Object {
        #[n(0)]
        kind: Kind,
        /// Whether it had a declarative write.
        #[n(1)]
        rewritten: bool,
        /// Whether it had concurrent edits.
        #[n(2)]
        shared: bool,
        #[n(3)]
        last_edit: Option<u32>,
    },
}

impl Snapshot {
    /// Whether it was taken under the validator rules of this release.
    pub(crate) fn is_current(&self) -> bool {
        self.rules == RULES
    }

    /// Each kept change's actor, sequence number and hash, in causal order.
    pub(crate) fn changes(&self) -> impl Iterator<Item = (Actor, u64, ChangeHash)> {
        self.changes.iter().map(|change| (change.actor, change.seq, change.hash))
    }
}

/// How a document relates to its snapshots.
#[derive(Clone, Copy)]
pub(crate) struct Age<'a>(pub(super) &'a Index);

impl Age<'_> {
    pub(crate) fn changes(self) -> u64 {
        self.0.held().changes
    }

    /// How many of them are in the snapshot that it was restored from.
    pub(crate) fn trimmed(self) -> u64 {
        self.0.base().map_or(0, |base| base.changes)
    }

    /// The head, if there is only one.
    pub(crate) fn head(self) -> Option<ChangeHash> {
        (self.0.heads_count() == 1).then(|| self.0.heads()[0])
    }

    /// Whether no change is concurrent with this one.
    pub(crate) fn is_cut(self, hash: &ChangeHash) -> bool {
        let index = self.0;
        let Some(cut) = index.node_of(hash).filter(|cut| !index.is_trimmed(*cut)) else { return false };
        let past = index.clock([cut]);
        let mut firsts = index
            .changes_by_actor()
            .filter_map(|own| own.get(own.partition_point(|change| index.covers(&past, *change))));
        firsts.all(|first| index.covers(&index.clock([*first]), cut))
    }
}

impl Document {
    pub(crate) fn age(&self) -> Age<'_> {
        Age(&self.index)
    }

    /// For a document that was built from a snapshot, the latest time that a change in the snapshot claims. Such a
    /// document knows only later versions and changes, and its automerge file is not the document's history.
    pub fn trimmed_until(&self) -> Option<i64> {
        self.index.base().map(|base| base.latest_time)
    }

    /// Whether a trimmed document can no longer stand for the whole history.
    pub(crate) fn needs_history(&self) -> bool {
        self.damaged || self.index.has_trimmed_copies()
    }

    /// None where the merge rules still need history, or there are several heads.
    pub(crate) fn snapshot(&self) -> Option<Snapshot> {
        self.viewed(None, |view| Ok(Live::of(view)?.and_then(|live| live.snapshot(&self.index)))).ok()?
    }

    /// None for a snapshot of other rules, or one that makes no sense.
    pub(crate) fn restore(snapshot: &Snapshot) -> Option<Self> {
        let restore = || {
            let (automerge, aliases) = restore::automerge(snapshot)?;
            Some(Self { automerge, index: Index::restore(snapshot, aliases)?, ..Self::new() })
        };
        snapshot.is_current().then(|| std::panic::catch_unwind(restore).ok()?)?
    }
}

#[cfg(test)]
mod tests;
