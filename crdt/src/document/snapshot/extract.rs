//! Collects the live operations of a document, if they are all that the merge rules need from now on.

use std::collections::{BTreeMap, BTreeSet};

use automerge::{Automerge, ObjId};

use super::{KeptKey, KeptOp, KeptValue, Snapshot};
use crate::document::RULES;
use crate::document::conflicts::Revival;
use crate::document::index::{Effect, Index, Kind, NONE, NodeRef, OpRef, Place};
use crate::document::json::Json;
use crate::document::read::{Crashed, Node, Values, View};
use crate::document::tag::Settlement;

/// Most operations of a snapshot.
const OPS_MAX: usize = 100_000;

#[derive(Default)]
pub(in crate::document) struct Live {
    /// Each live operation, with its value unless it made an object.
    pub(in crate::document) values: BTreeMap<OpRef, Option<Json>>,
    /// The sum of the increments at a place, under one of its counters.
    pub(in crate::document) carried: BTreeMap<OpRef, i64>,
    /// For each element, the nearest one before it with a smaller id. Inserting behind that one gives the same order.
    anchors: BTreeMap<OpRef, Option<OpRef>>,
}

type Whole<'a> = View<'a, Automerge>;

impl Live {
    pub(super) fn of(view: &Whole<'_>) -> Result<Option<Self>, Crashed> {
        let mut live = Self::default();
        let suffices = Revival::find(view.scope).is_none() && live.inside(view, &view.root().node)?;
        Ok(suffices.then_some(live))
    }

    /// Returns whether the live operations suffice, as the functions below do. Recursion is bounded by the depth rule.
    fn inside(&mut self, view: &Whole<'_>, node: &Node) -> Result<bool, Crashed> {
        match node {
            Node::Scalar(_) => Ok(true),
            Node::Map(maps) => {
                for (key, values) in view.live_and_raced_members(maps)? {
                    if !self.place(view, &view.places(maps, &key), values)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            Node::List(ids) | Node::Text(ids) => Ok(!view.scope.has_copies(ids)
                && view.examine_sequence(node)?.alternatives.is_empty()
                && self.elements(view, &ids[0])?),
        }
    }

    fn elements(&mut self, view: &Whole<'_>, list: &ObjId) -> Result<bool, Crashed> {
        let (index, mut smaller) = (view.scope.index, Vec::new());
        for values in view.live_elements(list)? {
            let [(_, id)] = values.as_slice() else { return Ok(false) };
            let Some(place @ (_, element)) = view.scope.op(id).map(|op| index.place(op)) else {
                return Ok(false);
            };
            while smaller.pop_if(|before| index.id(*before) > index.id(element)).is_some() {}
            self.anchors.insert(element, smaller.last().copied());
            smaller.push(element);
            if !self.place(view, &[place], values)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn place(&mut self, view: &Whole<'_>, places: &[Place], values: Values) -> Result<bool, Crashed> {
        let (scope, index) = (view.scope, view.scope.index);
        let ops: Vec<OpRef> = values.iter().filter_map(|(_, id)| scope.op(id)).collect();
        let is_discarded =
            |op: &OpRef| index.settled_by(Settlement::Discard(scope.short_id(*op))).next().is_some();
        if self.values.len() > OPS_MAX
            || ops.iter().any(is_discarded)
            || !scope.stand_alone(places, &ops)
            || !self.carry(view, places, &ops)
        {
            return Ok(false);
        }
        for ((node, _), op) in values.iter().zip(ops) {
            self.values.insert(op, if let Node::Scalar(value) = node { Some(value.clone()) } else { None });
        }
        let (entry, lost) = view.examine(places, values);
        for node in
            entry.iter().flat_map(|entry| entry.rivals.iter().map(|(rival, _)| rival).chain([&entry.node]))
        {
            if !self.inside(view, node)? {
                return Ok(false);
            }
        }
        Ok(lost.is_empty())
    }

    /// Sums the increments at each place. That suffices if all live counters had missed the same ones, and no other write.
    fn carry(&mut self, view: &Whole<'_>, places: &[Place], live: &[OpRef]) -> bool {
        let (scope, index) = (view.scope, view.scope.index);
        let counters = || live.iter().copied().filter(|op| index.op(*op).effect == Effect::Counter);
        if counters().next().is_none() {
            return true;
        }
        let mut missed = live.iter().map(|value| {
            let mut unseen = scope.unseen(places, &scope.clock(scope.change(*value)));
            unseen.retain(|op| !live.contains(op));
            unseen
        });
        let increments = missed.next().unwrap_or_default();
        missed.all(|others| others == increments)
            && increments.into_iter().all(|op| {
                let Some(counter) = counters().find(|counter| index.place(*counter) == index.place(op))
                else {
                    return false;
                };
                let sum = self.carried.entry(counter).or_default();
                *sum = sum.wrapping_add(index.op(op).content.cast_signed());
                index.op(op).effect == Effect::Increment
            })
    }

    pub(in crate::document) fn snapshot(&self, index: &Index) -> Option<Snapshot> {
        if index.heads_count() != 1 || index.is_deleted() {
            return None;
        }
        let ops: BTreeSet<OpRef> = self.values.keys().chain(self.anchors.keys()).copied().collect();
        let last_edit =
            |op| index.edits(op).filter_map(<[_]>::last).copied().max_by_key(|edit| index.rank(*edit));
        let mut changes: BTreeSet<NodeRef> =
            index.changes_by_actor().filter_map(<[_]>::last).copied().collect();
        changes.extend(ops.iter().flat_map(|op| [Some(index.op(*op).change), last_edit(*op)]).flatten());
        let [ops, changes] =
            [ops, changes].map(|kept| kept.into_iter().zip(0..).collect::<BTreeMap<u32, u32>>());
        let keep = |op: &OpRef| {
            let found = index.op(*op);
            let holder = index.object(found.object);
            let key = match holder.kind {
                Kind::Map => KeptKey::Member(index.name(found.key).to_owned()),
                _ if found.insert => KeptKey::Behind(self.anchors[op].map(|anchor| ops[&anchor])),
                _ => KeptKey::Element(ops[&found.key]),
            };
            let value = match self.values.get(op) {
                // An insertion that was overwritten still gives the element its position.
                None => KeptValue::Scalar(Json::Null.to_text()),
                Some(Some(Json::Counter(value))) => {
                    KeptValue::Counter { value: *value, carried: self.carried.get(op).copied().unwrap_or(0) }
                }
                Some(Some(scalar)) => KeptValue::Scalar(scalar.to_text()),
                Some(None) => index.kept_object(index.made(*op)?, last_edit(*op).map(|edit| changes[&edit])),
            };
            Some(KeptOp {
                change: changes[&found.change],
                counter: u32::try_from(index.id(*op).0).ok()?,
                holder: (holder.maker != NONE).then(|| ops[&holder.maker]),
                key,
                value,
                content: if self.values.contains_key(op) { found.content } else { 0 },
            })
        };
        Some(Snapshot {
            rules: RULES,
            held: *index.held(),
            latest_time: index.latest_time(),
            changes: changes.keys().map(|change| index.kept_change(*change)).collect(),
            ops: ops.keys().map(keep).collect::<Option<_>>()?,
        })
    }
}
