//! Deduplicates equal concurrent insertions into a list or text, by a three-way comparison of the changes.
//!
//! The operations are replayed in the order of their IDs. After each change, its version is compared with concurrent
//! versions. A *gap* is the stretch between two elements that both sides show. Equal values that both sides wrote in
//! one gap by declarative writes are copies. They are joined into one *group*, which is shown once:
//!
//! ```text
//! start   [a, z]
//! side A  [a, x, z]
//! side B  [a, x, y, z]
//! result  [a, x, y, z]    both added x in the gap between a and z
//! ```
//!
//! In a text, two sides that rewrote the same words differently *clash*, and only the winner's are shown. Changes that
//! rewrite whole lines are left to `disputes`.
//!
//! Marked changes of whole lines are compared only where versions merge, as in git. Otherwise a line that one side has
//! since replaced would take the other side's equal line with it.
//!
//! A change that has seen all others is compared with nothing, so a local edit never regroups the elements it read.
//!
//! In the index, an operation's `key` is the insertion of its element and its `content` is a digest of its value. An
//! insertion's `link` is the element that it follows.

mod align;
mod clashes;
mod order;
mod start;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use automerge::ReadDoc;

use super::Scope;
use crate::base::id::Actor;
use crate::document::diff;
use crate::document::digest;
use crate::document::index::{ChangeRef, Clock, ObjectRef, OpRef};
use crate::document::origin::EditId;
use crate::document::read::{Crashed, View};
use align::LastLine;
pub(super) use clashes::Clash;
pub(super) use order::Group;
use order::{GroupRef, Order};

/// Work limit in steps for one list or text, and the extra allowance per replayed operation. Once the limit is reached,
/// the search for copies stops and the list or text is reported as a conflict.
pub(super) const WORK_MAX: usize = 2_000_000;
pub(super) const WORK_PER_OP: usize = 256;
/// Once a sixteenth of the work limit is used, a gap also ends after this many consecutive elements whose removal both
/// sides have seen. Otherwise each rewrite of a word would scan all its earlier versions.
const STALE_MAX: usize = 16;
/// Maximum number of earlier writes of an equal value to check for concurrency.
const EQUAL_WRITES_MAX: usize = 16;

pub(super) struct Replayed {
    pub(super) groups: Vec<Group>,
    pub(super) clashes: Vec<Clash>,
    /// The operations before the first that was compared, and those from it on, in the order of their IDs.
    pub(super) earlier: Vec<OpRef>,
    pub(super) compared: Vec<OpRef>,
    /// True if the search for copies stopped at the work limit.
    pub(super) is_partial: bool,
}

/// Replays the copies of one list or text as if they were one object.
pub(super) fn replay<R: ReadDoc>(
    view: &View<'_, R>,
    objects: &[ObjectRef],
    is_text: bool,
    needs_clashes: bool,
) -> Result<Replayed, Crashed> {
    let scope = view.scope;
    let index = view.scope.index;
    // Only `ops` are compared; the `earlier` operations just establish the order. If there are several objects, their
    // initial contents are already copies, so everything is compared.
    let mut earlier = scope.sequence_ops(objects);
    let ops = earlier.split_off(match objects {
        [only] if index.may_hold_copies(*only) => scope.first_compared(&earlier),
        [_] => earlier.len(),
        _ => 0,
    });
    let mut order = Order::new();
    earlier.iter().for_each(|op| order.add(*op, index.op(*op)));
    // Nodes with and without a snapshot must agree, so the comparison ignores anything that a snapshot may have
    // dropped.
    if !ops.is_empty() {
        let firsts = scope.first_by_actor(&ops);
        let referenced = ops.iter().flat_map(|op| [index.op(*op).key, index.op(*op).link]).collect();
        order.exclude_droppable(index, &referenced, |op| {
            firsts.iter().all(|first| scope.op_has_seen(*first, op))
        });
    }
    let mut actors: BTreeMap<Actor, ActorOps> = BTreeMap::new();
    for op in &ops {
        actors.entry(index.id(*op).1).or_default().ops.push(*op);
    }
    let mut replay = Replay {
        view,
        scope,
        is_text,
        order,
        actors,
        marked: ops
            .iter()
            .filter(|op| is_text && scope.is_in_marked_line(**op))
            .map(|op| scope.change(*op))
            .collect(),
        changes_by_value: BTreeMap::new(),
        insertions_by_edit: BTreeMap::new(),
        clashes: Vec::new(),
        work_left: Cell::new(WORK_MAX),
    };
    ops.iter().try_for_each(|op| replay.step(*op))?;
    replay.compare_merged(None)?;
    // Spending nothing only tests whether the work limit was reached.
    let is_partial = !replay.spend(0);
    let hides = replay.clashes.iter().any(|(_, hides)| *hides);
    let clashes = if is_text && (needs_clashes || hides) { replay.settle_clashes(&ops) } else { Vec::new() };
    Ok(Replayed { is_partial, groups: replay.order.into_groups(), clashes, earlier, compared: ops })
}

