//! The expiring entries that a local client sees.

use std::collections::BTreeMap;

use starling_crdt::replica::Action;
use starling_crdt::time::Moment;

use super::World;

/// The entries that a process shows, by name, with their deadlines.
#[derive(Default)]
pub(super) struct ShownEntries(BTreeMap<String, Moment>);

impl ShownEntries {
    pub(super) fn note(&mut self, action: &Action) {
        match action {
            Action::Entry { name, entry: Some(entry), .. } => {
                _ = self.0.insert(name.to_string(), entry.deadline)
            }
            Action::Entry { name, .. } => _ = self.0.remove(name.as_str()),
            _ => {}
        }
    }
}

impl World {
    /// Returns whether an entry is visible, checking its deadline as a real reader does. `None` if the node is down.
    pub(crate) fn shows_entry(&self, node: usize, name: &str) -> Option<bool> {
        let now = self.nodes[node].clock.now(self.now).monotonic;
        Some(self.nodes[node].process.as_ref()?.entries.0.get(name).is_some_and(|deadline| *deadline > now))
    }

    pub(crate) fn wall_ms(&self, node: usize) -> i64 {
        self.nodes[node].clock.now(self.now).wall.0
    }
}
