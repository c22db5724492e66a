//! Loads a snapshot into automerge as synthetic changes, and rewrites later changes to depend on them.
//!
//! Automerge requires consecutive operation counters within a change and consecutive sequence numbers per actor.
//! Pruning leaves gaps in both, so each kept change is split at the gaps and the parts are renumbered.
//!
//! A kept operation refers to others by their positions in the snapshot: `holder` created its object, and an
//! insertion's `link` is its anchor.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;

use automerge::legacy::{ElementId, Key, ObjectId, Op, OpId, OpType};
use automerge::{Automerge, Change, ExpandedChange, ObjType, ScalarValue};

use super::{KeptAction, KeptKey, KeptOp, Snapshot};
use crate::base::id::{Actor, ChangeHash};
use crate::base::limits::APPLY_OPS_MAX;
use crate::document::bridge;
use crate::document::index::Kind;
use crate::history::chunk::ChangeChunk;

/// Mapping from the real changes of a trimmed document to their synthetic counterparts in automerge. These have the
/// real operations, but different sequence numbers, dependencies and hashes.
#[derive(Debug, Clone, Default)]
pub(in crate::document) struct Aliases {
    hashes: BTreeMap<ChangeHash, automerge::ChangeHash>,
    seqs: BTreeMap<Actor, u64>,
}

impl Aliases {
    pub(in crate::document) fn of(&self, hash: &ChangeHash) -> Option<automerge::ChangeHash> {
        self.hashes.get(hash).copied()
    }

    /// Converts a received change to its synthetic counterpart.
    pub(in crate::document) fn translate(&mut self, chunk: &ChangeChunk, change: &Change) -> Change {
        let mut deps: Vec<_> = chunk.dependencies.iter().filter_map(|hash| self.of(hash)).collect();
        deps.sort_unstable();
        deps.dedup();
        let alias = Change::from(ExpandedChange {
            hash: None,
            seq: self.next_seq(chunk.actor),
            deps,
            ..change.decode()
        });
        self.hashes.insert(chunk.hash, alias.hash());
        alias
    }

    /// Records a local change, which automerge committed under a different hash.
    pub(in crate::document) fn committed(&mut self, chunk: &ChangeChunk, alias: automerge::ChangeHash) {
        self.next_seq(chunk.actor);
        self.hashes.insert(chunk.hash, alias);
    }

    fn next_seq(&mut self, actor: Actor) -> u64 {
        *self.seqs.entry(actor).and_modify(|seq| *seq += 1).or_insert(1)
    }
}

/// Consecutive operations of a kept change, which become one synthetic change.
struct SyntheticChange {
    start: u64,
    /// Position of the kept change in the snapshot.
    change: usize,
    operations: Vec<Op>,
}

/// Builds the automerge document of a snapshot. Returns `None` if the snapshot is inconsistent.
pub(super) fn automerge(snapshot: &Snapshot) -> Option<(Automerge, Aliases)> {
    let mut aliases = Aliases::default();
    let mut built = Vec::new();
    // For each kept change, the hash of its latest synthetic change.
    let mut last_hashes = vec![None; snapshot.changes.len()];
    let highest = snapshot.changes.iter().map(|change| change.max_op).max();
    for SyntheticChange { start, change, operations } in synthetic_changes(snapshot, highest)? {
        let kept = &snapshot.changes[change];
        let below = kept.dependencies.iter().map(|below| *last_hashes.get(*below as usize)?);
        let deps: BTreeSet<_> =
            last_hashes[change].map_or_else(|| below.collect(), |end| Some([end].into()))?;
        // Skip an empty change, unless it merges branches or restores the highest operation counter.
        if operations.is_empty() && deps.len() == 1 && Some(kept.max_op) != highest {
            last_hashes[change] = deps.first().copied();
            continue;
        }
        built.push(Change::from(ExpandedChange {
            operations,
            actor_id: bridge::actor_id(kept.actor),
            hash: None,
            seq: aliases.next_seq(kept.actor),
            start_op: NonZeroU64::new(start)?,
            time: 0,
            message: None,
            deps: deps.into_iter().collect(),
            extra_bytes: Vec::new(),
            author: None,
        }));
        last_hashes[change] = built.last().map(Change::hash);
    }
    aliases.hashes =
        snapshot.changes.iter().zip(last_hashes).filter_map(|(kept, end)| Some((kept.hash, end?))).collect();
    let mut automerge = bridge::empty();
    let mut batch = Vec::new();
    let mut ops = 0;
    for change in built {
        ops += change.len() as u64;
        batch.push(change);
        if ops >= APPLY_OPS_MAX {
            automerge.apply_changes(std::mem::take(&mut batch)).ok()?;
            ops = 0;
        }
    }
    automerge.apply_changes(batch).ok()?;
    Some((automerge, aliases))
}

