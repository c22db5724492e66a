//! The checks of the whole fleet at the end of a run: liveness, durability, and that the run tested something.

use std::collections::BTreeMap;

use super::findings::Checked;
use super::fleet::Fleet;
use super::oracle::ledger::ChainKey;
use super::properties::{self, Property, durability};

/// Checks that no acknowledged write of an honest node is lost (invariant 3).
pub(crate) fn check_durability(fleet: &Fleet<'_>, sound: &[usize]) -> Checked {
    let mut checked = Checked::default();
    let holdings = fleet.oracle.ledger.holdings();
    let holds = |node: usize, key: &ChainKey, seq: u64| {
        holdings.get(node).and_then(|holding| holding.tips.get(key)).is_some_and(|(held, _)| *held >= seq)
    };
    let mut findings = Vec::new();
    let mut writes = 0;
    for (key, seq, entry) in fleet.oracle.ledger.entries() {
        let Some(acknowledged) = entry.acknowledged.filter(|_| fleet.is_honest(entry.author)) else {
            continue;
        };
        writes += 1;
        let holders = sound.iter().filter(|node| holds(**node, key, seq)).count();
        let fate = durability::Fate {
            number: entry.number,
            author: entry.author,
            document: key.0.clone(),
            acknowledged,
            at_author: !fleet.world.node(entry.author).runs() || holds(entry.author, key, seq),
            holders,
            excused: entry.excused,
        };
        findings.extend(durability::check(&fate));
    }
    checked.count_checks(Property::Durability, writes);
    for finding in findings {
        checked.report(finding);
    }
    checked
}

/// Checks that every honest node runs, and holds every acknowledged write.
pub(crate) fn check_liveness(fleet: &Fleet<'_>, sound: &[usize]) -> Checked {
    let mut checked = Checked::default();
    let missing = sound.iter().map(|node| (*node, fleet.unexcused(*node))).collect();
    let states = fleet.oracle.ledger.states(sound.iter().copied());
    let within = fleet.world.now() - fleet.healed.unwrap_or(0);
    checked.count(Property::Liveness);
    let down = (0..fleet.world.nodes().len()).filter(|node| fleet.is_honest(*node));
    let down = down.filter(|node| !fleet.world.node(*node).runs()).collect();
    let settled = properties::liveness::Settled { missing, down, states, within };
    for finding in properties::liveness::check(&settled) {
        checked.report(finding);
    }
    checked
}

/// Makes the run undecided if a fault never took effect, or if nothing was left to check. `acts` counts the acts of each
/// node that is hostile from the start.
pub(crate) fn check_evidence(fleet: &Fleet<'_>, acts: &BTreeMap<usize, u64>, acknowledged: u64) -> Checked {
    let mut checked = Checked::default();
    let requested = fleet
        .faults
        .iter()
        .zip(0..)
        .filter(|(fault, index)| !fault.drawn && !fleet.scenario.is_optional(*index));
    let requested: Vec<(&str, u64)> = requested.map(|(fault, _)| (fault.kind.name(), fault.fired)).collect();
    checked.count_checks(Property::FaultsFired, (requested.len() + acts.len()) as u64);
    let mut never = properties::firing::check(requested);
    let behaved =
        fleet.plans.iter().enumerate().filter(|(_, plan)| plan.group.behaviour.hostility().is_some());
    let behaved = behaved.map(|(node, plan)| (plan.name.as_str(), acts.get(&node).copied().unwrap_or(0)));
    never.extend(properties::firing::check_behaviours(behaved));
    checked.undecided.extend(never);
    if fleet.world.dropped_observations() > 0 {
        checked.undecided.push(format!(
            "{} events went unchecked because the observation buffer was full",
            fleet.world.dropped_observations()
        ));
    }
    if fleet.honest_running().is_empty() {
        checked.undecided.push("no honest node was left to check".to_owned());
    }
    let mut workloads = fleet.layout.spaces.iter().map(|space| space.workload(fleet.scenario));
    if workloads.any(|workload| workload.rate > 0.0) && acknowledged == 0 {
        checked.undecided.push("no write was acknowledged".to_owned());
    }
    checked
}
