//! The merge rules in the reference model of a drill: checks a document after a partition, by
//! `docs/concepts/merging.md`.
//!
//! Each value that nobody knowingly replaced must be shown or listed as a conflict, once. A field that both sides only
//! added to must match exactly.
//!
//! From the two sides' operations, `Bounds` derives the items that must survive and those that may. A field is
//! *contested* if a conflict may hide a value in it. A missing value violates invariant 25, a replaced or repeated one
//! 29, and a wrong counter 31.
//!
//! An atom with a `number` is unique in the drill, whereas the flag's two values repeat.

use std::collections::BTreeSet;

use super::{Atom, Content, Effect, Item, Log, Operation, Place, Version};
use crate::checks::properties::Property;

/// The state that every member shows after the heal.
#[derive(Clone, Debug, Default)]
pub(crate) struct Evidence {
    pub(crate) shown: Option<Content>,
    /// The pointer of each conflict, with each of its values.
    pub(crate) conflicts: Vec<(String, Content)>,
}

/// The limits of a merge's result.
struct Bounds {
    must: Vec<Item>,
    may: Vec<Item>,
    /// The fields in which a conflict can hide a value.
    contested: BTreeSet<Place>,
}

impl Log {
    /// Returns the merged version, and each violated property with a description. The `excused` operations need not
    /// have been applied: they are in quarantine, or a person has overruled them.
    pub(crate) fn merge(
        &mut self,
        [one, other]: [&Version; 2],
        excused: &BTreeSet<usize>,
        evidence: &Evidence,
    ) -> (Version, Vec<(Property, String)>) {
        // Each element holds the operations that only that side has seen.
        let own = [(one, other), (other, one)].map(|(this, that)| {
            Vec::from_iter(this.seen.difference(&that.seen).map(|number| &self.0[*number]))
        });
        let mut items = BTreeSet::from_iter(one.items.iter().chain(&other.items).cloned());
        items.retain(|item| own.iter().flatten().all(|operation| !operation.removed.contains(item)));
        for (this, that) in [(one, other), (other, one)] {
            let applied = &that.beyond(this) - excused;
            for undo in this.beyond(that).into_iter().map(|number| &self.0[number]) {
                if self.is_needless(undo, that, &applied) {
                    items.retain(|item| !undo.added.contains(item));
                }
            }
        }
        let exists =
            if own[0].is_empty() { other.exists } else { one.exists || !own[1].is_empty() && other.exists };
        let mut merged = Version { seen: &one.seen | &other.seen, items: Vec::from_iter(items), exists };

        let bounds = bounds(&merged, &own, excused.iter().map(|number| &self.0[*number]));
        let mut faults =
            [counter_fault(&bounds, evidence), lost(&bounds, evidence), surplus(&bounds, evidence)];
        let is_open = !excused.is_empty() || exists && !bounds.contested.is_empty();
        if !is_open && exists != evidence.shown.is_some() && faults.iter().all(Option::is_none) {
            faults[0] = Some(match exists {
                true => (Property::ConfirmedWritesStay, "is gone, although nobody deleted it".to_owned()),
                false => (Property::NoResurrection, "is back after its deletion".to_owned()),
            });
        }
        if is_open || !bounds.contested.is_empty() || merged.content() != evidence.shown {
            merged.exists = true;
            self.observe(&mut merged, evidence.shown.as_ref());
        }
        (merged, faults.into_iter().flatten().collect())
    }

    /// Returns true for the undo of an increment that the other side has discarded, by setting or removing the counter
    /// in one of the `concurrent` operations. To count the undo would subtract the increment twice.
    fn is_needless(&self, undo: &Operation, other: &Version, concurrent: &BTreeSet<usize>) -> bool {
        let Some(target) = undo.undoes.map(|number| &self.0[number]) else { return false };
        let discards = |number: &usize| {
            let write = &self.0[*number];
            write.effect == Effect::Replace
                && write.undoes.is_none()
                && !self.is_undone(other, *number)
                && target.added.iter().any(|item| write.removed.contains(item))
        };
        target.effect == Effect::Add && !undo.is_forced && concurrent.iter().any(discards)
    }
}

