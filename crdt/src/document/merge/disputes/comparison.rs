//! Three-way comparison of two concurrent versions of a list or text, by the identity of their elements.
//!
//! A *region* is a stretch in which the sides differ, like a hunk in git. It reaches to the next line or list element
//! that neither side touched, and includes that. Its cost depends on its length, not on that of the sequence.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use super::{Dispute, Span};
use crate::document::digest;
use crate::document::index::{ActorRef, ChangeRef, Clock, NONE, OpRef};
use crate::document::merge::Scope;
use crate::document::merge::replay::{Group, Replayed, WORK_MAX, WORK_PER_OP};
use crate::document::tag::Intent;

/// Elements that are skipped at once if none of them existed in either version.
const BLOCK: usize = 64;

/// Every element that a list or text has had, in order.
pub(super) struct Sequence<'a> {
    pub(super) scope: &'a Scope<'a>,
    pub(super) groups: &'a [Group],
    pub(super) is_text: bool,
    /// Sorted pairs of an insertion and its position.
    positions: Vec<(OpRef, usize)>,
    ops_by_actor: BTreeMap<ActorRef, Vec<OpRef>>,
    /// For each block, from its first insertion to its last removal.
    lifetimes: Vec<Range<ChangeRef>>,
    work_left: Cell<usize>,
}

impl<'a> Sequence<'a> {
    pub(super) fn new(scope: &'a Scope<'a>, replayed: &'a Replayed, is_text: bool) -> Self {
        let groups = replayed.groups.as_slice();
        let ops = groups.iter().zip(0..).flat_map(|(group, at)| group.ops.iter().map(move |op| (*op, at)));
        let mut positions = Vec::from_iter(ops.filter(|(op, _)| scope.index.op(*op).insert));
        positions.sort_unstable();
        let mut ops_by_actor = BTreeMap::<_, Vec<_>>::new();
        for op in replayed.earlier.iter().chain(&replayed.compared) {
            ops_by_actor.entry(scope.index.node(scope.change(*op)).actor).or_default().push(*op);
        }
        let lifetime = |block: &[Group]| {
            let changes = block.iter().flat_map(|group| &group.ops).map(|op| scope.change(*op));
            let is_removed = block.iter().all(|group| scope.shown_after(group.ops.iter().copied()).is_none());
            changes.clone().min().unwrap_or(0)..changes.max().filter(|_| is_removed).unwrap_or(NONE)
        };
        let lifetimes = groups.chunks(BLOCK).map(lifetime).collect();
        let work_left = Cell::new(WORK_MAX.saturating_add(replayed.compared.len() * WORK_PER_OP));
        Self { scope, groups, is_text, positions, ops_by_actor, lifetimes, work_left }
    }

    pub(super) fn position(&self, insertion: OpRef) -> Option<usize> {
        Some(self.positions[self.positions.binary_search_by_key(&insertion, |(op, _)| *op).ok()?].1)
    }

    /// Deducts `steps` from the work limit. Returns true if any allowance remains.
    pub(super) fn spend(&self, steps: usize) -> bool {
        self.work_left.set(self.work_left.get().saturating_sub(steps));
        self.work_left.get() > 0
    }
}

/// The fate of an element since the sides diverged. A number is a side.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Status {
    Kept,
    Added(usize),
    Removed(usize),
    RemovedByBoth,
}

/// A character or list element that at least one side shows, or that each has removed by itself.
#[derive(Clone, Copy, Debug)]
pub(super) struct Item {
    pub(super) at: usize,
    pub(super) status: Status,
    /// True if each side inserted it by itself, after the sequence was created.
    pub(super) is_copy: bool,
    /// Each side's last operation on it, unless the other has seen that.
    pub(super) ops: [Option<OpRef>; 2],
    pub(super) content: u64,
    /// From [`digest::to_ascii`]. A list element counts as a newline.
    pub(super) byte: u8,
}

impl Item {
    pub(super) fn is_shown_by(&self, side: usize) -> bool {
        [Status::Kept, Status::Added(side), Status::Removed(1 - side)].contains(&self.status)
    }

    pub(super) fn is_changed_by(&self, side: usize) -> bool {
        [Status::Added(side), Status::Removed(side)].contains(&self.status)
    }

    pub(super) fn is_added(&self) -> bool {
        matches!(self.status, Status::Added(_))
    }

    pub(super) fn ends_line(&self) -> bool {
        self.byte == b'\n'
    }
}

pub(super) fn has(items: &[Item], status: Status) -> bool {
    items.iter().any(|item| item.status == status)
}

