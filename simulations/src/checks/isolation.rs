//! Checks that hostile nodes block no honest write, and get no honest node penalised.

use super::findings::Checked;
use super::fleet::Fleet;
use super::fleet::faults::StagedFault;
use super::properties::{Property, isolation};
use crate::scenario::FaultKind;
use crate::world::queue::Time;

/// The check that hostile nodes block no honest one.
#[derive(Default)]
pub(crate) struct Isolation {
    /// The last time that a fault other than a hostile node was active.
    disturbed: Time,
}

impl Isolation {
    /// Checks that honest writes keep arriving while hostile peers are the only fault.
    pub(crate) fn check_progress(&mut self, fleet: &Fleet<'_>) -> Checked {
        let mut checked = Checked::default();
        let now = fleet.world.now();
        let disturbs =
            |fault: &StagedFault| !matches!(fault.kind, FaultKind::Hostile { .. }) && fault.is_active_at(now);
        let staged = fleet.bands.iter().any(|band| band.to_us >= now);
        if staged || fleet.faults.iter().any(disturbs) || !harmed_now(fleet).is_empty() {
            self.disturbed = now;
        }
        let misbehaves = fleet.world.nodes().iter().any(|node| node.hostile.is_some());
        let Some(until) = now.checked_sub(isolation::ARRIVES_WITHIN).filter(|until| *until >= self.disturbed)
        else {
            return checked;
        };
        if !misbehaves {
            return checked;
        }
        checked.count(Property::Isolation);
        for node in fleet.honest_running() {
            let progress = isolation::Progress { node, overdue: fleet.unexcused_before(node, until) };
            if let Some(found) = isolation::check_progress(&progress) {
                checked.report(found);
            }
        }
        checked
    }
}

/// Checks that hostile nodes blocked no honest write, and that no honest node was penalised.
pub(crate) fn check_isolation(fleet: &Fleet<'_>) -> Checked {
    let mut checked = Checked::default();
    let missing = fleet.honest_running().into_iter().map(|node| fleet.unexcused(node)).sum();
    checked.count(Property::Isolation);
    let harm = !fleet.oracle.hostile.is_empty();
    let honest = |node: usize| fleet.is_honest(node) && !fleet.has_bit_rot(node);
    let charged = fleet.offences.iter().filter(|((by, of), _)| honest(*by) && honest(*of));
    let charged = charged.map(|((by, of), times)| (*of, *by, *times)).collect();
    for finding in isolation::check(&isolation::Impact { harm, missing, charged }) {
        checked.report(finding);
    }
    checked
}

fn harmed_now(fleet: &Fleet<'_>) -> Vec<usize> {
    fleet.honest_running().into_iter().filter(|node| fleet.is_harmed(*node)).collect()
}
