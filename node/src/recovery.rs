//! The replica's latest reports on first syncs, incidents and retention, shared with the service.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard, PoisonError},
};

use starling_crdt::{
    id::SpaceId,
    replica::{Recovery, RetentionStatus},
};
use tokio::sync::watch;

#[derive(Default)]
pub(crate) struct RecoveryReports {
    synced: watch::Sender<BTreeSet<SpaceId>>,
    reports: Mutex<BTreeMap<SpaceId, Recovery>>,
    retention: Mutex<BTreeMap<SpaceId, RetentionStatus>>,
}

impl RecoveryReports {
    /// The spaces that have completed a sync in this run.
    pub(crate) fn synced(&self) -> &watch::Sender<BTreeSet<SpaceId>> {
        &self.synced
    }

    pub(crate) fn set_synced(&self, space: SpaceId) {
        self.synced.send_if_modified(|spaces| spaces.insert(space));
    }

    pub(crate) fn report(&self, space: SpaceId) -> Recovery {
        lock(&self.reports).get(&space).cloned().unwrap_or_default()
    }

    pub(crate) fn set_report(&self, space: SpaceId, report: Recovery) {
        lock(&self.reports).insert(space, report);
    }

    pub(crate) fn retention(&self, space: SpaceId) -> RetentionStatus {
        lock(&self.retention).get(&space).cloned().unwrap_or_default()
    }

    pub(crate) fn set_retention(&self, space: SpaceId, status: RetentionStatus) {
        lock(&self.retention).insert(space, status);
    }

    pub(crate) fn forget(&self, space: SpaceId) {
        self.synced.send_if_modified(|spaces| spaces.remove(&space));
        lock(&self.reports).remove(&space);
        lock(&self.retention).remove(&space);
    }
}

fn lock<T>(reports: &Mutex<T>) -> MutexGuard<'_, T> {
    reports.lock().unwrap_or_else(PoisonError::into_inner)
}
