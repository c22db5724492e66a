//! Index of a document's history: the change graph, and the object, key and effect of every operation.
//!
//! `validate` checks new changes against the index, and `merge` reads it. The values themselves are in automerge. A
//! change's vector clock covers exactly the changes that it has seen.
//!
//! Changes and operations are numbered in the order in which they were added. That order is causal, but differs between
//! nodes. The index takes 32 bytes per operation. Rolling back a partly added change leaves only its actor's entry
//! behind.
//!
//! An index that was restored from a snapshot has a `base`, and lacks the changes that the snapshot dropped.

mod adding;
mod clocks;
mod past;
mod races;
mod trimmed;

pub(super) use adding::{Mark, NewChange};
pub use past::PastChange;
pub(super) use races::Place;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::Stamp;
use super::origin::{EditId, Origin};
use super::tag::{self, Intent};
use crate::base::id::{Actor, ChangeHash};
use crate::history::HistoryTotals;
use races::Races;

/// Estimated memory in bytes of an empty document, a change and an operation, in automerge and the index together.
/// Derived from the resident memory of documents with 1 to 20,000 changes and up to 90,000 operations.
const DOCUMENT_BYTES: usize = 22 * 1024;
const CHANGE_BYTES: usize = 360;
pub(crate) const OP_BYTES: usize = 68;
/// Estimated bytes per field name, excluding its text.
const NAME_BYTES: usize = 48;
/// Estimated bytes per retired actor.
const RETIRED_BYTES: usize = 128;

/// An operation's position in [`Index::ops`].
pub(super) type OpRef = u32;
/// An object's position in [`Index::objects`]; the root is 0.
pub(super) type ObjectRef = u32;
/// A change's position in [`Index::nodes`].
pub(super) type ChangeRef = u32;
/// An actor's position in [`Index::op_ranges`].
pub(super) type ActorRef = u32;

/// Sentinel for a missing operation or key. Sorts after all real ones.
pub(super) const NONE: u32 = u32::MAX;

/// The root object.
pub(super) const ROOT: ObjectRef = 0;

/// Kind of object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
#[cbor(index_only)]
pub(super) enum Kind {
    #[n(0)]
    Map,
    #[n(1)]
    List,
    #[n(2)]
    Text,
}

/// Effect of an operation at its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    Scalar,
    Counter,
    Make,
    Delete,
    Increment,
}

impl Effect {
    /// Returns true if the operation writes a value, which later operations may list as a predecessor.
    pub(super) fn is_value(self) -> bool {
        matches!(self, Self::Scalar | Self::Counter | Self::Make)
    }
}

/// An indexed operation. In a map, `key` is an interned field name. In a list or text, it is the operation that
/// inserted the element.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Op {
    pub(super) object: ObjectRef,
    pub(super) key: u32,
    pub(super) effect: Effect,
    pub(super) insert: bool,
    pub(super) change: ChangeRef,
    /// For an insertion, the element that it follows. Otherwise the value at the key before this operation's change.
    /// [`NONE`] if there is none.
    pub(super) link: OpRef,
    /// The same actor's previous operation at this place, or [`NONE`].
    pub(super) previous: OpRef,
    /// [`digest::of_action`]. For an object it includes everything that the same change put into it.
    pub(super) content: u64,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Object {
    pub(super) kind: Kind,
    pub(super) depth: u8,
    /// The operation that created the object; [`NONE`] for the root.
    pub(super) maker: OpRef,
}

/// The operations of one change, which have consecutive counters and consecutive positions in the index.
#[derive(Debug, Clone, Copy)]
struct OpRange {
    start: u32,
    length: u32,
    first: OpRef,
}

/// One change in the graph.
#[derive(Debug, Clone)]
pub(super) struct ChangeNode {
    pub(super) hash: ChangeHash,
    pub(super) actor: ActorRef,
    /// Says whether equal concurrent writes count once. Like the next six fields, it comes from the change's message.
    pub(super) intent: Intent,
    /// True if the change rewrites whole lines of a text instead of words.
    pub(super) whole_lines: bool,
    /// As [`Tag::guesses`].
    pub(super) guesses: bool,
    pub(super) mark: Option<tag::Mark>,
    pub(super) priority: Option<u64>,
    pub(super) stamp: Option<Stamp>,
    /// Present if the change reapplies or undoes an earlier edit. Nodes that do so independently use the same edit ID,
    /// so that their changes can count once.
    pub(super) origin: Option<Origin>,
    /// Position of the change's first operation in the index.
    first_op: OpRef,
    start_op: u32,
    seq: u64,
    /// Largest operation counter of the change, or one less than its first when it has none.
    max_op: u32,
    deletion: bool,
    /// Seconds since 1970, as claimed by the author.
    time: i64,
    /// Depth in the graph: one more than the largest `step` among the dependencies. It is the same on every node and
    /// orders each change after its ancestors.
    step: u32,
    dependencies: Box<[ChangeRef]>,
}

