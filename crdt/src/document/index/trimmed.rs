//! An index that starts from a snapshot.
//!
//! The kept changes come first and have no dependencies, except the cut, which depends on all of them. So live values
//! at one place are concurrent, as they were, and every later change knows them all.

use super::{Clock, Effect, Index, NONE, Node, NodeRef, Object, Op, ROOT, Run};
use crate::document::snapshot::{Aliases, KeptChange, KeptKey, KeptOp, KeptValue, Snapshot};

#[derive(Debug, Clone)]
pub(in crate::document) struct Base {
    pub(in crate::document) cut: NodeRef,
    /// Changes up to the cut, dropped ones included.
    pub(in crate::document) changes: u64,
    pub(in crate::document) latest_time: i64,
    pub(in crate::document) aliases: Aliases,
    /// Counters of the kept operations, which are not consecutive.
    pub(super) counters: Vec<u32>,
}

impl Index {
    pub(in crate::document) fn base(&self) -> Option<&Base> {
        self.base.as_ref()
    }

    pub(in crate::document) fn aliases_mut(&mut self) -> Option<&mut Aliases> {
        self.base.as_mut().map(|base| &mut base.aliases)
    }

    /// Whether a change is before the cut, so that its version is gone.
    pub(in crate::document) fn is_trimmed(&self, change: NodeRef) -> bool {
        self.base().is_some_and(|base| change < base.cut)
    }

    pub(in crate::document) fn latest_time(&self) -> i64 {
        self.nodes
            .iter()
            .map(|node| node.time)
            .chain(self.base().map(|base| base.latest_time))
            .max()
            .unwrap_or(0)
    }

    pub(in crate::document) fn kept_change(&self, change: NodeRef) -> KeptChange {
        let Node { hash, seq, max_op, time, step, intent, deletion, .. } = *self.node(change);
        KeptChange { hash, actor: self.actor_of(change), seq, max_op, time, step, intent, deletion }
    }

    pub(in crate::document) fn restore(snapshot: &Snapshot, aliases: Aliases) -> Option<Self> {
        let mut index = Self { held: snapshot.held, ..Self::new() };
        let cut = NodeRef::try_from(snapshot.changes.len().checked_sub(1)?).ok()?;
        for (change, kept) in (0..).zip(&snapshot.changes) {
            let KeptChange { hash, actor, seq, max_op, time, step, intent, deletion } = *kept;
            let actor = index.enter_actor(actor);
            let dependencies = if change == cut { (0..cut).collect() } else { Box::default() };
            index.nodes.push(Node {
                hash,
                actor,
                intent,
                first_op: 0,
                start_op: 0,
                seq,
                max_op,
                deletion,
                time,
                step,
                dependencies,
            });
            index.by_hash.insert(hash, change);
            index.authors[actor as usize].1.push(change);
        }
        index.heads.insert(index.node(cut).hash, cut);
        index.clocks.insert(cut, index.clock([cut]));
        snapshot.ops.iter().try_for_each(|op| index.restore_op(op))?;
        let mut counters: Vec<u32> = snapshot.ops.iter().map(|op| op.counter).collect();
        for (counter, kept) in (0..).zip(&snapshot.ops) {
            // One increment of the cut stands for all dropped ones. No change can name it.
            if let KeptValue::Counter { value, carried } = kept.value
                && (carried != 0 || value != kept.content.cast_signed())
            {
                let link =
                    if kept.content.cast_signed().wrapping_add(carried) == value { counter } else { NONE };
                let content = carried.cast_unsigned();
                index.append(Op {
                    effect: Effect::Increment,
                    insert: false,
                    change: cut,
                    link,
                    content,
                    ..index.op(counter)
                });
                counters.push(0);
            }
        }
        index.base = Some(Base {
            cut,
            changes: snapshot.held.changes,
            latest_time: snapshot.latest_time,
            aliases,
            counters,
        });
        Some(index)
    }

    fn restore_op(&mut self, kept: &KeptOp) -> Option<()> {
        let (own, actor) = (self.next_op(), self.nodes.get(kept.change as usize)?.actor);
        let object = kept.holder.map_or(Some(ROOT), |holder| self.made(holder))?;
        let (key, link) = match &kept.key {
            KeptKey::Member(name) => (self.intern(name), NONE),
            KeptKey::Behind(anchor) => (own, anchor.unwrap_or(NONE)),
            KeptKey::Element(element) => (*element, NONE),
        };
        let effect = match kept.value {
            KeptValue::Scalar(ref text) => {
                self.value_bytes += text.len();
                Effect::Scalar
            }
            KeptValue::Counter { .. } => Effect::Counter,
            KeptValue::Object { kind, .. } => {
                self.made.insert(own, self.objects.len() as u32);
                self.objects.push(Object {
                    kind,
                    depth: self.object(object).depth.checked_add(1)?,
                    maker: own,
                });
                self.restore_object(own, &kept.value);
                Effect::Make
            }
        };
        self.runs[actor as usize].push(Run { start: kept.counter, length: 1, first: own });
        let insert = matches!(kept.key, KeptKey::Behind(_));
        self.append(Op {
            object,
            key,
            effect,
            insert,
            change: kept.change,
            link,
            previous: NONE,
            content: kept.content,
        });
        Some(())
    }

    fn append(&mut self, op: Op) {
        self.ops.push(op);
        self.record_write(self.next_op() - 1, self.node(op.change).actor, &Clock::default());
    }
}
