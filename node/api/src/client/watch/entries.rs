//! Tracks the expiring entries that a watch has seen, so that a reconnect neither repeats one nor misses an expiry.
//!
//! A reconnect marks every known entry as unconfirmed, and the node resends the live ones. Unchanged ones are not
//! reported again. Those still unconfirmed at the `synced` event, which ends the catch-up, have expired.

use std::collections::BTreeMap;

use crate::{Position, feed::Change};

/// The latest change of each live entry, by space and name.
#[derive(Default)]
pub(super) struct SeenEntries {
    live: BTreeMap<(String, String), Change>,
    unconfirmed: BTreeMap<(String, String), Change>,
}

impl SeenEntries {
    pub(super) fn reconnected(&mut self) {
        self.unconfirmed.append(&mut self.live);
    }

    /// Records a change. Returns false if it only repeats a known entry.
    pub(super) fn note(&mut self, change: &Change) -> bool {
        let key = (change.space.clone(), change.name.clone());
        let known = self.unconfirmed.remove(&key);
        if change.ttl_ms.is_none() || change.deleted {
            self.live.remove(&key);
            return true;
        }
        self.live.insert(key, change.clone());
        known.is_none_or(|known| (&known.author, &known.value) != (&change.author, &change.value))
    }

    /// Returns the expiry of one entry that was not resent. Call only after the `synced` event.
    pub(super) fn pop_expired(&mut self, position: &Position) -> Option<Change> {
        let (_, mut change) = self.unconfirmed.pop_first()?;
        change.event.position = position.clone();
        change.event.deleted = true;
        change.value = None;
        Some(change)
    }
}
