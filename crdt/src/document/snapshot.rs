//! Snapshots: a history without the changes and operations that can no longer affect the document.
//!
//! A snapshot's *horizon* is a vector clock of the changes that all future changes are expected to have seen. Values
//! that were removed within the horizon can be dropped. If one field was set 1,000 times and the horizon covers the
//! first 968 changes, the snapshot keeps only the 968th value and the 32 after it. A *stub* is an operation kept
//! without its value, because a kept operation refers to it.
//!
//! Kept changes retain their original IDs and causal order, so the validator and the merge rules work on them
//! unchanged. A document restored from a snapshot is *trimmed*. It accepts only changes that have seen the horizon and
//! refer to nothing that was dropped. Its rejections are not final: the caller retries from an older snapshot.
//!
//! A node uses a new actor after each start, and clocks have one entry per actor. An actor with no kept changes is
//! *retired*: it has no entry in clocks, and only its last sequence number and hash are stored, so that it can write
//! again.
//!
//! `compactor` chooses the horizon, `prune` selects the operations, `extract` writes the snapshot, and `restore` loads
//! it into automerge. See `docs/internals/decisions/0061-snapshots.md`.

mod base;
mod compactor;
mod extract;
mod prune;
mod restore;
mod scrub;

use std::collections::{BTreeMap, BTreeSet};

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use super::index::{Index, Kind};
use super::origin::Origin;
use super::tag::{Intent, Mark, Settlement};
use super::{Document, Stamp, VALIDATION_VERSION};
use crate::base::id::{Actor, ChangeHash};
use crate::history::chunk::ChangeChunk;
use crate::history::{ChangeCounts, Floor, HistoryTotals};
use crate::store::tables::FrontierRecord;
pub(crate) use base::Base;
pub(crate) use compactor::Compactor;
pub(super) use restore::Aliases;
pub(crate) use scrub::{ScrubKey, Unscrubbed};

/// Versions of the merge rules, in the upper half, and of the validation rules. A snapshot keeps only what its own merge
/// rules need, so one from another version is rebuilt. So is a stored value.
pub(crate) const SNAPSHOT_RULES: u32 = 6 << 16 | VALIDATION_VERSION;
/// Estimated stored size in bytes of a change and of an operation, excluding names and values.
const CHANGE_BYTES: usize = 64;
const OP_BYTES: usize = 4;
/// Estimated stored size in bytes of a retired actor.
const RETIRED_BYTES: u64 = 56;

/// A trimmed history. Operations and changes refer to each other by their positions in it.
#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct Snapshot {
    /// The [`SNAPSHOT_RULES`] under which the snapshot was taken.
    #[n(0)]
    pub(super) rules: u32,
    /// Totals of the full history that the snapshot represents.
    #[n(1)]
    pub(crate) held: HistoryTotals,
    /// The latest timestamp of any change.
    #[n(2)]
    pub(crate) latest_time: i64,
    /// In causal order. Each actor's last change is among them, unless the actor is retired.
    #[n(3)]
    pub(super) changes: Vec<KeptChange>,
    /// True if the history ends in long branches, so the next snapshot may be much smaller.
    #[n(4)]
    pub(super) has_branches: bool,
    /// The actors with no kept change within the horizon, each with its last change in the horizon.
    #[n(5)]
    pub(super) retired: BTreeMap<Actor, FrontierRecord>,
}

/// A change in a snapshot. Most fields are copied from the index's change graph.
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
    #[n(14)]
    pub(super) origin: Option<Origin>,
    #[n(15)]
    pub(super) whole_lines: Option<bool>,
    #[n(16)]
    pub(super) mark: Option<Mark>,
    #[n(17)]
    pub(super) priority: Option<u64>,
    #[n(18)]
    pub(super) stamp: Option<Stamp>,
    #[n(19)]
    pub(super) guesses: Option<bool>,
}

#[derive(Debug, Clone, Encode, Decode)]
pub(super) struct KeptOp {
    #[n(0)]
    pub(super) counter: u32,
    /// The operation that created its object; `None` for the root.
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
    /// Present for an object or counter, unless it is a stub.
    #[n(7)]
    pub(super) races: Option<Box<KeptRaces>>,
}

