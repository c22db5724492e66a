//! Detects the runs of list elements on which two concurrent versions disagree, such as an insertion inside a run that
//! the other side removed. These disputes are reported as conflicts, and hide nothing.

use std::collections::{BTreeMap, BTreeSet};

use super::comparison::{Comparison, Item, Status, has};
use super::{Dispute, Span};
use crate::document::index::{ChangeRef, Effect};

pub(super) fn disputes(comparison: &Comparison<'_>, regions: &[Vec<Item>]) -> Vec<Dispute> {
    let sides = [0, 1].map(|number| Side::new(comparison, number, regions));
    let mut found = Vec::new();
    for region in regions {
        let shifted = comparison.shifted_insertions(region).into_iter().map(|(_, items)| items);
        let moved = sides.iter().filter_map(|side| side.moves_past_insertion(region));
        let moved = moved.map(|moved| [region.as_slice(), &[moved]].concat());
        found.extend(shifted.chain(moved).map(|items| comparison.dispute(&items, Span::each(&items))));
        let disagrees = |side: &Side<'_>| {
            side.replaces_removed(region)
                || side.shares_part_of_run(region)
                || side.removes_around_insertion(region)
        };
        if region.iter().any(|item| comparison.is_out_of_order(item)) {
            found.push(comparison.dispute(region, vec![in_written_order(comparison, region)]));
        } else if sides.iter().any(disagrees) {
            found.push(comparison.dispute(region, Span::each(region)));
        }
    }
    found
}

/// The span of a region's insertions, which each side shows in the order in which it wrote them.
fn in_written_order(comparison: &Comparison<'_>, region: &[Item]) -> Span {
    let mut items =
        Vec::from_iter(region.iter().copied().filter(|item| item.is_copy || item.status != Status::Kept));
    let mut span = Span::of(&items);
    for side in 0..2 {
        items.sort_by_key(|item| item.ops[side].map(|op| comparison.sequence.scope.index.id(op)));
        span.shown[side] = items.iter().filter(|item| item.is_shown_by(side)).map(|item| item.at).collect();
    }
    span
}

struct Side<'a> {
    comparison: &'a Comparison<'a>,
    number: usize,
    /// Its insertions in all regions, by change and value.
    added: BTreeMap<(ChangeRef, u64), Item>,
}

impl<'a> Side<'a> {
    fn new(comparison: &'a Comparison<'a>, number: usize, regions: &[Vec<Item>]) -> Self {
        let mut side = Self { comparison, number, added: BTreeMap::new() };
        let added = regions.iter().flatten().filter(|item| item.status == Status::Added(number));
        side.added = added.filter_map(|item| Some(((side.change(item)?, item.content), *item))).collect();
        side
    }

    /// This side's declarative change to an element.
    fn change(&self, item: &Item) -> Option<ChangeRef> {
        let op = item.ops[self.number].filter(|op| !self.comparison.is_explicit(*op))?;
        Some(self.comparison.sequence.scope.change(op))
    }

    fn is_rival_insertion(&self, item: &Item) -> bool {
        item.status == Status::Added(1 - self.number) && !self.comparison.adds_explicitly(&[*item])
    }

    /// The positions of the elements that it added in the same change in which it wrote a selected one.
    fn added_with(&self, region: &[Item], is_selected: impl Fn(&&Item) -> bool) -> Vec<usize> {
        let changes =
            BTreeSet::from_iter(region.iter().filter(is_selected).filter_map(|item| self.change(item)));
        let added = region.iter().filter(|item| item.status == Status::Added(self.number));
        added
            .filter(|item| self.change(item).is_some_and(|change| changes.contains(&change)))
            .map(|item| item.at)
            .collect()
    }

    /// Returns true if it replaced elements that the other side removed, or replaced differently.
    fn replaces_removed(&self, region: &[Item]) -> bool {
        let only_extends =
            region.iter().any(|item| item.is_copy) && !has(region, Status::Added(1 - self.number));
        !only_extends && !self.added_with(region, |item| item.status == Status::RemovedByBoth).is_empty()
    }

    /// Returns true if the other side's run has only some elements of its run. Records stand by themselves.
    fn shares_part_of_run(&self, region: &[Item]) -> bool {
        let index = self.comparison.sequence.scope.index;
        let is_shared = |item: &&Item| item.is_copy && item.status == Status::Kept;
        let own = self.added_with(region, is_shared);
        let shared = Vec::from_iter(region.iter().filter(is_shared).map(|item| item.at));
        let splits = own.iter().any(|at| shared.first() < Some(at) && Some(at) < shared.last());
        let mut values =
            region.iter().filter(|item| item.is_copy || item.is_added()).flat_map(|item| item.ops).flatten();
        !own.is_empty()
            && (splits || region.iter().any(|item| self.is_rival_insertion(item)))
            && values.any(|op| index.op(op).effect == Effect::Scalar)
    }

    /// The other side's insertions, each as its position and its old neighbours.
    fn rival_insertions(&self, region: &[Item]) -> Vec<(usize, [Item; 2])> {
        let old = Vec::from_iter((0..region.len()).filter(|at| !region[*at].is_added()));
        let between = |ends: &[usize]| {
            let inserted = region[ends[0]..ends[1]].iter().find(|item| self.is_rival_insertion(item))?;
            Some((inserted.at, [region[ends[0]], region[ends[1]]]))
        };
        old.windows(2).filter_map(between).collect()
    }

    fn remover(&self, item: &Item) -> Option<ChangeRef> {
        self.change(item).filter(|_| item.status == Status::Removed(self.number))
    }

    /// Returns true if the other side inserted inside a run that it removed.
    fn removes_around_insertion(&self, region: &[Item]) -> bool {
        let mut removers =
            self.rival_insertions(region).into_iter().map(|(_, ends)| ends.map(|end| self.remover(&end)));
        removers.any(|[one, other]| one.is_some() && one == other)
    }

    /// If it moved a neighbour of the other side's insertion past that insertion, returns the moved element.
    fn moves_past_insertion(&self, region: &[Item]) -> Option<Item> {
        self.rival_insertions(region).into_iter().find_map(|(at, ends)| {
            ends.iter().find_map(|end| {
                let moved = self.added.get(&(self.remover(end)?, end.content))?;
                ((end.at < at) == (at < moved.at)).then_some(*moved)
            })
        })
    }
}