/// One actor's operations in the list or text, oldest first.
#[derive(Default)]
struct ActorOps {
    ops: Vec<OpRef>,
    /// Number of operations replayed so far.
    replayed: usize,
    /// Number of operations in fully replayed changes.
    finished: usize,
}

/// One side of a comparison: the version as of one change.
struct Side {
    change: ChangeRef,
    clock: Rc<Clock>,
}

/// The groups of a gap that only one side shows, each with the operation that gave it its value.
type Additions = Vec<(GroupRef, OpRef)>;

struct Replay<'a, R> {
    view: &'a View<'a, R>,
    scope: &'a Scope<'a>,
    is_text: bool,
    order: Order,
    actors: BTreeMap<Actor, ActorOps>,
    /// The marked changes that rewrite whole lines.
    marked: BTreeSet<ChangeRef>,
    /// For the digest of each list value or inserted string, the changes that declared it.
    changes_by_value: BTreeMap<u64, Vec<ChangeRef>>,
    /// The insertions of the last change with each edit ID that has repeats.
    insertions_by_edit: BTreeMap<EditId, Vec<OpRef>>,
    /// The clashes between the latest versions, each with true if no edit has seen both and deleted the loser.
    clashes: Vec<(Clash, bool)>,
    work_left: Cell<usize>,
}