impl ChangeNode {
    pub(super) fn is_empty(&self) -> bool {
        self.max_op < self.start_op
    }

    pub(super) fn edit_id(&self) -> EditId {
        self.origin.map_or_else(|| EditId::of(self.hash), |origin| origin.id)
    }

    pub(super) fn counts_once(&self) -> bool {
        self.origin.is_some_and(|origin| origin.counts_once)
    }
}

/// An actor's last change.
#[derive(Debug, Clone, Copy)]
pub(super) struct Tip {
    pub(super) seq: u64,
    pub(super) hash: ChangeHash,
}

/// Vector clock: each actor's highest sequence number in a causal past, or zero.
#[derive(Debug, Clone, Default)]
pub(super) struct Clock(Vec<u32>);

impl Clock {
    /// Intersection of two clocks (element-wise minimum).
    pub(super) fn meet(self, other: Self) -> Self {
        Self(self.0.into_iter().zip(other.0).map(|(mine, theirs)| mine.min(theirs)).collect())
    }

    /// Returns true if this clock covers everything that `other` covers.
    pub(super) fn includes(&self, other: &Self) -> bool {
        other.0.iter().enumerate().all(|(actor, seq)| *seq <= self.0.get(actor).copied().unwrap_or(0))
    }

    fn raise(&mut self, actor: ActorRef, seq: u64) {
        let place = actor as usize;
        if self.0.len() <= place {
            self.0.resize(place + 1, 0);
        }
        // The cast is safe: an actor has no more changes than the document, whose changes are numbered in 32 bits.
        self.0[place] = self.0[place].max(seq as u32);
    }

    pub(super) fn merge(&mut self, other: &Self) {
        if self.0.len() < other.0.len() {
            self.0.resize(other.0.len(), 0);
        }
        for (mine, theirs) in self.0.iter_mut().zip(&other.0) {
            *mine = (*mine).max(*theirs);
        }
    }
}

#[derive(Debug, Clone)]
pub(super) struct Index {
    actors: BTreeMap<Actor, ActorRef>,
    /// Each actor with its changes, oldest first.
    actor_changes: Vec<(Actor, Vec<ChangeRef>)>,
    /// For each actor, the counter ranges of its operations in ascending order. Used to look up an operation by ID.
    op_ranges: Vec<Vec<OpRange>>,
    ops: Vec<Op>,
    /// Interned field names, each with its key.
    names: BTreeMap<Arc<str>, u32>,
    names_by_key: Vec<Arc<str>>,
    /// The newest change's predecessor references, as (value, referring operation) pairs.
    new_predecessors: Vec<(OpRef, OpRef)>,
    /// Records which writes were concurrent, for the merge rules.
    races: Races,
    /// Present if the index was restored from a snapshot.
    base: Option<Box<trimmed::Base>>,
    name_bytes: usize,
    objects: Vec<Object>,
    /// The object that each make operation created.
    made: BTreeMap<OpRef, ObjectRef>,
    nodes: Vec<ChangeNode>,
    by_hash: BTreeMap<ChangeHash, ChangeRef>,
    heads: BTreeMap<ChangeHash, ChangeRef>,
    /// Cached clocks of some changes; see `clocks`.
    clocks: BTreeMap<ChangeRef, Clock>,
    /// Changes whose clocks were cached to shorten a long traversal, oldest first.
    far_clocks: VecDeque<ChangeRef>,
    /// Totals of the whole history: changes, operations, bytes and so on.
    held: HistoryTotals,
    /// Like `held`, but excluding everything that a snapshot dropped.
    working: HistoryTotals,
}

impl Index {
    pub(super) fn new() -> Self {
        Self {
            actors: BTreeMap::new(),
            actor_changes: Vec::new(),
            op_ranges: Vec::new(),
            ops: Vec::new(),
            names: BTreeMap::new(),
            names_by_key: Vec::new(),
            new_predecessors: Vec::new(),
            races: Races::default(),
            base: None,
            name_bytes: 0,
            objects: vec![Object { kind: Kind::Map, depth: 0, maker: NONE }],
            made: BTreeMap::new(),
            nodes: Vec::new(),
            by_hash: BTreeMap::new(),
            heads: BTreeMap::new(),
            clocks: BTreeMap::new(),
            far_clocks: VecDeque::new(),
            held: HistoryTotals::default(),
            working: HistoryTotals::default(),
        }
    }

    pub(super) fn heads(&self) -> Vec<ChangeHash> {
        self.heads.keys().copied().collect()
    }

    pub(super) fn head_changes(&self) -> impl Iterator<Item = ChangeRef> {
        self.heads.values().copied()
    }

