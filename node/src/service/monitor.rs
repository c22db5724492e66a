//! The warning monitor: checks the node periodically and reports its warnings to the log and the metrics.
//!
//! The conditions are evaluated in `service::warnings`.

pub(super) mod log;

use std::collections::BTreeMap;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use starling_api::{Code, Problem, status::Warning, warning};
use starling_crdt::base::id::SpaceId;
use starling_crdt::base::time::WallTime;
use starling_crdt::replica::SpaceReport;
use starling_crdt::view::{QuarantineCounts, ReadFault, Reader};

use super::{
    ServiceError,
    backend::Backend,
    limits::{MONITOR_PERIOD, SPACES_AT_ONCE_MAX, STATUS_TIME_MAX},
    roster::Roster,
};
use crate::config::memory_budget;
use crate::process::shutdown::Shutdown;
use crate::service::warnings::{NAMES_MAX, NodeSnapshot, RecoverySnapshot, SpaceSnapshot};
use crate::storage::scrub;
use starling_crdt::base::locks::lock;

/// Most documents with unsafe names that a warning counts.
const UNSAFE_NAMES_MAX: usize = 1_000;

/// Collects the node state from which warnings are evaluated.
pub(super) async fn node_snapshot(node: &Backend) -> Result<NodeSnapshot, ServiceError> {
    let status = node.status().await?;
    let spaces = stream::iter(status.spaces.clone()).map(|report| async move {
        match space_snapshot(node, report).await {
            // The node left the space in the meantime.
            Err(ServiceError(problem)) if problem.code == Code::UnknownSpace => Ok(None),
            snapshot => snapshot.map(Some),
        }
    });
    let spaces: Vec<_> = spaces.buffered(SPACES_AT_ONCE_MAX).try_collect().await?;
    let mut spaces = Vec::from_iter(spaces.into_iter().flatten());
    let now = node.host.clock.now().wall;
    let first_syncs =
        spaces.iter().filter_map(|space| node.sync_progress(&space.report, &space.members)).collect();
    node.lags.measure(node.host.clock.uptime(), &mut spaces);
    let read = node.run_blocking(move |reader| {
        let faults = spaces.iter_mut().filter_map(|space| read_documents(space, reader, now).err());
        // One unreadable space must not hide the warnings of the others.
        let unreadable = faults.filter(|fault| !matches!(fault, ReadFault::UnknownSpace(_))).count();
        (spaces, unreadable)
    });
    let (spaces, unreadable) = read.await?;
    let version = env!("CARGO_PKG_VERSION");
    let built = status.built.with(node.built());
    node.host.metrics.built(built);
    // An unreadable row must not hide the node's status.
    let erase_pending =
        node.run_blocking(|reader| scrub::is_pending(reader.store()).unwrap_or(false)).await?;
    Ok(NodeSnapshot {
        status,
        spaces,
        free_bytes: node.host.free_bytes(),
        store_fault: if unreadable > 0 { Some(Duration::ZERO) } else { node.host.metrics.store_fault_age() },
        lost_spaces: node.freshness().record().lost(),
        busy: node.host.metrics.last_busy(),
        documents_short: node.host.metrics.cache_thrashing(),
        duplicate_peer: node.host.metrics.last_duplicate_identity(),
        turned_away: node.host.metrics.last_turned_away(),
        slow_peer: node.host.metrics.last_slow_peer(),
        network: node.handle.link().diagnostics.faults(),
        slow_watch: node.host.metrics.last_watch_behind(),
        erase_pending,
        first_syncs,
        memory_shortage: node
            .host
            .memory
            .shortage(node.host.metrics.index_bytes(), memory_budget::resident()),
        bad_secrets: node.host.bad_secrets.borrow().clone(),
        token_warnings: node.host.tokens.warnings(),
        certificate: node.host.metrics.certificate(),
        built,
        version,
        time: node.host.clock.now().wall,
    })
}

/// Collects what the replica knows of a space.
async fn space_snapshot(node: &Backend, report: SpaceReport) -> Result<SpaceSnapshot, ServiceError> {
    let (members, mut recovery) = tokio::join!(node.members(report.id), recovery_snapshot(node, report.id));
    let members = members?;
    if !(recovery.report.awaited_members.is_empty() && recovery.report.silent_members.is_empty()) {
        recovery.names.extend(members.iter().map(|one| {
            (one.member.key, super::report::holder(one.member.key, std::slice::from_ref(one)).name)
        }));
    }
    Ok(SpaceSnapshot {
        members,
        invalid_patterns: node.invalid_patterns(report.id).await,
        breaking_rules: node.rules.broken.summary(report.id, NAMES_MAX),
        is_counting_conflicts: node.conflicts.is_partial(report.id),
        conflicted: node.conflicts.of(report.id),
        report,
        recovery,
        quarantine: QuarantineCounts::default(),
        large: BTreeMap::new(),
        unsafe_names: Vec::new(),
        long: Vec::new(),
        lags: BTreeMap::new(),
    })
}

