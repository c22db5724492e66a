//! Maps the visible positions of a list or text to automerge's positions. They differ if there are copies.
//!
//! Copies occur at two levels. Two nodes that put the same new list create two automerge objects, which are read as
//! one; the `copies` parameters name those objects. Two nodes that add the same element create two elements, which are
//! shown as one. Automerge's position of one copy of an element is a *spot*.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use automerge::{ObjId, ReadDoc};

use super::Scope;
use super::disputes::{self, Dispute, Findings};
use super::replay::replay;
use crate::document::index::{ChangeRef, Effect, Kind, OpRef, Place};
use crate::document::read::{Crashed, View};

/// The location of a live element in automerge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::document) struct Spot {
    /// Index in `copies` of the automerge object that contains the element.
    pub(in crate::document) copy: usize,
    pub(in crate::document) position: usize,
}

/// An element with all its copies.
#[derive(Debug, Clone, Default)]
pub(in crate::document) struct Element {
    /// Every copy, removed ones included.
    pub(in crate::document) places: Vec<Place>,
    /// The live copies.
    pub(in crate::document) spots: Vec<Spot>,
}

/// Every element that a list or text has ever contained.
#[derive(Default)]
pub(in crate::document) struct FullLayout {
    /// The elements in order, each with a flag that is true if it is visible.
    pub(in crate::document) elements: Vec<(Element, bool)>,
    /// The disagreements between concurrent versions. Their positions refer to `elements`.
    pub(in crate::document) disputes: Vec<Dispute>,
    /// As [`Findings::overlaps`].
    pub(in crate::document) overlaps: Vec<Vec<ChangeRef>>,
    /// True if the search for copies or disputes stopped at its work limit.
    pub(in crate::document) is_partial: bool,
    /// As [`Layout::losers`].
    losers: Vec<Spot>,
}

/// The visible elements of a list or text. Edits update the layout, because the index does not cover the open
/// transaction.
#[derive(Debug, Clone)]
pub(in crate::document) struct Layout {
    pub(in crate::document) elements: Vec<Element>,
    /// Live characters that are hidden because they lost a clash or a dispute. The next edit must delete them, or
    /// they would become visible.
    pub(in crate::document) losers: Vec<Spot>,
    /// As [`FullLayout::is_partial`].
    pub(in crate::document) is_partial: bool,
}

impl Layout {
    /// Records the insertion of `count` elements at `spot`, visible from `position` on.
    pub(in crate::document) fn insert(&mut self, position: usize, spot: Spot, count: usize) {
        for later in self.spots().filter(|later| later.copy == spot.copy && later.position >= spot.position) {
            later.position += count;
        }
        let element = |position| Element { places: Vec::new(), spots: vec![Spot { position, ..spot }] };
        self.elements.splice(position..position, (spot.position..spot.position + count).map(element));
    }

    /// Removes a range of visible elements and all losers. Returns the spots to delete, in ascending order.
    pub(in crate::document) fn remove(&mut self, range: Range<usize>) -> Vec<Spot> {
        let mut removed = std::mem::take(&mut self.losers);
        removed.extend(self.elements.drain(range).flat_map(|element| element.spots));
        self.shift_after_removal(removed)
    }

    /// Removes all but one copy of an element. Returns the spots to delete, in ascending order.
    pub(in crate::document) fn thin(&mut self, position: usize) -> Vec<Spot> {
        let removed = self.elements[position].spots.split_off(1);
        self.shift_after_removal(removed)
    }

    /// Shifts each remaining spot down by the number of `removed` spots before it in the same object. Returns `removed`,
    /// sorted.
    fn shift_after_removal(&mut self, mut removed: Vec<Spot>) -> Vec<Spot> {
        removed.sort_unstable();
        if !removed.is_empty() {
            for spot in self.spots() {
                let before = &removed[..removed.partition_point(|removed| removed < spot)];
                spot.position -= before.len() - before.partition_point(|removed| removed.copy < spot.copy);
            }
        }
        removed
    }

    fn spots(&mut self) -> impl Iterator<Item = &mut Spot> {
        self.elements.iter_mut().flat_map(|element| &mut element.spots).chain(&mut self.losers)
    }
}