    pub(super) fn heads_count(&self) -> usize {
        self.heads.len()
    }

    /// The largest operation counter in the document.
    pub(super) fn heads_max_op(&self) -> u32 {
        self.heads.values().map(|node| self.nodes[*node as usize].max_op).max().unwrap_or(0)
    }

    pub(super) fn contains(&self, change: &ChangeHash) -> bool {
        self.by_hash.contains_key(change)
    }

    pub(super) fn changes(&self) -> usize {
        self.nodes.len()
    }

    pub(super) fn objects(&self) -> usize {
        self.objects.len()
    }

    /// Totals of the whole history, for the size limits.
    pub(super) fn held(&self) -> &HistoryTotals {
        &self.held
    }

    /// Totals of the part of the history that is in memory.
    pub(super) fn working(&self) -> &HistoryTotals {
        &self.working
    }

    /// Number of distinct field names ever used in the document.
    pub(super) fn names(&self) -> usize {
        self.names.len()
    }

    /// The total length of those names.
    pub(super) fn name_bytes(&self) -> usize {
        self.name_bytes
    }

    pub(super) fn approximate_bytes(&self) -> usize {
        DOCUMENT_BYTES + self.changes_bytes() + self.working.graph_bytes() as usize
    }

    /// Estimated memory of the changes in bytes, in automerge and the index together.
    pub(super) fn changes_bytes(&self) -> usize {
        let clocks = self.clocks.len() * self.op_ranges.len() * size_of::<u32>();
        let graph = self.nodes.len() * CHANGE_BYTES + clocks;
        let names = self.names.len() * NAME_BYTES + self.name_bytes;
        graph
            + self.ops.len() * OP_BYTES
            + names
            + self.races.approximate_bytes()
            + self.working.bytes as usize
            + self.base().map_or(0, |base| base.retired.len()) * RETIRED_BYTES
    }

    /// Returns true if `heads` is not empty and each head is a known deletion, or precedes one of them.
    pub(super) fn all_deletions(&self, heads: &[ChangeHash]) -> bool {
        let nodes = heads.iter().map(|hash| self.node_of(hash));
        let deletions = Vec::from_iter(nodes.clone().flatten().filter(|node| self.is_deletion(*node)));
        if deletions.is_empty() || deletions.len() == heads.len() {
            return !deletions.is_empty();
        }
        let deleted = self.clock(deletions);
        nodes.into_iter().all(|node| node.is_some_and(|node| self.covers(&deleted, node)))
    }

    /// The largest operation counter of a change.
    pub(super) fn max_op(&self, change: &ChangeHash) -> Option<u32> {
        self.by_hash.get(change).map(|node| self.nodes[*node as usize].max_op)
    }

    /// Sequence numbers of the changes in `changes` that `actor` made.
    pub(super) fn seqs_of_actor(&self, actor: Actor, changes: &[ChangeHash]) -> Vec<u64> {
        let place = |hash| match self.node_of(hash) {
            Some(change) => Some((self.actor_of(change), self.node(change).seq)),
            None => self.retired(hash),
        };
        changes.iter().filter_map(place).filter(|(author, _)| *author == actor).map(|(_, seq)| seq).collect()
    }

    /// The actor that made a change.
    pub(super) fn author(&self, change: &ChangeHash) -> Option<Actor> {
        self.node_of(change).map(|node| self.actor_of(node))
    }

    pub(super) fn actor_of(&self, change: ChangeRef) -> Actor {
        self.actor_changes[self.node(change).actor as usize].0
    }

    pub(super) fn tip(&self, actor: Actor) -> Option<Tip> {
        match self.actor(actor).and_then(|actor| self.actor_changes[actor as usize].1.last()) {
            Some(last) => Some(Tip { seq: self.node(*last).seq, hash: self.node(*last).hash }),
            None => self.base()?.retired.get(&actor).map(|tip| Tip { seq: tip.seq, hash: tip.hash }),
        }
    }

    /// Each actor's changes, oldest first.
    pub(super) fn changes_by_actor(&self) -> impl Iterator<Item = &[ChangeRef]> {
        self.actor_changes.iter().map(|(_, changes)| changes.as_slice())
    }

    pub(super) fn node_of(&self, hash: &ChangeHash) -> Option<ChangeRef> {
        self.by_hash.get(hash).copied()
    }

    pub(super) fn node(&self, change: ChangeRef) -> &ChangeNode {
        &self.nodes[change as usize]
    }

    /// Sort key that orders changes identically on every node, each after its causal past.
    pub(super) fn rank(&self, change: ChangeRef) -> (u32, Actor) {
        (self.node(change).step, self.actor_of(change))
    }

    pub(super) fn is_deleted(&self) -> bool {
        !self.heads.is_empty() && self.heads.values().all(|head| self.node(*head).deletion)
    }

