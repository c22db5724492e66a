//! Applies process, disk, clock and hostile faults to a single node, and reverts them. A cloned node is called a *twin*
//! here, which is unrelated to an archive's.

use starling_crdt::replica::WaitReason;

use crate::checks::fleet::faults::dies;
use crate::record::FaultSpan;
use crate::runner::run::{Agenda, Run};
use crate::scenario::FaultKind;
use crate::scenario::rng::Purpose;
use crate::world::disk::Disk;
use crate::world::faults::churn_delay;
use crate::world::link::ppm;
use crate::world::process::Termination;
use crate::world::queue::SECOND;

/// Disk operations in one small commit. A crash happens during a random one of them.
const COMMIT_OPERATIONS: u64 = 6;

impl Run<'_> {
    /// Starts a fault on a node.
    pub(in crate::runner) fn begin_on_node(
        &mut self,
        fault: usize,
        time: usize,
        node: usize,
        kind: &FaultKind,
    ) {
        let now = self.fleet.world.now();
        match kind {
            FaultKind::Pause => {
                self.fleet.harm.begin(node);
                self.fleet.faults[fault].fired += u64::from(self.fleet.world.pause(node));
            }
            FaultKind::KillInIo { step } => self.kill(fault, node, *step, Termination::Torn),
            FaultKind::Crash | FaultKind::TornWrite => {
                self.kill(fault, node, self.drawn_step(fault, time, node), Termination::Torn);
            }
            FaultKind::LoseUnsynced => {
                self.kill(fault, node, self.drawn_step(fault, time, node), Termination::Unsynced);
            }
            FaultKind::Restart => {
                self.fleet.harm.begin(node);
                self.fleet.faults[fault].fired += u64::from(self.fleet.world.end(node, Termination::InOrder));
            }
            FaultKind::Wipe => {
                let empty = self.fleet.world.empty_disk(node);
                self.fleet.retention.roll_back(node, 0);
                self.replace_disk(fault, node, Some(empty), WaitReason::Founding);
            }
            FaultKind::Restore { age } => {
                self.fleet.retention.roll_back(node, now.saturating_sub(age.0));
                let backup = self.injected.backups.remove(&(fault, time, node));
                self.replace_disk(fault, node, backup, WaitReason::Restored);
            }
            FaultKind::BitRot { bits } => self.flip_bits(fault, time, node, *bits),
            FaultKind::Clone => self.start_twin(fault, node),
            FaultKind::Churn { up, .. } => {
                let at = now + churn_delay(&self.fleet.world.chance(), fault, node, 0, up.0);
                self.schedule(at, Agenda::ChurnDown { fault, time, node, round: 0 });
            }
            FaultKind::ClockOffset { by } | FaultKind::ClockStep { by } => {
                self.fleet.world.clock_mut(node).step(by.0 / 1_000);
                self.fleet.faults[fault].fired += 1;
            }
            FaultKind::ClockDrift { ppm } => {
                self.drift(node, *ppm);
                self.fleet.faults[fault].fired += 1;
            }
            FaultKind::IoError { rate } => {
                self.fleet.harm.begin(node);
                self.fleet.world.io_errors(node, Some((ppm(*rate), fault)));
            }
            FaultKind::DiskFull => {
                self.fleet.harm.begin(node);
                self.fleet.world.fill_disk(node, Some(fault));
            }
            FaultKind::Hostile { does } => {
                self.fleet.oracle.hostile.insert(node);
                self.fleet.world.set_hostile(node, Some(*does));
                self.schedule(now, Agenda::Hostile { fault: Some(fault), time, node, round: 0 });
            }
            _ => {}
        }
    }

    /// Picks the disk operation of a small commit during which a process dies.
    fn drawn_step(&self, fault: usize, time: usize, node: usize) -> u64 {
        let fault = fault as u64 + (1 << 20);
        let counter = (node as u64) << 32 | time as u64;
        self.fleet.world.chance().stream(Purpose::Fault, fault, counter).between(1, COMMIT_OPERATIONS)
    }

    /// Starts a second process from a copy of a node's disk.
    fn start_twin(&mut self, fault: usize, node: usize) {
        let name = format!("{}-twin", self.fleet.world.node(node).name);
        if let Some(twin) = self.fleet.world.clone_node(node, name) {
            self.samples.add_node();
            self.fleet.oracle.cloned(node, twin);
            self.fleet.world.start(twin);
            self.fleet.faults[fault].fired += 1;
        }
    }

    /// Sets a node's clock drift, in parts per million.
    fn drift(&mut self, node: usize, ppm: f64) {
        let now = self.fleet.world.now();
        self.fleet.world.clock_mut(node).drift(now, ppm.round() as i32);
        self.fleet.world.clock_changed(node);
    }

    fn kill(&mut self, fault: usize, node: usize, step: u64, death: Termination) {
        self.fleet.harm.begin(node);
        if !self.fleet.world.node(node).runs() {
            return;
        }
        self.fleet.world.kill_in_io(node, step, fault, death);
        let at = self.fleet.world.now() + self.fleet.world.kill_wait();
        self.schedule(at, Agenda::KillAnyway { fault, node });
    }

    /// Cuts a node's power if its kill is still waiting for a disk operation.
    pub(in crate::runner) fn kill_anyway(&mut self, fault: usize, node: usize) {
        if self.fleet.world.kill_pending(node) {
            self.fleet.world.end(node, Termination::Unsynced);
            self.fleet.faults[fault].fired += 1;
            self.fleet.faults[fault].unmet += 1;
        }
    }

    fn replace_disk(&mut self, fault: usize, node: usize, disk: Option<Disk>, reason: WaitReason) {
        self.fleet.harm.begin(node);
        let Some(disk) = disk else { return };
        self.fleet.world.end(node, Termination::Killed);
        self.fleet.harm.destroyed.insert(node);
        self.fleet.world.replace_disk(node, disk);
        self.lose_copy(node, reason);
        self.fleet.faults[fault].fired += 1;
    }

    fn flip_bits(&mut self, fault: usize, time: usize, node: usize, bits: u32) {
        self.fleet.harm.begin(node);
        self.fleet.world.end(node, Termination::Killed);
        let counter = (node as u64) << 32 | time as u64;
        let mut draws = self.fleet.world.chance().stream(Purpose::Rot, fault as u64, counter);
        if let Some(rotten) = self.fleet.world.node(node).disk.corrupted(bits, &mut draws) {
            self.fleet.harm.destroyed.insert(node);
            self.fleet.harm.unsound.insert(node);
            self.fleet.world.replace_disk(node, rotten);
            self.fleet.faults[fault].fired += u64::from(bits);
        }
    }

    pub(in crate::runner) fn churn_down(&mut self, fault: usize, time: usize, node: usize, round: u64) {
        let FaultKind::Churn { down, .. } = self.fleet.faults[fault].kind else { return };
        if self.fleet.world.now() >= self.fleet.faults[fault].occurrences[time].when.to.0 {
            return;
        }
        self.fleet.harm.begin(node);
        self.fleet.faults[fault].churned.insert((time, node));
        self.fleet.faults[fault].outages.push(FaultSpan {
            from_us: self.fleet.world.now(),
            to_us: u64::MAX,
            nodes: vec![node as u32],
        });
        self.fleet.faults[fault].fired += u64::from(self.fleet.world.end(node, Termination::Killed));
        let at = self.fleet.world.now()
            + churn_delay(&self.fleet.world.chance(), fault, node, 2 * round + 1, down.0);
        self.schedule(at, Agenda::ChurnUp { fault, time, node, round });
    }

    pub(in crate::runner) fn churn_up(&mut self, fault: usize, time: usize, node: usize, round: u64) {
        let FaultKind::Churn { up, .. } = self.fleet.faults[fault].kind else { return };
        self.fleet.harm.end(node, self.fleet.world.now());
        self.fleet.faults[fault].churned.remove(&(time, node));
        if let Some(outage) =
            self.fleet.faults[fault].outages.iter_mut().rfind(|it| it.nodes == [node as u32])
        {
            outage.to_us = outage.to_us.min(self.fleet.world.now());
        }
        self.start(node);
        self.end_if_complete(fault, time);
        let at = self.fleet.world.now()
            + churn_delay(&self.fleet.world.chance(), fault, node, 2 * round + 2, up.0);
        self.schedule(at, Agenda::ChurnDown { fault, time, node, round: round + 1 });
    }

    /// Ends a fault on a node.
    pub(in crate::runner) fn revert_fault(&mut self, fault: usize, node: usize, kind: &FaultKind) {
        match kind {
            FaultKind::Pause => {
                self.fleet.world.resume(node);
                self.fleet.harm.end(node, self.fleet.world.now());
            }
            FaultKind::IoError { .. } => {
                self.fleet.world.io_errors(node, None);
                self.fleet.harm.end(node, self.fleet.world.now());
            }
            FaultKind::DiskFull => {
                self.fleet.world.fill_disk(node, None);
                self.fleet.harm.end(node, self.fleet.world.now());
            }
            FaultKind::ClockOffset { by } => self.fleet.world.clock_mut(node).step(-by.0 / 1_000),
            FaultKind::ClockDrift { .. } => {
                self.drift(node, self.fleet.plans.get(node).map_or(0.0, |plan| plan.group.clock.drift_ppm));
            }
            FaultKind::Hostile { .. } => self.fleet.world.set_hostile(node, None),
            kind if dies(kind) => {
                // Carry out a kill that is still waiting for a disk operation.
                self.kill_anyway(fault, node);
                self.fleet.harm.end(node, self.fleet.world.now());
                self.start(node);
            }
            _ => {}
        }
    }

    pub(in crate::runner) fn hostile_act(
        &mut self,
        fault: Option<usize>,
        time: usize,
        node: usize,
        round: u64,
    ) {
        let over = fault.map_or(self.fleet.scenario.duration.0, |fault| {
            self.fleet.faults[fault].occurrences[time].when.to.0
        });
        if self.fleet.world.now() >= over {
            return;
        }
        let did = self.fleet.world.misbehave(node, round);
        match fault {
            Some(fault) => self.fleet.faults[fault].fired += did,
            None => *self.injected.acts.entry(node).or_default() += did,
        }
        let at = self.fleet.world.now() + SECOND / 2;
        self.schedule(at, Agenda::Hostile { fault, time, node, round: round + 1 });
    }
}
