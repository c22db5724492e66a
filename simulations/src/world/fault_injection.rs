//! Fault injection on a single node: kills during disk operations, failing and full disks, disk copies and clock
//! changes.

use starling_crdt::base::id::StoreId;

use super::World;
use super::clock::Clock;
use super::disk::{Disk, DiskKind};
use super::event::Event;
use super::node::{Node, NodeSetup};
use super::process::Termination;
use super::queue::{MILLISECOND, Time};
use crate::scenario::rng::Purpose;

/// Time that a kill waits for a disk operation before it is carried out anyway.
const KILL_WAIT: Time = 5_000 * MILLISECOND;

/// The pending and active disk faults of a node.
#[derive(Clone, Debug, Default)]
pub struct DiskFaults {
    /// A pending kill, triggered by the disk's operation count.
    pub(super) kill_at: Option<Kill>,
    /// The rate of failing commits in parts per million, and the index of the fault.
    pub(super) failing: Option<(u32, usize)>,
    /// Index of the fault that has filled the disk.
    pub(super) full: Option<usize>,
}

/// A kill that waits for a disk operation.
#[derive(Clone, Copy, Debug)]
pub(super) struct Kill {
    operations: u64,
    fault: usize,
    death: Termination,
}

impl World {
    /// Kills the process during its `step`-th disk operation from now. A memory disk has no operations, so its process
    /// is killed immediately.
    pub fn kill_in_io(&mut self, node: usize, step: u64, fault: usize, death: Termination) {
        let Some(disk) = self.nodes[node].disk.blocks() else {
            self.end(node, Termination::Killed);
            self.fired(&[fault]);
            return;
        };
        let operations = disk.operations() + step.saturating_sub(1);
        disk.cut_power_after(operations);
        self.nodes[node].trouble.kill_at = Some(Kill { operations, fault, death });
    }

    /// Returns true if a kill is still waiting for a disk operation.
    pub fn kill_pending(&self, node: usize) -> bool {
        self.nodes[node].trouble.kill_at.is_some()
    }

    /// The maximum time that a kill should wait for a disk operation.
    pub fn kill_wait(&self) -> Time {
        KILL_WAIT
    }

    pub(super) fn killed_meanwhile(&mut self, node: usize) -> bool {
        let Some(kill) = self.nodes[node].trouble.kill_at else { return false };
        let reached = self.nodes[node].disk.blocks().is_some_and(|disk| disk.operations() > kill.operations);
        if reached {
            self.fired(&[kill.fault]);
            self.end(node, kill.death);
        }
        reached
    }

    /// Sets the commit failure rate as (parts per million, fault index), or clears it. Returns false for a memory disk.
    pub fn io_errors(&mut self, node: usize, share: Option<(u32, usize)>) -> bool {
        self.nodes[node].trouble.failing = share;
        self.nodes[node].disk.blocks().is_some()
    }

    pub(super) fn disk_fails(&mut self, node: usize) -> bool {
        let Some((share, _)) = self.nodes[node].trouble.failing else { return false };
        let counter = self.events;
        let mut draws = self.chance.stream(Purpose::Disk, node as u64 + (1 << 32), counter);
        draws.happens(share) && self.nodes[node].disk.fail_writes()
    }

    /// Restores a disk that failed for one step. The fault counts as fired if the step attempted a commit.
    pub(super) fn disk_heals(&mut self, node: usize, committed: bool) {
        self.nodes[node].disk.heal();
        self.limit_again(node);
        if committed && let Some((_, fault)) = self.nodes[node].trouble.failing {
            self.fired(&[fault]);
        }
    }

    /// Removes the disk's free space, or restores it if `fault` is `None`.
    pub fn fill_disk(&mut self, node: usize, fault: Option<usize>) -> bool {
        self.nodes[node].trouble.full = fault;
        match fault {
            Some(_) => self.nodes[node].disk.fill(),
            None => {
                self.nodes[node].disk.heal();
                self.limit_again(node);
                true
            }
        }
    }

    /// Reapplies the node's capacity or disk-full fault, because healing or replacing a disk clears its limit.
    pub(super) fn limit_again(&mut self, node: usize) {
        let here = &self.nodes[node];
        if here.trouble.full.is_some() {
            here.disk.fill();
        } else if let Some(capacity) = here.capacity {
            here.disk.limit(capacity);
        }
    }

    /// Copies a node's disk, as a backup program would.
    pub fn backup(&self, node: usize, counter: u64) -> Option<Disk> {
        self.nodes[node].disk.image(self.store_id(node, counter | 1 << 40)).ok()
    }

    /// Replaces a node's disk. Its process must not be running.
    pub fn replace_disk(&mut self, node: usize, disk: Disk) {
        debug_assert!(self.nodes[node].process.is_none());
        self.nodes[node].disk = disk;
        self.limit_again(node);
    }

    /// Creates an empty disk of the same kind as the node's.
    pub fn empty_disk(&self, node: usize) -> Disk {
        match &self.nodes[node].disk {
            Disk::Memory(_) => {
                Disk::new(DiskKind::Memory, self.store_id(node, self.nodes[node].starts | 1 << 41))
            }
            Disk::Blocks(_) => Disk::new(DiskKind::Redb, StoreId([0; 16])),
        }
    }

    /// Mutable access to a node's clocks.
    pub fn clock_mut(&mut self, node: usize) -> &mut Clock {
        &mut self.nodes[node].clock
    }

    /// Wakes a process after a clock change, so that its timer is rescheduled.
    pub fn clock_changed(&mut self, node: usize) {
        let now = self.now;
        if let Some(process) = self.nodes[node].process.as_mut() {
            process.wake_at = now;
            let number = process.number;
            self.queue.schedule(now, Event::Wake { node, process: number });
        }
    }

    /// A node's position in the network. A clone has the position of its original.
    pub fn position_of(&self, node: usize) -> usize {
        self.reach.place(node)
    }

    /// Adds a clone with the same key as `node` and a copy of its disk. Returns the clone's index.
    pub fn clone_node(&mut self, node: usize, name: String) -> Option<usize> {
        let place = self.nodes.len();
        let disk = self.backup(node, place as u64)?;
        let here = &self.nodes[node];
        let copy = Node::new(NodeSetup {
            name,
            identity: here.identity.clone(),
            region: here.region,
            clock: here.clock,
            disk,
            sync: here.sync,
            capacity: here.capacity,
            seeds: here.seeds.clone(),
            hostile: None,
        });
        self.trace.introduce(copy.key, &copy.name);
        self.by_key.insert((copy.key, place));
        self.nodes.push(copy);
        self.reach.add_twin_of(node);
        Some(place)
    }
}
