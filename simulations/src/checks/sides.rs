//! Liveness during a partition: the nodes on each side must keep converging with each other.

use super::findings::Checked;
use super::fleet::Fleet;
use super::properties::{Property, liveness};
use crate::scenario::FaultKind;
use crate::scenario::fault::Shape;
use crate::world::queue::Time;

/// The currently active partitions.
#[derive(Clone, Debug, Default)]
pub(crate) struct ActivePartitions {
    /// Indexes of the open bands.
    open: Vec<usize>,
    /// Start of the period in which these bands have been the only fault.
    since: Time,
    /// Writes acknowledged before this time have been checked.
    checked_until: Time,
}

impl ActivePartitions {
    /// Checks that the nodes on each side hold each other's writes, while a partition is the only fault.
    pub(crate) fn check_sides(&mut self, fleet: &Fleet<'_>) -> Checked {
        let mut checked = Checked::default();
        let now = fleet.world.now();
        let open: Vec<usize> = (0..fleet.bands.len()).filter(|band| fleet.bands[*band].to_us > now).collect();
        let wrong = fleet
            .faults
            .iter()
            .any(|fault| !matches!(fault.kind, FaultKind::Partition(_)) && fault.is_active_at(now));
        let harmed = fleet.honest_running().into_iter().any(|node| fleet.is_harmed(node));
        if open != self.open
            || fleet.retention.is_on()
            || wrong
            || harmed
            || fleet.honest_running().len() < fleet.world.nodes().len()
        {
            *self = ActivePartitions { open, since: now, checked_until: 0 };
            return checked;
        }
        let until = now.saturating_sub(liveness::SIDE_WITHIN);
        let due = until >= self.since && until >= self.checked_until + liveness::SIDE_WITHIN;
        let Some(sides) = self.sides_apart(fleet).filter(|_| due) else { return checked };
        let from = std::mem::replace(&mut self.checked_until, until);
        for side in sides {
            for node in &side {
                check_side(fleet, &mut checked, *node, &side, from..until);
            }
        }
        checked
    }

    /// Returns the sides if exactly one partition is active and it separates them completely.
    fn sides_apart(&self, fleet: &Fleet<'_>) -> Option<Vec<Vec<usize>>> {
        let [band] = self.open.as_slice() else { return None };
        let band = fleet.bands.get(*band)?;
        let FaultKind::Partition(partition) = &fleet.faults.get(band.fault as usize)?.kind else {
            return None;
        };
        let apart = matches!(partition.shape, Shape::Halves | Shape::Ways);
        let sides = band.sides.iter().map(|side| side.iter().map(|node| *node as usize).collect());
        apart.then(|| sides.collect())
    }
}

/// Checks that a node holds the writes that its side acknowledged during `span`.
fn check_side(
    fleet: &Fleet<'_>,
    checked: &mut Checked,
    node: usize,
    side: &[usize],
    span: std::ops::Range<Time>,
) {
    checked.count(Property::Liveness);
    if fleet.oracle.ledger.missing(node) == 0 {
        return;
    }
    let overdue = fleet.oracle.ledger.lacking(node).filter(|entry| {
        entry.acknowledged.is_some_and(|at| span.contains(&at))
            && !entry.excused
            && side.contains(&entry.author)
    });
    let overdue = overdue.count() as u64;
    if let Some(found) = liveness::check_side(node, overdue) {
        checked.report(found);
    }
}
