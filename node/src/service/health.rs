//! Status, readiness and metrics.

use std::collections::BTreeMap;

use starling_api::{
    Code, Problem,
    space::{Role, Space},
    status::{GrowingDocument, Status, StoreStatus},
};
use starling_crdt::replica::{Recovery, SpaceReport};

use super::{
    Service, ServiceError,
    access::Target,
    census,
    charter::retention,
    fleet, held,
    limits::{STATUS_SHORT_TIME_MAX, STATUS_TIME_MAX},
    monitor, report,
};
use crate::service::warnings::{SpaceSnapshot, each_host};
use starling_crdt::base::locks::lock;

/// Documents that the status lists as growing.
const GROWING_MAX: usize = 3;

fn growing(spaces: &[SpaceSnapshot]) -> Vec<GrowingDocument> {
    let mut all =
        Vec::from_iter(spaces.iter().flat_map(|space| space.long.iter().map(|long| (space.report.id, long))));
    all.sort_by_key(|(_, long)| std::cmp::Reverse(long.bytes_per_day));
    let fastest = all.into_iter().take(GROWING_MAX).map(|(space, long)| {
        let mut growing = GrowingDocument::default();
        growing.space = space.to_string();
        growing.doc = long.name.as_str().to_owned();
        growing.bytes = long.bytes;
        growing.bytes_per_day = long.bytes_per_day;
        growing
    });
    fastest.collect()
}

impl Service {
    /// The node's identity, spaces, store and warnings.
    pub async fn status(&self) -> Result<Status, ServiceError> {
        let node = self.authorize(Role::Reader, Target::Node)?;
        let node_snapshot = monitor::within(STATUS_TIME_MAX, monitor::node_snapshot(node)).await?;
        let core = &node_snapshot.status;
        let bytes = node.host.store_bytes();
        let warnings = node_snapshot.all_warnings();
        lock(&node.warning_log).raise_incidents(&warnings);
        let spaces = node_snapshot.spaces.iter();
        let commits =
            Vec::from_iter(spaces.map(|space| (space.report.id, space.recovery.report.confirmed_commit)));
        // An unreadable row must not hide the node's status.
        let counted = node.run_blocking(move |reader| {
            let count = |(id, commit)| Some((id, held::unconfirmed(reader, id, commit).ok()?));
            BTreeMap::from_iter(commits.into_iter().filter_map(count))
        });
        let unconfirmed = counted.await?;
        let describe = |space: &SpaceReport| Space {
            unconfirmed: unconfirmed.get(&space.id).copied(),
            ..report::space(space)
        };
        let usage = |space: &SpaceSnapshot| retention::usage(space.report.id, &space.recovery.retention);
        Ok(Status {
            name: core.name.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            key: core.key.to_string(),
            peer_id: crate::network::address::peer_id_text(&core.key),
            advertise: match node.host.advertise.as_slice() {
                [] => node.handle.link().announced(&node.listening()),
                configured => configured.to_vec(),
            },
            listen: node.listening(),
            spaces: core.spaces.iter().map(describe).collect(),
            peers: core.peers as u64,
            lag: node_snapshot
                .spaces
                .iter()
                .filter_map(|space| {
                    let members = node.describe_members(space.report.id, &space.members).into_iter();
                    let with_lag =
                        |(member, report)| report::with_lag(member, report, &space.recovery.report);
                    report::lag(
                        space.report.id,
                        space.report.uncut_changes,
                        members.zip(&space.members).map(with_lag).collect(),
                    )
                })
                .collect(),
            store: StoreStatus {
                bytes,
                room: node_snapshot.free_bytes,
                grown: Some(bytes.saturating_sub(node.host.store_bytes_at_start)),
                position: report::position(core.position),
            },
            warnings: crate::service::warnings::summarise(&warnings),
            started: report::time(node.host.clock.started_wall()).unwrap_or_default(),
            uptime_ms: u64::try_from(node.host.clock.uptime().as_millis()).unwrap_or(u64::MAX),
            growing: growing(&node_snapshot.spaces),
            usage: node_snapshot.spaces.iter().map(usage).collect(),
            hosts: fleet::hosts(node_snapshot.spaces.iter()),
            first_syncs: node_snapshot.first_syncs.clone(),
            freshness: node_snapshot
                .spaces
                .iter()
                .map(|space| node.freshness().describe(space.report.id, &space.recovery))
                .collect(),
            network: Some(report::network(node.handle.link(), core.peers)),
        })
    }

