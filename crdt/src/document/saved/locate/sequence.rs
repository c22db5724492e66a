//! Plans how to reapply the list and text parts of a saved edit.
//!
//! Each hunk is located in the present sequence by its elements and their neighbours. It may clash with another write
//! that has changed that part.
//!
//! The `Rule` is the test for a clash. `Digests` compares with the values that the author saw, and `History`, for an
//! undo, looks for later changes that are neither undos nor undone. `Overwrite` and `Ancestor` write in any case; with
//! `Ancestor`, the author had seen the whole present version.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use super::{Fit, Found, Locator, Rule};
use crate::document::edit::Step;
use crate::document::index::Place;
use crate::document::origin::EditId;
use crate::document::read::{Crashed, Node};
use crate::document::saved::elements::{Elements, Span};
use crate::document::saved::{Hunk, Seen, value_digest};
use crate::document::tag::Intent;
use crate::document::{Json, Pointer};

/// A hunk's positions in the present list or text.
struct Placed<'h> {
    hunk: &'h Hunk,
    /// The range between its neighbours, if both are there.
    gap: Option<Range<usize>>,
    /// The position for its insertion, if a neighbour shows that.
    anchor: Option<usize>,
    /// The elements to remove.
    removed: Vec<usize>,
    /// The elements that it removes, but that another write has changed.
    changed: Vec<usize>,
    /// True if some element that it removes is missing.
    has_missing: bool,
    /// The values of the missing and the changed list elements.
    lost: Vec<Seen>,
}

impl Placed<'_> {
    /// Returns true if no other write has touched its part of the sequence.
    fn is_intact(&self) -> bool {
        !self.has_missing && self.gap.as_ref().is_some_and(|gap| gap.len() == self.removed.len())
    }

    /// Returns true if no other write has touched its lines of a text. Adjacent lines may have changed.
    fn has_same_lines(&self, text: &Elements<'_>) -> Result<bool, Crashed> {
        let Some(start) = self.anchor.filter(|_| !self.has_missing) else { return Ok(false) };
        let range = start..start + self.removed.len();
        if !self.removed.iter().copied().eq(range.clone()) {
            return Ok(false);
        }
        let inserted = self.hunk.text().unwrap_or_default();
        let lines = text.partial_lines(range.clone(), inserted)?;
        if self.is_intact() {
            return Ok(self.hunk.lines.is_none_or(|digest| lines == Some(digest)));
        }
        // New lines must not meet others at the same place.
        let has_room =
            !inserted.contains('\n') || (self.gap.is_none() && text.is_rewritten_line(range.end)?);
        Ok(lines.is_none()
            && self.hunk.lines.is_none()
            && has_room
            && (!range.is_empty() || inserted.ends_with('\n')))
    }
}

