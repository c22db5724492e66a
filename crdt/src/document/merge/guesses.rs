//! Finds the concurrent edits of a list whose merge may rest on a guess about which element is which.
//!
//! A write of a whole list does not say which old element each new one continues. Without names, `record` guesses, and
//! the change's tag says so. `conflicts` compares the versions of each pair found here, and a snapshot keeps them
//! readable until the list is settled. Shown values do not depend on any of this.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::Scope;
use crate::document::index::{ActorRef, ChangeRef, Effect, Kind, NONE, ObjectRef, OpRef};
use crate::document::tag::Settlement;

/// Two concurrent changes, of which the first guessed.
pub(in crate::document) struct Guess {
    pub(in crate::document) changes: [ChangeRef; 2],
    pub(in crate::document) overlap: Overlap,
}

/// The elements that both changes of a guess wrote.
#[derive(Clone, Copy)]
pub(in crate::document) enum Overlap {
    /// The first moved a scalar, and the second replaced or removed one.
    Scalars,
    /// Both removed one record, and the first added another, which may be a version of it.
    Removal,
    /// Both edited the record that this operation created.
    Record(OpRef),
}

impl Scope<'_> {
    /// The unsettled guesses in the copies of a list, latest first. The order is the same on every node.
    pub(in crate::document) fn guesses(&self, lists: &[ObjectRef]) -> Vec<Guess> {
        let index = self.index;
        let may_overlap = |list: &ObjectRef| {
            let object = index.object(*list);
            object.kind == Kind::List && (lists.len() > 1 || index.is_shared(object.maker))
        };
        if !index.has_guesses() || !lists.iter().any(may_overlap) {
            return Vec::new();
        }
        let ops = self.sequence_ops(lists);
        let mut found = self.moved_scalars(&ops);
        found.extend(self.removed_records(&ops));
        found.extend(self.edited_records(&ops));
        found.retain(|guess| {
            let mut makers = lists.iter().map(|list| self.short_id(index.object(*list).maker));
            !makers.any(|maker| self.is_settled(Settlement::Sequence(maker), &guess.changes))
        });
        found.sort_by_key(|guess| Reverse(guess.changes.map(|change| index.rank(change))));
        found
    }

    fn moved_scalars(&self, ops: &[OpRef]) -> Vec<Guess> {
        let index = self.index;
        let mut removed = BTreeSet::new();
        let mut removers = BTreeMap::<ActorRef, Vec<ChangeRef>>::new();
        for op in ops.iter().map(|op| index.op(*op)) {
            if !op.insert && op.link != NONE && index.op(op.link).effect == Effect::Scalar {
                removed.insert((op.change, index.op(op.link).content));
                removers.entry(index.node(op.change).actor).or_default().push(op.change);
            }
        }
        let written = ops.iter().map(|op| index.op(*op)).filter(|op| op.effect == Effect::Scalar);
        let moved = written.filter(|op| removed.contains(&(op.change, op.content)));
        let movers = BTreeSet::from_iter(moved.map(|op| op.change));
        let removers = Vec::from_iter(removers.values().map(Vec::as_slice));
        self.pair_guessers(movers.into_iter(), &removers, Overlap::Scalars)
    }

    fn removed_records(&self, ops: &[OpRef]) -> Vec<Guess> {
        let index = self.index;
        let mut adders = BTreeSet::new();
        let mut removers = BTreeMap::<OpRef, Vec<ChangeRef>>::new();
        for op in ops.iter().map(|op| index.op(*op)) {
            if op.insert && op.effect == Effect::Make {
                adders.insert(op.change);
            } else if op.effect == Effect::Delete && index.op(op.key).effect == Effect::Make {
                removers.entry(op.key).or_default().push(op.change);
            }
        }
        let mut found = Vec::new();
        for changes in removers.values() {
            let movers = changes.iter().copied().filter(|change| adders.contains(change));
            found.extend(self.pair_guessers(movers, &Vec::from_iter(changes.chunks(1)), Overlap::Removal));
        }
        found
    }

    fn edited_records(&self, ops: &[OpRef]) -> Vec<Guess> {
        let index = self.index;
        let is_record = |op: OpRef| index.made(op).is_some_and(|made| index.object(made).kind != Kind::Text);
        let is_removed = |op: OpRef| index.removals(op).any(|removal| self.includes(self.change(removal)));
        let mut found = Vec::new();
        for record in
            ops.iter().copied().filter(|op| index.is_shared(*op) && is_record(*op) && !is_removed(*op))
        {
            let edits = Vec::from_iter(index.edits(record));
            found.extend(self.pair_guessers(edits.concat().into_iter(), &edits, Overlap::Record(record)));
        }
        found
    }

    /// Pairs each of `changes` that guessed with the last concurrent change of each chain. A chain has one actor's
    /// changes, oldest first.
    fn pair_guessers(
        &self,
        changes: impl Iterator<Item = ChangeRef>,
        chains: &[&[ChangeRef]],
        overlap: Overlap,
    ) -> Vec<Guess> {
        let mut found = Vec::new();
        for change in changes.filter(|change| self.index.node(*change).guesses && self.includes(*change)) {
            for chain in chains {
                let end =
                    chain.partition_point(|other| self.includes(*other) && !self.has_seen(*other, change));
                if let Some(&other) = chain[..end].last()
                    && !self.has_seen(change, other)
                {
                    found.push(Guess { changes: [change, other], overlap });
                }
            }
        }
        found
    }
}
