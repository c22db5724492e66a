//! Retries with backoff, for commands that outlast a restart of their node.

use starling_api::ClientError;

use crate::terminal::output::note;

pub(crate) use starling_api::internal::backoff::{Backoff, RECONNECT, random};

/// Repeats a request for as long as a proxy answers in place of the node. `command` names the caller in the log.
pub(crate) async fn past_proxy<T>(
    command: &str,
    mut request: impl AsyncFnMut() -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let mut failures = 0_u32;
    loop {
        match request().await {
            Err(error) if error.is_from_proxy() => {
                if failures == 0 {
                    note(&format!("{command}: {error}; waiting for the node"));
                }
                failures = failures.saturating_add(1);
                tokio::time::sleep(RECONNECT.pause(failures, random())).await;
            }
            outcome => return outcome,
        }
    }
}