    /// Succeeds if the node has synced its spaces since it joined or was restored, can write to its disk, and has caught
    /// up since its start with the members that it reaches. Neither a partition nor a further space ends that.
    pub async fn ready(&self) -> Result<(), ServiceError> {
        let node = self.authorize(Role::Reader, Target::Any)?;
        let spaces = monitor::within(STATUS_TIME_MAX, node.status()).await?.spaces;
        if node.host.writes_fail().await {
            let problem = Problem::new(Code::Busy, "this node cannot write to its disk");
            return Err(problem.with_hint("`starling doctor` shows why").into());
        }
        if spaces.is_empty() {
            let problem = Problem::new(Code::Busy, "this node has no space").while_joining();
            return Err(problem.with_hint("create or join one; /healthz shows that the node runs").into());
        }
        if let Some(space) = node.freshness().unready_space(&spaces).await {
            // The monitoring listener is unauthenticated, and must not reveal addresses.
            let recovery = match self.authorize(Role::Admin, Target::Node) {
                Ok(_) => node.recovery(space.id).await,
                Err(_) => Recovery::default(),
            };
            return Err(node.freshness().not_ready(space, &recovery));
        }
        node.catch_up.check().await
    }

    /// All metrics, in the OpenMetrics text format.
    pub async fn metrics(&self) -> Result<String, ServiceError> {
        let node = self.authorize(Role::Reader, Target::Node)?;
        node.host.metrics.store_space(node.host.store_bytes(), node.host.free_bytes());
        node.host.metrics.inbox_depth(node.inbox_depth());
        // If the replica does not respond in time, the metrics keep their previous values.
        let node_snapshot = monitor::within(STATUS_SHORT_TIME_MAX, monitor::node_snapshot(node)).await;
        node.host.metrics.responsive(node_snapshot.is_ok());
        if let Ok(node_snapshot) = node_snapshot {
            let members = node_snapshot.spaces.iter().flat_map(|space| &space.members);
            node.host.metrics.members(&Vec::from_iter(members.filter(|member| !member.this_node)));
            let lags = node_snapshot.spaces.iter().flat_map(|space| space.recovery.report.lags.values());
            node.host.metrics.member_lag_time(lags.max().copied().unwrap_or_default());
            node.host.metrics.hosts(each_host(node_snapshot.spaces.iter()).into_iter().map(|(host, _)| host));
            node.host.metrics.silent_hosts(&fleet::hosts(node_snapshot.spaces.iter()), node.host.names_hosts);
            node.host.metrics.retention(&Vec::from_iter(
                node_snapshot.spaces.iter().map(|space| &space.recovery.retention),
            ));
            monitor::count(node, &node_snapshot.warnings());
        }
        Ok(node.host.metrics.render())
    }

    /// Logs warnings as they start and end, tracks readiness and counts conflicts, until the node stops.
    pub(crate) async fn monitor(&self) {
        if let Ok(node) = self.authorize(Role::Reader, Target::Node) {
            tokio::select! {
                () = monitor::watch(node, self.stopping()) => {}
                () = node.freshness().track() => {}
                () = node.catch_up.run(node) => {}
                () = super::entries::saving::track(node) => {}
                () = node.sample_sync_rates() => {}
                () = census::run(node) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use starling_crdt::replica::LocalRequest;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn the_stopping_error_mentions_an_unreadable_store() {
        let (node, inbox) = Service::hanging();
        let mut asked = Box::pin(node.status());
        assert!((&mut asked).now_or_never().is_none());
        inbox.fail_waiting();
        let refused = asked.await.expect_err("nobody answers");
        assert!(refused.0.detail.contains("its store cannot be read"), "{}", refused.0.detail);
    }

    #[tokio::test]
    async fn metrics_report_the_queue_depth_of_a_hung_node() {
        let (node, inbox) = Service::hanging();
        for _ in 0..3 {
            inbox.push_request(LocalRequest::Status, oneshot::channel().0).expect("room");
        }
        // Close the queue, so that the next request fails without waiting.
        inbox.close();
        let text = node.metrics().await.expect("full access");
        assert!(text.contains("starling_responsive 0\n"), "{text}");
        assert!(text.contains("starling_inbox_depth 3\n"), "{text}");
    }
}
