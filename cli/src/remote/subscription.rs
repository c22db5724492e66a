//! Opens a watch for a long-running command.

use std::time::Instant;

use starling_api::ClientError;
use starling_api::internal::follow::{Feed, Subscription};

use crate::remote::backoff::past_proxy;

/// Starts a watch. Waits for a node behind a proxy, and fails without retrying if nothing answers.
pub(crate) async fn subscribe(feed: Feed<'_>) -> Result<Subscription<'_>, ClientError> {
    past_proxy(feed.command, feed.retry_timeout, async || feed.clone().open().await).await
}

pub(crate) async fn until(moment: Option<Instant>) {
    if let Some(moment) = moment {
        tokio::time::sleep_until(moment.into()).await;
    }
}
