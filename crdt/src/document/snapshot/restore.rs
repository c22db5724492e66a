//! Feeds a snapshot to automerge as a chain of synthetic changes, and fits later changes onto that chain.

use std::collections::BTreeMap;
use std::num::NonZeroU64;

use automerge::legacy::{ElementId, Key, ObjectId, Op, OpId, OpType};
use automerge::{Automerge, Change, ExpandedChange, ObjType, ScalarValue};

use super::{KeptKey, KeptOp, KeptValue, Snapshot};
use crate::chunk::ChangeChunk;
use crate::document::bridge;
use crate::document::index::Kind;
use crate::document::json::Json;
use crate::id::{Actor, ChangeHash};

/// How automerge knows the changes of a trimmed document. Their operations are the real ones; their sequence numbers,
/// dependencies and hashes are not.
#[derive(Debug, Clone, Default)]
pub(in crate::document) struct Aliases {
    hashes: BTreeMap<ChangeHash, automerge::ChangeHash>,
    seqs: BTreeMap<Actor, u64>,
}

impl Aliases {
    pub(in crate::document) fn of(&self, hash: &ChangeHash) -> Option<automerge::ChangeHash> {
        self.hashes.get(hash).copied()
    }

    /// What to give to automerge for a received change.
    pub(in crate::document) fn translate(&mut self, chunk: &ChangeChunk, change: &Change) -> Change {
        let mut deps: Vec<_> = chunk.dependencies.iter().filter_map(|hash| self.of(hash)).collect();
        deps.sort_unstable();
        let alias = Change::from(ExpandedChange {
            hash: None,
            seq: self.next_seq(chunk.actor),
            deps,
            ..change.decode()
        });
        self.hashes.insert(chunk.hash, alias.hash());
        alias
    }

    /// Notes a local change, which automerge committed under another hash.
    pub(in crate::document) fn committed(&mut self, chunk: &ChangeChunk, alias: automerge::ChangeHash) {
        self.next_seq(chunk.actor);
        self.hashes.insert(chunk.hash, alias);
    }

    fn next_seq(&mut self, actor: Actor) -> u64 {
        *self.seqs.entry(actor).and_modify(|seq| *seq += 1).or_insert(1)
    }
}

pub(super) fn automerge(snapshot: &Snapshot) -> Option<(Automerge, Aliases)> {
    let ids = snapshot
        .ops
        .iter()
        .map(|op| Some((u64::from(op.counter), snapshot.changes.get(op.change as usize)?.actor)));
    let ids: Vec<(u64, Actor)> = ids.collect::<Option<_>>()?;
    let mut ops: Vec<_> = ids.iter().copied().zip(&snapshot.ops).collect();
    ops.sort_unstable_by_key(|(id, _)| *id);
    let (mut aliases, mut chain) = (Aliases::default(), Vec::<Change>::new());
    let mut link = |(start, actor), operations| {
        chain.push(Change::from(ExpandedChange {
            operations,
            actor_id: bridge::actor_id(actor),
            hash: None,
            seq: aliases.next_seq(actor),
            start_op: NonZeroU64::new(start)?,
            time: 0,
            message: None,
            deps: chain.last().map(Change::hash).into_iter().collect(),
            extra_bytes: Vec::new(),
            author: None,
        }));
        chain.last().map(Change::hash)
    };
    for run in ops.chunk_by(|((counter, actor), _), (next, _)| *next == (counter + 1, *actor)) {
        link(run[0].0, run.iter().map(|(_, op)| operation(op, &ids)).collect::<Option<_>>()?)?;
    }
    // An empty change restores the highest operation counter.
    let cut = snapshot.changes.last()?;
    let alias = link((u64::from(cut.max_op) + 1, cut.actor), Vec::new())?;
    aliases.hashes.insert(cut.hash, alias);
    let mut automerge = bridge::empty();
    automerge.apply_changes(chain).ok()?;
    Some((automerge, aliases))
}

fn operation(op: &KeptOp, ids: &[(u64, Actor)]) -> Option<Op> {
    let id = |op: u32| ids.get(op as usize).map(|(counter, actor)| OpId(*counter, bridge::actor_id(*actor)));
    let (key, replaced) = match &op.key {
        KeptKey::Member(name) => (Key::Map(name.as_str().into()), None),
        KeptKey::Behind(None) => (Key::Seq(ElementId::Head), None),
        KeptKey::Behind(Some(anchor)) => (Key::Seq(ElementId::Id(id(*anchor)?)), None),
        KeptKey::Element(element) => (Key::Seq(ElementId::Id(id(*element)?)), id(*element)),
    };
    let action = match &op.value {
        KeptValue::Scalar(text) => OpType::Put(bridge::scalar(&Json::parse(text).ok()?)?),
        KeptValue::Counter { value, .. } => OpType::Put(ScalarValue::counter(*value)),
        KeptValue::Object { kind: Kind::Map, .. } => OpType::Make(ObjType::Map),
        KeptValue::Object { kind: Kind::List, .. } => OpType::Make(ObjType::List),
        KeptValue::Object { kind: Kind::Text, .. } => OpType::Make(ObjType::Text),
    };
    let obj = op.holder.map_or(Some(ObjectId::Root), |holder| id(holder).map(ObjectId::Id))?;
    Some(Op {
        action,
        obj,
        key,
        pred: replaced.into_iter().collect(),
        insert: matches!(op.key, KeptKey::Behind(_)),
    })
}
