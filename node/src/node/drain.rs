//! Drains a stopping node: waits until a member that stays confirms its writes, because its disk may not outlive it.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use starling_crdt::base::id::SpaceId;
use starling_crdt::base::limits::WAITERS_MAX;
use starling_crdt::replica::{LocalRequest, Refusal};
use tokio::time::{Instant, sleep_until, timeout};

use super::StopError;
use crate::driver::handle::{NodeHandle, RequestError};
use crate::process::shutdown::Shutdown;
use crate::service::read::space_names;

/// Time that the replica gets to reply even after the deadline. It knows which spaces need no confirmation, and
/// which have the only copy of a write.
const REPLY_TIME: Duration = Duration::from_secs(3);

/// Waits until each space is confirmed, the deadline passes or a second signal arrives. Logs the spaces that remain.
pub(super) async fn drain(
    node: &NodeHandle,
    deadline: Instant,
    shutdown: &mut Shutdown,
) -> Result<(), StopError> {
    let spaces = space_names(node.reader()).unwrap_or_default();
    let mut remaining = BTreeMap::from_iter(spaces.into_keys().map(|space| (space, None)));
    tokio::select! {
        () = ask(node, &mut remaining, deadline) => {}
        () = sleep_until(deadline) => {}
        () = shutdown.repeated() => {}
    }
    // A wait that was cut short has not said what is at stake.
    timeout(REPLY_TIME, ask(node, &mut remaining, Instant::now())).await.ok();
    for space in remaining.keys() {
        tracing::warn!(event = "drain_unconfirmed", %space, "no member that stays has confirmed this node's data; keep its disk");
    }
    let is_lost = |error: &RequestError| matches!(error, RequestError::Refused(Refusal::OnlyCopyIsEphemeral));
    if remaining.values().flatten().any(is_lost) { Err(StopError::OnlyCopy) } else { Ok(()) }
}

/// Drains the spaces that have no reply yet. It removes those that are confirmed, and records the error of the others.
async fn ask(node: &NodeHandle, remaining: &mut BTreeMap<SpaceId, Option<RequestError>>, deadline: Instant) {
    let open = remaining.iter().filter(|(_, error)| error.is_none()).map(|(space, _)| *space);
    let waits = stream::iter(Vec::from_iter(open)).map(|space| async move {
        let timeout = deadline.saturating_duration_since(Instant::now());
        (space, node.request(LocalRequest::Drain { space, timeout }).await)
    });
    // Requests that are still ending may hold some of the places.
    let mut waits = waits.buffer_unordered(WAITERS_MAX / 2);
    while let Some((space, outcome)) = waits.next().await {
        match outcome {
            Ok(_) => remaining.remove(&space),
            Err(error) => remaining.insert(space, Some(error)),
        };
    }
}

/// Logs the edits that stay behind on a stopping node.
pub(super) fn log_overdue(reader: &starling_crdt::view::Reader) {
    for space in space_names(reader).unwrap_or_default().into_keys() {
        if let Ok(edits @ 1..) = starling_crdt::view::count_overdue(reader, space) {
            tracing::warn!(event = "overdue_at_stop", %space, edits, "overdue edits are not delivered; keep this node's data");
        }
    }
}
