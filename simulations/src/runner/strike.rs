//! Applies process, disk, clock and hostile faults to a single node, and reverts them.
//!
//! `fault` is the index of a fault, and `time` the index of its repetition. `fired` counts its effects, and `unmet` the
//! kills that found no disk operation to interrupt. `harm` tracks the impaired nodes so that checks can exempt them: a
//! `destroyed` node may have lost data, and the store of an `unsound` one may fail to open.

use starling_crdt::replica::WaitReason;

use super::run::{Agenda, Run};
use crate::record::FaultSpan;
use crate::scenario::FaultKind;
use crate::scenario::rng::Purpose;
use crate::world::disk::Disk;
use crate::world::faults::churn_delay;
use crate::world::link::ppm;
use crate::world::process::Death;
use crate::world::queue::SECOND;

/// Disk operations in one small commit. A crash happens during a random one of them.
const COMMIT_OPERATIONS: u64 = 6;

impl Run<'_> {
    /// Starts a fault on a node.
    pub(super) fn strike(&mut self, fault: usize, time: usize, node: usize, kind: &FaultKind) {
        let now = self.world.now();
        match kind {
            FaultKind::Pause => {
                self.harm.begin(node);
                self.faults[fault].fired += u64::from(self.world.pause(node));
            }
            FaultKind::KillInIo { step } => self.kill(fault, node, *step, Death::Torn),
            FaultKind::Crash | FaultKind::TornWrite => {
                self.kill(fault, node, self.drawn_step(fault, time, node), Death::Torn);
            }
            FaultKind::LoseUnsynced => {
                self.kill(fault, node, self.drawn_step(fault, time, node), Death::Unsynced);
            }
            FaultKind::Restart => {
                self.harm.begin(node);
                self.faults[fault].fired += u64::from(self.world.end(node, Death::InOrder));
            }
            FaultKind::Wipe => {
                let empty = self.world.empty_disk(node);
                self.retention.roll_back(node, 0);
                self.set_back(fault, node, Some(empty), WaitReason::Founding);
            }
            FaultKind::Restore { age } => {
                self.retention.roll_back(node, now.saturating_sub(age.0));
                let backup = self.backups.remove(&(fault, time, node));
                self.set_back(fault, node, backup, WaitReason::Restored);
            }
            FaultKind::BitRot { bits } => self.rot(fault, time, node, *bits),
            FaultKind::Clone => self.start_twin(fault, node),
            FaultKind::Churn { up, .. } => {
                let at = now + churn_delay(&self.world.chance(), fault, node, 0, up.0);
                self.put(at, Agenda::ChurnDown { fault, time, node, round: 0 });
            }
            FaultKind::ClockOffset { by } | FaultKind::ClockStep { by } => {
                self.world.clock_mut(node).step(by.0 / 1_000);
                self.faults[fault].fired += 1;
            }
            FaultKind::ClockDrift { ppm } => {
                self.drift(node, *ppm);
                self.faults[fault].fired += 1;
            }
            FaultKind::IoError { rate } => {
                self.harm.begin(node);
                self.world.io_errors(node, Some((ppm(*rate), fault)));
            }
            FaultKind::DiskFull => {
                self.harm.begin(node);
                self.world.fill_disk(node, Some(fault));
            }
            FaultKind::Hostile { does } => {
                self.oracle.hostile.insert(node);
                self.world.turn(node, Some(*does));
                self.put(now, Agenda::Hostile { fault: Some(fault), time, node, round: 0 });
            }
            _ => {}
        }
    }

    /// Picks the disk operation of a small commit during which a process dies.
    fn drawn_step(&self, fault: usize, time: usize, node: usize) -> u64 {
        let fault = fault as u64 + (1 << 20);
        let counter = (node as u64) << 32 | time as u64;
        self.world.chance().stream(Purpose::Fault, fault, counter).between(1, COMMIT_OPERATIONS)
    }

    /// Starts a second process from a copy of a node's disk.
    fn start_twin(&mut self, fault: usize, node: usize) {
        let name = format!("{}-twin", self.world.node(node).name);
        if let Some(twin) = self.world.clone_node(node, name) {
            self.samples.add_node();
            self.oracle.cloned(node, twin);
            self.world.start(twin);
            self.faults[fault].fired += 1;
        }
    }

    /// Sets a node's clock drift, in parts per million.
    fn drift(&mut self, node: usize, ppm: f64) {
        let now = self.world.now();
        self.world.clock_mut(node).drift(now, ppm.round() as i32);
        self.world.clock_changed(node);
    }

    fn kill(&mut self, fault: usize, node: usize, step: u64, death: Death) {
        self.harm.begin(node);
        if !self.world.node(node).runs() {
            return;
        }
        self.world.kill_in_io(node, step, fault, death);
        let at = self.world.now() + self.world.kill_wait();
        self.put(at, Agenda::KillAnyway { fault, node });
    }

    /// Cuts a node's power if its kill is still waiting for a disk operation.
    pub(super) fn kill_anyway(&mut self, fault: usize, node: usize) {
        if self.world.kill_pending(node) {
            self.world.end(node, Death::Unsynced);
            self.faults[fault].fired += 1;
            self.faults[fault].unmet += 1;
        }
    }

    fn set_back(&mut self, fault: usize, node: usize, disk: Option<Disk>, reason: WaitReason) {
        self.harm.begin(node);
        let Some(disk) = disk else { return };
        self.world.end(node, Death::Killed);
        self.harm.destroyed.insert(node);
        self.world.replace_disk(node, disk);
        self.lose_copy(node, reason);
        self.faults[fault].fired += 1;
    }

    fn rot(&mut self, fault: usize, time: usize, node: usize, bits: u32) {
        self.harm.begin(node);
        self.world.end(node, Death::Killed);
        let counter = (node as u64) << 32 | time as u64;
        let mut draws = self.world.chance().stream(Purpose::Rot, fault as u64, counter);
        if let Some(rotten) = self.world.node(node).disk.rotten(bits, &mut draws) {
            self.harm.destroyed.insert(node);
            self.harm.unsound.insert(node);
            self.world.replace_disk(node, rotten);
            self.faults[fault].fired += u64::from(bits);
        }
    }

    pub(super) fn churn_down(&mut self, fault: usize, time: usize, node: usize, round: u64) {
        let FaultKind::Churn { down, .. } = self.faults[fault].kind else { return };
        if self.world.now() >= self.faults[fault].occurrences[time].when.to.0 {
            return;
        }
        self.harm.begin(node);
        self.faults[fault].churned.insert((time, node));
        self.faults[fault].outages.push(FaultSpan {
            from_us: self.world.now(),
            to_us: u64::MAX,
            nodes: vec![node as u32],
        });
        self.faults[fault].fired += u64::from(self.world.end(node, Death::Killed));
        let at = self.world.now() + churn_delay(&self.world.chance(), fault, node, 2 * round + 1, down.0);
        self.put(at, Agenda::ChurnUp { fault, time, node, round });
    }

    pub(super) fn churn_up(&mut self, fault: usize, time: usize, node: usize, round: u64) {
        let FaultKind::Churn { up, .. } = self.faults[fault].kind else { return };
        self.harm.end(node, self.world.now());
        self.faults[fault].churned.remove(&(time, node));
        if let Some(outage) = self.faults[fault].outages.iter_mut().rfind(|it| it.nodes == [node as u32]) {
            outage.to_us = outage.to_us.min(self.world.now());
        }
        self.start(node);
        self.end_if_complete(fault, time);
        let at = self.world.now() + churn_delay(&self.world.chance(), fault, node, 2 * round + 2, up.0);
        self.put(at, Agenda::ChurnDown { fault, time, node, round: round + 1 });
    }

    /// Ends a fault on a node.
    pub(super) fn revert_fault(&mut self, fault: usize, node: usize, kind: &FaultKind) {
        match kind {
            FaultKind::Pause => {
                self.world.resume(node);
                self.harm.end(node, self.world.now());
            }
            FaultKind::IoError { .. } => {
                self.world.io_errors(node, None);
                self.harm.end(node, self.world.now());
            }
            FaultKind::DiskFull => {
                self.world.fill_disk(node, None);
                self.harm.end(node, self.world.now());
            }
            FaultKind::ClockOffset { by } => self.world.clock_mut(node).step(-by.0 / 1_000),
            FaultKind::ClockDrift { .. } => {
                self.drift(node, self.plans.get(node).map_or(0.0, |plan| plan.group.clock.drift_ppm));
            }
            FaultKind::Hostile { .. } => self.world.turn(node, None),
            kind if dies(kind) => {
                // Carry out a kill that is still waiting for a disk operation.
                self.kill_anyway(fault, node);
                self.harm.end(node, self.world.now());
                self.start(node);
            }
            _ => {}
        }
    }

    pub(super) fn hostile_act(&mut self, fault: Option<usize>, time: usize, node: usize, round: u64) {
        let over =
            fault.map_or(self.scenario.duration.0, |fault| self.faults[fault].occurrences[time].when.to.0);
        if self.world.now() >= over {
            return;
        }
        let did = self.world.misbehave(node, round);
        match fault {
            Some(fault) => self.faults[fault].fired += did,
            None => *self.acts.entry(node).or_default() += did,
        }
        let at = self.world.now() + SECOND / 2;
        self.put(at, Agenda::Hostile { fault, time, node, round: round + 1 });
    }
}

/// Returns true if a fault kind stops a process and restarts it when the fault ends.
pub(super) fn dies(kind: &FaultKind) -> bool {
    matches!(
        kind,
        FaultKind::Crash
            | FaultKind::KillInIo { .. }
            | FaultKind::TornWrite
            | FaultKind::LoseUnsynced
            | FaultKind::Restart
            | FaultKind::Wipe
            | FaultKind::Restore { .. }
            | FaultKind::BitRot { .. }
    )
}