/// Splits the snapshot into synthetic changes, ordered so that every operation follows those it refers to. Every kept
/// change yields at least one. `highest` is the highest operation counter.
fn synthetic_changes(snapshot: &Snapshot, highest: Option<u32>) -> Option<Vec<SyntheticChange>> {
    let ids = snapshot
        .changes
        .iter()
        .flat_map(|change| change.ops.iter().map(|op| (u64::from(op.counter), change.actor)));
    let ids = ids.collect::<Vec<_>>();
    let mut synthetic_changes = Vec::<SyntheticChange>::new();
    for (change, kept) in snapshot.changes.iter().enumerate() {
        let first = synthetic_changes.len();
        for op in kept
            .ops
            .iter()
            .filter(|op| !matches!(op.action, KeptAction::Delete) || !op.predecessors.is_empty())
        {
            let start = u64::from(op.counter);
            let operation = operation(op, &ids)?;
            // Pruning can give an insertion a new anchor that is concurrent with its change. Split the change there if
            // necessary, so that sorting by first counter applies the anchor first.
            let follows = |synthetic: &SyntheticChange| {
                op.link
                    .map(|link| ids[link as usize])
                    .is_none_or(|(counter, actor)| actor == kept.actor || counter < synthetic.start)
            };
            match synthetic_changes[first..].last_mut() {
                Some(synthetic)
                    if synthetic.start + synthetic.operations.len() as u64 == start && follows(synthetic) =>
                {
                    synthetic.operations.push(operation)
                }
                _ => synthetic_changes.push(SyntheticChange { start, change, operations: vec![operation] }),
            }
        }
        // Automerge numbers new operations from its highest counter. An empty change restores that counter even if the
        // operation that had it was dropped.
        if synthetic_changes.len() == first || Some(kept.max_op) == highest {
            synthetic_changes.push(SyntheticChange {
                start: u64::from(kept.max_op) + 1,
                change,
                operations: Vec::new(),
            });
        }
    }
    synthetic_changes.sort_by_key(|synthetic| {
        (
            synthetic.start,
            (!synthetic.operations.is_empty()).then(|| snapshot.changes[synthetic.change].actor),
        )
    });
    Some(synthetic_changes)
}

fn operation(op: &KeptOp, ids: &[(u64, Actor)]) -> Option<Op> {
    let id = |op: u32| ids.get(op as usize).map(|(counter, actor)| OpId(*counter, bridge::actor_id(*actor)));
    let key = match (&op.key, &op.link) {
        (KeptKey::Member(name), _) => Key::Map(name.as_str().into()),
        (KeptKey::Insert, None) => Key::Seq(ElementId::Head),
        (KeptKey::Insert, Some(element)) | (KeptKey::Element(element), _) => {
            Key::Seq(ElementId::Id(id(*element)?))
        }
    };
    let action = match &op.action {
        KeptAction::Make(Kind::Map) => OpType::Make(ObjType::Map),
        KeptAction::Make(Kind::List) => OpType::Make(ObjType::List),
        KeptAction::Make(Kind::Text) => OpType::Make(ObjType::Text),
        KeptAction::Delete => OpType::Delete,
        KeptAction::Increment => OpType::Increment(op.content.cast_signed()),
        KeptAction::Counter => OpType::Put(ScalarValue::counter(op.content.cast_signed())),
        KeptAction::Null => OpType::Put(ScalarValue::Null),
        KeptAction::Bool(value) => OpType::Put(ScalarValue::Boolean(*value)),
        KeptAction::Unsigned(number) => OpType::Put(ScalarValue::Uint(*number)),
        KeptAction::Integer(number) => OpType::Put(ScalarValue::Int(*number)),
        KeptAction::Float(number) => OpType::Put(ScalarValue::F64(*number)),
        KeptAction::Text(text) => OpType::Put(ScalarValue::Str(text.as_str().into())),
        KeptAction::Bytes(bytes) => OpType::Put(ScalarValue::Bytes(bytes.to_vec())),
        KeptAction::Time(ms) => OpType::Put(ScalarValue::Timestamp(*ms)),
    };
    Some(Op {
        action,
        obj: op.holder.map_or(Some(ObjectId::Root), |holder| id(holder).map(ObjectId::Id))?,
        key,
        pred: op.predecessors.iter().copied().map(id).collect::<Option<Vec<_>>>()?.into(),
        insert: matches!(op.key, KeptKey::Insert),
    })
}
