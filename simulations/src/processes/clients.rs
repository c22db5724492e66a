//! The API requests of a run on real processes: workload writes, watches, and polls of each node's members and metrics.

use std::rc::Rc;
use std::time::Duration;

use serde_json::json;
use starling_api::client::Confirm;
use starling_api::client::WriteOptions;
use starling_api::document::{Operation, WatchQuery, Written};
use starling_api::member::MemberState;
use starling_api::member::Wait;
use starling_api::{Client, ClientError};
use tokio::sync::mpsc::Sender;

use super::arrivals::Sighting;
use super::{Clock, POLL, SPACE};
use crate::world::founding::document_name;
use crate::world::workload::{PlannedEdit, PlannedWrite};

/// Sends a write with a value of about `bytes` bytes.
pub(super) async fn write(client: &Client, write: &PlannedWrite, bytes: u64) -> Result<Written, ClientError> {
    let value = json!(write.value(bytes));
    let operation = match write.what {
        PlannedEdit::Map(field) => Operation::Set { pointer: format!("/map/k{field}"), value },
        PlannedEdit::List => Operation::Set { pointer: "/list/-".into(), value },
        PlannedEdit::Text => Operation::Set { pointer: "/text".into(), value: json!({ "$text": value }) },
        PlannedEdit::Counter(by) => Operation::Increment { pointer: "/counter".into(), by },
    };
    let options = WriteOptions { request_id: Some(write.request_id()), ..WriteOptions::default() };
    client.operate(SPACE, document_name(write.document).as_str(), &operation, &options).await
}

/// Reports every change at a node after the position in `query`, across restarts, until the receiver is dropped.
pub(super) async fn watch(
    client: Rc<Client>,
    node: usize,
    mut query: WatchQuery,
    clock: Clock,
    sightings: Sender<Sighting>,
) {
    while !sightings.is_closed() {
        if let Ok(mut watch) = client.watch(SPACE, query.clone()).await {
            // The client's own backoff would add up to two seconds to arrival times after a restart.
            watch.set_reconnect_timeout(Duration::ZERO);
            while let Ok(event) = watch.next().await {
                query.since = Some(event.position.0);
                let sighting =
                    Sighting { at: clock.now(), node, document: event.name, heads: event.heads.into() };
                if sightings.send(sighting).await.is_err() {
                    return;
                }
            }
        }
        tokio::time::sleep(POLL).await;
    }
}

/// A node's report about its peers.
pub(super) struct Report {
    /// Names of the members that it shows as away or left.
    pub(super) absent: Vec<String>,
    /// Protocol violations that it has seen since it started.
    pub(super) offences: u64,
}

pub(super) async fn probe(client: &Client) -> Result<Report, ClientError> {
    let members = client.members(SPACE).await?.items.into_iter();
    let absent = members.filter(|member| matches!(member.state, MemberState::Away | MemberState::Left));
    let metrics = client.metrics().await?;
    let counters = metrics.lines().filter(|line| line.starts_with("starling_offences_total"));
    let offences = counters.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum();
    Ok(Report { absent: absent.map(|member| member.name).collect(), offences })
}

/// The wait that confirms a write. Unlike `--confirm`, a wait counts its own node.
pub(super) fn confirmation(document: &str, Confirm { nodes, timeout }: Confirm) -> Wait {
    let nodes = nodes.with_own();
    Wait { doc: Some(document.to_owned()), nodes, timeout_ms: timeout.as_millis() as u64 }
}