impl<R: ReadDoc> Replay<'_, R> {
    /// Deducts `steps` from the work limit. Returns true if any allowance remains.
    fn spend(&self, steps: usize) -> bool {
        self.work_left.set(self.work_left.get().saturating_sub(steps));
        self.work_left.get() > 0
    }

    /// Replays one operation. After the last operation of a change, compares that change with concurrent ones.
    fn step(&mut self, op: OpRef) -> Result<(), Crashed> {
        let scope = self.scope;
        let change = self.scope.change(op);
        if self
            .actors
            .get(&scope.index.id(op).1)
            .is_some_and(|actor_ops| actor_ops.replayed == actor_ops.finished)
        {
            self.compare_merged(Some(change))?;
        }
        self.order.add(op, scope.index.op(op));
        let actor_ops = self.actors.entry(scope.index.id(op).1).or_default();
        actor_ops.replayed += 1;
        let next = actor_ops.ops.get(actor_ops.replayed).map(|op| scope.change(*op));
        if next == Some(change) {
            return Ok(());
        }
        let change_ops = actor_ops.ops[actor_ops.finished..actor_ops.replayed].to_vec();
        actor_ops.finished = actor_ops.replayed;
        if scope.index.may_be_repeat(change) {
            self.join_repeats(&change_ops);
        }
        if !self.spend(0) {
            return Ok(());
        }
        self.work_left.set(self.work_left.get().saturating_add(change_ops.len() * WORK_PER_OP));
        if self.marked.contains(&change) {
            return Ok(());
        }
        // First compare with concurrent changes that declared an equal value, even if their actors have since moved on.
        for other in self.concurrent_equal_writes(change, &change_ops) {
            self.join_copies(&self.sides([change, other]), &change_ops)?;
        }
        // Then compare with each actor's latest replayed change, if it is concurrent.
        let latest = self.actors.values().filter_map(|actor_ops| actor_ops.ops[..actor_ops.finished].last());
        let concurrent = latest
            .map(|op| scope.change(*op))
            .filter(|other| !scope.has_seen(change, *other) && !self.marked.contains(other));
        // If this actor's next change has not seen `other` either, defer the comparison to that change.
        let others: Vec<_> =
            concurrent.filter(|other| next.is_none_or(|next| scope.has_seen(next, *other))).collect();
        for other in others {
            // Stop at an equal version, which has already been compared with the remaining ones.
            if !self.spend(self.actors.len()) || self.compare([change, other])? {
                break;
            }
        }
        Ok(())
    }

    /// Compares the latest versions before an edit, or else of all. `step` compares the pairs without a marked change.
    fn compare_merged(&mut self, edit: Option<ChangeRef>) -> Result<(), Crashed> {
        if self.marked.is_empty() {
            return Ok(());
        }
        let scope = self.scope;
        let is_before = |op: &OpRef| edit.is_none_or(|edit| scope.has_seen(edit, scope.change(*op)));
        let last = self.actors.values().filter_map(|ActorOps { ops, finished, .. }| {
            ops[..ops[..*finished].partition_point(is_before)].last()
        });
        let mut versions = scope.latest(last.map(|op| scope.change(*op)).collect());
        versions.sort_by_key(|change| scope.index.rank(*change));
        for (position, version) in versions.iter().enumerate() {
            for other in &versions[..position] {
                let is_marked = self.marked.contains(version) || self.marked.contains(other);
                if is_marked && (!self.spend(self.actors.len()) || self.compare([*version, *other])?) {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Joins the insertions of a change with the equal ones of its repeat, wherever they are.
    fn join_repeats(&mut self, change_ops: &[OpRef]) {
        let scope = self.scope;
        let index = self.scope.index;
        let own = Vec::from_iter(change_ops.iter().copied().filter(|op| index.op(*op).insert));
        let Some(&first) = own.first() else { return };
        let earlier = self.insertions_by_edit.insert(scope.edit_id(first), own.clone());
        let Some(earlier) = earlier.filter(|earlier| scope.are_repeats(earlier[0], first)) else { return };
        let [old, new] = [&earlier, &own].map(|ops| Vec::from_iter(ops.iter().map(|op| scope.content(*op))));
        for (from, to) in diff::matches(&old, &new) {
            let [target, group] = [earlier[from], own[to]].map(|op| self.order.group_of(op));
            if group != target {
                self.order.join(group, target, &[]);
            }
        }
    }

    /// Records the values that a change declared, and returns concurrent changes that declared any of them too. For
    /// each value, only the newest and oldest of the recent matches are returned.
    fn concurrent_equal_writes(&mut self, change: ChangeRef, change_ops: &[OpRef]) -> Vec<ChangeRef> {
        let scope = self.scope;
        let index = self.scope.index;
        let is_text = self.is_text;
        let mut found = BTreeSet::new();
        // In a text, characters that were inserted one after another count as one value.
        for span in change_ops.chunk_by(|one, next| is_text && index.op(*next).link == *one) {
            if !scope.is_declarative(span[0]) || !index.op(span[0]).effect.is_value() {
                continue;
            }
            let content = span.iter().map(|op| index.op(*op).content).fold(0, digest::fold);
            let changes = self.changes_by_value.entry(content).or_default();
            if changes.last() != Some(&change) {
                let recent = changes.iter().rev().take(EQUAL_WRITES_MAX).copied();
                let mut concurrent = recent.filter(|other| !scope.has_seen(change, *other));
                found.extend([concurrent.next(), concurrent.next_back()].into_iter().flatten());
                changes.push(change);
            }
        }
        let mut found: Vec<_> = found.into_iter().collect();
        found.sort_by_key(|change| index.rank(*change));
        found
    }

    fn sides(&self, changes: [ChangeRef; 2]) -> [Side; 2] {
        changes.map(|change| Side { change, clock: self.scope.clock(change) })
    }

    fn side_has_seen(&self, side: &Side, op: OpRef) -> bool {
        self.scope.index.covers(&side.clock, self.scope.change(op))
    }

    /// Joins copies and records clashes among the operations that only one of two changes has seen. Returns true if the
    /// two versions are then equal.
    fn compare(&mut self, changes: [ChangeRef; 2]) -> Result<bool, Crashed> {
        let sides = self.sides(changes);
        let mut differing_ops = Vec::new();
        for ActorOps { ops, .. } in self.actors.values() {
            let [one, other] =
                sides.each_ref().map(|side| ops.partition_point(|op| self.side_has_seen(side, *op)));
            differing_ops.extend(&ops[one.min(other)..one.max(other)]);
        }
        self.join_copies(&sides, &differing_ops)?;
        if self.is_text {
            for gap in self.gaps(&sides, &differing_ops) {
                self.check_clash(&sides, &gap);
            }
        }
        Ok(self.groups(differing_ops).into_iter().all(|group| {
            let [one, other] =
                sides.each_ref().map(|side| self.shown(side, group).map(|op| self.scope.content(op)));
            one == other
        }))
    }

    /// The groups that these operations belong to. Stops early at the work limit.
    fn groups(&self, ops: impl IntoIterator<Item = OpRef>) -> BTreeSet<GroupRef> {
        let ops = ops.into_iter().take_while(|_| self.spend(1));
        ops.map(|op| self.order.group_of(self.scope.index.op(op).key)).collect()
    }

    /// The operation whose value a side shows for a group; `None` if the element is absent or deleted on that side.
    fn shown(&self, side: &Side, group: GroupRef) -> Option<OpRef> {
        let ops = self.order.ops(group);
        self.spend(1 + ops.len() / 8);
        self.scope.shown_after(ops.iter().copied().filter(|op| self.side_has_seen(side, *op)))
    }

    fn both_show(&self, sides: &[Side; 2], group: GroupRef) -> bool {
        sides.iter().all(|side| self.shown(side, group).is_some())
    }

    /// Returns the gaps that contain the declarative operations among `differing_ops`.
    fn gaps(&self, sides: &[Side; 2], differing_ops: &[OpRef]) -> Vec<Vec<GroupRef>> {
        let mut gaps = Vec::new();
        let mut visited = BTreeSet::new();
        for group in self.groups(differing_ops.iter().copied().filter(|op| self.scope.is_declarative(*op))) {
            if !visited.contains(&group) && !self.both_show(sides, group) {
                let is_new = |group: &GroupRef| !visited.contains(group);
                let mut gap = self.take_to_gap_edge(sides, self.order.before(group).take_while(is_new));
                gap.reverse();
                gap.push(group);
                gap.extend(self.take_to_gap_edge(sides, self.order.after(group).take_while(is_new)));
                visited.extend(gap.iter().copied());
                gaps.push(gap);
            }
        }
        gaps
    }

    /// Takes from `groups` until it reaches an element that both sides show, or `STALE_MAX` ends the gap.
    fn take_to_gap_edge(&self, sides: &[Side; 2], groups: impl Iterator<Item = GroupRef>) -> Vec<GroupRef> {
        let mut found = Vec::new();
        let mut stale = 0;
        for group in groups.take_while(|group| !self.both_show(sides, *group)) {
            let is_stale =
                self.order.ops(group).iter().all(|op| sides.iter().all(|side| self.side_has_seen(side, *op)));
            stale = if is_stale { stale + 1 } else { 0 };
            if stale > STALE_MAX && self.work_left.get() < WORK_MAX - WORK_MAX / 16 {
                break;
            }
            found.push(group);
        }
        found
    }

    /// For each side, returns the values it declared in a gap that the other side has not seen.
    fn additions(&self, sides: &[Side; 2], gap: &[GroupRef]) -> [Additions; 2] {
        [0, 1].map(|side| {
            let is_new = |(group, op): &(GroupRef, OpRef)| {
                let is_known = |known: &OpRef| {
                    self.scope.content(*known) == self.scope.content(*op)
                        && self.side_has_seen(&sides[1 - side], *known)
                };
                self.scope.is_declarative(*op) && !self.order.ops(*group).iter().any(is_known)
            };
            gap.iter()
                .filter_map(|group| Some((*group, self.shown(&sides[side], *group)?)))
                .filter(is_new)
                .collect()
        })
    }

    /// Returns true if a change that only one side has seen rewrote whole lines in a gap.
    fn has_whole_lines(&self, sides: &[Side; 2], gap: &[GroupRef]) -> bool {
        self.is_text
            && gap.iter().flat_map(|group| self.order.ops(*group)).any(|op| {
                self.scope.is_in_whole_line(*op)
                    && self.side_has_seen(&sides[0], *op) != self.side_has_seen(&sides[1], *op)
            })
    }

    /// Splits a gap with whole lines at the characters that only one side removed, so that no copy moves past them.
    fn split_at_lines(&self, sides: &[Side; 2], gap: Vec<GroupRef>) -> Vec<Vec<GroupRef>> {
        if !self.has_whole_lines(sides, &gap) {
            return vec![gap];
        }
        let is_removed = |group: &GroupRef| {
            sides.iter().all(|side| self.order.ops(*group).iter().any(|op| self.side_has_seen(side, *op)))
                && sides.iter().any(|side| self.shown(side, *group).is_some())
        };
        gap.split(is_removed).filter(|part| !part.is_empty()).map(<[_]>::to_vec).collect()
    }

    /// Joins the copies in each gap that contains a declarative operation among `differing_ops`.
    fn join_copies(&mut self, sides: &[Side; 2], differing_ops: &[OpRef]) -> Result<(), Crashed> {
        let gaps = self.gaps(sides, differing_ops).into_iter();
        for gap in Vec::from_iter(gaps.flat_map(|gap| self.split_at_lines(sides, gap))) {
            let added = self.additions(sides, &gap);
            if added.iter().any(Vec::is_empty) {
                continue;
            }
            let pairs = self.pair(sides, &added)?.into_iter();
            let pairs: Vec<_> = pairs.map(|[one, other]| [added[0][one].0, added[1][other].0]).collect();
            let paired: BTreeSet<GroupRef> = pairs.iter().flatten().copied().collect();
            let ranks: BTreeMap<GroupRef, usize> = gap.iter().copied().zip(0..).collect();
            if self.is_text && added.iter().flatten().any(|(_, op)| self.scope.is_in_marked_line(*op)) {
                let is_old = |group: &GroupRef| {
                    sides
                        .iter()
                        .all(|side| self.order.ops(*group).iter().any(|op| self.side_has_seen(side, *op)))
                };
                let old = gap.iter().filter(|group| is_old(group)).map(|group| ranks[group]).collect();
                let pairs = Vec::from_iter(pairs.iter().map(|pair| pair.map(|group| ranks[&group])));
                if (0..2).any(|side| {
                    align::reorders(&pairs, side, added[side].iter().map(|(group, _)| ranks[group]), &old)
                }) {
                    continue;
                }
            }
            for pair in pairs {
                // Move the earlier copy, with the elements inserted after it, to the later copy. This preserves the
                // order of each side.
                let later = usize::from(ranks[&pair[1]] > ranks[&pair[0]]);
                let moved = self.order.ops(pair[1 - later]);
                let is_behind = |op: &OpRef| {
                    self.side_has_seen(&sides[1 - later], *op)
                        || moved.iter().any(|copy| self.scope.op_has_seen(*op, *copy))
                };
                // An element moves along if it is unpaired and the later copy's side has not seen it. It must also
                // belong to the earlier copy's side, or come from a change that had seen that copy.
                let follows = |group: &GroupRef| {
                    !paired.contains(group)
                        && self.order.ops(*group).iter().any(is_behind)
                        && !self.order.ops(*group).iter().any(|op| self.side_has_seen(&sides[later], *op))
                };
                let followers: Vec<_> = self.order.after(pair[1 - later]).take_while(follows).collect();
                self.order.join(pair[1 - later], pair[later], &followers);
            }
        }
        Ok(())
    }

    /// Returns the index pairs of additions that are copies of each other.
    fn pair(&self, sides: &[Side; 2], added: &[Additions; 2]) -> Result<Vec<[usize; 2]>, Crashed> {
        let content = |op: OpRef| self.scope.index.op(op).content;
        let contents: [Vec<u64>; 2] =
            added.each_ref().map(|side| side.iter().map(|(_, op)| content(*op)).collect());
        if self.is_text {
            let is_whole = added.iter().flatten().any(|(_, op)| self.scope.is_in_whole_line(*op));
            return Ok(if is_whole {
                align::lines(&contents, self.last_line(sides, added))
            } else {
                align::characters(&contents)
            });
        }
        let mut pairs = align::elements(&contents);
        pairs.extend(self.pair_edited(sides, added, &pairs)?);
        if !pairs.is_empty() && added.iter().all(|side| pairs.len() < side.len()) {
            // The sides added different things. Do not pair a value that the list repeats anyway, such as a flag before
            // each argument: each side keeps its own.
            let common = self.order.all().filter(|group| self.both_show(sides, *group));
            let repeated: BTreeSet<u64> =
                common.filter_map(|group| self.shown(&sides[0], group)).map(content).collect();
            pairs.retain(|[one, _]| !repeated.contains(&contents[0][*one]));
        }
        Ok(pairs)
    }

    /// Decides whether additions that do not end in a newline are the new content of an existing line.
    fn last_line(&self, sides: &[Side; 2], added: &[Additions; 2]) -> LastLine {
        let is_marked = added.iter().flatten().any(|(_, op)| self.scope.is_in_marked_line(*op));
        let shorter = usize::from(added[1].len() < added[0].len());
        let mut rest = added[shorter].last().into_iter().flat_map(|(group, _)| self.order.after(*group));
        let anchors = added
            .each_ref()
            .map(|side| side.first().map(|(_, op)| self.order.group_of(self.scope.index.op(*op).link)));
        if is_marked
            && (anchors[0] != anchors[1] || rest.any(|group| self.shown(&sides[shorter], group).is_some()))
        {
            LastLine::Rewritten
        } else {
            LastLine::Open
        }
    }

    /// Pairs the remaining objects that differed when they were inserted, and were then edited until they were equal.
    fn pair_edited(
        &self,
        sides: &[Side; 2],
        added: &[Additions; 2],
        pairs: &[[usize; 2]],
    ) -> Result<Vec<[usize; 2]>, Crashed> {
        let scope = self.scope;
        let index = self.scope.index;
        // Each side's unpaired objects, each with its last edit that had not seen the other side.
        let unpaired = [0, 1].map(|side| {
            let paired: BTreeSet<usize> = pairs.iter().map(|pair| pair[side]).collect();
            let is_divergent =
                |edit: &ChangeRef| scope.includes(*edit) && !scope.has_seen(*edit, sides[1 - side].change);
            let last_edit = |op| {
                let edits =
                    index.edits(op).filter_map(|edits| edits[..edits.partition_point(is_divergent)].last());
                edits.copied().max_by_key(|edit| index.rank(*edit))
            };
            let objects = added[side]
                .iter()
                .enumerate()
                .filter(|(rank, (_, op))| !paired.contains(rank) && index.made(*op).is_some());
            objects.map(|(rank, (_, op))| (rank, *op, last_edit(*op))).collect::<Vec<_>>()
        });
        if unpaired.iter().any(Vec::is_empty) || unpaired.iter().flatten().all(|(_, _, edit)| edit.is_none())
        {
            return Ok(Vec::new());
        }
        let mut contents = [Vec::new(), Vec::new()];
        for (contents, objects) in contents.iter_mut().zip(&unpaired) {
            for (_, op, edit) in objects.iter().take_while(|_| self.spend(WORK_PER_OP)) {
                let then = scope.after(edit.unwrap_or(scope.change(*op)));
                contents.push(self.view.within(&then).unmerged_digest(*op)?);
            }
        }
        Ok(align::elements(&contents)
            .into_iter()
            .map(|[one, other]| [unpaired[0][one].0, unpaired[1][other].0])
            .collect())
    }
}
