//! The schedule of writes and faults for a run on real processes.
//!
//! It is taken from the simulated run with the same seed, so that both face the same ones.

use std::collections::BTreeMap;

use super::fleet::Outage;
use super::proxy::Network;
use crate::record::{FaultSpan, PartitionSpan, RunRecord};
use crate::scenario::rng::RandomSource;
use crate::scenario::{FaultKind, Scenario};
use crate::world::faults::{self, PlannedFault, PlannedOccurrence};
use crate::world::link::Impairment;
use crate::world::partition::Cut;
use crate::world::queue::Time;
use crate::world::reach::Scope;
use crate::world::workload::{self, PlannedWrite};

/// A scheduled action. An `id` pairs the start of a network fault with its end.
pub(super) enum Action {
    Write(PlannedWrite),
    Cut { id: usize, cut: Cut },
    Degrade { id: usize, fault: usize, links: Scope, added: Impairment },
    Release { id: usize, node: usize },
    Restore { id: usize },
    Down { fault: usize, node: usize, outage: Outage },
    Up { fault: usize, node: usize, outage: Outage },
}

impl Action {
    /// The index of the fault that it starts.
    pub(super) fn begins(&self) -> Option<usize> {
        match self {
            Self::Cut { cut, .. } => Some(cut.fault),
            Self::Degrade { fault, .. } | Self::Down { fault, .. } => Some(*fault),
            _ => None,
        }
    }

    /// Starts or ends a network fault, and ignores other actions. `handles` holds the active faults by ID.
    pub(super) fn change_links(self, network: &Network, handles: &mut BTreeMap<usize, u64>) {
        match self {
            Self::Cut { id, cut } => {
                handles.insert(id, network.change(|reach| reach.cut(cut)));
            }
            Self::Degrade { id, fault, links, added } => {
                handles.insert(id, network.change(|reach| reach.add(fault, links, added)));
            }
            Self::Release { id, node } => {
                if let Some(handle) = handles.get(&id) {
                    network.change(|reach| reach.release(*handle, node));
                }
            }
            Self::Restore { id } => {
                if let Some(handle) = handles.remove(&id) {
                    network.change(|reach| {
                        reach.heal(handle);
                        reach.take(handle);
                    });
                }
            }
            Self::Write(_) | Self::Down { .. } | Self::Up { .. } => {}
        }
    }
}

/// Every action of a run, in time order.
pub(super) fn plan(scenario: &Scenario, simulated: &RunRecord) -> Vec<(Time, Action)> {
    let faults = faults::plan(scenario, simulated.seed);
    let mut timeline = Timeline { actions: Vec::new(), chance: RandomSource::new(simulated.seed) };
    for band in &simulated.bands {
        timeline.partition(band, &faults[band.fault as usize]);
    }
    for (index, (fault, record)) in faults.iter().zip(&simulated.faults).enumerate() {
        for (span, occurrence) in record.spans.iter().zip(&fault.occurrences) {
            timeline.fault(index, &fault.kind, span, occurrence);
        }
    }
    let mut actions = timeline.actions;
    actions.extend(
        workload::plan(scenario, simulated.seed).into_iter().map(|write| (write.at, Action::Write(write))),
    );
    actions.sort_by_key(|(at, _)| *at);
    actions
}

struct Timeline {
    actions: Vec<(Time, Action)>,
    chance: RandomSource,
}

impl Timeline {
    fn partition(&mut self, band: &PartitionSpan, fault: &PlannedFault) {
        let FaultKind::Partition(partition) = &fault.kind else { return };
        let id = self.actions.len();
        let sides: Vec<Vec<usize>> = band.sides.iter().map(|side| indexes(side)).collect();
        let cut = faults::cut(band.fault as usize, partition.shape, &sides);
        self.actions.extend([(band.from_us, Action::Cut { id, cut }), (band.to_us, Action::Restore { id })]);
        let occurrence = fault.occurrences.iter().find(|occurrence| occurrence.when.from.0 == band.from_us);
        if let Some((over, occurrence)) = partition.heal_over.zip(occurrence) {
            let nodes = sides.concat();
            for (turn, &node) in (0..).zip(&nodes) {
                let at = occurrence.when.to.0 + over.0 * turn / nodes.len() as u64;
                self.actions.push((at.min(band.to_us), Action::Release { id, node }));
            }
        }
    }

    /// One occurrence of a fault, which starts no new outage after its planned end.
    fn fault(&mut self, fault: usize, kind: &FaultKind, span: &FaultSpan, occurrence: &PlannedOccurrence) {
        let id = self.actions.len();
        let nodes = indexes(&span.nodes);
        let whole = (span.from_us, span.to_us);
        if let Some(added) = faults::impairment(kind) {
            return self.actions.extend([
                (span.from_us, Action::Degrade { id, fault, links: occurrence.links(), added }),
                (span.to_us, Action::Restore { id }),
            ]);
        }
        for node in nodes {
            match kind {
                FaultKind::Pause => self.outage(fault, node, Outage::Pause, whole),
                FaultKind::Restart => self.outage(fault, node, Outage::Stop, whole),
                FaultKind::Crash => self.outage(fault, node, Outage::Crash, whole),
                FaultKind::Churn { up, down } => {
                    let mut back = span.from_us;
                    for round in (0..).step_by(2) {
                        let dies = back + faults::churn_delay(&self.chance, fault, node, round, up.0);
                        if dies >= occurrence.when.to.0 {
                            break;
                        }
                        back = dies + faults::churn_delay(&self.chance, fault, node, round + 1, down.0);
                        self.outage(fault, node, Outage::Kill, (dies, back.min(span.to_us)));
                    }
                }
                _ => {}
            }
        }
    }

    fn outage(&mut self, fault: usize, node: usize, outage: Outage, (from, to): (Time, Time)) {
        self.actions
            .extend([(from, Action::Down { fault, node, outage }), (to, Action::Up { fault, node, outage })]);
    }
}

fn indexes(nodes: &[u32]) -> Vec<usize> {
    nodes.iter().map(|node| *node as usize).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::load_text;

    #[test]
    fn churn_and_staged_heals_follow_the_simulated_run() {
        let text = "version = 1\nname = 's'\nsummary = 's'\nlearn = 'l'\nduration = '30s'\ndrain = '1s'
            group = [{ name = 'n', count = 2 }]\nworkload.documents = 1\nexpect.no_lost_writes = true
            fault = [{ kind = 'churn', up = '3s', down = '1s', at = '1s', for = '20s' },
                     { kind = 'partition', shape = 'halves', heal_over = '4s', at = '2s', for = '3s' }]";
        let loaded = load_text("s", text, None).expect("it loads");
        let simulated = crate::runner::Stage::load(&loaded).and_then(|stage| stage.run(1)).expect("it runs");
        let actions = plan(&loaded.scenario, &simulated);
        let seconds = |is: fn(&Action) -> bool| -> Vec<u64> {
            actions.iter().filter(|(_, action)| is(action)).map(|(at, _)| at / 1_000_000).collect()
        };
        assert_eq!(
            seconds(|action| matches!(action, Action::Down { .. })).len() as u64,
            simulated.faults[0].fired
        );
        assert_eq!(seconds(|action| matches!(action, Action::Release { .. })), [5, 7]);
        assert_eq!(seconds(|action| matches!(action, Action::Cut { .. } | Action::Restore { .. })), [2, 9]);
    }
}
