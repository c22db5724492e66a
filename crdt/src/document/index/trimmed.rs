//! Restores a document's history index from a snapshot. Such an index lacks the dropped changes.
//!
//! The kept changes come first, each depending on its nearest kept ancestors.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::{ChangeNode, ChangeRef, Clock, Effect, Index, NONE, Object, Op, OpRange, OpRef, ROOT};
use crate::base::id::{Actor, ChangeHash};
use crate::document::snapshot::{Aliases, Extent, KeptAction, KeptChange, KeptKey, KeptOp, Snapshot};
use crate::history::Frontier;

/// The state that an index has only if it was restored from a snapshot.
#[derive(Debug, Clone, Default)]
pub(in crate::document) struct Base {
    /// The causal past that every later change must include.
    pub(in crate::document) horizon: Clock,
    /// Clock of the whole snapshot. Only versions that include it can be read.
    pub(in crate::document) end: Clock,
    pub(in crate::document) aliases: Aliases,
    /// As [`Snapshot::latest_time`].
    pub(super) latest_time: i64,
    /// Counters of the kept operations, which are not consecutive.
    pub(super) counters: Vec<u32>,
    /// [`Index::creates`] of each kept change.
    pub(super) creates: Vec<bool>,
    /// Removed objects and counters whose contents were dropped.
    stubs: BTreeSet<OpRef>,
    /// As [`Snapshot::retired`].
    pub(in crate::document) retired: Frontier,
    retired_by_hash: BTreeMap<ChangeHash, (Actor, u64)>,
    extent: Extent,
}

impl Index {
    pub(in crate::document) fn base(&self) -> Option<&Base> {
        self.base.as_deref()
    }

    pub(in crate::document) fn extent(&self) -> Extent {
        self.base().map(|base| base.extent).unwrap_or_default()
    }

    pub(in crate::document) fn aliases_mut(&mut self) -> Option<&mut Aliases> {
        self.base.as_mut().map(|base| &mut base.aliases)
    }

    pub(in crate::document) fn is_stub(&self, op: OpRef) -> bool {
        self.base().is_some_and(|base| base.stubs.contains(&op))
    }

    /// The actor and sequence number of a retired actor's last change.
    pub(in crate::document) fn retired(&self, change: &ChangeHash) -> Option<(Actor, u64)> {
        self.base()?.retired_by_hash.get(change).copied()
    }

    /// Returns true if a new change can depend on `change`.
    pub(in crate::document) fn can_follow(&self, change: &ChangeHash) -> bool {
        self.contains(change) || self.retired(change).is_some()
    }

    pub(in crate::document) fn latest_time(&self) -> i64 {
        self.latest_time_up_to(u32::MAX)
    }

    /// The greatest depth of any change in the snapshot, or 0 without a snapshot. Changes up to this depth may have
    /// been dropped, so a timeline lists only deeper ones.
    pub(super) fn snapshot_step_max(&self) -> u32 {
        let kept = &self.nodes[..self.base().map_or(0, |base| base.creates.len())];
        kept.iter().map(|node| node.step).max().unwrap_or(0)
    }

    /// The latest timestamp of the changes that a timeline omits.
    pub(in crate::document) fn latest_unlisted_time(&self) -> i64 {
        self.latest_time_up_to(self.snapshot_step_max())
    }

    fn latest_time_up_to(&self, step: u32) -> i64 {
        let times = self.nodes.iter().filter(|node| node.step <= step).map(|node| node.time);
        times.chain(self.base().map(|base| base.latest_time)).max().unwrap_or(0)
    }

    pub(in crate::document) fn dependencies(&self, change: ChangeRef) -> &[ChangeRef] {
        &self.node(change).dependencies
    }

    pub(in crate::document) fn ops_of(&self, change: ChangeRef) -> Range<OpRef> {
        self.node(change).first_op
            ..self.nodes.get(change as usize + 1).map_or(self.next_op(), |next| next.first_op)
    }

