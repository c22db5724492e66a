//! Picks the winner of a clash between two concurrent versions of a text.
//!
//! A loser is hidden until the next edit, which deletes it. The winner depends on the rank of each side's latest
//! change, so that edit may have seen another winner than a node that has all changes. Its choice cannot be taken back,
//! and therefore counts first.
//!
//! Sides are compared in pairs. Copies of one rewrite have different ranks, so a rival can lose to one copy and win
//! against another, which would hide both. A clash that closes such a cycle is reversed.
//!
//! The arrays of a `Clash` have the winner at index 0 and the loser at index 1.

use std::collections::{BTreeMap, BTreeSet};

use automerge::ReadDoc;

use super::order::GroupRef;
use super::{ActorOps, Replay, Side, WORK_MAX, WORK_PER_OP};
use crate::document::index::{ChangeRef, Effect, OpRef};

/// Two sides that rewrote the same characters differently, the winner first.
pub(in crate::document::merge) struct Clash {
    pub(in crate::document::merge) changes: [ChangeRef; 2],
    /// The characters that each side inserted.
    pub(in crate::document::merge) insertions: [Vec<OpRef>; 2],
}

impl Clash {
    fn reverse(&mut self) {
        self.changes.reverse();
        self.insertions.reverse();
    }
}

/// The groups that each group has won against.
type Wins = BTreeMap<GroupRef, BTreeSet<GroupRef>>;