/// The values that a side shows.
pub(super) fn contents(items: &[Item], side: usize) -> impl Iterator<Item = u64> {
    items.iter().filter(move |item| item.is_shown_by(side)).map(|item| item.content)
}

pub(super) struct Comparison<'a> {
    pub(super) sequence: &'a Sequence<'a>,
    versions: [ChangeRef; 2],
    clocks: [Rc<Clock>; 2],
    /// The operations that only one side has seen.
    differing: Vec<OpRef>,
    /// Both sides have seen all edits before this one.
    first_unseen: ChangeRef,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(sequence: &'a Sequence<'a>, versions: [ChangeRef; 2]) -> Self {
        let clocks = versions.map(|version| sequence.scope.clock(version));
        let mut this = Self { sequence, versions, clocks, differing: Vec::new(), first_unseen: NONE };
        for ops in sequence.ops_by_actor.values() {
            let [one, other] = [0, 1].map(|side| ops.partition_point(|op| this.has_seen(side, *op)));
            this.differing.extend(&ops[one.min(other)..one.max(other)]);
            let unseen = ops.get(one.min(other)).map_or(NONE, |op| sequence.scope.change(*op));
            this.first_unseen = this.first_unseen.min(unseen);
        }
        this
    }

    fn has_seen(&self, side: usize, op: OpRef) -> bool {
        self.sequence.scope.index.covers(&self.clocks[side], self.sequence.scope.change(op))
    }

    /// Returns true if an operation is meant to count beside an equal one: a splice, or an `insert` into a list.
    pub(super) fn is_explicit(&self, op: OpRef) -> bool {
        let intent = self.sequence.scope.intent(op);
        intent != Intent::Set && !(self.sequence.is_text && intent == Intent::Add)
    }

    /// Returns true if the sides differ only by whole lines, and a marked change is among them.
    pub(super) fn has_only_marked_lines(&self) -> bool {
        let scope = self.sequence.scope;
        self.differing.iter().all(|op| scope.is_in_whole_line(*op) || scope.is_initial(*op))
            && self.differing.iter().any(|op| scope.is_in_marked_line(*op))
    }

    fn item(&self, at: usize) -> Option<Item> {
        let scope = self.sequence.scope;
        let index = scope.index;
        let seen =
            |side| self.sequence.groups[at].ops.iter().copied().filter(move |op| self.has_seen(side, *op));
        let common = || seen(0).filter(|op| self.has_seen(1, *op));
        let is_known = [0, 1].into_iter().all(|side| seen(side).next().is_some());
        let shown = [0, 1].map(|side| scope.shown_after(seen(side)));
        // An element that neither side shows matters only if both know it and it was not removed in their common past.
        // If only one shows it, the other has either removed it or never seen it.
        let status = match shown.map(|op| op.is_some()) {
            [true, true] => Status::Kept,
            [false, false]
                if is_known && (common().next().is_none() || scope.shown_after(common()).is_some()) =>
            {
                Status::RemovedByBoth
            }
            [false, false] => return None,
            [first, _] if is_known => Status::Removed(usize::from(first)),
            [_, second] => Status::Added(usize::from(second)),
        };
        let value = shown[0].or(shown[1]).or_else(|| seen(0).find(|op| index.op(*op).insert))?;
        let content = index.op(value).content;
        let own = |side: usize| {
            seen(side).filter(move |op| !self.has_seen(1 - side, *op) && !scope.is_initial(*op))
        };
        self.sequence.spend(1);
        Some(Item {
            at,
            status,
            is_copy: is_known && common().next().is_none() && !scope.is_initial(index.op(value).key),
            ops: [0, 1].map(|side| own(side).max_by_key(|op| index.id(*op))),
            content,
            byte: if self.sequence.is_text { digest::to_ascii(content) } else { b'\n' },
        })
    }

    fn items(&self, range: Range<usize>) -> impl DoubleEndedIterator<Item = Item> {
        // Changes are numbered in causal order. A block can be skipped if it was removed before the sides diverged, or
        // inserted after both versions.
        let blocks = (range.start / BLOCK..range.end.div_ceil(BLOCK)).filter(|block| {
            let lifetime = &self.sequence.lifetimes[*block];
            lifetime.end >= self.first_unseen
                && self.versions.iter().any(|version| *version >= lifetime.start)
        });
        let positions =
            blocks.flat_map(move |block| range.start.max(block * BLOCK)..range.end.min((block + 1) * BLOCK));
        positions.filter_map(|at| self.item(at))
    }

    /// The regions in order; `None` if the sides differ only by explicit operations.
    pub(super) fn regions(&self) -> Option<Vec<Vec<Item>>> {
        let sequence = self.sequence;
        if self.differing.iter().all(|op| self.is_explicit(*op)) {
            return None;
        }
        let touched =
            self.differing.iter().filter_map(|op| sequence.position(sequence.scope.index.op(*op).key));
        let differs = |item: Item| (0..2).any(|side| item.is_changed_by(side)) || self.is_out_of_order(&item);
        let mut regions = Vec::<Vec<Item>>::new();
        for at in BTreeSet::from_iter(touched) {
            let previous = regions.last().and_then(|region| region.last()).map(|last| last.at);
            if previous < Some(at) && self.item(at).is_some_and(differs) {
                let mut region = self.take_to_edge(self.items(previous.unwrap_or(0)..at).rev());
                region.reverse();
                region.extend(self.take_to_edge(self.items(at..sequence.groups.len())));
                regions.push(region);
            }
        }
        Some(regions)
    }

    /// Takes items until it has an untouched list element or line.
    fn take_to_edge(&self, items: impl Iterator<Item = Item>) -> Vec<Item> {
        let mut taken = Vec::new();
        let mut is_edge = !self.sequence.is_text;
        for item in items {
            taken.push(item);
            is_edge &= item.status == Status::Kept && !item.is_copy;
            if is_edge && item.ends_line() {
                break;
            }
            is_edge |= item.ends_line();
        }
        taken
    }

    /// Returns true if joining copies has put a list element before the one that a side wrote in front of it.
    pub(super) fn is_out_of_order(&self, item: &Item) -> bool {
        let Sequence { scope, is_text, .. } = self.sequence;
        !is_text
            && item.is_copy
            && item.status == Status::Kept
            && item.ops.iter().flatten().map(|op| scope.index.op(*op)).any(|op| {
                op.insert
                    && self.sequence.position(op.link) > Some(item.at)
                    && scope.change(op.link) == op.change
            })
    }

    /// Finds the same insertion at two positions, such as `} b {` before a closing brace and `b { }` after it. Returns the
    /// later one's side, and the items from the start of the earlier one to the end of the later.
    pub(super) fn shifted_insertions(&self, region: &[Item]) -> Vec<(usize, Vec<Item>)> {
        let shifted = |run: &[Item]| {
            let Status::Added(side) = run[0].status else { return None };
            let mut before =
                self.items(0..run[0].at).rev().filter(|item| item.is_shown_by(1 - side)).peekable();
            let kept = std::iter::from_fn(|| before.next_if(|item| item.status == Status::Kept));
            let mut items = Vec::from_iter(kept.take(run.len() - 1));
            items.first().filter(|last| last.ends_line())?;
            let added = std::iter::from_fn(|| before.next_if(|item| item.status == Status::Added(1 - side)));
            items.extend(added.take(run.len()));
            items.reverse();
            items.extend(run);
            let is_same = before.next().is_none_or(|item| item.ends_line())
                && contents(&items, 0).eq(contents(&items, 1))
                && !self.adds_explicitly(&items);
            is_same.then_some((side, items))
        };
        region.chunk_by(|one, next| one.status == next.status).filter_map(shifted).collect()
    }

    pub(super) fn adds_explicitly(&self, items: &[Item]) -> bool {
        items
            .iter()
            .filter(|item| item.is_added())
            .flat_map(|item| item.ops)
            .flatten()
            .any(|op| self.is_explicit(op))
    }

    /// A dispute over `spans`, between the changes to `items`.
    pub(super) fn dispute(&self, items: &[Item], spans: Vec<Span>) -> Dispute {
        let scope = self.sequence.scope;
        let changes = [0, 1].map(|side| {
            let changes = items.iter().filter_map(|item| item.ops[side]).map(|op| scope.change(op));
            let mut changes = Vec::from_iter(BTreeSet::from_iter(changes));
            changes.sort_by_key(|change| scope.index.rank(*change));
            if changes.is_empty() { vec![self.versions[side]] } else { changes }
        });
        Dispute { versions: self.versions, changes, spans }
    }
}

impl Span {
    /// The span of adjacent items, of which there must be one.
    pub(super) fn of(items: &[Item]) -> Self {
        let range = items[0].at..items[items.len() - 1].at + 1;
        let shown = |side| items.iter().filter(|item| item.is_shown_by(side)).map(|item| item.at).collect();
        Self { reach: range.clone(), range, shown: [0, 1].map(shown) }
    }

    /// A span for each item that the sides do not both show.
    pub(super) fn each(items: &[Item]) -> Vec<Self> {
        items.chunks(1).filter(|item| item[0].status != Status::Kept).map(Self::of).collect()
    }
}