    /// Returns a change's metadata for a snapshot, without dependencies, settlements or operations.
    pub(in crate::document) fn kept_change(&self, change: ChangeRef) -> KeptChange {
        let ChangeNode { hash, seq, start_op, max_op, time, step, intent, origin, deletion, .. } =
            *self.node(change);
        KeptChange {
            hash,
            actor: self.actor_of(change),
            seq,
            start_op,
            max_op,
            time,
            step,
            intent,
            origin,
            deletion,
            whole_lines: self.node(change).whole_lines.then_some(true),
            guesses: self.node(change).guesses.then_some(true),
            mark: self.node(change).mark,
            priority: self.node(change).priority,
            stamp: self.node(change).stamp,
            creates: self.creates(change),
            in_horizon: false,
            dependencies: Vec::new(),
            settlements: BTreeSet::new(),
            ops: Vec::new(),
        }
    }

    /// Builds the index of a snapshot. An inconsistent snapshot gives `None` or a panic, which callers catch.
    pub(in crate::document) fn restore(snapshot: &Snapshot, aliases: Aliases) -> Option<Self> {
        let mut index = Self { held: snapshot.held, working: snapshot.working(), ..Self::new() };
        let mut base = Base {
            aliases,
            latest_time: snapshot.latest_time,
            extent: snapshot.extent(),
            retired: snapshot.retired.clone(),
            retired_by_hash: snapshot
                .retired
                .iter()
                .map(|(actor, tip)| (tip.hash, (*actor, tip.seq)))
                .collect(),
            ..Base::default()
        };
        for kept in &snapshot.changes {
            index.restore_change(kept, &mut base)?;
        }
        for (op, kept) in (0..).zip(snapshot.ops()) {
            base.counters.push(kept.counter);
            if matches!(index.op(op).effect, Effect::Make | Effect::Counter) {
                base.stubs.extend(kept.races.is_none().then_some(op));
                index.restore_races(op, kept.races.as_deref());
            }
        }
        index.base = Some(Box::new(base));
        Some(index)
    }

    fn restore_change(&mut self, kept: &KeptChange, base: &mut Base) -> Option<()> {
        let KeptChange { hash, actor, seq, start_op, max_op, time, step, intent, origin, deletion, .. } =
            *kept;
        let actor = self.intern_actor(actor);
        let first_op = self.mark().ops as OpRef;
        for op in &kept.ops {
            let op_range = OpRange { start: op.counter, length: 1, first: self.next_op() };
            self.op_ranges[actor as usize].push(op_range);
            self.restore_op(op)?;
        }
        let hashes: Vec<_> = kept.dependencies.iter().map(|change| self.node(*change).hash).collect();
        let past = self.past(&hashes);
        let dependencies = kept.dependencies.as_slice().into();
        let node = ChangeNode {
            hash,
            actor,
            intent,
            whole_lines: kept.whole_lines.is_some(),
            guesses: kept.guesses.is_some(),
            mark: kept.mark,
            priority: kept.priority,
            stamp: kept.stamp,
            origin,
            first_op,
            start_op,
            seq,
            max_op,
            deletion,
            time,
            step,
            dependencies,
        };
        self.link(node, past, &kept.settlements);
        base.creates.push(kept.creates);
        base.end.raise(actor, seq);
        if kept.in_horizon {
            base.horizon.raise(actor, seq);
        }
        Some(())
    }

    fn restore_op(&mut self, kept: &KeptOp) -> Option<()> {
        let own = self.next_op();
        let object = kept.holder.map_or(Some(ROOT), |holder| self.made(holder))?;
        let key = match &kept.key {
            KeptKey::Member(name) => self.intern(name),
            KeptKey::Insert => own,
            KeptKey::Element(element) => *element,
        };
        let effect = match kept.action {
            KeptAction::Make(kind) => {
                self.made.insert(own, self.objects.len() as u32);
                self.objects.push(Object {
                    kind,
                    depth: self.object(object).depth.checked_add(1)?,
                    maker: own,
                });
                Effect::Make
            }
            KeptAction::Delete => Effect::Delete,
            KeptAction::Increment => Effect::Increment,
            KeptAction::Counter => Effect::Counter,
            _ => Effect::Scalar,
        };
        kept.predecessors.iter().for_each(|value| self.push_predecessor(*value));
        self.ops.push(Op {
            object,
            key,
            effect,
            insert: matches!(kept.key, KeptKey::Insert),
            change: self.nodes.len() as ChangeRef,
            link: kept.link.unwrap_or(NONE),
            previous: NONE,
            content: kept.content,
        });
        Some(())
    }
}
