//! A cache of the replica's latest reports on each space, which the service can read without waiting for the replica.
//!
//! The reports cover freshness (whether this node's copy is current), incidents such as hidden changes, and retention.

use starling_crdt::base::locks::lock;
use starling_crdt::replica::FreshnessReport;
use std::{collections::BTreeMap, sync::Mutex};

use starling_crdt::base::id::SpaceId;
use starling_crdt::replica::{Recovery, RetentionStatus};
use tokio::sync::watch;

#[derive(Default)]
pub(crate) struct RecoveryReports {
    freshness: watch::Sender<BTreeMap<SpaceId, FreshnessReport>>,
    reports: Mutex<BTreeMap<SpaceId, Recovery>>,
    retention: Mutex<BTreeMap<SpaceId, RetentionStatus>>,
}

impl RecoveryReports {
    /// Its receivers are not woken by a report in which only the times differ.
    pub(crate) fn all_freshness(&self) -> &watch::Sender<BTreeMap<SpaceId, FreshnessReport>> {
        &self.freshness
    }

    pub(crate) fn freshness(&self, space: SpaceId) -> Option<FreshnessReport> {
        self.freshness.borrow().get(&space).copied()
    }

    pub(crate) fn set_freshness(&self, space: SpaceId, report: FreshnessReport) {
        let state = |report: FreshnessReport| {
            (FreshnessReport { confirmed: None, ..report }, report.confirmed.is_some())
        };
        self.freshness.send_if_modified(|all| all.insert(space, report).map(state) != Some(state(report)));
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
        self.freshness.send_if_modified(|all| all.remove(&space).is_some());
        lock(&self.reports).remove(&space);
        lock(&self.retention).remove(&space);
    }
}
