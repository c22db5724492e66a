//! The rules for overdue edits in the reference model of a drill, by `docs/operate/retention.md`.
//!
//! The rules say which overdue edits must return without an operator, and what `readmit --force` may overwrite. `apart`
//! is the set of operations that the two sides of a partition made.
//!
//! Two operations *meet* if they may touch the same field. One is *whole* if it may have changed every field: a
//! creation, a deletion, or an operation of which only the result is known.

use std::collections::BTreeSet;

use super::{Content, Effect, Log, Operation, Place, Version};

impl Operation {
    /// Returns true if it may have changed every field.
    pub(super) fn is_whole(&self) -> bool {
        matches!(self.effect, Effect::Delete | Effect::Observed) || self.has_created
    }

    fn meets(&self, other: &Self) -> bool {
        self.is_whole() || other.is_whole() || !self.places.is_disjoint(&other.places)
    }
}

impl Log {
    /// Each undo with the operation that it reverses, if both are among `apart`.
    pub(crate) fn undos(&self, apart: &BTreeSet<usize>) -> Vec<[usize; 2]> {
        let pair =
            |undo: &usize| Some([self.0[*undo].undoes.filter(|target| apart.contains(target))?, *undo]);
        apart.iter().filter_map(pair).collect()
    }

    /// The replacements that were undone, with their undos. Where they clash, both return as empty changes.
    pub(crate) fn cancelled(&self, apart: &BTreeSet<usize>) -> BTreeSet<usize> {
        self.undos(apart)
            .into_iter()
            .filter(|[target, _]| self.0[*target].effect != Effect::Add)
            .flatten()
            .collect()
    }

    /// Returns true if nothing among `apart` can clash with an operation, so that it needs no person.
    pub(crate) fn is_harmless(&self, number: usize, apart: &BTreeSet<usize>) -> bool {
        let operation = &self.0[number];
        let only_adds =
            |one: &Operation| one.effect == Effect::Add && !one.is_whole() && one.undoes.is_none();
        let others = apart.iter().filter(|other| **other != number).map(|other| &self.0[*other]);
        let mut met = others.filter(|other| other.meets(operation));
        // Another node may have made the same undo.
        operation.undoes.is_none()
            && !operation.is_whole()
            && met.all(|other| only_adds(operation) && only_adds(other))
    }

    pub(crate) fn force(&mut self, forced: &BTreeSet<usize>) {
        forced.iter().for_each(|number| self.0[*number].is_forced = true);
    }

    /// The operations whose values `--force` may replace. An addition and its undo replace nothing.
    pub(crate) fn overwritten(&self, forced: &BTreeSet<usize>, apart: &BTreeSet<usize>) -> BTreeSet<usize> {
        let replaces =
            |number: &&usize| self.0[self.0[**number].undoes.unwrap_or(**number)].effect != Effect::Add;
        let replacing = Vec::from_iter(forced.iter().filter(replaces).map(|number| &self.0[*number]));
        apart
            .difference(forced)
            .copied()
            .filter(|other| replacing.iter().any(|one| one.meets(&self.0[*other])))
            .collect()
    }

    /// Describes a value that one side wrote and still had, and that none of `kept` has. `listed` operations are excused.
    pub(crate) fn lost_from(
        &self,
        [one, other]: [&Version; 2],
        listed: &BTreeSet<usize>,
        kept: &[&Content],
    ) -> Option<String> {
        [(one, other), (other, one)].into_iter().find_map(|(this, that)| {
            let mut added =
                (&this.beyond(that) - listed).into_iter().flat_map(|number| &self.0[number].added);
            let lost = added.find(|item| {
                this.items.contains(item)
                    && match item.place {
                        // Only sums are visible, so some version must differ from the other side's.
                        Place::Counter => {
                            let [own, theirs] =
                                [this, that].map(|side| side.content().unwrap_or_default().counter());
                            listed.is_empty()
                                && own != theirs
                                && kept.iter().all(|content| content.counter() == theirs)
                        }
                        place => kept.iter().all(|content| content.count(place, &item.atom) == 0),
                    }
            })?;
            Some(format!("{} of {}", lost.atom, lost.place.pointer()))
        })
    }

    /// Returns true if one of the operations has replaced or removed something in a field.
    pub(crate) fn replaces(&self, operations: &BTreeSet<usize>, place: Place) -> bool {
        let replaces =
            |one: &Operation| one.is_whole() || one.effect != Effect::Add && one.places.contains(&place);
        operations.iter().any(|number| replaces(&self.0[*number]))
    }
}
