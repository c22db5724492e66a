//! Saves expiring entries, and restores them at the next start.
//!
//! The file is written when the node stops, before a removal is acknowledged, and in the background within a budget
//! that protects flash storage. After a crash it may therefore lack recent puts.

use std::time::Duration;

use starling_api::{Code, space::Role};
use starling_crdt::base::id::SpaceId;
use starling_crdt::protocol::entry::Saved;
use starling_crdt::replica::LocalRequest;
use starling_crdt::replica::WaitReason;
use tokio::time::{sleep, timeout};

use crate::driver::entry_cache::{ARRIVAL_MAX, Contents};
use crate::service::Service;
use crate::service::access::Target;
use crate::service::backend::Backend;

/// Interval at which refreshes are saved. A restarted node awaits a newer version for as long.
const REFRESH_PERIOD: Duration = ARRIVAL_MAX;
/// Long-term rate of background writes: about 350 MB a day.
const BYTES_PER_SECOND: usize = 4 * 1024;
/// Bounds on the share of the budget that one write uses. A small write wears the disk by more than its size.
const COST_MIN: Duration = Duration::from_secs(8);
const COST_MAX: Duration = Duration::from_secs(300);
/// Unused budget that accumulates, so that occasional changes are saved at once.
const BURST: Duration = Duration::from_secs(240);
/// Lets the changes of one burst share a write.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// Time for which a removal waits for a stalled disk.
const REMOVAL_WAIT_MAX: Duration = Duration::from_secs(3);

impl Service {
    /// Restores the entries of the previous run.
    pub(crate) async fn restore_entries(&self) {
        let Ok(node) = self.authorize(Role::Admin, Target::Node) else { return };
        let Ok(spaces) = node.space_names() else { return };
        let contents = node.handle.entries().file().open(&node.host.data_dir);
        let is_missing = contents.is_none();
        let Contents { is_final, spaces: mut saved } = contents.unwrap_or_default();
        for &space in spaces.keys() {
            let name = |version: &Saved| Some(version.name_and_ttl()?.0.to_string());
            let names = saved.get(&space).map(|saved| saved.iter().filter_map(name).collect());
            let needs_peer = match saved.remove(&space) {
                Some(saved) => restore(node, space, saved).await || !is_final,
                None => is_missing,
            };
            if needs_peer && !node.recovery(space).await.is_alone {
                node.handle.entries().await_peer(space, names);
            }
        }
    }

    /// Saves the entries at the end of a run.
    pub(crate) async fn save_entries(&self) {
        if let Ok(node) = self.authorize(Role::Admin, Target::Node) {
            let file = node.handle.entries().file();
            let _saving = file.saving.lock().await;
            collect(node).await;
            file.finish();
            write(node).await;
        }
    }
}

/// Restores one space. Returns true if an entry of another node needs a refresh to stay alive.
async fn restore(node: &Backend, space: SpaceId, mut saved: Vec<Saved>) -> bool {
    if matches!(node.freshness().of(space).state.wait_reason(), Some(WaitReason::Restored | WaitReason::Lost))
    {
        // The file is as old as the backup, so only its removals are certain.
        saved.retain(|version| version.expiry().is_none());
    }
    let now = node.host.clock.now().wall;
    let runs_out = |version: &Saved| {
        let expiry = version.expiry()?;
        let (name, ttl) = version.name_and_ttl()?;
        let remaining = Duration::from_millis(u64::try_from(expiry.0.saturating_sub(now.0)).unwrap_or(0));
        (remaining < ARRIVAL_MAX).then_some((version.author(), name, ttl))
    };
    let running_out: Vec<_> = saved.iter().filter_map(runs_out).collect();
    // After a failure, the entries return from peers or with their next refresh.
    node.request(LocalRequest::RestoreEntries { space, saved }).await.ok();
    for (_, name, ttl) in &running_out {
        node.handle.entries().await_refresh(space, name.as_str(), *ttl);
    }
    running_out.iter().any(|(author, ..)| *author != node.key())
}

/// Keeps the file current. Never returns.
pub(in crate::service) async fn track(node: &Backend) {
    let mut paid_until = Duration::ZERO;
    loop {
        let mut changes = node.handle.entries().changes().subscribe_all();
        let bytes = save(node).await;
        let uptime = node.host.clock.uptime();
        if bytes > 0 {
            let cost = Duration::from_secs((bytes / BYTES_PER_SECOND) as u64).clamp(COST_MIN, COST_MAX);
            paid_until = paid_until.max(uptime) + cost;
        }
        let pause = paid_until.saturating_sub(uptime + BURST).max(PAUSE_MIN);
        sleep(pause).await;
        timeout(REFRESH_PERIOD.saturating_sub(pause), changes.recv()).await.ok();
    }
}

/// Makes a removal durable. It may not have reached any peer, and a peer would otherwise bring the entry back.
pub(super) async fn save_removal(node: &Backend) {
    timeout(REMOVAL_WAIT_MAX, save(node)).await.ok();
}

/// Returns the number of bytes written.
async fn save(node: &Backend) -> usize {
    let _saving = node.handle.entries().file().saving.lock().await;
    collect(node).await;
    write(node).await
}

/// Asks the replica for the versions of each space that has changed.
async fn collect(node: &Backend) {
    let file = node.handle.entries().file();
    for space in file.dirty() {
        // After any other failure the space stays dirty.
        if node
            .request(LocalRequest::SaveEntries { space })
            .await
            .is_err_and(|error| error.code() == Code::UnknownSpace)
        {
            file.set(space, Vec::new());
        }
    }
}

async fn write(node: &Backend) -> usize {
    let backend = node.clone();
    match tokio::task::spawn_blocking(move || backend.handle.entries().file().write()).await {
        Ok(Ok(bytes)) => bytes,
        Ok(Err(error)) => {
            tracing::warn!(event = "entries_unsaved", %error, "cannot write entries.cbor");
            // A failure counts as the largest write, which delays the next attempt.
            usize::MAX
        }
        Err(_) => 0,
    }
}
