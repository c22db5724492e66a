//! Schedules, starts and ends each fault of a run. A `time` parameter is the index of a fault's occurrence.

mod nodes;
mod partitions;

use super::run::{Agenda, Run};
use crate::scenario::FaultKind;
use crate::world::faults::impairment;
use crate::world::process::Termination;
use crate::world::queue::SECOND;

impl Run<'_> {
    /// Schedules every fault.
    pub(super) fn plan_faults(&mut self) {
        for fault in 0..self.fleet.faults.len() {
            for time in 0..self.fleet.faults[fault].occurrences.len() {
                let occurrence = &self.fleet.faults[fault].occurrences[time];
                let (from, to) = (occurrence.when.from.0, self.fleet.faults[fault].over_at(occurrence));
                if let FaultKind::Restore { age } = self.fleet.faults[fault].kind {
                    self.schedule(from.saturating_sub(age.0), Agenda::Backup { fault, time });
                }
                self.schedule(from, Agenda::Begin { fault, time });
                self.schedule(to, Agenda::End { fault, time });
            }
        }
        for node in self.fleet.oracle.hostile.clone() {
            self.schedule(SECOND, Agenda::Hostile { fault: None, time: 0, node, round: 0 });
        }
    }

    /// Executes a scheduled fault action.
    pub(super) fn run_fault_action(&mut self, due: Agenda) {
        match due {
            Agenda::Begin { fault, time } => self.begin_fault(fault, time),
            Agenda::End { fault, time } => self.end_fault(fault, time),
            Agenda::Backup { fault, time } => self.back_up(fault, time),
            Agenda::Cut { fault, time } => self.cut_now(fault, time),
            Agenda::Reconnect { fault, time } => self.reconnect_now(fault, time),
            Agenda::Release { fault, time, node } => self.release_node(fault, time, node),
            Agenda::IsolateNode { fault, time, node } => self.isolate_node(fault, time, node),
            Agenda::ReconnectNode { fault, time, node } => self.reconnect_node(fault, time, node),
            Agenda::Guarded(command) => self.attempt(command),
            Agenda::Equivocate(event) => self.equivocate(event),
            Agenda::Join(node) => self.join(node),
            Agenda::Start(node) => self.start(node),
            Agenda::ChurnDown { fault, time, node, round } => self.churn_down(fault, time, node, round),
            Agenda::ChurnUp { fault, time, node, round } => self.churn_up(fault, time, node, round),
            Agenda::KillAnyway { fault, node } => self.kill_anyway(fault, node),
            Agenda::Hostile { fault, time, node, round } => self.hostile_act(fault, time, node, round),
            Agenda::Write(_)
            | Agenda::Race(_)
            | Agenda::Retention(_)
            | Agenda::Entries
            | Agenda::Sample
            | Agenda::Healed
            | Agenda::Idle
            | Agenda::OwnWrite(_)
            | Agenda::Over => {}
        }
    }

    fn nodes_of(&self, fault: usize, time: usize) -> Vec<usize> {
        self.fleet.faults[fault].occurrences[time].nodes.clone()
    }

    fn back_up(&mut self, fault: usize, time: usize) {
        for node in self.nodes_of(fault, time) {
            if let Some(disk) = self.fleet.world.backup(node, (fault * 1_000 + time) as u64) {
                self.injected.backups.insert((fault, time, node), disk);
            }
        }
    }

    fn begin_fault(&mut self, fault: usize, time: usize) {
        let nodes = self.nodes_of(fault, time);
        self.fleet.health.disturb();
        self.fleet.world.trace_note(fault, b"fault begins");
        self.fleet.faults[fault].begin(self.fleet.world.now(), &nodes);
        let kind = self.fleet.faults[fault].kind.clone();
        if let FaultKind::Partition(partition) = &kind {
            self.begin_partition(fault, time, partition);
        } else if let Some(added) = impairment(&kind) {
            let handle =
                self.fleet.world.impair(fault, self.fleet.faults[fault].occurrences[time].links(), added);
            self.injected.handles.insert((fault, time, usize::MAX), handle);
        } else {
            for node in nodes {
                self.begin_on_node(fault, time, node, &kind);
            }
        }
    }

    fn end_fault(&mut self, fault: usize, time: usize) {
        self.fleet.world.trace_note(fault, b"fault ends");
        let nodes = self.nodes_of(fault, time);
        let kind = self.fleet.faults[fault].kind.clone();
        match &kind {
            FaultKind::Partition(partition) => self.end_partition(fault, time, partition),
            kind if impairment(kind).is_some() => {
                if let Some(handle) = self.injected.handles.remove(&(fault, time, usize::MAX)) {
                    self.fleet.world.take_from_links(handle);
                }
            }
            kind => {
                for node in nodes {
                    self.revert_fault(fault, node, kind);
                }
            }
        }
        self.end_if_complete(fault, time);
    }

    /// Ends an occurrence once its time is up, its staged heal is complete and its churned nodes have restarted.
    /// Convergence is measured from that moment.
    pub(super) fn end_if_complete(&mut self, fault: usize, time: usize) {
        let now = self.fleet.world.now();
        let staged = &self.fleet.faults[fault];
        let is_left = match staged.kind {
            FaultKind::Partition(_) => {
                self.fleet.bands.iter().any(|band| band.fault == fault as u32 && band.to_us == u64::MAX)
            }
            FaultKind::Churn { .. } => staged.churned.iter().any(|(of, _)| *of == time),
            _ => false,
        };
        let is_over = now >= staged.occurrences[time].when.to.0 && !is_left;
        if is_over && self.fleet.faults[fault].end(time, now) && self.fleet.healed.is_none() {
            self.fleet.set_goal(now);
        }
    }

    /// Ends all remaining faults and restarts stopped nodes.
    pub(super) fn heal_faults(&mut self) {
        let handles: Vec<u64> = std::mem::take(&mut self.injected.handles).into_values().collect();
        for handle in handles {
            self.fleet.world.heal(handle);
            self.fleet.world.take_from_links(handle);
        }
        let now = self.fleet.world.now();
        for band in &mut self.fleet.bands {
            band.to_us = band.to_us.min(now);
        }
        for fault in &mut self.fleet.faults {
            fault.churned.clear();
            for span in fault.spans.iter_mut().chain(&mut fault.outages) {
                span.to_us = span.to_us.min(now);
            }
        }
        self.fleet.harm.end_all(now);
        for node in 0..self.fleet.world.nodes().len() {
            self.fleet.world.resume(node);
            self.fleet.world.io_errors(node, None);
            self.fleet.world.fill_disk(node, None);
            if self.fleet.world.kill_pending(node) {
                self.fleet.world.end(node, Termination::Unsynced);
            }
            if !self.fleet.world.node(node).runs() {
                self.fleet.harm.note(node, now);
                self.start(node);
            }
        }
    }
}
