//! Applies partition faults in a simulated run: cutting links, flapping, swizzle-clog and staged healing.
//!
//! Each cut is recorded as a `PartitionSpan` for the report.

use crate::record::{PartitionSpan, Release};
use crate::runner::run::{Agenda, Run};
use crate::runner::summarise::describe_occurrence;
use crate::scenario::FaultKind;
use crate::scenario::fault::{FLAPS_MAX, Partition, Shape};
use crate::scenario::rng::Purpose;
use crate::world::faults::cut;
use crate::world::queue::Time;

impl Run<'_> {
    pub(in crate::runner) fn begin_partition(&mut self, fault: usize, time: usize, partition: &Partition) {
        let occurrence = self.fleet.faults[fault].occurrences[time].clone();
        let (from, to) = (occurrence.when.from.0, occurrence.when.to.0);
        if partition.shape == Shape::SwizzleClog {
            self.plan_swizzle(fault, time, occurrence.sides.concat(), from, to);
            return;
        }
        let Some(flap) = partition.flap else {
            self.cut_now(fault, time);
            return;
        };
        let mut at = from;
        for _ in 0..FLAPS_MAX {
            if at >= to {
                break;
            }
            self.schedule(at, Agenda::Cut { fault, time });
            self.schedule((at + flap.cut.0).min(to), Agenda::Reconnect { fault, time });
            at += (flap.cut.0 + flap.whole.0).max(1);
        }
    }

    /// Schedules a swizzle-clog: nodes are isolated one by one in the first half of the period, and reconnected in a
    /// different order in the second.
    fn plan_swizzle(&mut self, fault: usize, time: usize, nodes: Vec<usize>, from: Time, to: Time) {
        let pace = (to - from) / 2 / (nodes.len() as u64).max(1);
        let mut back = nodes.clone();
        self.fleet
            .world
            .chance()
            .stream(Purpose::Fault, fault as u64 + (1 << 22), time as u64)
            .shuffle(&mut back);
        for (place, node) in nodes.into_iter().enumerate() {
            self.schedule(from + place as u64 * pace, Agenda::IsolateNode { fault, time, node });
        }
        let middle = from + (to - from) / 2;
        for (place, node) in back.into_iter().enumerate() {
            self.schedule(middle + (place as u64 + 1) * pace, Agenda::ReconnectNode { fault, time, node });
        }
    }

    pub(in crate::runner) fn cut_now(&mut self, fault: usize, time: usize) {
        let FaultKind::Partition(partition) = &self.fleet.faults[fault].kind else { return };
        let sides = self.fleet.faults[fault].occurrences[time].sides.clone();
        let cut = cut(fault, partition.shape, &sides);
        let handle = self.fleet.world.cut(cut);
        self.injected.handles.insert((fault, time, usize::MAX), handle);
        self.band(fault, sides);
    }

    pub(in crate::runner) fn reconnect_now(&mut self, fault: usize, time: usize) {
        if let Some(handle) = self.injected.handles.remove(&(fault, time, usize::MAX)) {
            self.fleet.world.heal(handle);
        }
        self.close_bands(fault, None);
        self.end_if_complete(fault, time);
    }

    pub(in crate::runner) fn end_partition(&mut self, fault: usize, time: usize, partition: &Partition) {
        let nodes = self.fleet.faults[fault].occurrences[time].sides.concat();
        if let (Some(over), true) = (partition.heal_over, self.fleet.healed.is_none()) {
            let now = self.fleet.world.now();
            for (place, node) in nodes.iter().enumerate() {
                let at = now + over.0 * place as u64 / nodes.len().max(1) as u64;
                self.schedule(at, Agenda::Release { fault, time, node: *node });
            }
            self.schedule(now + over.0, Agenda::Reconnect { fault, time });
            return;
        }
        for node in nodes {
            if let Some(handle) = self.injected.handles.remove(&(fault, time, node)) {
                self.fleet.world.heal(handle);
            }
        }
        self.reconnect_now(fault, time);
    }

    /// Isolates one node.
    pub(in crate::runner) fn isolate_node(&mut self, fault: usize, time: usize, node: usize) {
        let handle = self.fleet.world.cut(cut(fault, Shape::Isolate, &[vec![node]]));
        self.injected.handles.insert((fault, time, node), handle);
        self.band(fault, vec![vec![node]]);
    }

    /// Reconnects an isolated node.
    pub(in crate::runner) fn reconnect_node(&mut self, fault: usize, time: usize, node: usize) {
        if let Some(handle) = self.injected.handles.remove(&(fault, time, node)) {
            self.fleet.world.heal(handle);
            self.close_bands(fault, Some(node));
            self.end_if_complete(fault, time);
        }
    }

    /// Reconnects one node during a staged heal.
    pub(in crate::runner) fn release_node(&mut self, fault: usize, time: usize, node: usize) {
        if let Some(handle) = self.injected.handles.get(&(fault, time, usize::MAX)) {
            self.fleet.world.release_from_cut(*handle, node);
            let band =
                self.fleet.bands.iter_mut().find(|band| band.fault == fault as u32 && band.to_us == u64::MAX);
            band.into_iter().for_each(|band| {
                band.releases.push(Release { node: node as u32, at_us: self.fleet.world.now() })
            });
        }
    }

    fn band(&mut self, fault: usize, sides: Vec<Vec<usize>>) {
        let words = describe_occurrence(&self.fleet, fault, &sides);
        let sides =
            sides.into_iter().map(|side| side.into_iter().map(|node| node as u32).collect()).collect();
        let from_us = self.fleet.world.now();
        self.fleet.bands.push(PartitionSpan {
            fault: fault as u32,
            from_us,
            to_us: u64::MAX,
            sides,
            words,
            releases: Vec::new(),
        });
    }

    fn close_bands(&mut self, fault: usize, of: Option<usize>) {
        let now = self.fleet.world.now();
        for band in &mut self.fleet.bands {
            let ours =
                of.is_none_or(|node| band.sides.first().is_some_and(|side| side.contains(&(node as u32))));
            if band.fault == fault as u32 && band.to_us == u64::MAX && ours {
                band.to_us = now;
            }
        }
    }
}