impl<R: ReadDoc> Replay<'_, R> {
    /// Records a clash in a gap, unless a side was edited further: then its later version decides.
    pub(super) fn check_clash(&mut self, sides: &[Side; 2], gap: &[GroupRef]) {
        let Some(clash) = self.find_clash(sides, gap) else { return };
        let scope = self.scope;
        let [winner, loser] = clash.changes;
        if self.was_edited_further(winner, loser) || self.was_edited_further(loser, winner) {
            return;
        }
        let mut latest = self.actors.values().filter_map(|actor_ops| actor_ops.ops.last());
        // An edit that has seen both sides has deleted the loser, which leaves nothing to hide.
        let hides =
            !latest.any(|op| clash.changes.iter().all(|change| scope.has_seen(scope.change(*op), *change)));
        self.clashes.push((clash, hides));
    }

    /// Hides the losers, once all copies are joined. Returns every clash.
    ///
    /// This has a work limit of its own, so that it does not affect the search for copies.
    pub(super) fn settle_clashes(&mut self, ops: &[OpRef]) -> Vec<Clash> {
        self.work_left.set(WORK_MAX.saturating_add(ops.len() * WORK_PER_OP));
        let mut wins = Wins::new();
        let mut settled = self.ended_clashes(ops);
        for clash in &settled {
            let [winner, loser] = self.ends(clash);
            self.add_win(&mut wins, &winner, &loser);
        }
        for (mut clash, hides) in std::mem::take(&mut self.clashes) {
            let [winner, loser] = self.ends(&clash);
            if !self.add_win(&mut wins, &winner, &loser) {
                clash.reverse();
            }
            if hides {
                clash.insertions[1].iter().for_each(|op| self.order.hide(self.order.group_of(*op)));
            }
            settled.push(clash);
        }
        settled
    }

    /// Returns each clash whose loser an edit has deleted. The sides are the versions that it merged.
    fn ended_clashes(&self, ops: &[OpRef]) -> Vec<Clash> {
        let scope = self.scope;
        let index = self.scope.index;
        let deletions = |group| self.order.ops(group).iter().filter(|op| !index.op(**op).insert).count();
        // A clash needs a character that both sides deleted.
        if self.order.all().all(|group| deletions(group) < 2) {
            return Vec::new();
        }
        let mut deleted = BTreeMap::<_, (ChangeRef, Vec<OpRef>)>::new();
        for op in ops.iter().filter(|op| index.op(**op).effect == Effect::Delete) {
            let edit = scope.change(*op);
            deleted.entry(index.rank(edit)).or_insert((edit, Vec::new())).1.push(index.op(*op).key);
        }
        let mut ended = Vec::new();
        for (edit, characters) in deleted.into_values().take_while(|_| self.spend(self.actors.len())) {
            let is_before = |op: &OpRef| scope.change(*op) != edit && scope.has_seen(edit, scope.change(*op));
            let last = self
                .actors
                .values()
                .filter_map(|ActorOps { ops, .. }| ops[..ops.partition_point(is_before)].last());
            let mut merged = scope.latest(last.map(|op| scope.change(*op)).collect());
            self.spend(merged.len() * self.actors.len());
            merged.sort_by_key(|change| index.rank(*change));
            let groups = BTreeSet::from_iter(characters.iter().map(|op| self.order.group_of(*op)));
            let is_deleted = |ops: &[OpRef]| {
                !ops.is_empty() && ops.iter().all(|op| groups.contains(&self.order.group_of(*op)))
            };
            let pairs = merged
                .iter()
                .enumerate()
                .flat_map(|(at, one)| merged[..at].iter().map(|other| [*one, *other]));
            for sides in pairs.take_while(|_| self.spend(1)).map(|pair| self.sides(pair)) {
                for mut clash in
                    self.gaps(&sides, &characters).iter().filter_map(|gap| self.find_clash(&sides, gap))
                {
                    if !is_deleted(&clash.insertions[1]) {
                        clash.reverse();
                    }
                    if is_deleted(&clash.insertions[1]) {
                        ended.push(clash);
                    }
                }
            }
        }
        ended
    }

    /// The groups that identify each side's characters. Copies share their first or their last one.
    fn ends(&self, clash: &Clash) -> [BTreeSet<GroupRef>; 2] {
        clash.insertions.each_ref().map(|ops| {
            BTreeSet::from_iter(ops.first().into_iter().chain(ops.last()).map(|op| self.order.group_of(*op)))
        })
    }

    /// Records a win, or returns false if it would close a cycle. At the work limit, the search for cycles stops.
    fn add_win(&self, wins: &mut Wins, winner: &BTreeSet<GroupRef>, loser: &BTreeSet<GroupRef>) -> bool {
        let mut open = Vec::from_iter(loser.iter().copied());
        let mut reached = BTreeSet::new();
        while let Some(group) = open.pop() {
            let beaten = wins.get(&group).filter(|beaten| self.spend(1 + beaten.len() / 8));
            open.extend(beaten.into_iter().flatten().filter(|next| reached.insert(**next)));
        }
        let is_acyclic = reached.is_disjoint(winner);
        if is_acyclic {
            winner.iter().for_each(|group| wins.entry(*group).or_default().extend(loser));
        }
        is_acyclic
    }

    /// Returns a clash if both sides rewrote the same characters of a gap differently.
    fn find_clash(&self, sides: &[Side; 2], gap: &[GroupRef]) -> Option<Clash> {
        let scope = self.scope;
        let index = self.scope.index;
        let deletions = |group: GroupRef| {
            self.order
                .ops(group)
                .iter()
                .copied()
                .filter(|op| !index.op(*op).insert && scope.is_declarative(*op))
        };
        // A clash needs a character that the two sides deleted independently.
        let both_deleted = |group: &GroupRef| {
            sides.iter().all(|side| deletions(*group).any(|op| self.side_has_seen(side, op)))
                && !deletions(*group).any(|op| sides.iter().all(|side| self.side_has_seen(side, op)))
        };
        if !gap.iter().any(both_deleted) || self.has_whole_lines(sides, gap) {
            return None;
        }
        let added = self.additions(sides, gap);
        let deleters: BTreeSet<_> =
            gap.iter().flat_map(|group| deletions(*group)).map(|op| scope.change(op)).collect();
        // A side rewrote the gap if one change both deleted and added characters in it.
        let rewrote =
            added.each_ref().map(|side| side.iter().any(|(_, op)| deleters.contains(&scope.change(*op))));
        // Number of characters that each side still shows although the other side deleted them.
        let kept = [0, 1].map(|side| {
            let is_deleted = |group| deletions(group).any(|op| self.side_has_seen(&sides[1 - side], op));
            gap.iter()
                .filter(|group| is_deleted(**group) && self.shown(&sides[side], **group).is_some())
                .count()
        });
        // The winner is the side that deleted more, then the side that rewrote, then the change with the higher rank.
        let strength = |side: usize| (kept[1 - side], rewrote[side], index.rank(sides[side].change));
        let winner = usize::from(strength(1) > strength(0));
        // There is nothing to hide if the loser did not rewrite.
        rewrote[1 - winner].then(|| Clash {
            changes: [sides[winner].change, sides[1 - winner].change],
            insertions: [winner, 1 - winner]
                .map(|side| added[side].iter().map(|(_, op)| index.op(*op).key).collect()),
        })
    }

    /// Returns true if any writer edited the version of `change` further without having seen `other`.
    fn was_edited_further(&self, change: ChangeRef, other: ChangeRef) -> bool {
        let scope = self.scope;
        self.spend(self.actors.len());
        self.actors.values().any(|ActorOps { ops, .. }| {
            let apart = &ops[..ops.partition_point(|op| !scope.has_seen(scope.change(*op), other))];
            apart
                .last()
                .map(|op| scope.change(*op))
                .is_some_and(|last| last != change && scope.has_seen(last, change))
        })
    }
}
