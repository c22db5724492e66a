//! Checks that one host's insertions into a list or a text keep their order, in a drill.
//!
//! The drill appends to its list, and prepends to its text.

use serde_json::Value;

use super::{Effect, Log, Place, content};

impl Log {
    /// Compares each pair of shown insertions that one host made one after the other. `author` gives an operation's
    /// host, unless a person has placed it. Returns the number of pairs, or describes one that is reversed.
    pub(crate) fn check_order(
        &self,
        document: &Value,
        author: impl Fn(usize) -> Option<usize>,
    ) -> Result<usize, String> {
        let mut pairs = 0;
        for place in [Place::List, Place::Text] {
            let mut atoms = content::atoms(&document[place.field()]);
            if place == Place::Text {
                atoms.reverse();
            }
            // An element that was removed and put back has the position that its undo or revert gave it.
            let insertions =
                Vec::from_iter(atoms.iter().filter(|atom| atom.number().is_some()).filter_map(|atom| {
                    let adds = |number: &usize| self.0[*number].added.iter().any(|item| item.atom == *atom);
                    let [number] = Vec::from_iter((0..self.0.len()).filter(adds))[..] else { return None };
                    Some((atom, number, author(number).filter(|_| self.0[number].effect == Effect::Add)?))
                }));
            for (rank, (atom, number, host)) in insertions.iter().enumerate() {
                for (next, later, _) in insertions[rank + 1..].iter().filter(|(.., other)| other == host) {
                    if self.0[*number].past.contains(later) {
                        return Err(format!(
                            "has {next} and {atom} in {} in another order than their host wrote them",
                            place.pointer()
                        ));
                    }
                    pairs += 1;
                }
            }
        }
        Ok(pairs)
    }
}
