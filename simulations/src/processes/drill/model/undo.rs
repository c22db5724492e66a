//! The expected result of `starling undo` in the reference model of a drill.
//!
//! It follows `docs/operate/inspecting.md`.
//!
//! `target` is the number of the operation to undo. Where the result is defined, `undo` records the inverse operation:
//! it subtracts an increment, removes an insertion, or restores the places that no later write replaced. Otherwise the
//! result is open, and `undo_fault` checks only that the undo changed nothing that it could not have.
//!
//! An operation's `past` is the operations that its node had.

use super::{Atom, Content, Effect, Item, Log, Operation, Place, Version};

impl Log {
    /// Returns true if an undo has reversed all of `target`, so that another changes nothing.
    pub(crate) fn is_undone(&self, version: &Version, target: usize) -> bool {
        version.seen.iter().any(|number| self.0[*number].undoes == Some(target))
    }

    /// Judges an undo whose result is open. It may change only the fields of `target`, remove only what that added, and
    /// bring back only what that replaced or hid.
    pub(crate) fn undo_fault(
        &self,
        version: &Version,
        target: usize,
        shown: Option<&Content>,
    ) -> Option<String> {
        let undone = &self.0[target];
        let [before, after] = [version.content(), shown.cloned()].map(Option::unwrap_or_default);
        let unaware = |number: &&usize| {
            **number != target && !undone.past.contains(number) && !self.0[**number].past.contains(&target)
        };
        let concurrent = Vec::from_iter(version.seen.iter().filter(unaware).map(|number| &self.0[*number]));
        // Without the edit, a concurrent deletion takes effect.
        let is_whole = undone.has_created
            || concurrent
                .iter()
                .chain([&undone])
                .any(|one| matches!(one.effect, Effect::Delete | Effect::Observed));
        let is_contested = |place| {
            concurrent
                .iter()
                .any(|other| other.effect != Effect::Add && (is_whole || other.places.contains(&place)))
        };
        let has = |items: &[Item], atom: &Atom| items.iter().any(|item| item.atom == *atom);
        let is_allowed = |(place, atom): &&(Place, Atom)| {
            if !is_whole && !undone.places.contains(place) {
                false
            } else if is_contested(*place) {
                true
            } else if *place == Place::Counter {
                let sum = |items: &[Item]| items.iter().map(|item| item.atom.amount()).sum::<i64>();
                // A removal hides the concurrent increments of its counter, but not a counter that a host created anew.
                // Any other write hides the undos of the increments that it has seen.
                let removes = |other: &Operation| {
                    undone.added.iter().all(|item| item.place != Place::Counter)
                        && other
                            .past
                            .intersection(&undone.past)
                            .any(|seen| self.0[*seen].places.contains(place))
                };
                let undoes_seen = |other: &Operation| {
                    std::iter::successors(other.undoes, |of| self.0[*of].undoes)
                        .any(|of| undone.past.contains(&of))
                };
                let hidden = concurrent.iter().filter(|other| {
                    undone.effect == Effect::Replace && (removes(other) || undoes_seen(other))
                });
                let surplus = after.counter() - before.counter() - sum(&undone.removed) + sum(&undone.added);
                surplus == hidden.map(|other| sum(&other.added)).sum::<i64>()
            } else if after.count(*place, atom) < before.count(*place, atom) {
                has(&undone.added, atom)
            } else {
                has(&undone.removed, atom) || concurrent.iter().any(|other| has(&other.added, atom))
            }
        };
        let differs =
            |(place, atom): &&(Place, Atom)| before.count(*place, atom) != after.count(*place, atom);
        let (place, _) =
            before.0.iter().chain(&after.0).filter(differs).find(|changed| !is_allowed(changed))?;
        Some(format!(
            "shows {after} after `undo`, which cannot have made that {} of {before}",
            place.pointer()
        ))
    }

    /// Records an undo of `target`. Returns false, and records nothing, if the manual leaves its result open.
    pub(crate) fn undo(&mut self, version: &mut Version, target: usize) -> bool {
        if self.is_undone(version, target) {
            return true;
        }
        let undone = self.0[target].clone();
        let others = version.seen.iter().filter(|number| **number != target && !undone.past.contains(number));
        let later = Vec::from_iter(others.map(|number| &self.0[*number]));
        // A place counts as untouched again once the later change is undone, which items do not record.
        let hides_history = |other: &&Operation| {
            other.effect == Effect::Observed
                || other
                    .undoes
                    .is_some_and(|of| of != target && (other.effect != Effect::Add || undone.has_created))
        };
        if undone.effect == Effect::Observed || later.iter().any(hides_history) {
            return false;
        }
        // An early return means that the undo changes nothing, and `None` that its result is open.
        let inverse = match undone.effect {
            Effect::Delete if later.is_empty() => Some((Effect::Replace, Vec::new(), atoms(&undone.removed))),
            Effect::Delete => return true,
            _ if undone.has_created && later.is_empty() => {
                Some((Effect::Delete, version.items.clone(), Vec::new()))
            }
            Effect::Add if !undone.added.iter().all(|item| version.items.contains(item)) => return true,
            Effect::Add => Some(subtract(&undone, version)),
            _ if undone.has_created => None,
            _ => restore(&undone, version, &later),
        };
        let Some((effect, removed, added)) = inverse else { return false };
        if undone.effect == Effect::Delete || !removed.is_empty() || !added.is_empty() {
            let number = self.record(version, effect, removed, added, Some(target));
            if undone.effect == Effect::Delete {
                self.0[number].places.extend(Place::ALL);
            }
        }
        true
    }
}

/// An effect, the items that it removes and the atoms that it adds.
type Inverse = (Effect, Vec<Item>, Vec<(Place, Atom)>);

fn atoms<'a>(items: impl IntoIterator<Item = &'a Item>) -> Vec<(Place, Atom)> {
    items.into_iter().map(|item| (item.place, item.atom.clone())).collect()
}

fn subtract(undone: &Operation, version: &Version) -> Inverse {
    let amount: i64 = undone.added.iter().map(|item| item.atom.amount()).sum();
    if amount == 0 {
        return (Effect::Add, undone.added.clone(), Vec::new());
    }
    // Undoing the only increment removes the counter.
    let is_last = version.content().unwrap_or_default().counter() == amount;
    let effect = if is_last { Effect::Replace } else { Effect::Add };
    (effect, Vec::new(), vec![(Place::Counter, Atom::Amount(-amount))])
}

/// Puts back the fields that no later change has replaced.
fn restore(undone: &Operation, version: &Version, later: &[&Operation]) -> Option<Inverse> {
    let mut removed = Vec::new();
    let mut added = Vec::new();
    for &place in &undone.places {
        let [new, old] = [&undone.added, &undone.removed]
            .map(|items| Vec::from_iter(items.iter().filter(|item| item.place == place)));
        let is_touched = |other: &&Operation| other.effect == Effect::Delete || other.places.contains(&place);
        if later.iter().any(is_touched) {
            if matches!(place, Place::List | Place::Text) || new.is_empty() || old.is_empty() {
                return None;
            }
            if !new.iter().all(|item| version.items.contains(item)) {
                continue;
            }
        }
        removed.extend(new.into_iter().cloned());
        added.extend(atoms(old));
    }
    Some((Effect::Replace, removed, added))
}
