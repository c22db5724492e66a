//! Finds the expiring entries that expired while a watch was disconnected.
//!
//! A reconnect marks every known entry as unconfirmed, and the node resends the live ones. Those still unconfirmed at
//! the `synced` event have expired.

use std::collections::BTreeMap;

use crate::{Position, document::WatchEvent, feed::Change};

/// For each entry that was reported as live, the change that would report its expiry.
#[derive(Default)]
pub(super) struct SeenEntries {
    live: BTreeMap<String, Change>,
    unconfirmed: BTreeMap<String, Change>,
}

impl SeenEntries {
    pub(super) fn reconnected(&mut self) {
        self.unconfirmed.append(&mut self.live);
    }

    pub(super) fn note(&mut self, change: &Change) {
        self.unconfirmed.remove(&change.name);
        if change.ttl_ms.is_some() && !change.deleted {
            let event = WatchEvent { deleted: true, ..change.event.clone() };
            self.live.insert(change.name.clone(), Change { event, value: None, ttl_ms: change.ttl_ms });
        } else {
            self.live.remove(&change.name);
        }
    }

    /// Returns the expiry of one entry that was not resent. Call only after the `synced` event.
    pub(super) fn pop_expired(&mut self, position: &Position) -> Option<Change> {
        let (_, mut change) = self.unconfirmed.pop_first()?;
        change.event.position = position.clone();
        Some(change)
    }
}
