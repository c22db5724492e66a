//! Produces the events of `top`: polls the node every second, watches for changes and fetches the open history.
//!
//! Outages and recoveries are reported as events. An unreachable node is retried indefinitely, with backoff.

use std::time::Duration;

use starling_api::Client;
use starling_api::client::ClientError;
use starling_api::document::WatchQuery;
use starling_api::past::HistoryQuery;
use tokio::sync::{mpsc, watch};

use super::event::{Event, Metrics};
use crate::fleet::lag;
use crate::remote::backoff::{Backoff, random};

/// Polling interval.
const ASK_PERIOD: Duration = Duration::from_secs(1);

/// Time between two requests to members whose lag is unknown.
const REFRESH_PERIOD: Duration = Duration::from_secs(10);

/// Backoff while the node is not responding.
const RETRY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));

/// Maximum changes shown for a document. `starling history` lists the rest.
const HISTORY_ITEMS: u32 = 200;

/// The document whose history is open, and a counter that triggers a refetch.
pub(super) type Wanted = Option<(String, u64)>;

/// Runs all feeds until the future is dropped.
pub(super) async fn run(
    client: &Client,
    space: &str,
    to: mpsc::Sender<Event>,
    wanted: watch::Receiver<Wanted>,
) {
    futures::join!(
        ask(client, space, &to),
        listen(client, space, &to),
        fetch_history(client, space, &to, wanted),
        refresh_lag(client, space)
    );
}

async fn emit(to: &mpsc::Sender<Event>, event: Event) {
    // The receiver closes only when `top` exits.
    let _ = to.send(event).await;
}

async fn ask(client: &Client, space: &str, to: &mpsc::Sender<Event>) {
    let mut failures = 0;
    loop {
        let pause = match once(client, space, to).await {
            Ok(()) => {
                if failures > 0 {
                    emit(to, Event::Back).await;
                }
                failures = 0;
                ASK_PERIOD
            }
            Err(error) => {
                failures += 1;
                emit(to, Event::Lost { why: error.to_string() }).await;
                RETRY.pause(failures, random())
            }
        };
        tokio::time::sleep(pause).await;
    }
}

async fn once(client: &Client, space: &str, to: &mpsc::Sender<Event>) -> Result<(), ClientError> {
    emit(to, Event::Status { status: Box::new(client.status().await?) }).await;
    emit(to, Event::Members { list: client.expected_members(space).await? }).await;
    emit(to, Event::Peers { list: client.peers().await? }).await;
    let figures = Metrics::read(&client.metrics().await?);
    emit(to, Event::Metrics { figures }).await;
    Ok(())
}

/// Makes the node query its members' state, because heartbeats are minutes apart in a large fleet.
async fn refresh_lag(client: &Client, space: &str) {
    loop {
        // `ask` reports a failing node.
        lag::refresh(client, space).await.ok();
        tokio::time::sleep(REFRESH_PERIOD).await;
    }
}

/// Forwards document changes. Changes during an outage are not replayed.
async fn listen(client: &Client, space: &str, to: &mpsc::Sender<Event>) {
    let mut failures = 0;
    loop {
        if let Ok(mut watch) = client.watch(space, WatchQuery::default()).await {
            watch.set_reconnect_timeout(Duration::ZERO);
            failures = 0;
            while let Ok(change) = watch.next().await {
                emit(to, Event::Change { change }).await;
            }
        }
        failures += 1;
        tokio::time::sleep(RETRY.pause(failures, random())).await;
    }
}

/// Fetches the open document's history, and refetches it after a change, at most once a second.
async fn fetch_history(
    client: &Client,
    space: &str,
    to: &mpsc::Sender<Event>,
    mut wanted: watch::Receiver<Wanted>,
) {
    let query = HistoryQuery { limit: Some(HISTORY_ITEMS), ..HistoryQuery::default() };
    while wanted.changed().await.is_ok() {
        let Some((doc, _)) = wanted.borrow_and_update().clone() else { continue };
        let event = match client.history(space, Some(&doc), &query).await {
            Ok(page) => Event::History { doc, page },
            Err(error) => Event::NoHistory { doc, why: error.to_string() },
        };
        emit(to, event).await;
        tokio::time::sleep(ASK_PERIOD).await;
    }
}