#[derive(Debug, Clone, Encode, Decode)]
pub(super) enum KeptKey {
    #[n(0)]
    Member(#[n(0)] String),
    /// An insertion after the operation's `link`, or at the start if it has none.
    #[n(1)]
    Insert,
    #[n(2)]
    Element(#[n(0)] u32),
}

/// An operation's action and value. The amount of a counter or an increment is in [`KeptOp::content`].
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

/// The index's concurrency flags for an object or counter, which `index::races` defines. They are stored because they
/// may stem from dropped operations.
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
    fn counted(&self) -> ChangeCounts<'_> {
        let bytes = self.ops.iter().map(|op| match &op.action {
            KeptAction::Text(text) => OP_BYTES + text.len(),
            KeptAction::Bytes(bytes) => OP_BYTES + bytes.len(),
            _ => OP_BYTES,
        });
        ChangeCounts {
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
    /// Returns true if the snapshot was taken under this release's rules.
    pub(crate) fn is_current(&self) -> bool {
        self.rules == SNAPSHOT_RULES
    }

    pub(super) fn ops(&self) -> impl Iterator<Item = &KeptOp> {
        self.changes.iter().flat_map(|change| &change.ops)
    }

    /// Totals of the kept changes.
    pub(crate) fn working(&self) -> HistoryTotals {
        let mut held = HistoryTotals::default();
        self.changes.iter().for_each(|change| held.add(&change.counted()));
        let actors = self.changes.iter().map(|change| change.actor).collect::<BTreeSet<_>>().len() as u64;
        HistoryTotals { actors, bytes: held.bytes + self.retired_bytes(), ..held }
    }

    fn retired_bytes(&self) -> u64 {
        self.retired.len() as u64 * RETIRED_BYTES
    }

    pub(crate) fn extent(&self) -> Extent {
        let stable = self.changes.iter().filter(|change| change.in_horizon && !self.has_branches);
        let kept_bytes =
            stable.map(|change| u64::from(change.counted().bytes)).sum::<u64>() + self.retired_bytes();
        Extent { changes: self.held.changes, bytes: self.held.bytes, kept_bytes }
    }

    /// The frontier, heads and totals at the end of the snapshot.
    pub(crate) fn floor(&self) -> Floor {
        let below: BTreeSet<_> = self.changes.iter().flat_map(|change| &change.dependencies).collect();
        let mut tips = self.retired.clone();
        let mut heads = Vec::new();
        for (position, change) in (0..).zip(&self.changes) {
            tips.insert(change.actor, FrontierRecord { seq: change.seq, hash: change.hash });
            heads.extend((!below.contains(&position)).then_some(change.hash));
        }
        Floor { tips, heads, held: self.held }
    }
}

/// Amount of history that a snapshot represents. The default means no snapshot.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Extent {
    pub(crate) changes: u64,
    pub(crate) bytes: u64,
    /// Estimated bytes kept within the horizon, which the next snapshot will probably keep too.
    pub(crate) kept_bytes: u64,
}

impl Document {
    /// Extent of the snapshot that the document was restored from.
    pub(crate) fn extent(&self) -> Extent {
        self.index.extent()
    }

    /// For a document built from a snapshot, returns the latest timestamp of the changes that the snapshot covers. Such
    /// a document can read only later versions and changes, and its automerge file is not the real history.
    pub fn trimmed_until(&self) -> Option<i64> {
        self.index.base().map(|_| self.index.latest_unlisted_time())
    }

    /// Builds a trimmed document. Returns `None` if the snapshot is inconsistent.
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

/// Builds a document from a snapshot of its changes, as a node does for a long history.
#[must_use]
pub fn through_snapshot(changes: &[&[u8]]) -> Option<Document> {
    let chunks = changes.iter().map(|bytes| Some((ChangeChunk::parse(bytes).ok()?, bytes.to_vec())));
    let mut compactor = Compactor::new();
    for (chunk, bytes) in chunks.collect::<Option<Vec<_>>>()? {
        compactor.add(chunk, bytes).ok()?;
    }
    Document::restore(&compactor.snapshot(0, std::iter::empty())?)
}
