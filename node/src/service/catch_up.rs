//! The last part of the readiness check, which holds traffic back after a start until the node has caught up.
//!
//! It repeats the replica's freshness check, which syncs with every connected member. The first probe starts that, so a
//! node that nobody probes pays nothing.

use std::collections::BTreeSet;
use std::future::pending;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use starling_api::Problem;
use starling_crdt::replica::{ALONE_TIME, CATCH_UP_TIME_MAX, CheckRequest, Need, Shortfall};
use starling_crdt::replica::{LocalRequest, Reply};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{ServiceError, backend::Backend};

/// Time for which a probe waits for the result. Kubernetes allows it a second.
const PROBE_TIME: Duration = Duration::from_millis(500);
const ROUND_PAUSE: Duration = Duration::from_millis(250);
/// Most spaces that are checked at once.
const CHECKS_MAX: usize = 128;

#[derive(Default)]
pub(super) struct CatchUp {
    probed: Notify,
    has_passed: watch::Sender<bool>,
}

impl CatchUp {
    pub(super) async fn check(&self) -> Result<(), ServiceError> {
        self.probed.notify_one();
        if timeout(PROBE_TIME, self.has_passed.subscribe().wait_for(|has_passed| *has_passed)).await.is_ok() {
            return Ok(());
        }
        Err(Problem::catching_up().into())
    }

    /// Never returns.
    pub(super) async fn run(&self, node: &Backend) {
        let started = Instant::now();
        let caught_up = async {
            self.probed.notified().await;
            catch_up(node, started).await;
        };
        timeout_at(started + CATCH_UP_TIME_MAX, caught_up).await.ok();
        self.has_passed.send_replace(true);
        pending().await
    }
}

async fn catch_up(node: &Backend, started: Instant) {
    let mut last_owed = started;
    let mut passed = BTreeSet::new();
    loop {
        if let Ok(status) = node.status().await {
            // Without a peer, only a sole member passes, and a check would wait for nothing.
            let request =
                || CheckRequest { is_instant: status.peers == 0, awaits_hubs: true, ..Need::Recent.into() };
            let open =
                Vec::from_iter(status.spaces.iter().map(|space| space.id).filter(|id| !passed.contains(id)));
            let mut is_complete = !status.spaces.is_empty();
            let mut results = stream::iter(open)
                .map(|space| async move {
                    (space, node.handle.request(LocalRequest::Check { space, check: request() }).await)
                })
                .buffer_unordered(CHECKS_MAX);
            let mut is_owed = false;
            while let Some((space, result)) = results.next().await {
                is_complete &= matches!(result, Ok(Reply::Checked(Ok(()))));
                match result {
                    Ok(Reply::Checked(Ok(()))) => _ = passed.insert(space),
                    Ok(Reply::Checked(Err(Shortfall::Unanswered(_)))) | Err(_) => is_owed = true,
                    Ok(Reply::Checked(Err(Shortfall::OverQuota))) if status.peers > 0 => is_owed = true,
                    // Every connected member has answered, if there is one.
                    Ok(_) => {}
                }
            }
            if is_owed {
                last_owed = Instant::now();
            }
            if is_complete || last_owed.elapsed() >= ALONE_TIME {
                return;
            }
        }
        sleep(ROUND_PAUSE).await;
    }
}