impl<'a> Locator<'a> {
    fn elements(&mut self, found: &Found, node: &Node) -> Result<Rc<Elements<'a>>, Crashed> {
        if let Some(known) = self.sequences.get(&found.pointer) {
            return Ok(known.clone());
        }
        let mut elements = Elements::read(self.present, node)?;
        if let (Rule::History(later), Some(earlier)) = (self.rule, self.earlier)
            && let Some(old) = earlier.find(found.old_pointer.steps())?
        {
            let is_restored = |change| !later.version.includes(change) && !later.stands(change);
            elements.recognise_restored(&Elements::read(earlier, &old.node)?, is_restored)?;
        }
        Ok(self.sequences.entry(found.pointer.clone()).or_insert(Rc::new(elements)).clone())
    }

    pub(super) fn element(
        &mut self,
        parent: &Found,
        list: &Node,
        span: &Span,
    ) -> Result<Option<Found>, Crashed> {
        let elements = self.elements(parent, list)?;
        let Some(position) = elements.find_first(span)? else { return Ok(None) };
        Ok(Some(Found {
            pointer: parent.pointer.child(position.to_string()),
            old_pointer: parent.old_pointer.child(span.position.to_string()),
            entry: elements.entries()?.get(position).cloned(),
            places: self.places(&elements, position),
        }))
    }

    fn places(&self, elements: &Elements<'_>, position: usize) -> Vec<Place> {
        elements.insertions[position].iter().map(|op| self.present.scope.index.place(*op)).collect()
    }

    /// Returns true if the list has more elements like `values` than the author saw (`before`), which means that
    /// another write has added them too.
    pub(super) fn has_gained_similar(
        &self,
        list: &Elements<'_>,
        values: &[Json],
        before: Option<usize>,
    ) -> Result<bool, Crashed> {
        let Some(before) = before.filter(|_| !self.overwrites()) else { return Ok(false) };
        Ok(list.count_similar(values, self.edit.intent)? > before)
    }

    pub(super) fn splice(
        &mut self,
        found: &Found,
        maker: Option<EditId>,
        hunks: &[Hunk],
    ) -> Result<(), Crashed> {
        let is_text = hunks.iter().any(|hunk| hunk.text().is_some());
        let (empty, no_objects) = match is_text {
            true => (Json::Text(String::new()), Node::Text(Vec::new())),
            false => (Json::List(Vec::new()), Node::List(Vec::new())),
        };
        let node = match (self.object(found, maker), is_text) {
            (Some(node @ Node::Text(_)), true) | (Some(node @ Node::List(_)), false) => node,
            _ if self.may_create(found) => {
                self.located.fit = self.located.fit.max(Fit::Shifted);
                self.located
                    .parents
                    .extend(hunks.iter().any(Hunk::inserts).then(|| (found.pointer.clone(), empty.clone())));
                no_objects
            }
            _ => {
                self.clash(&found.pointer);
                return Ok(());
            }
        };
        let elements = self.elements(found, &node)?;
        let placed = hunks.iter().map(|hunk| self.place(&elements, hunk)).collect::<Result<Vec<_>, _>>()?;
        let lost =
            BTreeSet::from_iter(placed.iter().flat_map(|placed| &placed.lost).filter_map(|seen| seen.value));
        let mut removed = BTreeSet::new();
        let mut inserted = BTreeMap::<usize, Vec<&Json>>::new();
        for placed in placed {
            if matches!(self.rule, Rule::Digests) && self.is_disputed(&elements, &placed, hunks)? {
                self.clash(&found.pointer);
            } else if self.applies(&found.pointer, &elements, &placed, &lost)? {
                let position = placed.anchor.unwrap_or(placed.hunk.position.min(elements.len()));
                inserted
                    .entry(position)
                    .or_default()
                    .extend(placed.hunk.inserts().then_some(&placed.hunk.inserted.0));
                removed.extend(placed.removed);
            }
        }
        // Work backwards, so that earlier positions stay valid.
        let removed = Vec::from_iter(removed);
        let runs = removed.chunk_by(|one, next| one + 1 == *next && !inserted.contains_key(next));
        let mut splices = Vec::from_iter(
            inserted.iter().flat_map(|(at, values)| values.iter().map(|value| (*at..*at, *value))),
        );
        splices.extend(runs.map(|run| (run[0]..run[0] + run.len(), &empty)));
        splices.sort_by_key(|(range, _)| range.start);
        // A line and its replacement are written together.
        splices.dedup_by(|(removed, _), (range, _)| {
            let replaces = is_text && range.start == removed.start && removed.end > removed.start;
            if replaces {
                range.end = removed.end;
            }
            replaces
        });
        for (range, value) in splices.into_iter().rev() {
            self.steps.push(Step::Splice { pointer: found.pointer.clone(), range, inserted: value.clone() });
        }
        Ok(())
    }

    fn place<'h>(&mut self, elements: &Elements<'_>, hunk: &'h Hunk) -> Result<Placed<'h>, Crashed> {
        let after = |span| Ok(elements.find_first(span)?.map(|at| at + 1));
        // `previous` has the element before the hunk, then earlier ones in case that is gone. It is empty at the start
        // of the sequence, and `next` is `None` at the end.
        let anchors = hunk.previous.iter().map(after).collect::<Result<Vec<_>, Crashed>>()?;
        let start = anchors.first().copied().unwrap_or(Some(0));
        let end = hunk.next.as_ref().map_or(Ok(Some(elements.len())), |span| elements.find_first(span))?;
        let positions =
            hunk.removed.iter().map(|span| elements.find(span)).collect::<Result<Vec<_>, _>>()?.concat();
        let far = anchors.into_iter().flatten().next().filter(|_| !elements.is_text() || self.overwrites());
        let mut placed = Placed {
            hunk,
            gap: start.zip(end).filter(|(start, end)| start <= end).map(|(start, end)| start..end),
            anchor: positions.first().copied().flatten().or(start).or(end).or(far),
            has_missing: positions.contains(&None),
            removed: Vec::new(),
            changed: Vec::new(),
            lost: Vec::new(),
        };
        for (rank, position) in positions.into_iter().enumerate() {
            match (position, hunk.seen.get(rank)) {
                (Some(at), Some(seen))
                    if self.is_rewritten(&self.places(elements, at))
                        || !self.may_replace(&elements.entries()?[at], seen)? =>
                {
                    placed.changed.push(at);
                    placed.lost.push(*seen);
                }
                (Some(at), _) => placed.removed.push(at),
                (None, seen) => placed.lost.extend(seen),
            }
        }
        if let (Rule::Overwrite, Some(gap)) = (self.rule, &placed.gap)
            && placed.has_missing
            && elements.is_text()
        {
            // Both sides rewrote the passage.
            placed.removed = gap.clone().collect();
        }
        let fit = if placed.gap.is_some() { Fit::Same } else { Fit::Shifted };
        self.located.fit = self.located.fit.max(if placed.has_missing { Fit::Partial } else { fit });
        Ok(placed)
    }

    /// Returns true if a direct merge may list the hunk because of its neighbours: a splice in a rewritten line, or an
    /// insertion inside a run of a list that the other side removed or reordered.
    fn is_disputed(
        &self,
        elements: &Elements<'_>,
        placed: &Placed<'_>,
        hunks: &[Hunk],
    ) -> Result<bool, Crashed> {
        let scope = self.present.scope;
        let Placed { hunk, gap, removed, anchor, .. } = placed;
        let lacks_neighbour = gap.is_none() && hunk.removed.is_empty();
        if elements.is_text() {
            let mut near = anchor.iter().flat_map(|at| at.saturating_sub(1)..elements.len().min(at + 1));
            return Ok(self.edit.intent == Intent::Explicit
                && lacks_neighbour
                && near.any(|at| scope.is_in_whole_line(elements.insertions[at][0])));
        }
        if self.edit.intent != Intent::Set || placed.is_intact() {
            return Ok(false);
        }
        if let Some((previous, next)) =
            hunk.previous.first().zip(hunk.next.as_ref()).filter(|_| lacks_neighbour)
        {
            let is_new = |ops: &Vec<_>| scope.is_declarative(ops[0]) && !scope.is_initial(ops[0]);
            return Ok(elements.find_first(previous)?.or(elements.find_first(next)?).is_none()
                || elements.insertions.iter().any(is_new));
        }
        let inserted =
            BTreeSet::from_iter(hunks.iter().flat_map(Hunk::items).map(|item| Some(value_digest(item))));
        let moves = hunk.seen.iter().any(|seen| inserted.contains(&seen.value));
        Ok(!placed.has_missing
            && ((moves && gap.is_some()) || removed.windows(2).any(|pair| pair[0] + 1 != pair[1])))
    }

    /// Returns true if a hunk is to be written, and records its clashes. `lost` holds the digests of the elements that
    /// the edit cannot remove, and so must not insert elsewhere.
    fn applies(
        &mut self,
        pointer: &Pointer,
        elements: &Elements<'_>,
        placed: &Placed<'_>,
        lost: &BTreeSet<u64>,
    ) -> Result<bool, Crashed> {
        let hunk = placed.hunk;
        let is_undo = self.earlier.is_some();
        let is_declarative = self.edit.intent == Intent::Set;
        if (is_declarative || is_undo) && !placed.is_intact() && self.is_written_already(elements, placed)? {
            return Ok(false);
        }
        if self.overwrites() {
            return Ok(true);
        }
        if is_undo && elements.is_text() && !placed.is_intact() && self.breaks_line(elements, placed)? {
            self.clash(pointer);
            return Ok(false);
        }
        placed.changed.iter().for_each(|at| self.clash(&pointer.child(at.to_string())));
        // A hunk that only removes tolerates a missing element, provided that the element was certainly removed: it is
        // named by its operation (`is_exact`), and cannot have been moved.
        let clashes = if elements.is_text() && is_declarative {
            !placed.has_same_lines(elements)?
        } else if hunk.inserts() {
            placed.has_missing
                || (placed.anchor.is_none() && (elements.is_text() || !is_undo))
                || (!lost.is_empty() && hunk.items().iter().any(|item| lost.contains(&value_digest(item))))
                || self.has_gained_similar(elements, hunk.items(), hunk.similar)?
        } else {
            placed.has_missing
                && (!hunk.removed.iter().all(Span::is_exact) || self.may_have_moved(elements, lost)?)
        };
        let applies = !hunk.inserts() || (!clashes && placed.changed.is_empty());
        // A hunk is skipped whole, so it may leave more alone than the changed elements.
        let skips_others = !placed.removed.is_empty() || hunk.items().len() > placed.changed.len();
        if clashes || (is_undo && !applies && skips_others) {
            self.clash(pointer);
        }
        Ok(applies)
    }

    /// Returns true if the hunk would remove a declared line's newline, but leave what a later write put in that line.
    fn breaks_line(&self, text: &Elements<'_>, placed: &Placed<'_>) -> Result<bool, Crashed> {
        for run in placed.removed.chunk_by(|one, next| one + 1 == *next) {
            if self.present.scope.intent(text.insertions[run[0]][0]) != Intent::Explicit
                && text.has_newline_without_its_line(run[0]..run[0] + run.len())?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns true if a declarative write has given the hunk's gap the contents that the hunk would.
    fn is_written_already(&self, elements: &Elements<'_>, placed: &Placed<'_>) -> Result<bool, Crashed> {
        let Some(gap) = placed.gap.clone().filter(|_| placed.hunk.inserts() || elements.is_text()) else {
            return Ok(false);
        };
        let writers = gap.clone().map(|at| elements.writer(at)).collect::<Result<Vec<_>, _>>()?;
        Ok(!matches!(self.rule, Rule::Ancestor)
            && placed.removed.iter().all(|at| gap.contains(at))
            && writers.into_iter().all(|op| self.present.scope.is_declarative(op))
            && elements.slice(gap)? == placed.hunk.inserted.0)
    }

    /// Returns true if another write may have moved a `lost` element. It may have edited a record in doing so.
    fn may_have_moved(&self, elements: &Elements<'_>, lost: &BTreeSet<u64>) -> Result<bool, Crashed> {
        let scope = self.present.scope;
        for (at, value) in elements.values()?.iter().enumerate().filter(|_| !elements.is_text()) {
            let op = elements.writer(at)?;
            let is_new = if let Rule::History(later) = self.rule {
                later.stands(scope.change(op))
            } else {
                !scope.is_initial(op)
            };
            if is_new
                && scope.is_declarative(op)
                && (value.depth() > 0 || lost.contains(&value_digest(value)))
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
