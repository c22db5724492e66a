//! Records when transient faults last occurred, such as a busy rejection or a slow peer.
//!
//! The warning about such a fault stays active for some time after its last occurrence.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use starling_crdt::base::id::AuthorKey;
use starling_crdt::base::locks::lock;

use super::Metrics;

/// The time and details of an event's last occurrence. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct LastEvent<T>(Arc<Mutex<Option<(Instant, T)>>>);

impl<T> Default for LastEvent<T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<T: Clone> LastEvent<T> {
    /// Records an occurrence at the current time.
    pub(super) fn record(&self, what: T) {
        *lock(&self.0) = Some((Instant::now(), what));
    }

    /// The age and details of the last occurrence, if any.
    pub(super) fn last(&self) -> Option<(Duration, T)> {
        let last = lock(&self.0);
        last.as_ref().map(|(at, what)| (at.elapsed(), what.clone()))
    }
}

impl Metrics {
    /// Records that a request was rejected as busy. `bound` describes the limit that was reached.
    pub fn busy(&self, bound: &str) {
        self.0.busy.record(bound.to_owned());
    }

    /// The age of the last busy rejection and its limit, if any.
    #[must_use]
    pub fn last_busy(&self) -> Option<(Duration, String)> {
        self.0.busy.last()
    }

    /// Records a duplicate identity: a second process with a connected peer's key is dialling from `address`.
    pub fn duplicate_identity(&self, peer: AuthorKey, address: &str) {
        self.0.doubled.record((peer, address.to_owned()));
    }

    /// The age, peer and address of the last duplicate identity, if any.
    #[must_use]
    pub fn last_duplicate_identity(&self) -> Option<(Duration, (AuthorKey, String))> {
        self.0.doubled.last()
    }

    /// Records that a peer keeps closing this node's connections immediately.
    pub fn turned_away(&self, peer: AuthorKey) {
        self.0.turned_away.record(peer);
    }

    /// Records that a peer has answered a ping, so it no longer turns this node away.
    pub(crate) fn ping_answered(&self, peer: AuthorKey) {
        let mut last = lock(&self.0.turned_away.0);
        if last.is_some_and(|(_, by)| by == peer) {
            *last = None;
        }
    }

    /// The age and peer of the last such rejection, if any.
    #[must_use]
    pub fn last_turned_away(&self) -> Option<(Duration, AuthorKey)> {
        self.0.turned_away.last()
    }

    /// Records that a watch fell behind the in-memory buffer and resumed from the store.
    pub fn watch_behind(&self) {
        self.0.watches_behind.inc();
        self.0.slow_watch.record(());
    }

    /// Time since a watch last fell behind, if ever.
    #[must_use]
    pub fn last_watch_behind(&self) -> Option<Duration> {
        self.0.slow_watch.last().map(|(ago, ())| ago)
    }

    /// Records that gossip to a slow peer was dropped.
    pub fn slow_peer(&self, peer: AuthorKey) {
        self.0.slow_peer.record(peer);
    }

    /// The age and peer of the last such drop, if any.
    #[must_use]
    pub fn last_slow_peer(&self) -> Option<(Duration, AuthorKey)> {
        self.0.slow_peer.last()
    }
}
