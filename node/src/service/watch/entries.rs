//! Expiring entries in a watch.
//!
//! The watch remembers the entries it has reported and sends the difference from the current ones. A slow watcher may
//! therefore skip intermediate values, but always reaches the current state.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use starling_api::{Heads, document::WatchEvent, feed::Change};
use starling_crdt::{
    entry::Entry,
    id::{Position, SpaceId},
};
use tokio::sync::broadcast::{Receiver, error::RecvError};

use crate::{
    entries::is_refresh,
    service::{ServiceError, backend::Backend, read, report},
};

pub(super) struct EntryWatch {
    node: Backend,
    space: SpaceId,
    prefix: String,
    changes: Receiver<(SpaceId, String)>,
    reported: BTreeMap<String, Arc<Entry>>,
    /// Names that may differ from `reported`.
    pending: BTreeSet<String>,
}

impl EntryWatch {
    pub(super) fn new(node: Backend, space: SpaceId, prefix: String) -> Self {
        let changes = node.handle.entries().changes();
        let reported = node.handle.entries().list(space, &prefix, None, usize::MAX).into_iter().collect();
        Self { node, space, prefix, changes, reported, pending: BTreeSet::new() }
    }

    /// Forgets what was reported, so that every live entry is sent again.
    pub(super) fn resend(&mut self) {
        self.pending.extend(std::mem::take(&mut self.reported).into_keys());
    }

    /// Marks every live or reported entry for comparison, and discards the queued notifications.
    pub(super) fn compare_all(&mut self) {
        self.changes = self.changes.resubscribe();
        let live = self.node.handle.entries().list(self.space, &self.prefix, None, usize::MAX);
        self.pending.extend(live.into_iter().map(|(name, _)| name).chain(self.reported.keys().cloned()));
    }

    /// Records that a document event replaced the watcher's state for this name. An entry of that name is checked
    /// again, because deleting the document uncovers it.
    pub(super) fn document_reported(&mut self, name: &str) {
        self.reported.remove(name);
        if self.node.handle.entries().get(self.space, name).is_some() {
            self.pending.insert(name.to_owned());
        }
    }

    /// Waits until [`Self::pop`] may have something. Cancelling the call loses nothing.
    pub(super) async fn changed(&mut self) -> Option<()> {
        // Drain all queued names. Otherwise a watcher that is catching up on documents would get only one entry per
        // page of documents.
        while self.pending.is_empty() || !self.changes.is_empty() {
            match self.changes.recv().await {
                Ok((space, name)) if space == self.space && name.starts_with(&self.prefix) => {
                    self.pending.insert(name);
                }
                Ok(_) => {}
                Err(RecvError::Lagged(_)) => self.compare_all(),
                Err(RecvError::Closed) => return None,
            }
        }
        Some(())
    }

    /// Returns the next entry that appeared, changed or expired. Skips mere refreshes, and entries hidden by a
    /// document.
    pub(super) fn pop(&mut self, position: Position) -> Result<Option<Change>, ServiceError> {
        while let Some(name) = self.pending.pop_first() {
            let old = self.reported.remove(&name);
            if self.node.is_stored(self.space, &read::document_name(&name)?)? {
                continue;
            }
            let new = self.node.handle.entries().get(self.space, &name);
            self.reported.extend(new.clone().map(|entry| (name.clone(), entry)));
            let entry = match (&old, &new) {
                (Some(old), Some(new)) if is_refresh(old, new) => continue,
                (_, Some(entry)) | (Some(entry), None) => entry,
                (None, None) => continue,
            };
            let mut change = Change::from(WatchEvent {
                space: self.space.to_string(),
                name,
                heads: Heads::default(),
                author: Some(entry.author.to_string()),
                position: report::position(position),
                deleted: new.is_none(),
            });
            change.ttl_ms = Some(report::millis(entry.ttl));
            change.value = new.map(|entry| read::parse_value(&entry.value)).transpose()?;
            return Ok(Some(change));
        }
        Ok(None)
    }
}
