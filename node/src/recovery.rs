//! The replica's latest reports on first syncs and incidents, shared with the service.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard, PoisonError},
};

use starling_crdt::{id::SpaceId, replica::Recovery};
use tokio::sync::watch;

#[derive(Default)]
pub(crate) struct RecoveryReports {
    synced: watch::Sender<BTreeSet<SpaceId>>,
    reports: Mutex<BTreeMap<SpaceId, Recovery>>,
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
        self.reports().get(&space).cloned().unwrap_or_default()
    }

    pub(crate) fn set_report(&self, space: SpaceId, report: Recovery) {
        self.reports().insert(space, report);
    }

    pub(crate) fn forget(&self, space: SpaceId) {
        self.synced.send_if_modified(|spaces| spaces.remove(&space));
        self.reports().remove(&space);
    }

    fn reports(&self) -> MutexGuard<'_, BTreeMap<SpaceId, Recovery>> {
        self.reports.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
