//! Selects a document's changes, for an undo or a history listing, by hash, author, time or unit.
//!
//! It reads their headers, and builds no document.
//!
//! An undo's annotation lists the changes that it reversed (`undone`), and where it left values alone because later
//! changes had touched them (`skipped`). Repeats share the edit ID in their `Origin`. A `Witness` verifies authors.

use std::collections::{BTreeMap, BTreeSet};

use super::{ReadFault, Reader};
use crate::base::id::{AuthorKey, ChangeHash, DocumentName, SpaceId};
use crate::document::{Annotation, Annotations, EditId, Origin, SeqRange, Undoable, merged_put};
use crate::history::chunk::ChangeChunk;
use crate::history::{Frontier, Source, Stream};
use crate::store::StoreError;
use crate::store::retention::{Kind, OverdueRecord, name_in};
use crate::store::tables::record;
use crate::view::Witness;

/// Conditions on changes, all of which must hold.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ChangeFilter {
    /// The unit ID in its annotation.
    pub unit: Option<String>,
    /// Lower-case hex digits, one set of which begins its hash. Empty for any hash.
    pub hashes: Vec<String>,
    /// The keys of its author.
    pub authors: Option<BTreeSet<AuthorKey>>,
    /// Its earliest timestamp, in seconds since 1970.
    pub since: Option<i64>,
}

impl ChangeFilter {
    fn matches(
        &self,
        change: &ChangeChunk,
        annotation: &Annotation,
        witness: &mut Witness<'_>,
    ) -> Result<bool, StoreError> {
        let has_hash = |hash: String| self.hashes.iter().any(|digits| hash.starts_with(digits));
        Ok(self.unit.as_deref().is_none_or(|unit| annotation.unit() == Some(unit))
            && self.since.is_none_or(|since| change.time >= since)
            && (self.hashes.is_empty() || has_hash(change.hash.to_string()))
            && (self.authors.is_none() || self.is_author(witness.author(change.actor)?)))
    }

    /// Replaces the hash of each merge change, which a put returned as its heads, with that of the put.
    fn with_merged_puts(&self, source: Source<'_>, tips: &Frontier) -> Result<Self, StoreError> {
        let mut filter = self.clone();
        if !filter.hashes.is_empty() {
            each_change(source, tips, |change, _| {
                if let Some(put) = merged_put(change) {
                    let merge = change.hash.to_string();
                    let named = filter.hashes.iter_mut().filter(|digits| merge.starts_with(digits.as_str()));
                    named.for_each(|digits| *digits = put.to_string());
                }
                Ok(())
            })?;
        }
        Ok(filter)
    }

    fn is_author(&self, key: AuthorKey) -> bool {
        self.authors.as_ref().is_some_and(|keys| keys.contains(&key))
    }
}

impl Reader {
    /// The documents with an overdue edit that matches a filter by unit, or by this node's key `own`.
    pub fn matching_overdue(
        &self,
        space: SpaceId,
        filter: &ChangeFilter,
        own: AuthorKey,
    ) -> Result<BTreeSet<DocumentName>, ReadFault> {
        let mut names = BTreeSet::new();
        let matches = |edit: OverdueRecord| {
            let is_in_unit =
                |unit| edit.saved_edit().is_some_and(|edit| edit.annotation().unit() == Some(unit));
            filter.unit.as_deref().map_or(filter.is_author(own), is_in_unit)
                && filter.hashes.is_empty()
                && filter.since.is_none_or(|since| edit.time_seconds >= since)
                && (filter.authors.is_none() || filter.is_author(edit.author))
        };
        Kind::Overdue.each(self.store(), self.space(space)?.index, |key, row| {
            names.extend(name_in(key).filter(|_| record(row, "overdue edit").is_ok_and(matches)));
            Ok(())
        })?;
        Ok(names)
    }

    /// Returns false if the actors in a document's frontier show that none of its stored changes is by these authors.
    ///
    /// # Errors
    /// [`ReadFault`].
    pub fn may_have_author(
        &self,
        space: SpaceId,
        name: &DocumentName,
        authors: &BTreeSet<AuthorKey>,
        witness: &mut Witness<'_>,
    ) -> Result<bool, ReadFault> {
        let frontier = Source { store: self.store(), space: self.space(space)?.index, name }.frontier()?;
        // A pruned actor may have no certificate, and an unknown document has no actor. A full read handles both.
        let may_match = |actor| witness.author(actor).ok().is_none_or(|author| authors.contains(&author));
        Ok(frontier.is_empty() || frontier.into_keys().any(may_match))
    }

    /// The hashes of a document's shown changes that match a filter.
    ///
    /// # Errors
    /// [`ReadFault`].
    pub fn matching_changes(
        &self,
        space: SpaceId,
        name: &DocumentName,
        filter: &ChangeFilter,
        witness: &mut Witness<'_>,
    ) -> Result<BTreeSet<ChangeHash>, ReadFault> {
        let source = Source { store: self.store(), space: self.space(space)?.index, name };
        let mut found = BTreeSet::new();
        each_change(source, &source.shown_frontier()?, |change, annotation| {
            found.extend(filter.matches(change, annotation, witness)?.then_some(change.hash));
            Ok(())
        })?;
        Ok(found)
    }

