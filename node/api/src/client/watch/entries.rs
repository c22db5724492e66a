//! Finds the expiring entries that expired while a watch was disconnected.
//!
//! A reconnect marks every known entry as unconfirmed, and the node resends the live ones. Those still unconfirmed at
//! the `synced` event have expired.

use std::collections::BTreeMap;

use crate::{Position, document::WatchEvent, feed::Change};

/// For each entry that was reported as live, by space and name, the change that would report its expiry.
#[derive(Default)]
pub(super) struct SeenEntries {
    live: BTreeMap<(String, String), Change>,
    unconfirmed: BTreeMap<(String, String), Change>,
}

impl SeenEntries {
    pub(super) fn reconnected(&mut self) {
        self.unconfirmed.append(&mut self.live);
    }

    pub(super) fn note(&mut self, change: &Change) {
        let key = (change.space.clone(), change.name.clone());
        self.unconfirmed.remove(&key);
        if change.ttl_ms.is_some() && !change.deleted {
            let event = WatchEvent { deleted: true, ..change.event.clone() };
            self.live.insert(
                key,
                Change { event, value: None, ttl_ms: change.ttl_ms, space_name: change.space_name.clone() },
            );
        } else {
            self.live.remove(&key);
        }
    }

    /// Returns the expiry of one entry that was not resent. Call only after the `synced` event.
    pub(super) fn pop_expired(&mut self, position: &Position) -> Option<Change> {
        let (_, mut change) = self.unconfirmed.pop_first()?;
        change.event.position = position.clone();
        Some(change)
    }
}
