//! Writes insertions and deletions at the visible positions of a list or text.
//!
//! A visible element can have several copies, and the layout gives the spot of each (see `merge::layout`). A deletion
//! removes every copy. An insertion is written once, after the first copy of the preceding element.
//!
//! The characters that lost a clash are hidden until the next edit deletes them.

use std::collections::BTreeMap;
use std::ops::Range;

use automerge::ObjId;
use automerge::transaction::Transactable;

use super::{Target, WriteError, WriteResult, Writer};
use crate::base::limits::CHANGE_OPS_MAX;
use crate::document::json::Json;
use crate::document::merge::{Layout, Spot};

/// Changes to a list or text since the client read it.
pub(super) struct Drift {
    /// Current position of each element that the client read; `None` if it has been deleted since.
    pub(super) positions: Vec<Option<usize>>,
    /// Positions of the elements that declarative writes added since, ascending.
    pub(super) declared: Vec<usize>,
    /// The current length.
    pub(super) length: usize,
}

impl Drift {
    /// Current position just after the first `count` elements that the client read.
    pub(super) fn after(&self, count: usize) -> usize {
        self.positions[..count].iter().rev().find_map(|position| *position).map_or(0, |position| position + 1)
    }

    /// Current range between the neighbours of a range that the client read.
    pub(super) fn gap(&self, read: &Range<usize>) -> Range<usize> {
        let start = self.after(read.start);
        let end = self.positions[read.end..].iter().find_map(|position| *position).unwrap_or(self.length);
        start..end.max(start)
    }
}

impl Writer<'_, '_> {
    /// Computes the drift, matching elements by the operations that inserted them.
    pub(super) fn drift(&self, read: &[ObjId], current: &[ObjId]) -> Result<Drift, WriteError> {
        let length = self.view().length(current)?;
        let Some(base) = self.base else {
            return Ok(Drift { positions: (0..length).map(Some).collect(), declared: Vec::new(), length });
        };
        let mut by_insertion = BTreeMap::new();
        let mut declared = Vec::new();
        for (position, ops) in self.view().insertions(current)?.into_iter().enumerate() {
            if ops.iter().all(|op| base.is_declarative(*op) && !base.includes(base.change(*op))) {
                declared.push(position);
            }
            by_insertion.extend(ops.into_iter().map(|op| (op, position)));
        }
        let read = self.base_view().insertions(read)?.into_iter();
        let positions = read.map(|ops| ops.iter().find_map(|op| by_insertion.get(op).copied())).collect();
        Ok(Drift { positions, declared, length })
    }

    /// Returns true if the client's version of a list or text can be applied as a diff. Otherwise it replaces the
    /// object.
    ///
    /// A diff needs the object that the client read to be still in place, and a layout in which the search for copies
    /// finished. Each extra copy may cost a deletion, so copies must not exceed half a change's operation limit. A
    /// diff also deletes every character that lost a clash, so those must fit into a change.
    pub(super) fn can_apply_diff(&self, read: &[ObjId], current: &[ObjId]) -> Result<bool, WriteError> {
        let is_diffable = |layout: &Layout| {
            let copies: usize = layout.elements.iter().map(|element| element.spots.len() - 1).sum();
            !layout.is_partial
                && copies as u64 <= CHANGE_OPS_MAX / 2
                && (layout.losers.len() as u64) < CHANGE_OPS_MAX
        };
        Ok(read.iter().any(|id| current.contains(id))
            && self.view().layout(current)?.is_none_or(|layout| is_diffable(&layout)))
    }

    /// Inserts a value into a list.
    pub(in crate::document) fn insert(
        &mut self,
        lists: &[ObjId],
        position: usize,
        value: &Json,
    ) -> WriteResult {
        let spot = self.prepare_insertion(lists, position, 1)?;
        self.write_value(&Target::Insert(&lists[spot.copy], spot.position), value)
    }

    /// Removes a range of list elements, which must exist.
    pub(in crate::document) fn remove_elements(
        &mut self,
        lists: &[ObjId],
        range: Range<usize>,
    ) -> WriteResult {
        let gone = self.prepare_removal(lists, range)?;
        self.delete(lists, &gone)
    }

    /// Deletes the characters of a text that lost a clash, if one change can.
    pub(in crate::document) fn remove_losers(&mut self, texts: &[ObjId]) -> WriteResult {
        self.tag.whole_lines |= self.whole_lines;
        // Every removal also deletes the losers, so an empty range deletes only them.
        if self.can_apply_diff(texts, texts)? { self.remove_elements(texts, 0..0) } else { Ok(()) }
    }

    /// Replaces a range of characters in a text, which must exist.
    pub(in crate::document) fn splice(
        &mut self,
        texts: &[ObjId],
        gone: Range<usize>,
        insert: &str,
    ) -> WriteResult {
        let count = insert.chars().count();
        self.charge_bytes(insert.len(), count + gone.len())?;
        if !self.scope.may_have_copies(texts) {
            return Ok(self.tx.splice_text(&texts[0], gone.start, gone.len().cast_signed(), insert)?);
        }
        if count + gone.len() == 0 {
            return Ok(());
        }
        let spots = self.prepare_removal(texts, gone.clone())?;
        for run in spots.chunk_by(|one, next| *next == Spot { position: one.position + 1, ..*one }).rev() {
            self.tx.splice_text(&texts[run[0].copy], run[0].position, run.len().cast_signed(), "")?;
        }
        let spot = self.prepare_insertion(texts, gone.start, count)?;
        Ok(self.tx.splice_text(&texts[spot.copy], spot.position, 0, insert)?)
    }

    /// The live copies of an element.
    pub(super) fn spots(&self, lists: &[ObjId], position: usize) -> Result<Vec<Spot>, WriteError> {
        let layout = self.view().layout(lists)?;
        Ok(layout.map_or_else(
            || vec![Spot { copy: 0, position }],
            |layout| layout.elements[position].spots.clone(),
        ))
    }

    /// Deletes all copies of an element but one, and returns that one.
    pub(super) fn thin(&mut self, lists: &[ObjId], position: usize) -> Result<Spot, WriteError> {
        let gone = self.view().rearrange(lists, |layout| layout.thin(position))?;
        self.delete(lists, &gone.unwrap_or_default())?;
        Ok(self.spots(lists, position)?[0])
    }

    /// Updates the layout for `count` new elements visible from `position` on, and returns the spot to insert them at.
    fn prepare_insertion(
        &self,
        sequences: &[ObjId],
        position: usize,
        count: usize,
    ) -> Result<Spot, WriteError> {
        let before = position.checked_sub(1).map(|before| self.spots(sequences, before)).transpose()?;
        let spot = before.map_or(Spot { copy: 0, position: 0 }, |spots| Spot {
            position: spots[0].position + 1,
            ..spots[0]
        });
        self.view().rearrange(sequences, |layout| layout.insert(position, spot, count))?;
        Ok(spot)
    }

    /// Removes a visible range from the layout, and returns the spots to delete.
    fn prepare_removal(&mut self, sequences: &[ObjId], range: Range<usize>) -> Result<Vec<Spot>, WriteError> {
        let gone = self.view().rearrange(sequences, |layout| layout.remove(range.clone()))?;
        let gone = gone.unwrap_or_else(|| range.map(|position| Spot { copy: 0, position }).collect());
        self.charge_bytes(0, gone.len())?;
        Ok(gone)
    }

    fn delete(&mut self, lists: &[ObjId], spots: &[Spot]) -> WriteResult {
        Ok(spots.iter().rev().try_for_each(|spot| self.tx.delete(&lists[spot.copy], spot.position))?)
    }
}
