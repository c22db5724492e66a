//! Finds the entries that expired while a watch was disconnected: those that the node does not resend.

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

    /// Call once the node has resent its entries.
    pub(super) fn pop_expired(&mut self, position: &Position) -> Option<Change> {
        let (_, mut change) = self.unconfirmed.pop_first()?;
        change.event.position = position.clone();
        Some(change)
    }
}
