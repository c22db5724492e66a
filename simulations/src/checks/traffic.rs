//! Checks that the traffic after the faults is in proportion to the missing data, and that an idle fleet is quiet.

use super::findings::Checked;
use super::fleet::Fleet;
use super::properties::{Property, quiescence};
use crate::world::queue::Time;

/// The check of the traffic after the faults.
#[derive(Default)]
pub(crate) struct Traffic {
    heal_noted: Option<HealNoted>,
    /// The start of the period in which idle traffic is measured, with the bytes sent until then.
    idle_from: Option<(Time, u64)>,
}

/// Measurements taken at the final heal.
#[derive(Clone, Copy)]
struct HealNoted {
    at: Time,
    bytes: u64,
    lacking: u64,
}

impl Traffic {
    /// Bytes per second sent by each node in the final period of the run.
    pub(crate) fn idle_rate(&self, fleet: &Fleet<'_>) -> Option<f64> {
        let (from, bytes) = self.idle_from?;
        let seconds = (fleet.world.now() - from) as f64 / 1e6;
        let sent = (fleet.world.traffic().total() - bytes) as f64;
        Some(sent / seconds.max(1.0) / fleet.world.nodes().len() as f64)
    }

    /// Records the data that nodes lack at the final heal, as a baseline for the traffic storm check.
    pub(crate) fn note_heal(&mut self, fleet: &Fleet<'_>) {
        let lacking = fleet.honest_running().into_iter().flat_map(|node| fleet.oracle.ledger.lacking(node));
        let initial = fleet.initial_bytes * fleet.harm.bare.len() as u64;
        let lacking = lacking.map(|entry| entry.bytes).sum::<u64>() + initial;
        self.heal_noted =
            Some(HealNoted { at: fleet.world.now(), bytes: fleet.world.traffic().total(), lacking });
    }

    /// Checks that the traffic since the final heal is in proportion to the data that nodes lacked (invariant 14).
    pub(crate) fn check_storm(&self, fleet: &Fleet<'_>, nodes: &[usize]) -> Checked {
        let mut checked = Checked::default();
        // The allowance does not cover baselines.
        let applies = fleet.oracle.hostile.is_empty() && !fleet.retention.is_on();
        let Some(noted) = self.heal_noted.filter(|_| applies) else { return checked };
        checked.count(Property::Quiescence);
        let after: u64 = fleet
            .oracle
            .ledger
            .entries()
            .filter(|(_, _, entry)| entry.born > noted.at)
            .map(|(key, _, entry)| {
                entry.bytes * fleet.members_among(fleet.layout.space_of(&key.0), nodes).len() as u64
            })
            .sum();
        let ends: usize = nodes.iter().map(|node| fleet.world.node(*node).connected().count()).sum();
        // A clone and its original keep taking each other's connections, so over time each has all of them.
        let clones = fleet.world.nodes().len() - fleet.plans.len();
        let seconds = (fleet.world.now() - noted.at) / 1_000_000;
        let heal = quiescence::Heal {
            bytes: (fleet.world.traffic().total() - noted.bytes)
                .saturating_sub(further_idle_bytes_max(fleet, 0) * seconds),
            seconds,
            nodes: nodes.len() as u64,
            lacking: noted.lacking + after,
            pairs: (ends / 2 + clones * (fleet.plans.len() - 1)) as u64,
        };
        if let Some(found) = quiescence::check_heal(&heal) {
            checked.report(found);
        }
        checked
    }

    pub(crate) fn check_idle(&self, fleet: &Fleet<'_>, nodes: u64) -> Checked {
        let mut checked = Checked::default();
        let Some((from, bytes)) = self.idle_from else { return checked };
        let seconds = (fleet.world.now() - from) / 1_000_000;
        let rests = fleet.converged.is_some_and(|converged| converged <= from);
        // In the network model, two processes with the same key take over each other's connections indefinitely.
        let twins = fleet.world.nodes().len() > fleet.plans.len();
        // A keeper sets a mark in every retention period, and scenarios use periods of seconds.
        let prunes = fleet.scenario.retention.is_some();
        if seconds < 10 || !rests || twins || prunes || !fleet.oracle.hostile.is_empty() {
            return checked;
        }
        checked.count(Property::Quiescence);
        let rested = fleet.healed.map_or(0, |healed| from.saturating_sub(healed) / 1_000_000);
        let bytes = (fleet.world.traffic().total() - bytes)
            .saturating_sub(further_idle_bytes_max(fleet, rested) * seconds);
        let idle = quiescence::Idle { bytes, seconds, nodes, rested };
        if let Some(found) = quiescence::check(&idle) {
            checked.report(found);
        }
        checked
    }

    pub(crate) fn begin_idle(&mut self, fleet: &Fleet<'_>) {
        self.idle_from = Some((fleet.world.now(), fleet.world.traffic().total()));
    }

    /// Begins the idle period again, if it has begun.
    pub(crate) fn restart_idle(&mut self, fleet: &Fleet<'_>) {
        if self.idle_from.is_some() {
            self.begin_idle(fleet);
        }
    }
}

/// The idle traffic that all further spaces together may add, in bytes per second, after `rested` idle seconds.
fn further_idle_bytes_max(fleet: &Fleet<'_>, rested: u64) -> u64 {
    let sizes = fleet.layout.spaces.iter().skip(1).map(|space| space.members.len() as u64);
    sizes.map(|members| members * quiescence::idle_bytes_max(members, rested)).sum()
}