fn bounds<'a>(
    merged: &Version,
    own: &[Vec<&'a Operation>; 2],
    excused: impl Iterator<Item = &'a Operation>,
) -> Bounds {
    let all = || own.iter().flatten();
    let is_concurrent = own.iter().all(|operations| !operations.is_empty());
    let has = |effect: Effect| is_concurrent && all().any(|operation| operation.effect == effect);
    let touches =
        |side: &Vec<&Operation>, place| side.iter().any(|operation| operation.places.contains(&place));
    let is_contested = |place: &Place| {
        has(Effect::Delete)
            || has(Effect::Observed)
            || is_concurrent && all().any(|operation| operation.has_created && operation.undoes.is_some())
            || own.iter().all(|side| touches(side, *place))
                && all()
                    .any(|operation| operation.effect == Effect::Replace && operation.places.contains(place))
    };
    let contested = BTreeSet::from_iter(Place::ALL.into_iter().filter(is_contested));

    let mut optional =
        BTreeSet::from_iter(excused.flat_map(|operation| operation.added.iter().chain(&operation.removed)));
    for operation in all() {
        if has(Effect::Observed) && operation.effect == Effect::Observed {
            optional.extend(operation.added.iter().chain(&operation.removed));
        } else if is_concurrent && operation.effect == Effect::Delete {
            // A document that was deleted and edited survives, with values that the deletion had seen.
            optional.extend(&operation.removed);
        } else if has(Effect::Observed) || is_concurrent && all().any(resets_counter) {
            // A revert, or the undo of a write, sets a counter, although the drill records only the difference.
            optional.extend(operation.removed.iter().filter(|item| item.place == Place::Counter));
        }
    }
    // A value that one side has put back is still the value that the other side knowingly replaced. It was put back
    // if it is unique, or if an undo wrote it.
    for (this, that) in [(&own[0], &own[1]), (&own[1], &own[0])] {
        for operation in this {
            let is_replaced = |item: &&Item| {
                let mut removed = that.iter().flat_map(|operation| &operation.removed);
                (item.atom.number().is_some() || operation.undoes.is_some() && item.place == Place::List)
                    && removed.any(|other| other.atom == item.atom)
            };
            optional.extend(operation.added.iter().filter(is_replaced));
        }
    }
    let is_required = |item: &Item| {
        // Equal writes of a flag count once, so replacing one of them replaces both.
        let mut removed = all().flat_map(|operation| &operation.removed);
        let is_repeated = item.place == Place::Flag && removed.any(|other| other.atom == item.atom);
        // The drill cannot tell which of several equal values an observed operation has changed.
        let is_ambiguous = has(Effect::Observed) && item.atom.number().is_none();
        !(optional.contains(item) || is_concurrent && is_repeated || is_ambiguous)
    };
    let (must, mut may): (Vec<Item>, Vec<Item>) = merged.items.iter().cloned().partition(is_required);
    may.extend(optional.into_iter().filter(|item| !merged.items.contains(item)).cloned());
    Bounds { must, may, contested }
}

fn resets_counter(operation: &&Operation) -> bool {
    operation.undoes.is_some() && operation.removed.iter().any(|item| item.place == Place::Counter)
}

impl Evidence {
    fn lists(&self, bounds: &Bounds, place: Place) -> impl Iterator<Item = &Content> {
        let is_allowed = bounds.contested.contains(&place);
        let covers = move |pointer: &str| pointer.is_empty() || pointer.starts_with(&place.pointer());
        self.conflicts
            .iter()
            .filter(move |(pointer, _)| is_allowed && covers(pointer))
            .map(|(_, value)| value)
    }
}

fn counter_fault(bounds: &Bounds, evidence: &Evidence) -> Option<(Property, String)> {
    let amounts = |items: &[Item]| Vec::from_iter(items.iter().map(|item| item.atom.amount()));
    let must = amounts(&bounds.must);
    let may = amounts(&bounds.may);
    let shown = evidence.shown.as_ref().map_or(0, Content::counter);
    let exact = must.iter().sum::<i64>();
    // A listed conflict may hide any of the amounts. Without one, only the optional amounts may be missing.
    let is_right = match evidence.lists(bounds, Place::Counter).next() {
        Some(_) => sums(&[must, may].concat()).contains(&shown),
        None => sums(&may).contains(&(shown - exact)),
    };
    (!is_right).then(|| (Property::ExactCounters, format!("counts {shown}, not {exact}")))
}

/// The sums of all subsets.
fn sums(amounts: &[i64]) -> BTreeSet<i64> {
    amounts
        .iter()
        .fold(BTreeSet::from([0]), |sums, amount| sums.iter().flat_map(|sum| [*sum, sum + amount]).collect())
}

fn words<'a>(items: impl IntoIterator<Item = &'a Item>) -> Content {
    let words = items.into_iter().filter(|item| matches!(item.atom, Atom::Word(_)));
    words.map(|item| (item.place, item.atom.clone())).collect()
}

fn lost(bounds: &Bounds, evidence: &Evidence) -> Option<(Property, String)> {
    let must = words(&bounds.must);
    let (place, atom) = must.0.iter().find(|(place, atom)| {
        let found = evidence.shown.iter().chain(evidence.lists(bounds, *place));
        let needed = if atom.number().is_some() { 1 } else { must.count(*place, atom) };
        found.map(|content| content.count(*place, atom)).sum::<usize>() < needed
    })?;
    Some((
        Property::ConfirmedWritesStay,
        format!("has lost {atom} from {}, and lists it nowhere", place.pointer()),
    ))
}

fn surplus(bounds: &Bounds, evidence: &Evidence) -> Option<(Property, String)> {
    let shown = evidence.shown.as_ref()?;
    let allowed = words(bounds.must.iter().chain(&bounds.may));
    let (place, atom) = shown.0.iter().find(|(place, atom)| {
        *place != Place::Counter && shown.count(*place, atom) > allowed.count(*place, atom)
    })?;
    Some((
        Property::NoResurrection,
        format!("shows {atom} in {}, which was replaced or is repeated", place.pointer()),
    ))
}
