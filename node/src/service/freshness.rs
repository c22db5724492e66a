//! Answers how current this node's copy of each space is, for readiness, watches, warnings and commands.
//!
//! The replica decides that and reports it. The sync record carries the answer from one run to the next.

mod guard;
pub(super) mod readiness;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Mutex,
    time::{Duration, Instant},
};

use starling_api::status::{FreshnessState, SpaceFreshness};
use starling_crdt::{
    id::SpaceId,
    internal::Source,
    replica::{Command, Recovery},
    store::StoreError,
    view::ReadFault,
};
use tokio::sync::Notify;

pub(super) use self::guard::{ALLOW_STALE, Need};
use super::{Service, ServiceError, access::Target, backend::Backend, limits::CHECK_PAUSE_FACTOR};
use crate::sync_record::SyncRecord;

/// Longest pause after a write of the record.
const SAVE_PAUSE_MAX: Duration = Duration::from_millis(500);
/// Interval between updates of the record's times, and between attempts after a failed one. It bounds the record's age
/// after a crash.
const SAVE_PERIOD: Duration = Duration::from_secs(10 * 60);

#[derive(Default)]
pub(super) struct State {
    record: SyncRecord,
    /// Signals that a join has begun.
    joins: Notify,
    /// The spaces that refused or revoked this node, as of the last check.
    refused: Mutex<BTreeSet<SpaceId>>,
    /// The spaces of the bootstrap secrets, each with the time at which this run first read it.
    bootstrapped: Mutex<BTreeMap<SpaceId, Instant>>,
}

impl From<SyncRecord> for State {
    fn from(record: SyncRecord) -> Self {
        Self { record, ..Self::default() }
    }
}

/// The [`State`] together with its node.
#[derive(Clone, Copy)]
pub(super) struct Freshness<'a> {
    node: &'a Backend,
    state: &'a State,
}

impl Backend {
    pub(super) fn freshness(&self) -> Freshness<'_> {
        Freshness { node: self, state: &self.host.freshness }
    }

    /// The space's incidents and sync state. If the replica cannot answer, returns its previous answer.
    pub(super) async fn recovery(&self, space: SpaceId) -> Recovery {
        self.command(space, Command::Recovery).await.ok();
        self.handle.recovery().report(space)
    }
}

impl<'a> Freshness<'a> {
    pub(super) fn record(self) -> &'a SyncRecord {
        &self.state.record
    }

    /// The source of this node's copy of a space, unless it is current.
    fn unconfirmed(self, space: SpaceId) -> Option<Source> {
        let report = self.node.handle.recovery().freshness(space);
        report.map_or_else(|| self.record().entry(space).source(), |report| report.unconfirmed)
    }

    /// The reason why this node awaits a sync of a space.
    pub(super) fn awaits_sync(self, space: SpaceId) -> Option<Source> {
        self.unconfirmed(space).filter(|source| *source != Source::Assumed)
    }

    /// Returns true if this node only assumes that it is the space's first host.
    pub(super) fn is_assumed(self, space: SpaceId) -> bool {
        self.unconfirmed(space) == Some(Source::Assumed)
    }

    /// Returns true until a space has been joined and its wait has ended.
    pub(super) fn is_incomplete(self, space: SpaceId) -> bool {
        self.record().entry(space).joining || self.awaits_sync(space).is_some()
    }

    pub(super) fn describe(self, space: SpaceId) -> SpaceFreshness {
        let confirmed = self.node.handle.recovery().freshness(space).and_then(|report| report.confirmed);
        let time = confirmed.map(|confirmed| confirmed.time.0).or(self.record().entry(space).confirmed_at);
        let mut described = SpaceFreshness::default();
        described.space = space.to_string();
        described.state = match self.unconfirmed(space) {
            None if time.is_some() => FreshnessState::Confirmed,
            None => FreshnessState::Unconfirmed,
            Some(Source::Assumed) => FreshnessState::Assumed,
            Some(_) => FreshnessState::Waiting,
        };
        described.age_ms = time.map(|time| self.node.host.clock.now().wall.0.abs_diff(time));
        described.this_run = confirmed.is_some();
        described.by = confirmed.map(|confirmed| confirmed.by.to_string());
        described
    }

    /// Records durably that a space needs a first sync, unless this node has it. Call before joining by ticket. Blocks.
    pub(super) fn expect_ticket(self, space: SpaceId) -> Result<(), StoreError> {
        if !matches!(self.node.reader().space(space), Err(ReadFault::UnknownSpace(_))) {
            return Ok(());
        }
        self.record().begin(space, Source::Joined);
        self.begin_joins(&[space])
    }

    /// Records durably that these spaces are about to be joined. Blocks.
    pub(super) fn begin_joins(self, spaces: &[SpaceId]) -> Result<(), StoreError> {
        spaces.iter().for_each(|space| self.record().set_joining(*space, true));
        self.state.joins.notify_one();
        self.write().map_err(|error| match error.kind() {
            io::ErrorKind::StorageFull => StoreError::Full,
            _ => StoreError::Io(format!("cannot write to {}: {error}", self.node.host.data_dir.display())),
        })
    }

    /// Tells the replica that a space that was just added awaits a sync.
    pub(super) async fn await_sync(self, space: SpaceId) -> Result<(), ServiceError> {
        if let Some(awaited) = self.record().entry(space).awaited() {
            self.node.command(space, Command::AwaitSync(awaited)).await?;
        }
        Ok(())
    }

    /// Declares a copy current. Returns false if it was already.
    pub(super) async fn dismiss(self, space: SpaceId) -> Result<bool, ServiceError> {
        if self.unconfirmed(space).is_none() {
            return Ok(false);
        }
        self.node.command(space, Command::AssumeSynced).await?;
        self.save().await;
        Ok(true)
    }

    pub(super) async fn leave(self, space: SpaceId) {
        self.node.handle.recovery().forget(space);
        self.record().leave(space);
        self.save().await;
    }

    fn write(self) -> io::Result<()> {
        let reports = || self.node.handle.recovery().all_freshness().borrow().clone();
        self.record().save(self.node.reader(), reports, self.node.host.clock.now().wall)
    }

    /// Writes the record. If that fails, the store at worst counts as stale.
    async fn save(self) {
        let node = self.node.clone();
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || node.freshness().write()).await {
            tracing::warn!(event = "sync_record_unsaved", %error, "cannot write sync.json");
        }
    }

    /// Follows the joins, and keeps the record current. Never returns.
    pub(super) async fn track(self) {
        let saving = async {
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
        };
        tokio::join!(self.track_joins(), saving);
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
