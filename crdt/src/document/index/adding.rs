//! Adds a change to the index, operation by operation, and rolls back one that was added in part.

use std::collections::BTreeSet;

use super::super::digest;
use super::super::origin::Origin;
use super::super::tag::{Settlement, Tag};
use super::{ChangeNode, ChangeRef, Clock, Index, Kind, NONE, Object, ObjectRef, Op, OpRange, OpRef};
use crate::base::id::{Actor, ChangeHash};
use crate::history::ChangeCounts;

/// Metadata of a change to add to the graph.
pub(in crate::document) struct NewChange<'a> {
    pub(in crate::document) hash: ChangeHash,
    pub(in crate::document) actor: Actor,
    pub(in crate::document) seq: u64,
    pub(in crate::document) start_op: u32,
    pub(in crate::document) dependencies: &'a [ChangeHash],
    pub(in crate::document) deletion: bool,
    pub(in crate::document) tag: Tag,
    pub(in crate::document) origin: Option<Origin>,
    pub(in crate::document) time: i64,
    pub(in crate::document) bytes: u32,
}

/// Rollback point, taken before a change is added.
#[derive(Clone, Copy)]
pub(in crate::document) struct Mark {
    pub(super) ops: usize,
    objects: usize,
    names: usize,
}

impl Index {
    /// Starts adding a change and returns the rollback point.
    pub(in crate::document) fn mark(&mut self) -> Mark {
        self.new_predecessors.clear();
        Mark { ops: self.ops.len(), objects: self.objects.len(), names: self.names.len() }
    }

    /// Removes every operation, object and name added since `mark`, which must be the latest mark.
    pub(in crate::document) fn reset(&mut self, mark: Mark) {
        for name in self.names_by_key.split_off(mark.names) {
            self.names.remove(&name);
            self.name_bytes -= name.len();
        }
        self.reset_operations(mark);
    }

    /// Like [`Self::reset`], but keeps the names.
    pub(in crate::document) fn reset_operations(&mut self, mark: Mark) {
        self.ops.truncate(mark.ops);
        self.objects.truncate(mark.objects);
        drop(self.made.split_off(&(mark.ops as OpRef)));
    }

    /// Position of the next operation to be added.
    pub(in crate::document) fn next_op(&self) -> OpRef {
        self.ops.len() as OpRef
    }

    /// The newest change's predecessor references, as (value, referring operation) pairs.
    pub(in crate::document) fn last_predecessors(&self) -> &[(OpRef, OpRef)] {
        &self.new_predecessors
    }

    /// Records that the next operation has `value` as a predecessor.
    pub(in crate::document) fn push_predecessor(&mut self, value: OpRef) {
        self.new_predecessors.push((value, self.next_op()));
    }

    /// Adds an operation of the change being added. `makes` is the object that it creates, if any.
    pub(in crate::document) fn push_op(&mut self, op: Op, makes: Option<Object>) {
        // Fold the operation into the digest of each enclosing object that the same change created.
        let holder = self.object(op.object);
        let mut maker = holder.maker;
        let mut word = None;
        while maker != NONE && self.op(maker).change == op.change {
            let word = *word.get_or_insert_with(|| {
                let name = if holder.kind == Kind::Map { self.name(op.key) } else { "" };
                digest::of_member(name, holder.depth, op.content)
            });
            let made = &mut self.ops[maker as usize];
            made.content = digest::fold(made.content, word);
            maker = self.objects[made.object as usize].maker;
        }
        if let Some(object) = makes {
            self.made.insert(self.next_op(), self.objects.len() as ObjectRef);
            self.objects.push(object);
        }
        self.ops.push(op);
    }

    /// Adds the change whose operations were pushed since `mark`, and whose past is `clock`.
    pub(in crate::document) fn commit(&mut self, change: &NewChange<'_>, mark: Mark, clock: Clock) {
        let actor = self.intern_actor(change.actor);
        let length = (self.ops.len() - mark.ops) as u32;
        let max_op = change.start_op + length - 1;
        let dependencies: Box<[ChangeRef]> =
            change.dependencies.iter().filter_map(|hash| self.by_hash.get(hash).copied()).collect();
        let before = dependencies.iter().map(|node| self.nodes[*node as usize].step).max();
        let node = ChangeNode {
            hash: change.hash,
            intent: change.tag.intent,
            whole_lines: change.tag.whole_lines,
            guesses: change.tag.guesses,
            mark: change.tag.mark,
            priority: change.tag.priority,
            stamp: change.tag.stamp,
            origin: change.origin,
            first_op: mark.ops as OpRef,
            start_op: change.start_op,
            actor,
            seq: change.seq,
            max_op,
            deletion: change.deletion,
            time: change.time,
            step: before.unwrap_or(0) + 1,
            dependencies,
        };
        if length > 0 {
            self.op_ranges[actor as usize].push(OpRange {
                start: change.start_op,
                length,
                first: mark.ops as OpRef,
            });
        }
        let counted = ChangeCounts {
            hash: &change.hash,
            seq: change.seq,
            dependencies: change.dependencies.len(),
            deletes: change.deletion,
            ops: u64::from(length),
            bytes: change.bytes,
        };
        self.held.add(&counted);
        self.working.add(&counted);
        let was_retired = change.seq > 1 && self.actor_changes[actor as usize].1.is_empty();
        self.working.actors += u64::from(was_retired);
        self.link(node, clock, &change.tag.settlements);
    }

    /// Puts a change into the graph, given the clock of its past.
    pub(super) fn link(&mut self, change: ChangeNode, mut clock: Clock, settlements: &BTreeSet<Settlement>) {
        let node = self.nodes.len() as ChangeRef;
        for dependency in &change.dependencies {
            self.heads.remove(&self.nodes[*dependency as usize].hash);
        }
        self.heads.insert(change.hash, node);
        self.by_hash.insert(change.hash, node);
        self.actor_changes[change.actor as usize].1.push(node);
        clock.raise(change.actor, change.seq);
        self.nodes.push(change);
        self.record(node, &clock, settlements);
        self.clocks.insert(node, clock);
        self.evict_clock(node);
    }
}
