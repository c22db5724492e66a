//! The linked list on which concurrent insertions into a list or text are deduplicated.
//!
//! It holds all elements in order, removed ones included. Each node is a group.

use std::collections::{BTreeMap, BTreeSet};

use crate::document::index::{ChangeRef, Effect, Index, NONE, Op, OpRef};

pub(super) type GroupRef = usize;

/// Sentinel before the first group and after the last.
const END: GroupRef = 0;

/// One element and its copies.
#[derive(Default)]
pub(in crate::document::merge) struct Group {
    /// The insertions, overwrites and deletions of all the copies.
    pub(in crate::document::merge) ops: Vec<OpRef>,
    /// True if the group is hidden because it lost a clash.
    pub(in crate::document::merge) is_loser: bool,
    /// The groups directly before this one that `exclude_droppable` took out of the ring. `into_groups` puts them back.
    excluded: Vec<GroupRef>,
    before: GroupRef,
    after: GroupRef,
}

/// A doubly linked ring of groups.
pub(super) struct Order {
    groups: Vec<Group>,
    /// The group of each insertion.
    by_op: BTreeMap<OpRef, GroupRef>,
    /// Each group with each change that deleted it.
    deleted: BTreeSet<(GroupRef, ChangeRef)>,
}

impl Order {
    pub(super) fn new() -> Self {
        Self {
            groups: vec![Group::default()],
            by_op: BTreeMap::from([(NONE, END)]),
            deleted: BTreeSet::new(),
        }
    }

    /// Adds an operation. Given in the order of their ids, insertions end up in automerge's order.
    pub(super) fn add(&mut self, id: OpRef, op: Op) {
        // An insertion's `link` is the element that it follows, or `NONE` at the start. Any other operation's `key` is
        // the insertion of the element that it changes.
        let group = if op.insert {
            self.groups.push(Group::default());
            self.link(self.groups.len() - 1, self.group_of(op.link));
            self.groups.len() - 1
        } else {
            self.group_of(op.key)
        };
        // A change deletes every copy; recording one of those deletions is enough.
        if op.effect != Effect::Delete || self.deleted.insert((group, op.change)) {
            self.groups[group].ops.push(id);
        }
        if op.insert {
            self.by_op.insert(id, group);
        }
    }

    /// Excludes from the comparison anything that a snapshot may have dropped, so that nodes with and without the
    /// snapshot get the same result. That is every value overwritten in all compared versions, and every element
    /// removed in all of them, unless it is in `referenced`.
    ///
    /// `referenced` holds the elements that compared operations refer to. `is_common` returns true for an operation that all
    /// compared versions have seen.
    pub(super) fn exclude_droppable(
        &mut self,
        index: &Index,
        referenced: &BTreeSet<OpRef>,
        is_common: impl Fn(OpRef) -> bool,
    ) {
        let mut excluded = Vec::new();
        for group in Vec::from_iter(self.all()) {
            let ops = &mut self.groups[group].ops;
            let last = ops.iter().copied().rfind(|op| is_common(*op));
            ops.retain(|op| index.op(*op).insert || Some(*op) == last || !is_common(*op));
            if let [element, removal] = ops[..]
                && is_common(removal)
                && index.op(removal).effect == Effect::Delete
                && !referenced.contains(&element)
            {
                self.unlink(group);
                excluded.push(group);
            } else {
                self.groups[group].excluded = std::mem::take(&mut excluded);
            }
        }
        self.groups[END].excluded = excluded;
    }

    /// The group of the element that this operation inserted.
    pub(super) fn group_of(&self, op: OpRef) -> GroupRef {
        self.by_op.get(&op).copied().unwrap_or(END)
    }

    pub(super) fn ops(&self, group: GroupRef) -> &[OpRef] {
        &self.groups[group].ops
    }

    pub(super) fn hide(&mut self, group: GroupRef) {
        self.groups[group].is_loser = true;
    }

    pub(super) fn all(&self) -> impl Iterator<Item = GroupRef> {
        self.after(END)
    }

    pub(super) fn after(&self, group: GroupRef) -> impl Iterator<Item = GroupRef> {
        let ring = std::iter::successors(Some(group), |group| Some(self.groups[*group].after));
        ring.skip(1).take_while(|group| *group != END)
    }

    /// The groups before `group`, nearest first.
    pub(super) fn before(&self, group: GroupRef) -> impl Iterator<Item = GroupRef> {
        let ring = std::iter::successors(Some(group), |group| Some(self.groups[*group].before));
        ring.skip(1).take_while(|group| *group != END)
    }

    /// Merges `group` into `target`, and moves `followers` to just after it.
    pub(super) fn join(&mut self, group: GroupRef, target: GroupRef, followers: &[GroupRef]) {
        self.unlink(group);
        for op in std::mem::take(&mut self.groups[group].ops) {
            self.by_op.insert(op, target);
            self.groups[target].ops.push(op);
        }
        for follower in followers.iter().rev() {
            self.unlink(*follower);
            self.link(*follower, target);
        }
    }

    pub(super) fn into_groups(mut self) -> Vec<Group> {
        let with_retired = |group: GroupRef| self.groups[group].excluded.iter().copied().chain([group]);
        let order: Vec<GroupRef> =
            self.all().chain([END]).flat_map(with_retired).filter(|group| *group != END).collect();
        order.into_iter().map(|group| std::mem::take(&mut self.groups[group])).collect()
    }

    fn link(&mut self, group: GroupRef, before: GroupRef) {
        let after = std::mem::replace(&mut self.groups[before].after, group);
        self.groups[after].before = group;
        self.groups[group].before = before;
        self.groups[group].after = after;
    }

    fn unlink(&mut self, group: GroupRef) {
        let Group { before, after, .. } = self.groups[group];
        let excluded = std::mem::take(&mut self.groups[group].excluded);
        self.groups[after].excluded.splice(..0, excluded);
        self.groups[before].after = after;
        self.groups[after].before = before;
    }
}
