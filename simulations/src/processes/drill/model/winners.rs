//! Checks that the later of two sides' values of a field is shown, in a drill.
//!
//! A drill runs one command at a time on one machine, so the operation with the higher number is the later. An undo is
//! a new write. An operation is *stamped* if the level of its space had risen when it was made.

use super::{Atom, Content, Effect, Evidence, Log, Operation, Place, Version};

/// The state of a space's history.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum History {
    Whole,
    /// It may be pruned, so that one side's edit was overdue, and was written again on top of the other's.
    Pruned,
}

/// The value with which a side ends, and the operation that wrote it.
struct Candidate<'a> {
    number: usize,
    operation: &'a Operation,
    atom: &'a Atom,
}

impl Log {
    /// Describes a field whose later value is not shown, or whose earlier value is not listed.
    pub(crate) fn wrong_winner(
        &self,
        [one, other]: [&Version; 2],
        history: History,
        is_stamped: impl Fn(usize) -> bool,
        evidence: &Evidence,
    ) -> Option<String> {
        let apart = &one.beyond(other) | &other.beyond(one);
        if apart.iter().any(|number| self.0[*number].is_whole()) {
            return None;
        }
        let shown = evidence.shown.as_ref()?;
        [Place::Flag, Place::Name].into_iter().find_map(|place| {
            let mut rivals = [self.candidate(one, other, place)?, self.candidate(other, one, place)?];
            rivals.sort_by_key(|rival| rival.number);
            let [earlier, later] = &rivals;
            if earlier.atom == later.atom || !rivals.iter().all(|rival| is_stamped(rival.number)) {
                return None;
            }
            let has = |content: &Content, atom: &Atom| content.count(place, atom) > 0;
            let is_listed = |atom: &Atom| {
                evidence.conflicts.iter().any(|(at, value)| *at == place.pointer() && has(value, atom))
            };
            // Repeats of one undo count once, so the other side may have replaced its value.
            let must_conflict =
                history == History::Whole && rivals.iter().all(|rival| rival.operation.undoes.is_none());
            let is_conflict = is_listed(earlier.atom) && is_listed(later.atom);
            let is_right = if is_conflict { has(shown, later.atom) } else { !must_conflict };
            (!is_right).then(|| {
                let pointer = place.pointer();
                format!("does not show the later {} in {pointer}, with {} listed", later.atom, earlier.atom)
            })
        })
    }

    /// The last write of a field that only `side` has. `None` for a removal, and for an undo that keeps the value.
    fn candidate(&self, side: &Version, other: &Version, place: Place) -> Option<Candidate<'_>> {
        let number =
            side.beyond(other).into_iter().rfind(|number| self.0[*number].places.contains(&place))?;
        let operation = &self.0[number];
        let atom = &operation.added.iter().find(|item| item.place == place)?.atom;
        let is_kept = operation.undoes.is_some() && operation.removed.iter().any(|item| item.atom == *atom);
        (operation.effect == Effect::Replace && !is_kept).then_some(Candidate { number, operation, atom })
    }
}