impl Scope<'_> {
    /// Returns true if a list or text may contain copies, and so may differ from automerge's version.
    pub(in crate::document) fn may_have_copies(&self, copies: &[ObjId]) -> bool {
        match copies {
            [only] => self.object(only).is_some_and(|object| self.index.may_hold_copies(object)),
            _ => true,
        }
    }

    /// Returns true if a live character is hidden because a writer that had not seen it deleted one of its copies.
    fn is_erased(&self, character: OpRef, ops: &[OpRef]) -> bool {
        ops.iter().any(|op| self.index.op(*op).effect == Effect::Delete && !self.op_has_seen(*op, character))
    }
}

impl<R: ReadDoc> View<'_, R> {
    /// Returns the layout, or `None` if the visible positions are the same as automerge's.
    pub(in crate::document) fn layout(&self, copies: &[ObjId]) -> Result<Option<Rc<Layout>>, Crashed> {
        if !self.scope.may_have_copies(copies) {
            return Ok(None);
        }
        if let Some(known) = self.scope.layouts.borrow().get(copies) {
            return Ok(Some(known.clone()));
        }
        let FullLayout { elements, losers, is_partial, .. } = self.full_layout(copies, false)?;
        let elements = elements.into_iter().filter_map(|(element, shown)| shown.then_some(element)).collect();
        let layout = Rc::new(Layout { elements, losers, is_partial });
        self.scope.layouts.borrow_mut().insert(copies.to_vec(), layout.clone());
        Ok(Some(layout))
    }

    /// Updates the layout, if there is one, before automerge is edited to match.
    pub(in crate::document) fn rearrange<T>(
        &self,
        copies: &[ObjId],
        update: impl FnOnce(&mut Layout) -> T,
    ) -> Result<Option<T>, Crashed> {
        self.layout(copies)?;
        Ok(self.scope.layouts.borrow_mut().get_mut(copies).map(|layout| update(Rc::make_mut(layout))))
    }

    /// Lists all elements, including hidden ones. The open transaction must not have edited the list or text yet.
    /// Without `needs_disputes`, the disputes may be left out.
    pub(in crate::document) fn full_layout(
        &self,
        copies: &[ObjId],
        needs_disputes: bool,
    ) -> Result<FullLayout, Crashed> {
        let scope = self.scope;
        let index = self.scope.index;
        let objects: Vec<_> = copies.iter().filter_map(|id| scope.object(id)).collect();
        let is_text = objects.iter().any(|object| index.object(*object).kind == Kind::Text);
        let live = copies.iter().map(|id| self.live_elements(id)).collect::<Result<Vec<_>, _>>()?;
        // The spot of each live element, by the operation that inserted it.
        let mut spots = BTreeMap::new();
        for (copy, elements) in live.iter().enumerate() {
            for (position, values) in elements.iter().enumerate() {
                let op = values.first().and_then(|(_, id)| scope.op(id));
                spots.extend(op.map(|op| (index.op(op).key, Spot { copy, position })));
            }
        }
        let mut replayed = replay(self, &objects, is_text, needs_disputes)?;
        let Findings { disputes, overlaps } =
            disputes::settle(scope, &objects, &mut replayed, needs_disputes);
        let mut full_layout =
            FullLayout { disputes, overlaps, is_partial: replayed.is_partial, ..FullLayout::default() };
        for group in replayed.groups {
            let inserts = || group.ops.iter().copied().filter(|op| index.op(*op).insert);
            let kept = inserts()
                .filter(|op| spots.contains_key(op) && !(is_text && scope.is_erased(*op, &group.ops)));
            let mut element = Element {
                places: inserts().map(|op| index.place(op)).collect(),
                spots: kept.map(|op| spots[&op]).collect(),
            };
            element.spots.sort_unstable();
            if group.is_loser {
                full_layout.losers.append(&mut element.spots);
            }
            let values = element.spots.iter().flat_map(|spot| live[spot.copy][spot.position].iter().cloned());
            // If a copy of a list element was overwritten or deleted, the rules in `place` decide whether any value
            // remains. For a text, `is_erased` has already done that.
            let is_untouched = is_text || group.ops.len() == element.places.len();
            let shown = !element.spots.is_empty()
                && (is_untouched || scope.merge(&element.places, values.collect()).entry.is_some());
            full_layout.elements.push((element, shown));
        }
        Ok(full_layout)
    }
}
