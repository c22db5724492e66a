//! Liveness during a partition: the nodes on each side must keep converging with each other.

use super::run::Run;
use crate::checks::properties::Property;
use crate::checks::properties::liveness;
use crate::scenario::FaultKind;
use crate::scenario::fault::Shape;
use crate::world::queue::Time;

/// The currently active partitions.
#[derive(Clone, Debug, Default)]
pub(super) struct ActivePartitions {
    /// Indexes of the open bands.
    open: Vec<usize>,
    /// Start of the period in which these bands have been the only fault.
    since: Time,
    /// Writes acknowledged before this time have been checked.
    checked_until: Time,
}

impl Run<'_> {
    /// Checks that the nodes on each side hold each other's writes, while a partition is the only fault.
    pub(super) fn sides_agree(&mut self) {
        let now = self.world.now();
        let open: Vec<usize> = (0..self.bands.len()).filter(|band| self.bands[*band].to_us > now).collect();
        let wrong = self
            .faults
            .iter()
            .any(|fault| !matches!(fault.kind, FaultKind::Partition(_)) && fault.is_active_at(now));
        let harmed = self.sound().into_iter().any(|node| self.is_harmed(node));
        if open != self.standing.open
            || self.retention.is_on()
            || wrong
            || harmed
            || self.sound().len() < self.world.nodes().len()
        {
            self.standing = ActivePartitions { open, since: now, checked_until: 0 };
            return;
        }
        let until = now.saturating_sub(liveness::SIDE_WITHIN);
        let due =
            until >= self.standing.since && until >= self.standing.checked_until + liveness::SIDE_WITHIN;
        let Some(sides) = self.sides_apart().filter(|_| due) else { return };
        let from = std::mem::replace(&mut self.standing.checked_until, until);
        for side in sides {
            for node in &side {
                self.side_at(*node, &side, from..until);
            }
        }
    }

    /// Returns the sides if exactly one partition is active and it separates them completely.
    fn sides_apart(&self) -> Option<Vec<Vec<usize>>> {
        let [band] = self.standing.open.as_slice() else { return None };
        let band = self.bands.get(*band)?;
        let FaultKind::Partition(partition) = &self.faults.get(band.fault as usize)?.kind else {
            return None;
        };
        let apart = matches!(partition.shape, Shape::Halves | Shape::Ways);
        let sides = band.sides.iter().map(|side| side.iter().map(|node| *node as usize).collect());
        apart.then(|| sides.collect())
    }

    /// Checks that a node holds the writes that its side acknowledged during `span`.
    fn side_at(&mut self, node: usize, side: &[usize], span: std::ops::Range<Time>) {
        self.count_check(Property::Liveness);
        if self.oracle.ledger.missing(node) == 0 {
            return;
        }
        let overdue = self.oracle.ledger.lacking(node).filter(|entry| {
            entry.acknowledged.is_some_and(|at| span.contains(&at))
                && !entry.excused
                && side.contains(&entry.author)
        });
        let overdue = overdue.count() as u64;
        if let Some(found) = liveness::check_side(node, overdue) {
            self.find(found);
        }
    }
}
