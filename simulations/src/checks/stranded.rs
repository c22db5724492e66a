//! Finds the nodes that cannot converge with the rest at the end of a run, until an operator acts.
//!
//! The final checks leave them out, as they do revoked members, and the run is undecided.

use std::collections::BTreeSet;

use starling_crdt::charter::Charter;

use super::findings::Checked;
use super::fleet::Fleet;
use super::properties::exceptions::Exception;

pub(crate) fn exclude_stranded(fleet: &mut Fleet<'_>) -> Checked {
    let mut checked = Checked::default();
    // Nodes that show the same values can still differ in the history of a deleted document.
    if fleet.is_converged() && fleet.honest_running().into_iter().all(|node| fleet.unexcused(node) == 0) {
        return checked;
    }
    let causes = [
        (cut_off_by_clones(fleet), "peers are connected to only one of two processes with the same key"),
        (awaiting_keeper(fleet), "it keeps the prune of a revoked keeper, and no keeper is left"),
        (
            Vec::from_iter(
                fleet.honest_running().into_iter().filter(|node| fleet.is_revoked_with_witness(*node)),
            ),
            "it was revoked together with the member that admitted it",
        ),
        (forgotten(fleet), "its membership was lost with every disk"),
    ];
    for (nodes, cause) in causes {
        for node in nodes {
            fleet.oracle.hostile.insert(node);
            checked.undecided.push(format!("{} was not checked: {cause}", fleet.world.node(node).name));
        }
    }
    checked
}

/// The nodes outside the largest connected part of a fleet that has a clone.
fn cut_off_by_clones(fleet: &Fleet<'_>) -> Vec<usize> {
    if fleet.world.nodes().len() == fleet.plans.len() || !fleet.exceptions.has(Exception::UnreachedClone) {
        return Vec::new();
    }
    let sound = fleet.honest_running();
    let mut parts = Vec::from_iter(sound.iter().map(|node| BTreeSet::from([*node])));
    for (one, other) in fleet.world.healthy_connections() {
        let joined = parts.extract_if(.., |part| part.contains(&one) || part.contains(&other));
        let joined = joined.flatten().collect();
        parts.push(joined);
    }
    let largest = parts.into_iter().max_by_key(BTreeSet::len).unwrap_or_default();
    sound.into_iter().filter(|node| !largest.contains(node)).collect()
}

/// The nodes that are no members any more, in a fleet whose every host has lost its disk.
fn forgotten(fleet: &Fleet<'_>) -> Vec<usize> {
    let is_member = |node: usize| {
        let reader = fleet.world.node(node).reader()?;
        let charter = Charter::load(reader.store(), &reader.space(fleet.founding.space).ok()?).ok()?;
        Some(charter.is_member(fleet.world.node(node).key))
    };
    fleet
        .honest_running()
        .into_iter()
        .filter(|node| fleet.may_forget_members() && is_member(*node) == Some(false))
        .collect()
}

/// The nodes that warn of a baseline which their peers ignore, in a space without keepers.
fn awaiting_keeper(fleet: &Fleet<'_>) -> Vec<usize> {
    let is_waiting = |node: &usize| {
        fleet.retention.statuses.get(&(*node, fleet.founding.space)).is_some_and(|status| {
            status.invalid_prune.is_some()
                && !status.differing_members.is_empty()
                && status.keepers.is_empty()
        })
    };
    fleet
        .honest_running()
        .into_iter()
        .filter(|node| fleet.exceptions.has(Exception::NoKeeper) && is_waiting(node))
        .collect()
}
