//! Snapshots: a history without the changes and operations that can no longer affect the document.
//!
//! What is kept has its original ids and causal order, so the validator and the merge rules work on it unchanged. A
//! document restored from a snapshot is *trimmed*. It accepts only changes that have seen the snapshot's *horizon* and
//! name nothing that was dropped. What it refuses is no verdict: the caller goes back to an older snapshot.
//!
//! Every run of a node is an actor, and clocks have one number for each. An actor of which nothing is left is *retired*:
//! it has no place in clocks, and only its last change is remembered, so that it can write again.
//! See `docs/decisions/0061-snapshots.md`.

mod compactor;
mod extract;
mod prune;
mod restore;

use std::collections::{BTreeMap, BTreeSet};

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use super::index::{Index, Kind};
use super::tag::{Intent, Settlement};
use super::{Document, RULES};
use crate::history::{Counted, Floor, Held};
use crate::id::{Actor, ChangeHash};
use crate::store::tables::FrontierRecord;
pub(crate) use compactor::Compactor;
pub(super) use restore::Aliases;

/// Estimated bytes of a change and of an operation as they are stored, without names and values.
const CHANGE_BYTES: usize = 64;
const OP_BYTES: usize = 4;
/// The same of a retired actor.
const RETIRED_BYTES: u64 = 56;

/// See the module. Operations and changes are named by their positions in it.
#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct Snapshot {
    #[n(0)]
    pub(super) rules: u32,
    /// Totals of the history that it stands for.
    #[n(1)]
    pub(crate) held: Held,
    /// The latest time that any change claims.
    #[n(2)]
    pub(crate) latest_time: i64,
    /// In causal order. Each actor's last change is among them, unless the actor is retired.
    #[n(3)]
    pub(super) changes: Vec<KeptChange>,
    /// Whether it ends in long branches, so that the next one may be much smaller.
    #[n(4)]
    pub(super) has_branches: bool,
    /// The actors with no kept change within the horizon, each with its last one there.
    #[n(5)]
    pub(super) retired: BTreeMap<Actor, FrontierRecord>,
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
    pub(super) start_op: u32,
    #[n(4)]
    pub(super) max_op: u32,
    #[n(5)]
    pub(super) time: i64,
    #[n(6)]
    pub(super) step: u32,
    #[n(7)]
    pub(super) intent: Intent,
    #[n(8)]
    pub(super) deletion: bool,
    /// As [`Index::creates`].
    #[n(9)]
    pub(super) creates: bool,
    #[n(10)]
    pub(super) in_horizon: bool,
    /// Its nearest kept ancestors.
    #[n(11)]
    pub(super) dependencies: Vec<u32>,
    #[n(12)]
    pub(super) settlements: BTreeSet<Settlement>,
    #[n(13)]
    pub(super) ops: Vec<KeptOp>,
}

#[derive(Debug, Clone, Encode, Decode)]
pub(super) struct KeptOp {
    #[n(0)]
    pub(super) counter: u32,
    /// The operation that made its object; none for the root.
    #[n(1)]
    pub(super) holder: Option<u32>,
    #[n(2)]
    pub(super) key: KeptKey,
    #[n(3)]
    pub(super) action: KeptAction,
    /// As [`super::index::Op::content`].
    #[n(4)]
    pub(super) content: u64,
    #[n(5)]
    pub(super) predecessors: Vec<u32>,
    /// As [`super::index::Op::link`].
    #[n(6)]
    pub(super) link: Option<u32>,
    #[n(7)]
    pub(super) races: Option<Box<KeptRaces>>,
}

