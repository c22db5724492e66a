//! Produces a watch's events for expiring entries.
//!
//! The watch remembers the entries it has reported and sends the difference from the current ones. A slow watcher may
//! therefore skip intermediate values, but always reaches the current state.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use starling_api::{Heads, document::WatchEvent, feed::Change};
use starling_crdt::base::id::{Position, SpaceId};
use starling_crdt::protocol::entry::Entry;
use tokio::sync::broadcast::error::RecvError;

use super::spaces::Followed;
use crate::driver::entry_cache::is_refresh;
use crate::driver::notifier::Subscription;
use crate::service::backend::Backend;
use crate::service::{ServiceError, read, report};

pub(super) struct EntryWatch {
    node: Backend,
    spaces: Followed,
    prefix: String,
    changes: Subscription<(SpaceId, String)>,
    reported: BTreeMap<(SpaceId, String), Arc<Entry>>,
    /// Names that may differ from `reported`.
    pending: BTreeSet<(SpaceId, String)>,
    /// The entries that were live when the watch began, until [`Self::pop_present`] has returned them.
    present: BTreeMap<(SpaceId, String), Arc<Entry>>,
    /// False while an entry that is missing after a restart may still return.
    is_settled: bool,
}

impl EntryWatch {
    pub(super) fn new(node: Backend, spaces: Followed, prefix: String) -> Self {
        let changes = node.handle.entries().changes().subscribe(spaces.single(), &prefix);
        let mut watch = Self {
            node,
            spaces,
            prefix,
            changes,
            reported: BTreeMap::new(),
            pending: BTreeSet::new(),
            present: BTreeMap::new(),
            is_settled: false,
        };
        watch.reported = watch.live();
        watch
    }

    fn live(&self) -> BTreeMap<(SpaceId, String), Arc<Entry>> {
        let of_space = |space| {
            let entries = self.node.handle.entries().list(space, &self.prefix, None, usize::MAX);
            entries.into_iter().map(move |(name, entry)| ((space, name), entry))
        };
        // If the spaces cannot be read, neither can the documents, and that ends the watch.
        self.spaces.list().into_iter().flatten().flat_map(of_space).collect()
    }

    /// Forgets what was reported, so that every live entry is sent again.
    pub(super) fn resend(&mut self) {
        self.pending.extend(std::mem::take(&mut self.reported).into_keys());
    }

    /// Queues the live entries for [`Self::pop_present`].
    pub(super) fn list_present(&mut self) {
        self.present.clone_from(&self.reported);
    }

    /// Returns false while entries may be missing. Then queues the expiries that were held back.
    pub(super) fn settle(&mut self) -> bool {
        let spaces = self.spaces.list().unwrap_or_default();
        self.is_settled = !self.node.handle.entries().may_be_incomplete(&spaces, &self.prefix);
        if self.is_settled {
            self.compare_all();
        }
        self.is_settled
    }

    /// Marks every live or reported entry for comparison, and discards the queued notifications.
    fn compare_all(&mut self) {
        self.changes.clear();
        self.pending.extend(self.live().into_keys().chain(self.reported.keys().cloned()));
    }

    /// Records that a document event replaced the watcher's state for this name. An entry of that name is checked
    /// again, because deleting the document uncovers it.
    pub(super) fn document_reported(&mut self, space: SpaceId, name: &str) {
        let key = (space, name.to_owned());
        self.reported.remove(&key);
        if self.node.handle.entries().get(space, name).is_some() {
            self.pending.insert(key);
        }
    }

    /// Waits until [`Self::pop`] may have something. Cancelling the call loses nothing.
    pub(super) async fn changed(&mut self) -> Option<()> {
        // Drain all queued names. Otherwise a watcher that is catching up on documents would get only one entry per
        // page of documents.
        while self.pending.is_empty() || !self.changes.is_empty() {
            match self.changes.recv().await {
                Ok((space, name)) if name.starts_with(&self.prefix) && self.spaces.includes(space) => {
                    self.pending.insert((space, name));
                }
                Ok(_) => {}
                Err(RecvError::Lagged(_)) => self.compare_all(),
                Err(RecvError::Closed) => return None,
            }
        }
        Some(())
    }

    /// Returns the next entry that was live when the watch began.
    pub(super) fn pop_present(&mut self, position: Position) -> Result<Option<Change>, ServiceError> {
        while let Some((key, entry)) = self.present.pop_first() {
            if self.is_visible(&key)? {
                return self.change(key, &entry, position).map(Some);
            }
        }
        Ok(None)
    }

    /// Returns the next entry that appeared, changed or expired. Skips mere refreshes, and entries hidden by a
    /// document.
    pub(super) fn pop(&mut self, position: Position) -> Result<Option<Change>, ServiceError> {
        while let Some(key) = self.pending.pop_first() {
            let old = self.reported.remove(&key);
            if !self.is_visible(&key)? {
                continue;
            }
            let entries = self.node.handle.entries();
            match (old, entries.get(key.0, &key.1)) {
                (old, Some(new)) => {
                    self.reported.insert(key.clone(), new.clone());
                    if !old.is_some_and(|old| is_refresh(&old, &new)) {
                        return self.change(key, &new, position).map(Some);
                    }
                }
                (Some(old), None) if !self.is_settled && entries.awaits_refresh(&key) => {
                    self.reported.insert(key, old);
                }
                (Some(old), None) => {
                    let mut change = self.change(key, &old, position)?;
                    change.event.deleted = true;
                    change.value = None;
                    return Ok(Some(change));
                }
                (None, None) => {}
            }
        }
        Ok(None)
    }

    fn is_visible(&self, (space, name): &(SpaceId, String)) -> Result<bool, ServiceError> {
        Ok(self.spaces.includes(*space) && !self.node.is_stored(*space, &read::document_name(name)?)?)
    }

    fn change(
        &self,
        (space, name): (SpaceId, String),
        entry: &Entry,
        position: Position,
    ) -> Result<Change, ServiceError> {
        let mut change = Change::from(WatchEvent {
            space: space.to_string(),
            name,
            heads: Heads::default(),
            author: Some(entry.author.to_string()),
            position: report::position(position),
            deleted: false,
        });
        change.space_name = self.spaces.name(space);
        change.ttl_ms = Some(report::millis(entry.ttl));
        change.value = Some(read::parse_value(&entry.value)?);
        Ok(change)
    }
}
