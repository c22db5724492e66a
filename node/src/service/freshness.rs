//! Stores and reports whether this node's copy of each space is current.
//!
//! The replica decides that. This module saves its decisions in the sync record, `sync.json`, so that they survive a
//! restart, and turns them into API responses.

mod errors;
mod first_sync;

use std::{
    io,
    time::{Duration, Instant},
};

use starling_api::status::{FreshnessState, SpaceFreshness};
use starling_crdt::base::id::SpaceId;
use starling_crdt::replica::Reply;
use starling_crdt::replica::{AwaitedSync, LocalRequest, Recovery};
use starling_crdt::replica::{CopyState, FreshnessReport, WaitReason};
use starling_crdt::store::StoreError;

pub(super) use self::errors::ALLOW_STALE;
use super::{Service, ServiceError, access::Target, backend::Backend, limits::CHECK_PAUSE_FACTOR};
use crate::service::warnings::RecoverySnapshot;
use crate::storage::sync_record::SyncRecord;

/// Longest pause after a write of the record.
const SAVE_PAUSE_MAX: Duration = Duration::from_millis(500);
/// Interval between updates of the record's times, and between attempts after a failed one. It bounds the record's age
/// after a crash.
const SAVE_PERIOD: Duration = Duration::from_secs(10 * 60);

#[derive(Clone, Copy)]
pub(super) struct Freshness<'a> {
    node: &'a Backend,
}

impl Backend {
    pub(super) fn freshness(&self) -> Freshness<'_> {
        Freshness { node: self }
    }

    /// The space's incidents and sync state. If the replica cannot answer, returns its previous answer.
    pub(super) async fn recovery(&self, space: SpaceId) -> Recovery {
        if let Ok(Reply::Recovery(_, report)) = self.request(LocalRequest::Recovery { space }).await {
            self.handle.recovery().set_report(space, *report);
        }
        self.handle.recovery().report(space)
    }
}

impl<'a> Freshness<'a> {
    pub(super) fn record(self) -> &'a SyncRecord {
        &self.node.host.sync_record
    }

    /// The replica's last report, or the stored one until there is one.
    pub(super) fn of(self, space: SpaceId) -> FreshnessReport {
        self.node.handle.recovery().freshness(space).unwrap_or_else(|| self.record().entry(space).report())
    }

    pub(super) fn describe(self, space: SpaceId, recovery: &RecoverySnapshot) -> SpaceFreshness {
        let FreshnessReport { state, confirmed, .. } = self.of(space);
        let time = confirmed.map(|(_, time)| time.0).or(self.record().entry(space).confirmed_at);
        let mut described = SpaceFreshness::default();
        described.space = space.to_string();
        described.state = match state {
            CopyState::Current if time.is_some() => FreshnessState::Confirmed,
            CopyState::Current => FreshnessState::Unconfirmed,
            CopyState::Waiting(_) => FreshnessState::Waiting,
        };
        described.age_ms = time.map(|time| self.node.host.clock.now().wall.0.abs_diff(time));
        described.this_run = confirmed.is_some();
        described.by = confirmed.map(|(member, _)| member.to_string());
        described.missing_seeds = recovery.report.missing_seeds.iter().map(ToString::to_string).collect();
        described.missing_members =
            recovery.report.awaited_members.iter().map(|key| recovery.name(*key)).collect();
        described
    }

    /// Records durably that a space is about to be joined by ticket, and returns its state for the replica. Blocks.
    pub(super) fn expect_ticket(self, space: SpaceId) -> Result<AwaitedSync, StoreError> {
        if self.record().begin_join(space, WaitReason::Joined, self.node.reader()) {
            self.write_before_join()?;
        }
        Ok(self.of(space).awaited(false))
    }

    /// Blocks.
    pub(super) fn write_before_join(self) -> Result<(), StoreError> {
        self.write().map_err(|error| match error.kind() {
            io::ErrorKind::StorageFull => StoreError::Full,
            _ => StoreError::Io(format!("cannot write to {}: {error}", self.node.host.data_dir.display())),
        })
    }

    /// Declares a copy current. Returns false if it was already.
    pub(super) async fn dismiss(self, space: SpaceId) -> Result<bool, ServiceError> {
        if self.of(space).is_complete(true) {
            return Ok(false);
        }
        self.node.request(LocalRequest::AssumeSynced { space }).await?;
        self.save().await;
        Ok(true)
    }

    pub(super) async fn leave(self, space: SpaceId) {
        let state = self.of(space).state;
        self.node.handle.recovery().forget(space);
        self.record().leave(space, state);
        self.save().await;
    }

    fn write(self) -> io::Result<()> {
        let reports = || self.node.handle.recovery().all_freshness().borrow().clone();
        self.record().save(self.node.reader(), reports, self.node.host.clock.now().wall)
    }

    /// Writes the record. If that fails, the store at worst counts as stale.
    pub(super) async fn save(self) {
        let node = self.node.clone();
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || node.freshness().write()).await {
            tracing::warn!(event = "sync_record_unsaved", %error, "cannot write sync.json");
        }
    }

    /// Keeps the record current. Never returns.
    pub(super) async fn track(self) {
        let mut reports = self.node.handle.recovery().all_freshness().subscribe();
        loop {
            if !reports.borrow_and_update().is_empty() {
                let began = Instant::now();
                self.save().await;
                // A hub's spaces finish one after the other.
                tokio::time::sleep(SAVE_PAUSE_MAX.min(began.elapsed() * CHECK_PAUSE_FACTOR)).await;
            }
            tokio::time::timeout(SAVE_PERIOD, reports.changed()).await.ok();
        }
    }
}

impl Service {
    /// Writes the sync record, at the start and the end of a run.
    pub(crate) async fn save_sync_record(&self) {
        if let Ok(node) = self.authorize(starling_api::space::Role::Admin, Target::Node) {
            node.freshness().save().await;
        }
    }
}