#[derive(Debug, Clone, Encode, Decode)]
pub(super) enum KeptKey {
    #[n(0)]
    Member(#[n(0)] String),
    /// An insertion behind the operation's link, or at the start.
    #[n(1)]
    Insert,
    #[n(2)]
    Element(#[n(0)] u32),
}

/// The amount of a counter or an increment is the operation's content.
#[derive(Debug, Clone, Encode, Decode)]
pub(super) enum KeptAction {
    #[n(0)]
    Make(#[n(0)] Kind),
    #[n(1)]
    Delete,
    #[n(2)]
    Increment,
    #[n(3)]
    Counter,
    #[n(4)]
    Null,
    #[n(5)]
    Bool(#[n(0)] bool),
    #[n(6)]
    Unsigned(#[n(0)] u64),
    #[n(7)]
    Integer(#[n(0)] i64),
    #[n(8)]
    Float(#[n(0)] f64),
    #[n(9)]
    Text(#[n(0)] String),
    #[n(10)]
    Bytes(#[n(0)] ByteVec),
    #[n(11)]
    Time(#[n(0)] i64),
}

/// What the index recorded about an object or counter, some of it from operations that were dropped.
#[derive(Debug, Clone, Encode, Decode)]
pub(super) struct KeptRaces {
    #[n(0)]
    pub(super) rewritten: bool,
    #[n(1)]
    pub(super) shared: bool,
    #[n(2)]
    pub(super) raced: bool,
    /// Each actor's last edit.
    #[n(3)]
    pub(super) edits: Vec<u32>,
}

impl KeptChange {
    fn counted(&self) -> Counted<'_> {
        let bytes = self.ops.iter().map(|op| match &op.action {
            KeptAction::Text(text) => OP_BYTES + text.len(),
            KeptAction::Bytes(bytes) => OP_BYTES + bytes.len(),
            _ => OP_BYTES,
        });
        Counted {
            hash: &self.hash,
            seq: self.seq,
            dependencies: self.dependencies.len(),
            deletes: self.deletion,
            ops: self.ops.len() as u64,
            bytes: (CHANGE_BYTES + bytes.sum::<usize>()) as u32,
        }
    }
}

impl Snapshot {
    /// Whether it was taken under the validator rules of this release.
    pub(crate) fn is_current(&self) -> bool {
        self.rules == RULES
    }

    pub(super) fn ops(&self) -> impl Iterator<Item = &KeptOp> {
        self.changes.iter().flat_map(|change| &change.ops)
    }

    /// Totals of what it keeps.
    pub(crate) fn working(&self) -> Held {
        let mut held = Held::default();
        self.changes.iter().for_each(|change| held.add(&change.counted()));
        let actors = self.changes.iter().map(|change| change.actor).collect::<BTreeSet<_>>().len() as u64;
        Held { actors, bytes: held.bytes + self.retired_bytes(), ..held }
    }

    fn retired_bytes(&self) -> u64 {
        self.retired.len() as u64 * RETIRED_BYTES
    }

    pub(crate) fn extent(&self) -> Extent {
        let settled = self.changes.iter().filter(|change| change.in_horizon && !self.has_branches);
        let kept_bytes =
            settled.map(|change| u64::from(change.counted().bytes)).sum::<u64>() + self.retired_bytes();
        Extent { changes: self.held.changes, bytes: self.held.bytes, kept_bytes }
    }

    /// Where it ends.
    pub(crate) fn floor(&self) -> Floor {
        let below: BTreeSet<_> = self.changes.iter().flat_map(|change| &change.dependencies).collect();
        let (mut tips, mut heads) = (self.retired.clone(), Vec::new());
        for (position, change) in (0..).zip(&self.changes) {
            tips.insert(change.actor, FrontierRecord { seq: change.seq, hash: change.hash });
            heads.extend((!below.contains(&position)).then_some(change.hash));
        }
        Floor { tips, heads, held: self.held }
    }
}

/// How much history a snapshot stands for. The default stands for none.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Extent {
    pub(crate) changes: u64,
    pub(crate) bytes: u64,
    /// Estimated bytes that it keeps within its horizon, which the next snapshot probably keeps too.
    pub(crate) kept_bytes: u64,
}

impl Document {
    /// Of the snapshot that it was restored from.
    pub(crate) fn extent(&self) -> Extent {
        self.index.extent()
    }

    /// For a document that was built from a snapshot, the latest time that a change in the snapshot claims. Such a
    /// document knows only later versions and changes, and its automerge file is not the document's history.
    pub fn trimmed_until(&self) -> Option<i64> {
        self.index.base().map(|_| self.index.latest_unlisted_time())
    }

    /// None for a snapshot that makes no sense.
    pub(crate) fn restore(snapshot: &Snapshot) -> Option<Self> {
        let restore = || {
            let (automerge, aliases) = restore::automerge(snapshot)?;
            Some(Self { automerge, index: Index::restore(snapshot, aliases)?, ..Self::new() })
        };
        std::panic::catch_unwind(restore).ok()?
    }
}

#[cfg(test)]
mod tests;
