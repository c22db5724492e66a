//! Tracks which spaces await their first sync since a join or a restore, and keeps that in the sync record.
//!
//! The replica decides when a sync is complete. This module adds the cases that need none: a fleet's first host, and a
//! restored node that never had another member.

use std::{
    collections::BTreeSet,
    io,
    time::{Duration, Instant},
};

use futures::{StreamExt as _, stream};
use starling_api::{Code, Problem};
use starling_crdt::{
    id::SpaceId,
    replica::{Command, Recovery},
};

use super::{
    Service, ServiceError,
    access::Target,
    backend::Backend,
    limits::{CHECK_PAUSE_FACTOR, CHECK_PAUSE_MAX, SPACES_AT_ONCE_MAX},
};
use crate::{config::Config, network::address, sync_record::Reason};

/// Interval between checks of a space that awaits a sync.
const CHECK_PERIOD: Duration = Duration::from_millis(500);
/// Interval between updates of the record's time, and between attempts after a failed one. It bounds the record's age
/// after a crash.
const SAVE_PERIOD: Duration = Duration::from_secs(10 * 60);
/// Time for which a request waits for a first sync that may be about to finish.
const SYNC_WAIT_MAX: Duration = Duration::from_secs(3);

/// Returns true if a node has no seed, or advertises the address of one.
pub(super) fn is_first_by_configuration(config: &Config) -> bool {
    let addresses = |texts: &[String]| -> BTreeSet<String> {
        texts
            .iter()
            .flat_map(|text| address::parse(text).unwrap_or_default())
            .map(|seed| seed.address)
            .collect()
    };
    config.join.is_empty() || !addresses(&config.join).is_disjoint(&addresses(&config.advertise))
}

impl Backend {
    /// Returns the reason why this node's copy of a space may be out of date.
    pub(super) fn awaits_sync(&self, space: SpaceId) -> Option<Reason> {
        let (reason, _) = self.host.sync_record.awaited_in(space)?;
        (!self.handle.recovery().synced().borrow().contains(&space)).then_some(reason)
    }

    /// Like [`Self::awaits_sync`], after a short wait for the sync.
    pub(super) async fn is_stale(&self, space: SpaceId) -> bool {
        let mut synced = self.handle.recovery().synced().subscribe();
        self.awaits_sync(space).is_some()
            && tokio::time::timeout(SYNC_WAIT_MAX, synced.wait_for(|synced| synced.contains(&space)))
                .await
                .is_err()
    }

    /// Tells the replica that a space that was just added awaits a sync.
    pub(super) async fn await_sync(&self, space: SpaceId) -> Result<(), ServiceError> {
        if let Some((_, awaited)) = self.host.sync_record.awaited_in(space) {
            self.command(space, Command::AwaitSync(awaited)).await?;
        }
        Ok(())
    }

    /// The space's incidents and sync state. If the replica cannot answer, returns its previous answer.
    pub(super) async fn recovery(&self, space: SpaceId) -> Recovery {
        self.command(space, Command::Recovery).await.ok();
        self.handle.recovery().report(space)
    }

    /// Ends the wait of a space that needs no sync.
    pub(super) async fn skip_needless_sync(&self, space: SpaceId) {
        let is_needless = match self.awaits_sync(space) {
            Some(Reason::Bootstrapped) => self.host.is_first || self.recovery(space).await.is_own_seed,
            Some(Reason::Restored) => self.recovery(space).await.is_alone,
            Some(Reason::Joined) | None => false,
        };
        if is_needless {
            // After a failure, the next check tries again.
            self.command(space, Command::AssumeSynced).await.ok();
        }
    }

    /// Writes the sync record. Blocks.
    pub(super) fn save_sync_record(&self) -> io::Result<()> {
        let synced = self.handle.recovery().synced().borrow().clone();
        self.host.sync_record.save(self.reader(), &synced, self.host.clock.now().wall)
    }
}

impl Service {
    /// Writes the sync record, at the start and the end of a run. If that fails, the store at worst counts as stale.
    pub(crate) async fn save_sync_record(&self) {
        if let Ok(node) = self.authorize(starling_api::space::Role::Admin, Target::Node) {
            save(node).await;
        }
    }
}

async fn save(node: &Backend) {
    let backend = node.clone();
    if let Ok(Err(error)) = tokio::task::spawn_blocking(move || backend.save_sync_record()).await {
        tracing::warn!(event = "sync_record_unsaved", %error, "cannot write sync.json");
    }
}

/// Checks the spaces that await a sync, and saves each first sync. Never returns.
pub(super) async fn track(node: &Backend) {
    let checking = async {
        let mut added = node.host.readiness.unsynced();
        loop {
            added.mark_unchanged();
            let (mut awaited, began) = (node.host.sync_record.awaited(), Instant::now());
            awaited
                .retain(|space, (reason, _)| *reason != Reason::Joined && node.awaits_sync(*space).is_some());
            // Only a start or a bootstrap secret adds such spaces.
            if awaited.is_empty() {
                added.changed().await.ok();
                continue;
            }
            stream::iter(awaited.into_keys())
                .for_each_concurrent(SPACES_AT_ONCE_MAX, |space| node.skip_needless_sync(space))
                .await;
            tokio::time::sleep((began.elapsed() * CHECK_PAUSE_FACTOR).clamp(CHECK_PERIOD, CHECK_PAUSE_MAX))
                .await;
        }
    };
    let saving = async {
        let mut synced = node.handle.recovery().synced().subscribe();
        loop {
            if !synced.borrow_and_update().is_empty() {
                let began = Instant::now();
                save(node).await;
                // A hub's spaces finish one after the other.
                tokio::time::sleep(CHECK_PERIOD.min(began.elapsed() * CHECK_PAUSE_FACTOR)).await;
            }
            tokio::time::timeout(SAVE_PERIOD, synced.changed()).await.ok();
        }
    };
    tokio::join!(checking, saving);
}

/// The error for a request that must not act on a stale copy. `effect` says what it could do.
pub(super) fn stale(effect: &str, way_out: &str) -> ServiceError {
    let detail = format!("this node has not synced since it joined or was restored, so {effect}");
    Problem::new(Code::PreconditionFailed, detail)
        .with_hint(format!(
            "wait until `starling status` no longer warns `not-synced`, use another node, or {way_out}"
        ))
        .into()
}
