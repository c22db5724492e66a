//! Measures how long running nodes lack names that they should have, such as live expiring entries.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::record::data::Absence;
use crate::world::queue::Time;

pub(super) struct Absences {
    /// Only this part of the run counts.
    pub(super) window: Range<Time>,
    /// The period in which each name should exist.
    expected: BTreeMap<String, Range<Time>>,
    nodes: BTreeMap<usize, Names>,
    longest: BTreeMap<usize, Absence>,
}

#[derive(Default)]
struct Names {
    running_since: Option<Time>,
    present: BTreeSet<String>,
    /// The time at which each of the others last disappeared.
    removed: BTreeMap<String, Time>,
}

impl Default for Absences {
    fn default() -> Self {
        Self {
            window: 0..Time::MAX,
            expected: BTreeMap::new(),
            nodes: BTreeMap::new(),
            longest: BTreeMap::new(),
        }
    }
}

impl Absences {
    /// Expects a name in `period`, which continues or ends an earlier period that it overlaps.
    pub(super) fn expect(&mut self, name: &str, period: Range<Time>) {
        match self.expected.get_mut(name) {
            Some(earlier) if period.start <= earlier.end => earlier.end = period.end,
            _ => {
                for node in Vec::from_iter(self.nodes.keys().copied()) {
                    self.measure(period.start, node, name);
                }
                self.expected.insert(name.to_owned(), period);
            }
        }
    }

    pub(super) fn insert(&mut self, at: Time, node: usize, name: &str) {
        self.measure(at, node, name);
        self.nodes.entry(node).or_default().present.insert(name.to_owned());
    }

    pub(super) fn remove(&mut self, at: Time, node: usize, name: &str) {
        let names = self.nodes.entry(node).or_default();
        if let Some(name) = names.present.take(name) {
            names.removed.insert(name, at);
        }
    }

    pub(super) fn count(&self, node: usize) -> u64 {
        self.nodes.get(&node).map_or(0, |names| names.present.len() as u64)
    }

    pub(super) fn resume(&mut self, at: Time, node: usize) {
        self.nodes.entry(node).or_default().running_since.get_or_insert(at);
    }

    pub(super) fn suspend(&mut self, at: Time, node: usize) {
        for name in Vec::from_iter(self.expected.keys().cloned()) {
            self.measure(at, node, &name);
        }
        self.nodes.entry(node).or_default().running_since = None;
    }

    /// Forgets a suspended node, and returns the names that it had.
    pub(super) fn forget(&mut self, node: usize) -> BTreeSet<String> {
        self.nodes.remove(&node).unwrap_or_default().present
    }

    /// The longest absence on each node, the longest first.
    pub(super) fn finish(mut self, at: Time) -> Vec<Absence> {
        for node in Vec::from_iter(self.nodes.keys().copied()) {
            self.suspend(at, node);
        }
        let mut all = Vec::from_iter(self.longest.into_values());
        all.sort_by_key(|absence| std::cmp::Reverse(absence.for_us));
        all
    }

    fn measure(&mut self, at: Time, node: usize, name: &str) {
        let Some((names, expected)) = self.nodes.get(&node).zip(self.expected.get(name)) else { return };
        let Some(running_since) = names.running_since.filter(|_| !names.present.contains(name)) else {
            return;
        };
        let removed = names.removed.get(name).copied().unwrap_or_default();
        let from_us = running_since.max(removed).max(expected.start).max(self.window.start);
        let for_us = at.min(expected.end).min(self.window.end).saturating_sub(from_us);
        if for_us > self.longest.get(&node).map_or(0, |longest| longest.for_us) {
            self.longest.insert(node, Absence { node: node as u32, name: name.to_owned(), from_us, for_us });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_absence_counts_only_while_the_node_runs_and_the_name_is_expected() {
        let mut absences = Absences::default();
        (0..3).for_each(|node| absences.resume(0, node));
        absences.expect("a", 10..30);
        absences.insert(11, 0, "a");
        absences.expect("a", 20..40);
        absences.suspend(25, 1);
        absences.remove(33, 0, "a");
        absences.expect("a", 90..95);
        let found = Vec::from_iter(absences.finish(100).iter().map(|it| (it.node, it.from_us, it.for_us)));
        assert_eq!(found, [(2, 10, 30), (1, 10, 15), (0, 33, 7)]);
    }
}
