//! Periodic sampling of metrics for the report, and the checks that run with each sample.

use super::run::Run;
use crate::checks::properties::{Property, bounds};
use crate::record::{Bytes, Divergence, Lag, Resources};

/// The time series of a run.
#[derive(Default)]
pub(super) struct Samples {
    pub(super) lag: Lag,
    pub(super) divergence: Vec<Divergence>,
    pub(super) bytes: Vec<Bytes>,
    pub(super) resources: Vec<Resources>,
}

impl Samples {
    /// Adds a series for a new node, which is marked as down in all earlier samples.
    pub(super) fn add_node(&mut self) {
        self.lag.missing.push(vec![-1; self.lag.at_us.len()]);
    }
}

impl Run<'_> {
    pub(super) fn sample(&mut self) {
        let at_us = self.fleet.world.now();
        self.findings.record(self.checks.isolation.check_progress(&self.fleet), &self.fleet);
        self.findings.record(self.checks.sides.check_sides(&self.fleet), &self.fleet);
        self.checks.probes.probe_members(&mut self.fleet);
        self.findings.record(self.checks.held.check_held(&self.fleet), &self.fleet);
        self.replace_closed_secrets();
        self.samples.lag.at_us.push(at_us);
        let mut missing_all = 0;
        let mut resources =
            Resources { at_us, frames: self.fleet.world.frames_in_flight(), ..Resources::default() };
        for node in 0..self.fleet.world.nodes().len() {
            let runs = self.fleet.world.node(node).runs();
            let missing = if self.fleet.retention.is_on() {
                self.fleet.unexcused(node)
            } else {
                self.fleet.oracle.ledger.missing(node)
            };
            if let Some(line) = self.samples.lag.missing.get_mut(node) {
                line.push(if runs { missing as i64 } else { -1 });
            }
            if self.fleet.is_honest(node) && runs {
                missing_all += missing;
                self.note_use(node, &mut resources);
            }
        }
        let traffic = self.fleet.world.traffic();
        let useful = traffic.useful;
        let redundant = traffic.redundant;
        let control = traffic.control;
        self.samples.bytes.push(Bytes { at_us, useful, redundant, control });
        let states = self.fleet.oracle.ledger.states(self.fleet.honest_running()) as u64;
        self.samples.divergence.push(Divergence { at_us, states, missing: missing_all });
        self.samples.resources.push(resources);
    }

    /// Checks a node's resource use against its limits and adds it to the fleet's totals.
    fn note_use(&mut self, node: usize, all: &mut Resources) {
        let memory = self.fleet.world.node(node).memory();
        let most = self.fleet.world.peak(node);
        let views = memory.histories + memory.views;
        let used = bounds::Use { inbox: most.inputs, orphans: most.orphans, views };
        self.findings.count_checks(Property::BoundedResources, 1);
        if let Some(found) = bounds::check(node, &used) {
            self.findings.record(found.into(), &self.fleet);
        }
        let bytes = (used.orphans + used.views) as u64;
        all.memory_all += bytes;
        all.memory_max = all.memory_max.max(bytes);
        all.inbox_max = all.inbox_max.max(used.inbox as u64);
        all.orphans_max = all.orphans_max.max(used.orphans as u64);
    }
}
