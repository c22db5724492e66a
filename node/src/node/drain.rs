//! Drains a stopping node: waits until a member that stays confirms its writes, because its disk may not outlive it.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use starling_crdt::limits::WAITERS_MAX;
use starling_crdt::replica::LocalRequest;
use tokio::time::{Instant, sleep_until};

use crate::driver::handle::NodeHandle;
use crate::process::shutdown::Shutdown;
use crate::service::read::space_names;

/// Time that the replica gets to reply even after the deadline. It knows which spaces need no confirmation.
const REPLY_TIME: Duration = Duration::from_millis(250);

/// Waits until each space is confirmed, the deadline passes or a second signal arrives. Logs the spaces that remain.
pub(crate) async fn drain(node: &NodeHandle, deadline: Instant, shutdown: &mut Shutdown) {
    let mut remaining = space_names(node.reader()).unwrap_or_default();
    let waits = stream::iter(Vec::from_iter(remaining.keys().copied())).map(|space| async move {
        (
            space,
            node.request(LocalRequest::Drain {
                space,
                timeout: deadline.saturating_duration_since(Instant::now()),
            })
            .await,
        )
    });
    // Requests that are still ending may hold some of the places.
    let mut waits = waits.buffer_unordered(WAITERS_MAX / 2);
    let all = async {
        while let Some((space, outcome)) = waits.next().await {
            if outcome.is_ok() {
                remaining.remove(&space);
            }
        }
    };
    tokio::select! {
        () = all => {}
        () = sleep_until(deadline.max(Instant::now() + REPLY_TIME)) => {}
        () = shutdown.repeated() => {}
    }
    for space in remaining.keys() {
        tracing::warn!(event = "drain_unconfirmed", %space, "no member that stays has confirmed this node's data; keep its disk");
    }
}

/// Logs the edits that stay behind on a stopping node.
pub(super) fn log_overdue(reader: &starling_crdt::view::Reader) {
    for space in space_names(reader).unwrap_or_default().into_keys() {
        if let Ok(edits @ 1..) = starling_crdt::internal::count_overdue(reader, space) {
            tracing::warn!(event = "overdue_at_stop", %space, edits, "overdue edits are not delivered; keep this node's data");
        }
    }
}
