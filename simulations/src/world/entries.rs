//! Tracks the expiring entries of each simulated node, so that checks can read them as a local client would.

use std::collections::BTreeMap;

use starling_crdt::protocol::entry::Entry;
use starling_crdt::replica::Output;

use super::World;

/// The entries that a process shows.
#[derive(Default)]
pub(super) struct ShownEntries {
    live: BTreeMap<String, Entry>,
    /// Names with their new values, which the runner takes after each step.
    changes: Vec<(String, Option<String>)>,
}

impl ShownEntries {
    pub(super) fn note(&mut self, output: &Output) {
        let Output::Entry { name, entry, .. } = output else { return };
        self.changes.push((name.to_string(), entry.as_ref().map(|entry| entry.value.clone())));
        match entry {
            Some(entry) => self.live.insert(name.to_string(), Entry::clone(entry)),
            None => self.live.remove(name.as_str()),
        };
    }
}

impl World {
    /// Returns whether an entry is visible. `None` if the node is down.
    pub(crate) fn shows_entry(&self, node: usize, name: &str) -> Option<bool> {
        self.nodes[node].runs().then(|| self.entry(node, name).is_some())
    }

    /// The value of an entry, after checking its deadline as a real reader does.
    pub(crate) fn entry(&self, node: usize, name: &str) -> Option<&str> {
        let entry = self.nodes[node].process.as_ref()?.entries.live.get(name)?;
        (entry.deadline > self.nodes[node].clock.now(self.now).monotonic).then_some(&entry.value)
    }

    pub(crate) fn entry_names(&self, node: usize) -> impl Iterator<Item = &String> {
        self.nodes[node].process.iter().flat_map(|process| process.entries.live.keys())
    }

    pub(crate) fn take_entry_changes(&mut self, node: usize) -> Vec<(String, Option<String>)> {
        self.nodes[node]
            .process
            .as_mut()
            .map(|process| std::mem::take(&mut process.entries.changes))
            .unwrap_or_default()
    }

    pub(crate) fn wall_ms(&self, node: usize) -> i64 {
        self.nodes[node].clock.now(self.now).wall.0
    }
}