    /// Returns true if the document was absent or deleted in the change's causal past.
    pub(super) fn creates(&self, change: ChangeRef) -> bool {
        if let Some(creates) = self.base().and_then(|base| base.creates.get(change as usize)) {
            return *creates;
        }
        let dependencies = self.node(change).dependencies.iter().copied();
        if !dependencies.clone().any(|node| self.node(node).deletion) {
            return dependencies.len() == 0;
        }
        let (deletions, others): (Vec<_>, Vec<_>) = dependencies.partition(|node| self.node(*node).deletion);
        // The author's previous change is a dependency even if it was not a head.
        let deleted = self.clock(deletions);
        others.into_iter().all(|other| self.covers(&deleted, other))
    }

    /// Returns true if the change brings back a deleted document with the fields that it had.
    pub(super) fn revives(&self, change: ChangeRef) -> bool {
        let node = self.node(change);
        // Undoing a deletion writes an empty change with an origin. A change at step 1 has no deletion before it.
        node.counts_once()
            && node.is_empty()
            && node.intent == Intent::Explicit
            && node.step > 1
            && self.creates(change)
    }

    /// Returns true if the change does nothing but follow its dependencies.
    pub(super) fn is_join(&self, change: ChangeRef) -> bool {
        self.node(change).is_empty() && !self.node(change).deletion && !self.creates(change)
    }

    /// Returns true if the change starts the document from nothing.
    pub(super) fn starts_afresh(&self, change: ChangeRef) -> bool {
        !self.node(change).deletion && self.creates(change) && !self.revives(change)
    }

    /// Returns the actor's position, assigning one if necessary.
    pub(super) fn intern_actor(&mut self, actor: Actor) -> ActorRef {
        let next = self.op_ranges.len() as ActorRef;
        let place = *self.actors.entry(actor).or_insert(next);
        if place == next {
            self.op_ranges.push(Vec::new());
            self.actor_changes.push((actor, Vec::new()));
        }
        place
    }

    pub(super) fn actor(&self, actor: Actor) -> Option<ActorRef> {
        self.actors.get(&actor).copied()
    }

    /// Looks up an operation of a change that is already in the graph.
    pub(super) fn find(&self, actor: ActorRef, counter: u32) -> Option<OpRef> {
        let op_ranges = self.op_ranges.get(actor as usize)?;
        let after = op_ranges.partition_point(|op_range| op_range.start <= counter);
        let op_range = op_ranges.get(after.checked_sub(1)?)?;
        let offset = counter - op_range.start;
        (offset < op_range.length).then(|| op_range.first + offset)
    }

    pub(super) fn op(&self, op: OpRef) -> Op {
        self.ops[op as usize]
    }

    pub(super) fn object(&self, object: ObjectRef) -> Object {
        self.objects[object as usize]
    }

    /// The object that `op` created, if any.
    pub(super) fn made(&self, op: OpRef) -> Option<ObjectRef> {
        self.made.get(&op).copied()
    }

    /// The operation with this counter and actor.
    pub(super) fn op_by_id(&self, (counter, actor): (u64, Actor)) -> Option<OpRef> {
        self.find(self.actor(actor)?, u32::try_from(counter).ok()?)
    }

    /// Counter and actor of an operation.
    pub(super) fn id(&self, op: OpRef) -> (u64, Actor) {
        let change = self.op(op).change;
        let node = self.node(change);
        let kept = self.base().and_then(|base| base.counters.get(op as usize).copied());
        (u64::from(kept.unwrap_or_else(|| node.start_op + (op - node.first_op))), self.actor_of(change))
    }

    /// Looks up the interned key of a field name.
    pub(super) fn key(&self, name: &str) -> Option<u32> {
        self.names.get(name).copied()
    }

    /// The field name of an interned key.
    pub(super) fn name(&self, key: u32) -> &str {
        &self.names_by_key[key as usize]
    }

    pub(super) fn intern(&mut self, name: &str) -> u32 {
        if let Some(place) = self.names.get(name) {
            return *place;
        }
        let place = self.names.len() as u32;
        let name: Arc<str> = name.into();
        self.names.insert(name.clone(), place);
        self.name_bytes += name.len();
        self.names_by_key.push(name);
        place
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rollback_removes_interned_names() {
        let mut index = Index::new();
        index.mark();
        index.intern("kept");
        let mark = index.mark();
        let bytes = index.changes_bytes();
        assert_eq!([index.intern("kept"), index.intern("new"), index.intern("newer")], [0, 1, 2]);
        index.reset(mark);
        assert_eq!((index.names(), index.changes_bytes()), (1, bytes));
        assert_eq!([index.intern("newer"), index.intern("kept")], [1, 0]);
    }
}