/// Adds what only the store knows of a space. Blocks.
fn read_documents(space: &mut SpaceSnapshot, reader: &Reader, now: WallTime) -> Result<(), ReadFault> {
    let id = space.report.id;
    // A damaged document record must not hide the node's status.
    space.unsafe_names = reader.dot_segment_documents(id, UNSAFE_NAMES_MAX).unwrap_or_default();
    space.large = reader.large_documents(id, &space.report.large)?;
    space.quarantine = reader.quarantine_counts(id)?;
    // The count is corrected only if all forks fit in one page, that is, if no cursor is returned.
    if space.quarantine.forks > 0
        && let Ok((forks, None)) = reader.forks(id, None, None)
    {
        // Count only the forks of current members: revoking the author clears the warning.
        let is_member = |key| space.members.iter().any(|report| report.member.key == key);
        space.quarantine.forks = forks.iter().filter(|kept| is_member(kept.fork.author)).count() as u64;
    }
    space.long = reader.long_documents(id, now).unwrap_or_default();
    Ok(())
}

/// Collects a space's sync and pruning state and its incidents, such as hidden changes or struck statements.
async fn recovery_snapshot(node: &Backend, space: SpaceId) -> RecoverySnapshot {
    let (report, retention) = tokio::join!(node.recovery(space), node.retention(space));
    let mut names = BTreeMap::new();
    if !report.incidents.is_empty()
        || retention.as_ref().is_ok_and(|status| {
            status.invalid_prune.is_some()
                || !status.awaited_keepers.is_empty()
                || !status.differing_members.is_empty()
                || !status.pending_erasures.is_empty()
        })
    {
        names = Roster::load(node, space).await.map(|roster| roster.names()).unwrap_or_default();
    }
    // If the replica cannot answer, use its previous answer.
    let retention = retention.unwrap_or_else(|_| node.handle.recovery().retention(space));
    RecoverySnapshot { report, retention, awaits_sync: node.freshness().of(space).state.wait_reason(), names }
}

/// Applies a timeout to a request to the replica, whose thread may be blocked on a hung disk.
pub(super) async fn within<T>(
    limit: Duration,
    answer: impl Future<Output = Result<T, ServiceError>>,
) -> Result<T, ServiceError> {
    match tokio::time::timeout(limit, answer).await {
        Ok(answered) => answered,
        Err(_) => {
            let detail = format!("the node did not report its status within {} s", limit.as_secs());
            let problem = Problem::new(Code::Busy, detail);
            Err(problem
                .with_hint("the node is overloaded or its disk is stalled; check the disk and the log")
                .into())
        }
    }
}

/// Sets the metric for the number of active warnings of each kind.
pub(super) fn count(node: &Backend, warnings: &[Warning]) {
    for kind in warning::ALL {
        let count = warnings.iter().filter(|raised| raised.code == kind.code).count();
        node.host.metrics.warning(kind.code, count as u64);
    }
}

/// Runs the periodic check until the node stops.
pub(super) async fn watch(node: &Backend, mut shutdown: Shutdown) {
    let mut was_failing = false;
    loop {
        // No client waits for this check, so a busy node gets the longer timeout.
        let checked = async {
            tokio::time::sleep(MONITOR_PERIOD).await;
            within(STATUS_TIME_MAX, node_snapshot(node)).await
        };
        let checked = tokio::select! {
            () = shutdown.requested() => return,
            checked = checked => checked,
        };
        match &checked {
            Ok(node_snapshot) => {
                let warnings = node_snapshot.all_warnings();
                count(node, &crate::service::warnings::summarise(&warnings));
                lock(&node.warning_log).update(&warnings);
            }
            Err(error) if !was_failing => {
                tracing::warn!(event = "monitor_failed", %error, "cannot check for warnings")
            }
            Err(_) => {}
        }
        was_failing = checked.is_err();
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[tokio::test]
    async fn an_unresponsive_node_is_reported_as_busy() {
        let silence = std::future::pending::<Result<(), ServiceError>>();
        let refused = within(Duration::from_millis(1), silence).await.expect_err("nobody answers");
        assert_eq!((refused.0.code, refused.0.status), (Code::Busy, 503));
        assert!(within(STATUS_TIME_MAX, async { Ok(()) }).await.is_ok());
    }
}
