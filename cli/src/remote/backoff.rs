//! Retries with backoff, for commands that outlast a restart of their node.

use std::time::Duration;

use starling_api::ClientError;
use starling_api::internal::follow::may_pass;

use crate::terminal::output::note;
use crate::terminal::run::Run;

pub(crate) use starling_api::internal::backoff::{Backoff, RECONNECT, Retries, random};

/// Repeats a request while a proxy answers in place of the node. `command` names the caller in the log.
pub(crate) async fn past_proxy<T>(
    command: &str,
    retry_timeout: Duration,
    mut request: impl AsyncFnMut() -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let mut retries = Retries::new(retry_timeout);
    loop {
        match request().await {
            Err(error) if error.is_from_proxy() && retries.has_time() => {
                if retries.is_first() {
                    note(&format!("{command}: {error}; waiting for the node"));
                }
                retries.pause().await;
            }
            outcome => return outcome,
        }
    }
}

/// Repeats a read while a node that has answered before is down.
pub(crate) async fn past_outage<T>(
    run: Run,
    request: impl AsyncFn() -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let mut retries = Retries::new(run.retry_timeout());
    loop {
        match request().await {
            Err(error) if may_pass(&error) && retries.has_time() => retries.pause().await,
            outcome => return outcome,
        }
    }
}
