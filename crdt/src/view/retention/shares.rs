//! Accounts for the [shares](crate::history::chunk::Share) of pruned changes, so that a node which never had them can still tell
//! whether it holds whole transactions.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use super::prefix::Prefix;
use super::{Ledger, overdue};
use crate::base::id::{Actor, AuthorKey};
use crate::history::Source;
use crate::store::StoreError;

/// Most actors with a known sum other than zero. A node tracks twice as many.
const KNOWN_MAX: usize = 512;
/// Stands for all actors that wrote changes without a serial number, because the ledger does not name those.
const UNNAMED: Actor = Actor([0; 16]);

/// The XOR of some of an actor's shares.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Sum {
    #[n(0)]
    pub(crate) value: u32,
    #[n(1)]
    pub(crate) author: AuthorKey,
}

/// The sums of the changes that one baseline adds to the ledger.
#[derive(Clone, Debug, Default)]
pub(crate) struct NewShares(BTreeMap<Actor, Sum>);

impl NewShares {
    /// Adds the changes of a prefix that the `installed` ledger lacks.
    pub(super) fn add_prefix(
        &mut self,
        source: Source<'_>,
        prefix: &Prefix,
        installed: &Ledger,
    ) -> Result<(), StoreError> {
        for (id, share) in prefix.shares.iter().filter(|(id, _)| !installed.contains(source.name, *id)) {
            let known = self.0.get(&id.actor).map(|sum| sum.author);
            let author = known.map_or_else(|| overdue::author(source, None, id.actor), Ok)?;
            self.add(id.actor, Sum { value: *share, author });
        }
        Ok(())
    }

    fn add(&mut self, actor: Actor, sum: Sum) {
        self.0.entry(actor).and_modify(|known| known.value ^= sum.value).or_insert(sum);
    }

    pub(crate) fn merge(&mut self, other: Self) {
        other.0.into_iter().for_each(|(actor, sum)| self.add(actor, sum));
    }

    /// What a node that held these changes has missed, if it goes from the `old` sums to the `new` ones.
    pub(crate) fn missed(mut self, [old, new]: [&PrunedShares; 2]) -> Vec<(Actor, Sum)> {
        old.0.iter().chain(&new.0).for_each(|(actor, sum)| sum.iter().for_each(|sum| self.add(*actor, *sum)));
        self.0
            .into_iter()
            .filter(|(actor, sum)| sum.value != 0 && old.knows(*actor) && new.knows(*actor))
            .collect()
    }
}

/// The sums of all pruned changes. An actor's is zero if it is absent, and `None` if it is unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PrunedShares(pub(super) BTreeMap<Actor, Option<Sum>>);

impl PrunedShares {
    pub(crate) fn knows(&self, actor: Actor) -> bool {
        self.0.get(&actor) != Some(&None)
    }

    /// Returns false if the sum of any actor that wrote before the space's first policy or erasure may be unknown.
    pub(crate) fn knows_unnamed(&self) -> bool {
        self.knows(UNNAMED)
    }

    /// The sums of two rivals cannot be combined, because their ledgers overlap.
    pub(crate) fn merge_unknown(&mut self, rival: &Self) {
        self.0.extend(rival.0.keys().map(|actor| (*actor, None)));
    }

    pub(super) fn forget(&mut self, actors: impl Iterator<Item = Actor>, has_unnamed: bool) {
        self.0.values_mut().for_each(|sum| *sum = None);
        self.0.extend(actors.chain(has_unnamed.then_some(UNNAMED)).map(|actor| (actor, None)));
    }

    /// Adds newly pruned changes. Beyond the limit, it forgets the sums of other actors first.
    pub(crate) fn add(&mut self, new: &NewShares) {
        for (actor, added) in &new.0 {
            let sum = self.0.entry(*actor).or_insert(Some(Sum { value: 0, ..*added }));
            sum.iter_mut().for_each(|sum| sum.value ^= added.value);
        }
        self.0.retain(|_, sum| sum.is_none_or(|sum| sum.value != 0));
        let mut known = Vec::from_iter(self.0.iter_mut().filter(|(_, sum)| sum.is_some()));
        known.sort_by_key(|(actor, _)| !new.0.contains_key(actor));
        known.into_iter().skip(KNOWN_MAX).for_each(|(_, sum)| *sum = None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sums(values: impl IntoIterator<Item = (u16, u32)>) -> NewShares {
        let actor = |number: u16| Actor(u128::from(number).to_be_bytes());
        NewShares(
            values
                .into_iter()
                .map(|(at, value)| (actor(at), Sum { value, author: AuthorKey([1; 32]) }))
                .collect(),
        )
    }

    #[test]
    fn a_node_adds_only_the_shares_that_it_did_not_hold() {
        let (mut old, mut new) = (PrunedShares::default(), PrunedShares::default());
        old.add(&sums([(1, 0b001), (2, 0b001)]));
        new.clone_from(&old);
        new.add(&sums([(1, 0b110), (2, 0b001), (3, 0b100)]));
        let missed = sums([(1, 0b010), (3, 0b100)]).missed([&old, &new]);
        assert_eq!(missed, Vec::from_iter(sums([(1, 0b100), (2, 0b001)]).0));
    }

    #[test]
    fn the_latest_sums_stay_known() {
        let mut all = PrunedShares::default();
        all.add(&sums((1..=KNOWN_MAX as u16).map(|at| (at, 1))));
        let latest = sums([(u16::MAX, 1)]);
        all.add(&latest);
        assert!(latest.0.keys().all(|actor| all.knows(*actor)));
        assert_eq!(all.0.keys().filter(|actor| !all.knows(**actor)).count(), 1);
    }
}
