//! Memory use and network traffic of idle nodes.

use std::fs;
use std::time::Duration;

use starling_api::Client;
use starling_api::client::WriteOptions;
use starling_api::member::{Nodes, Wait};
use tokio::time::sleep;

use super::{Node, Outcome, SPACE, WAIT_TIMEOUT, fill, value};

/// Idle time of the short measurement.
const IDLE: Duration = Duration::from_secs(60);
/// Fleet size and idle time of the long traffic measurement.
pub(super) const FLEET: usize = 10;
const FLEET_IDLE: Duration = Duration::from_secs(600);
/// Maximum bytes per second of an idle node, in each direction.
const BYTES_MAX: f64 = 1_000.0;
/// Maximum memory of an idle node that holds the registry of MIME types.
const KIB_MAX: u64 = 60 * 1024;

/// Measures memory and traffic shortly after a bulk write.
pub(super) async fn idle(nodes: &[Node]) -> Outcome<bool> {
    println!("{} nodes with the registry of MIME types, idle for {IDLE:?}", nodes.len());
    let records = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../cli/data/mime-db.ndjson"))?;
    let named = records.lines().enumerate().map(|(line, record)| (format!("mime/{line}"), record.to_owned()));
    let client = nodes[0].client();
    fill(&client, named).await?;
    everywhere(&client).await?;
    let mut held = true;
    for (number, (node, (received, sent))) in nodes.iter().zip(rates(nodes, IDLE).await?).enumerate() {
        let resident = node.resident_kib()?;
        held &= resident <= KIB_MAX && received.max(sent) <= BYTES_MAX;
        println!(
            "  node {number}: {:.1} MiB resident, {received:.0} B/s in, {sent:.0} B/s out",
            resident as f64 / 1024.0
        );
    }
    println!(
        "  bound {} MiB and {BYTES_MAX} B/s each way: {}",
        KIB_MAX / 1024,
        if held { "holds" } else { "MISSED" }
    );
    Ok(held)
}

/// Traffic of a larger fleet over a longer time.
pub(super) async fn traffic(nodes: &[Node]) -> Outcome<bool> {
    println!("{} nodes with one document, idle for {FLEET_IDLE:?}", nodes.len());
    let client = nodes[0].client();
    client.put(SPACE, "d", value(0), &WriteOptions::default()).await?;
    everywhere(&client).await?;
    let mut held = true;
    for (number, (received, sent)) in rates(nodes, FLEET_IDLE).await?.into_iter().enumerate() {
        held &= received.max(sent) <= BYTES_MAX;
        println!("  node {number}: {received:.0} B/s in, {sent:.0} B/s out");
    }
    println!("  bound {BYTES_MAX} B/s each way: {}", if held { "holds" } else { "MISSED" });
    Ok(held)
}

/// Waits until every node has all of this node's changes.
async fn everywhere(client: &Client) -> Outcome<()> {
    let wait = Wait { doc: None, nodes: Nodes::All, timeout_ms: WAIT_TIMEOUT.as_millis() as u64 };
    if client.wait(SPACE, &wait).await?.satisfied {
        Ok(())
    } else {
        Err("not every node holds everything in time".into())
    }
}

/// Bytes per second that each node receives and sends during `time`, as counted by libp2p.
async fn rates(nodes: &[Node], time: Duration) -> Outcome<Vec<(f64, f64)>> {
    let mut before = Vec::new();
    for node in nodes {
        before.push(traffic_of(node).await?);
    }
    sleep(time).await;
    let mut rates = Vec::new();
    for (node, before) in nodes.iter().zip(before) {
        let after = traffic_of(node).await?;
        let rate = |after: f64, before: f64| (after - before) / time.as_secs_f64();
        rates.push((rate(after.0, before.0), rate(after.1, before.1)));
    }
    Ok(rates)
}

async fn traffic_of(node: &Node) -> Outcome<(f64, f64)> {
    let name = "libp2p_bandwidth_bytes";
    Ok((node.metric(name, "Inbound").await?, node.metric(name, "Outbound").await?))
}
