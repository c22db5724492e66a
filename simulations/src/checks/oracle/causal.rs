//! The test oracle's happens-before relation between a document's changes, computed from their dependencies alone.
//!
//! Each change depends on its actor's previous one, so a version vector describes its causal past. The fleet's initial
//! changes are omitted, because every other change depends on them.

use std::collections::BTreeMap;

use super::chunk::Hash;
use super::ledger::{Actor, Ledger};

/// The causal past of every change in one document.
#[derive(Default)]
pub struct Causality {
    /// For each change: its actor, its sequence number and its version vector, which includes the change itself.
    pasts: BTreeMap<Hash, (Actor, u64, VersionVector)>,
}

/// A version vector: the highest sequence number of each actor.
pub type VersionVector = BTreeMap<Actor, u64>;

impl Causality {
    /// Computes the causal order of the changes that the ledger has for one document.
    pub fn of(ledger: &Ledger, document: &str) -> Self {
        let first = (document.to_owned(), [0; 16]);
        let last = (document.to_owned(), [0xff; 16]);
        let runs = ledger.runs_between(&first, &last);
        let mut changes: Vec<(u64, Actor, u64, Hash, &[Hash])> = runs
            .flat_map(|(key, run)| {
                run.iter().enumerate().map(|(place, entry)| {
                    let rests_on = entry.dependencies.as_slice();
                    (entry.number, key.1, place as u64 + 1, entry.hash, rests_on)
                })
            })
            .collect();
        // The ledger numbers a change after its dependencies, so this is a topological order.
        changes.sort_unstable_by_key(|change| change.0);
        let mut known = Self::default();
        for (_, actor, seq, hash, dependencies) in changes {
            known.learn(actor, seq, hash, dependencies);
        }
        known
    }

    fn learn(&mut self, actor: Actor, seq: u64, hash: Hash, dependencies: &[Hash]) {
        let mut past = self.past_of(dependencies);
        past.insert(actor, seq);
        self.pasts.insert(hash, (actor, seq, past));
    }

    /// Returns the version vector of `heads` and all their ancestors.
    pub fn past_of(&self, heads: &[Hash]) -> VersionVector {
        let mut all = VersionVector::new();
        for (_, _, past) in heads.iter().filter_map(|head| self.pasts.get(head)) {
            for (actor, seq) in past {
                let highest = all.entry(*actor).or_insert(0);
                *highest = (*highest).max(*seq);
            }
        }
        all
    }

    /// Returns true if `second` depends on `first`, directly or transitively.
    pub fn is_ancestor(&self, first: &Hash, second: &Hash) -> bool {
        let (Some((actor, seq, _)), Some((_, _, past))) = (self.pasts.get(first), self.pasts.get(second))
        else {
            return false;
        };
        first != second && past.get(actor).is_some_and(|highest| highest >= seq)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependency_is_transitive_and_excludes_concurrent_changes() {
        let a = [1; 16];
        let b = [2; 16];
        let hash = |byte: u8| [byte; 32];
        let mut known = Causality::default();
        known.learn(a, 1, hash(1), &[]);
        known.learn(b, 1, hash(11), &[hash(1)]);
        known.learn(a, 2, hash(2), &[hash(1)]);
        known.learn(b, 2, hash(12), &[hash(11)]);
        known.learn(a, 3, hash(3), &[hash(2), hash(12)]);
        assert!(known.is_ancestor(&hash(1), &hash(12)) && known.is_ancestor(&hash(11), &hash(3)));
        assert!(!known.is_ancestor(&hash(2), &hash(12)) && !known.is_ancestor(&hash(12), &hash(2)));
        assert!(!known.is_ancestor(&hash(3), &hash(3)));
        assert_eq!(known.past_of(&[hash(2), hash(12)]), VersionVector::from([(a, 2), (b, 2)]));
    }
}
