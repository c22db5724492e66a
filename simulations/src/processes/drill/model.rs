//! The reference model of one document in a drill: every acknowledged operation, and what each side of a partition must
//! show.
//!
//! It follows the manual and shares no code with the core. A value is an *item*: an atom in a place, with an ID. An
//! operation adds items, and removes those that it knowingly replaces. A result is *open* if the manual allows several,
//! and the drill then records what it was shown.
//!
//! `Log` holds the operations, and a `Version` is the operations that one side has seen, with the items that remain. To
//! *observe* is to record a shown result as an operation. A value is replaced *knowingly* if the writer had seen it.

mod content;
mod merge;
#[cfg(test)]
mod mesh_tests;
mod order;
mod overdue;
#[cfg(test)]
mod tests;
mod undo;
mod winners;

use std::collections::BTreeSet;

pub(super) use self::content::{Atom, Content, Place};
pub(super) use self::merge::Evidence;
pub(super) use self::winners::History;

/// A value that one operation wrote.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Item {
    id: (Origin, usize),
    place: Place,
    atom: Atom,
}

/// The source of an item. Undos of one operation share it, so they count once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Origin {
    Operation(usize),
    UndoOf(usize),
}

/// The way in which an operation merges with concurrent ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    /// An increment or an insertion, which never conflicts with another.
    Add,
    Replace,
    Delete,
    /// Only its result is known.
    Observed,
}

#[derive(Clone, Debug)]
struct Operation {
    effect: Effect,
    places: BTreeSet<Place>,
    added: Vec<Item>,
    removed: Vec<Item>,
    has_created: bool,
    undoes: Option<usize>,
    /// True if `readmit --force` wrote it, on top of the operations that were concurrent with it.
    is_forced: bool,
    /// The operations that its node had.
    past: BTreeSet<usize>,
}

/// A write, as the drill means it.
#[derive(Clone, Debug)]
pub(super) enum Edit {
    Add(Place, Atom),
    /// Replaces each field with one atom, or removes it. A field that has this value already is left alone.
    Set(Vec<(Place, Option<Atom>)>),
    /// Writes a field even if it has this value, as `set --always` and a stamped `set` do.
    Always(Place, Atom),
    /// Removes a unique list element.
    Remove(Atom),
    Delete,
}

/// The document as a group of connected hosts must show it.
#[derive(Clone, Debug, Default)]
pub(super) struct Version {
    seen: BTreeSet<usize>,
    items: Vec<Item>,
    exists: bool,
}

impl Version {
    /// `None` if the document is absent or deleted.
    pub(super) fn content(&self) -> Option<Content> {
        self.exists.then(|| self.items.iter().map(|item| (item.place, item.atom.clone())).collect())
    }

    pub(super) fn has_seen(&self, operation: usize) -> bool {
        self.seen.contains(&operation)
    }

    /// The operations that `other` lacks.
    pub(super) fn beyond(&self, other: &Self) -> BTreeSet<usize> {
        &self.seen - &other.seen
    }

    fn at(&self, place: Place) -> impl Iterator<Item = &Item> {
        self.items.iter().filter(move |item| item.place == place)
    }
}

/// Every operation on one document. An operation's number is its position.
#[derive(Clone, Default)]
pub(super) struct Log(Vec<Operation>);

impl Log {
    /// Records an acknowledged write. Returns its number, unless it changes nothing.
    pub(super) fn write(&mut self, version: &mut Version, edit: Edit) -> Option<usize> {
        let (effect, removed, added): (Effect, Vec<&Item>, Vec<(Place, Atom)>) = match edit {
            Edit::Add(place, atom) => (Effect::Add, Vec::new(), vec![(place, atom)]),
            Edit::Remove(atom) => {
                (Effect::Replace, version.items.iter().filter(|item| item.atom == atom).collect(), Vec::new())
            }
            Edit::Always(place, atom) => (Effect::Replace, version.at(place).collect(), vec![(place, atom)]),
            Edit::Delete if !version.exists => return None,
            Edit::Delete => (Effect::Delete, version.items.iter().collect(), Vec::new()),
            Edit::Set(mut fields) => {
                let present = version.content().unwrap_or_default();
                fields.retain(|(place, atom)| {
                    atom.as_ref().is_none_or(|atom| present.count(*place, atom) == 0)
                });
                if fields.is_empty() {
                    return None;
                }
                let places = Vec::from_iter(fields.iter().map(|(place, _)| *place));
                let removed = places.iter().flat_map(|place| version.at(*place)).cloned().collect();
                let added = fields.into_iter().filter_map(|(place, atom)| Some((place, atom?))).collect();
                let number = self.record(version, Effect::Replace, removed, added, None);
                // Removing an empty list or a counter at zero changes no item, but conflicts like any removal.
                self.0[number].places.extend(places);
                return Some(number);
            }
        };
        let removed = removed.into_iter().cloned().collect();
        Some(self.record(version, effect, removed, added, None))
    }

    /// Records that a command or a merge with an open result led to `shown`.
    pub(super) fn observe(&mut self, version: &mut Version, shown: Option<&Content>) -> usize {
        let mut added = shown.map(|content| content.0.clone()).unwrap_or_default();
        let counter = shown.map_or(0, Content::counter) - version.content().unwrap_or_default().counter();
        added.retain(|(place, _)| *place != Place::Counter);
        let mut is_gone = |item: &&Item| {
            let kept = added.iter().position(|(place, atom)| (*place, atom) == (item.place, &item.atom));
            shown.is_none() || item.place != Place::Counter && kept.map(|at| added.remove(at)).is_none()
        };
        let removed = version.items.iter().filter(|item| is_gone(item)).cloned().collect();
        added.extend((shown.is_some() && counter != 0).then_some((Place::Counter, Atom::Amount(counter))));
        let number = self.record(version, Effect::Observed, removed, added, None);
        version.exists = shown.is_some();
        number
    }

    /// The unique values that `version` knows to be replaced, and that no operation unknown to it has written again.
    pub(super) fn replaced(&self, version: &Version) -> BTreeSet<Atom> {
        let removed = version.seen.iter().flat_map(|number| &self.0[*number].removed).map(|item| &item.atom);
        let unseen = self.0.iter().enumerate().filter(|(number, _)| !version.has_seen(*number));
        let live = Vec::from_iter(unseen.flat_map(|(_, operation)| &operation.added).chain(&version.items));
        let is_replaced =
            |atom: &&Atom| atom.number().is_some() && live.iter().all(|item| item.atom != **atom);
        removed.filter(is_replaced).cloned().collect()
    }

    /// The number of the next operation.
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    fn record(
        &mut self,
        version: &mut Version,
        effect: Effect,
        removed: Vec<Item>,
        added: Vec<(Place, Atom)>,
        undoes: Option<usize>,
    ) -> usize {
        let number = self.0.len();
        let origin = undoes.map_or(Origin::Operation(number), Origin::UndoOf);
        let item = |(index, (place, atom))| Item { id: (origin, index), place, atom };
        let added = Vec::from_iter(added.into_iter().enumerate().map(item));
        let places = added.iter().chain(&removed).map(|item| item.place).collect();
        let has_created = !version.exists;
        let past = version.seen.clone();
        version.items.retain(|item| !removed.contains(item));
        version.items.extend(added.iter().cloned());
        version.exists = effect != Effect::Delete;
        version.seen.insert(number);
        self.0.push(Operation {
            effect,
            places,
            added,
            removed,
            has_created,
            undoes,
            is_forced: false,
            past,
        });
        number
    }
}