    /// The matching changes that no undo has reversed; `None` if no change matches. `own` is this node's key.
    ///
    /// If the filter selects another member, that member's records of undos are ignored, since a stolen host could
    /// forge them. If it selects this node, the node's undos are left out, or a second run would reverse the first.
    ///
    /// # Errors
    /// [`ReadFault`].
    pub fn undoable(
        &self,
        space: SpaceId,
        name: &DocumentName,
        (filter, own): (&ChangeFilter, AuthorKey),
        witness: &mut Witness<'_>,
    ) -> Result<Option<Undoable>, ReadFault> {
        let source = Source { store: self.store(), space: self.space(space)?.index, name };
        let tips = source.shown_frontier()?;
        let selects_own = filter.is_author(own);
        let filter = &filter.with_merged_puts(source, &tips)?;
        let mut undos = Vec::new();
        let mut has_match = false;
        let mut edits = BTreeSet::new();
        // Selecting a change selects its repeats, unless another author may have made them.
        let edit_of = |change: &ChangeChunk| {
            Some(Origin::parse(change.message.as_deref()).filter(|_| filter.authors.is_none())?.id)
        };
        each_change(source, &tips, |change, annotation| {
            if filter.matches(change, annotation, witness)? {
                has_match = true;
                edits.extend(edit_of(change));
            }
            if !annotation.undone.is_empty()
                && (selects_own || !filter.is_author(witness.author(change.actor)?))
            {
                undos.push((
                    SeqRange::of(change),
                    EditId::of_chunk(change),
                    UndoRecord { change: change.hash, annotation: annotation.clone() },
                ));
            }
            Ok(())
        })?;
        if !has_match {
            return Ok(None);
        }
        // An undo that was itself undone does not count.
        let mut undone = UndoneChanges::default();
        for (seqs, id, undo) in undos.iter().rev() {
            if undone.undo_of(*seqs, *id).is_none() {
                undone.add(*id, undo);
            }
        }
        let mut found = Undoable::default();
        each_change(source, &tips, |change, annotation| {
            let is_undo = !annotation.undone.is_empty();
            let undo = undone.undo_of(SeqRange::of(change), EditId::of_chunk(change));
            let is_selected = !(selects_own && is_undo)
                && (filter.matches(change, annotation, witness)?
                    || edit_of(change).is_some_and(|edit| edits.contains(&edit)));
            match undo {
                Some(undo) if is_selected => found.skipped.extend(undo.annotation.skipped.clone()),
                None if is_selected => found.changes.push(change.hash),
                _ => {}
            }
            // A cancelled change does not stop this undo from reversing earlier writes to the same values. A change
            // that was only partly undone still does.
            let carries_undo = Annotation::is_carrier(change) && !Annotation::of(change).undone.is_empty();
            let is_cancelled =
                undo.map_or(is_selected || is_undo || carries_undo, |undo| undo.annotation.skipped.is_none());
            if is_cancelled {
                found.cancelled.insert(change.hash);
                found.undone.extend(undo.map(|undo| (change.hash, undo.change)));
                found.repeated.extend((is_selected && undo.is_some()).then_some(change.hash));
            } else {
                found.standing.insert(change.hash, annotation.unit().map(str::to_owned));
            }
            Ok(())
        })?;
        Ok(Some(found))
    }
}

struct UndoRecord {
    change: ChangeHash,
    annotation: Annotation,
}

/// The undos that stand. Their sequence ranges miss an edit that was written again since, but their IDs do not.
#[derive(Default)]
struct UndoneChanges<'a> {
    by_actor: BTreeMap<u64, Vec<(SeqRange, &'a UndoRecord)>>,
    by_id: BTreeMap<EditId, &'a UndoRecord>,
}

impl<'a> UndoneChanges<'a> {
    fn add(&mut self, id: EditId, undo: &'a UndoRecord) {
        self.by_id.insert(id, undo);
        for range in &undo.annotation.undone {
            self.by_actor.entry(range.actor).or_default().push((*range, undo));
        }
    }

    /// The latest undo that reversed a change.
    fn undo_of(&self, change: SeqRange, id: EditId) -> Option<&UndoRecord> {
        let mut ranges = self.by_actor.get(&change.actor).into_iter().flatten();
        let named = ranges.find(|(range, _)| (range.first..=range.last).contains(&change.first));
        named.map(|(_, undo)| *undo).or_else(|| id.undos().find_map(|undo| self.by_id.get(&undo).copied()))
    }
}

/// Visits the changes up to `tips` in causal order, each with its annotation.
fn each_change(
    source: Source<'_>,
    tips: &Frontier,
    mut visit: impl FnMut(&ChangeChunk, &Annotation) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let mut stream = Stream::new(source, &source.pruned()?, tips)?;
    let mut annotations = Annotations::default();
    while let Some(group) = stream.next_group()? {
        group.iter().try_for_each(|change| visit(&change.chunk, &annotations.next(&change.chunk)))?;
    }
    Ok(())
}
