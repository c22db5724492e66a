//! Periodic sampling of metrics for the report, and the checks that run with each sample.

use super::run::Run;
use crate::checks::properties::Property;
use crate::checks::properties::bounds;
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
        let at_us = self.world.now();
        self.progress();
        self.sides_agree();
        self.probe_members();
        self.check_held();
        self.replace_closed_secrets();
        self.samples.lag.at_us.push(at_us);
        let mut missing_all = 0;
        let mut resources =
            Resources { at_us, frames: self.world.frames_under_way(), ..Resources::default() };
        for node in 0..self.world.nodes().len() {
            let runs = self.world.node(node).runs();
            let missing =
                if self.retention.is_on() { self.unexcused(node) } else { self.oracle.ledger.missing(node) };
            if let Some(line) = self.samples.lag.missing.get_mut(node) {
                line.push(if runs { missing as i64 } else { -1 });
            }
            if self.is_honest(node) && runs {
                missing_all += missing;
                self.note_use(node, &mut resources);
            }
        }
        let traffic = self.world.traffic();
        let useful = traffic.useful;
        let redundant = traffic.redundant;
        let control = traffic.control;
        self.samples.bytes.push(Bytes { at_us, useful, redundant, control });
        let states = self.oracle.ledger.states(self.sound()) as u64;
        self.samples.divergence.push(Divergence { at_us, states, missing: missing_all });
        self.samples.resources.push(resources);
    }

    /// Checks a node's resource use against its limits and adds it to the fleet's totals.
    fn note_use(&mut self, node: usize, all: &mut Resources) {
        let memory = self.world.node(node).memory();
        let most = self.world.most(node);
        let views = memory.histories + memory.views;
        let used = bounds::Use { inbox: most.inputs, orphans: most.orphans, views };
        self.count_check(Property::BoundedResources);
        if let Some(found) = bounds::check(node, &used) {
            self.find(found);
        }
        let bytes = (used.orphans + used.views) as u64;
        all.memory_all += bytes;
        all.memory_max = all.memory_max.max(bytes);
        all.inbox_max = all.inbox_max.max(used.inbox as u64);
        all.orphans_max = all.orphans_max.max(used.orphans as u64);
    }
}
