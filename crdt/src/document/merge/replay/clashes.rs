//! Decides which characters the clashes of a text hide.
//!
//! Sides are compared in pairs, by the rank of their changes. Copies of one rewrite have different ranks, so a rival can
//! lose to one copy and win against another, which would hide both. A clash that closes such a cycle is reversed.

use std::collections::{BTreeMap, BTreeSet};

use super::order::{GroupRef, Order};
use crate::document::index::{ChangeRef, OpRef};

/// Two sides that rewrote the same characters differently, the winner first.
pub(super) struct Clash {
    pub(super) changes: [ChangeRef; 2],
    /// The characters that each side inserted.
    pub(super) insertions: [Vec<OpRef>; 2],
    /// False if a later edit has deleted the unwanted characters.
    pub(super) hides: bool,
}

/// Hides the losers, once all copies are joined. Returns the changes of each clash, the winner first.
pub(super) fn settle(clashes: Vec<Clash>, order: &mut Order) -> Vec<[ChangeRef; 2]> {
    let (mut beaten, mut settled) = (BTreeMap::<GroupRef, BTreeSet<GroupRef>>::new(), Vec::new());
    for Clash { mut changes, mut insertions, hides } in clashes {
        // Copies share their first or their last character.
        let [winner, loser] = insertions.each_ref().map(|ops| {
            BTreeSet::from_iter(ops.first().into_iter().chain(ops.last()).map(|op| order.group_of(*op)))
        });
        if has_path(&beaten, &loser, &winner) {
            changes.reverse();
            insertions.reverse();
        } else {
            winner.into_iter().for_each(|group| beaten.entry(group).or_default().extend(&loser));
        }
        if hides {
            insertions[1].iter().for_each(|op| order.hide(order.group_of(*op)));
        }
        settled.push(changes);
    }
    settled.dedup();
    settled
}

fn has_path(
    edges: &BTreeMap<GroupRef, BTreeSet<GroupRef>>,
    from: &BTreeSet<GroupRef>,
    to: &BTreeSet<GroupRef>,
) -> bool {
    let (mut open, mut reached) = (Vec::from_iter(from.iter().copied()), BTreeSet::new());
    while let Some(group) = open.pop() {
        open.extend(edges.get(&group).into_iter().flatten().filter(|next| reached.insert(**next)));
    }
    !reached.is_disjoint(to)
}
