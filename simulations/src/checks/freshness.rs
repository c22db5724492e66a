//! Checks that a host which lost its disk has caught up when it reports its copy as current, or runs an admin's command.

use std::collections::{BTreeMap, BTreeSet};

use starling_crdt::replica::WaitReason;

use super::findings::Checked;
use super::fleet::Fleet;
use super::oracle::ledger::ChainKey;
use super::properties::{Finding, Property};

#[derive(Default)]
pub(crate) struct Freshness {
    /// The wiped hosts that are not current yet.
    wiped: BTreeMap<usize, Wiped>,
}

#[derive(Default)]
pub(crate) struct Wiped {
    /// The changes that every current member held at the wipe: the last sequence number of each chain.
    needed: BTreeMap<ChainKey, u64>,
    /// Its seeds that were current then, and have kept their disks.
    seeds: BTreeSet<usize>,
}

impl Freshness {
    /// Records what a node must hold again before it may count as current.
    pub(crate) fn copy_lost(&mut self, fleet: &Fleet<'_>, node: usize, reason: WaitReason) {
        self.wiped.remove(&node);
        self.wiped.values_mut().for_each(|wiped| _ = wiped.seeds.remove(&node));
        if reason == WaitReason::Restored {
            return;
        } else if fleet.retention.is_on() {
            // Pruned stores cannot be compared change by change.
            self.wiped.insert(node, Wiped::default());
            return;
        }
        let holdings = fleet.oracle.ledger.holdings().iter().enumerate();
        let current = Vec::from_iter(
            holdings.filter(|(other, _)| fleet.is_current(*other)).map(|(_, held)| &held.tips),
        );
        let common =
            |key: &ChainKey| Some((key.clone(), current.iter().map(|tips| Some(tips.get(key)?.0)).min()??));
        let chains = current.iter().take(1).flat_map(|tips| tips.keys());
        let needed =
            chains.filter(|key| fleet.space_id(&key.0) == fleet.founding.space).filter_map(common).collect();
        let seeds =
            fleet.world.node(node).seeds.iter().copied().filter(|seed| fleet.is_current(*seed)).collect();
        self.wiped.insert(node, Wiped { needed, seeds });
    }

    /// Ends the wait for a wiped host. `None` unless one of its seeds has survived and was not revoked.
    pub(crate) fn take_wiped(&mut self, fleet: &Fleet<'_>, node: usize) -> Option<Wiped> {
        self.wiped.remove(&node).filter(|wiped| wiped.seeds.iter().any(|seed| fleet.is_honest(*seed)))
    }

    /// Checks that the healed fleet is ready. One that has lost every current copy may need an operator.
    pub(crate) fn check_ready(&self, fleet: &Fleet<'_>) -> Checked {
        let mut checked = Checked::default();
        if !fleet.scenario.secret {
            return checked;
        }
        let nodes = fleet.honest_running();
        // Restored hosts become current together, unless they wait for the address of a revoked one.
        let may_need_operator = !(self.wiped.is_empty() && fleet.scenario.revoke.is_empty());
        if nodes.len() > 1 && (!may_need_operator || nodes.iter().any(|node| fleet.is_current(*node))) {
            checked.count(Property::NoStaleAction);
            // With `true`, the copy must also be current on more than the node's own word.
            let is_late =
                |node: &usize| fleet.world.node(*node).copy.is_some_and(|copy| !copy.is_complete(true));
            if let Some(node) = nodes.into_iter().find(is_late) {
                checked.report(Finding::at(
                    Property::NoStaleAction,
                    node,
                    "is not ready at the end, although every fault has healed",
                ));
            }
        }
        checked
    }
}

/// Checks that a wiped host has the fleet's earlier writes when it does `act`.
pub(crate) fn check_holds_needed(fleet: &mut Fleet<'_>, node: usize, wiped: &Wiped, act: &str) -> Checked {
    let mut checked = Checked::default();
    checked.count(Property::NoStaleAction);
    let tips = &fleet.oracle.ledger.holding(node).tips;
    if let Some((key, _)) =
        wiped.needed.iter().find(|(key, seq)| tips.get(key).is_none_or(|tip| tip.0 < **seq))
    {
        let words = format!("{act} without a write that every current member held before its disk was wiped");
        checked.report(Finding::at(Property::NoStaleAction, node, words).in_document(&key.0));
    }
    checked
}
