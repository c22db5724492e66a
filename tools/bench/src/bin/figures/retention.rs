//! Three nodes with a retention of 30 s, under churn and rewrites.
//!
//! `prune` compares the slowest write with and without a retention. `soak` runs for an hour and kills a node every
//! minute; disk and memory must stay flat.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use starling_api::client::WriteOptions;
use tokio::time::{sleep, timeout};

use super::{Node, Outcome, SPACE, WAIT_TIMEOUT, connected, fill, print_latency, value};

const LIVE: u64 = 2_000;
/// The pause after each round of one rewrite, one creation and one deletion.
const PAUSE: Duration = Duration::from_millis(50);
const MINUTE: Duration = Duration::from_secs(60);

async fn fleet(program: &Path, directory: &Path, has_retention: bool) -> Outcome<Vec<Node>> {
    let nodes = connected(program, directory, 3).await?;
    fill(&nodes[0].client(), (0..LIVE).map(|number| (format!("d/{number}"), value(number)))).await?;
    let mut command = Command::new(program);
    command
        .args(["space", "retention", "30s", "--grace", "1h", "--yes", "--data-dir"])
        .arg(&nodes[0].directory);
    for node in &nodes[..2] {
        command.arg("--keeper").arg(node.client().status().await?.key);
    }
    // The command is refused until every member's version is known.
    timeout(WAIT_TIMEOUT, async {
        while has_retention && !command.output().is_ok_and(|output| output.status.success()) {
            sleep(Duration::from_millis(200)).await;
        }
    })
    .await?;
    Ok(nodes)
}

/// Writes on all nodes in turn for a minute, and returns the latency of each rewrite.
async fn load(nodes: &[Node], round: &mut u64) -> Outcome<Vec<Duration>> {
    let (until, mut latencies) = (Instant::now() + MINUTE, Vec::new());
    let clients = Vec::from_iter(nodes.iter().map(Node::client));
    while Instant::now() < until {
        *round += 1;
        let (client, began) = (&clients[*round as usize % clients.len()], Instant::now());
        client
            .put(SPACE, &format!("d/{}", *round * 7 % LIVE), value(LIVE + *round), &WriteOptions::default())
            .await?;
        latencies.push(began.elapsed());
        let doc = format!("job/{round}");
        client.put(SPACE, &doc, value(*round), &WriteOptions::default()).await?;
        client.delete(SPACE, &doc, &WriteOptions::default()).await?;
        sleep(PAUSE).await;
    }
    Ok(latencies)
}

pub async fn prune(program: &Path, directory: &Path) -> Outcome<()> {
    println!("rewrites on three nodes for three minutes, {LIVE} live documents");
    for (label, has_retention) in [("no retention", false), ("retention of 30 s", true)] {
        let (nodes, mut round, mut latencies) =
            (fleet(program, directory, has_retention).await?, 0, Vec::new());
        for _ in 0..3 {
            latencies.extend(load(&nodes, &mut round).await?);
        }
        print_latency(label, &mut latencies);
        println!(
            "    slowest: {:.1} ms",
            latencies.last().map_or(0.0, |slowest| slowest.as_secs_f64() * 1e3)
        );
    }
    Ok(())
}

pub async fn soak(program: &Path, directory: &Path) -> Outcome<bool> {
    println!("an hour with a kill every minute: the largest store file and resident memory of three nodes");
    let (mut nodes, mut round, mut peaks) = (fleet(program, directory, true).await?, 0, Vec::new());
    for period in 0..6 {
        let (mut disk, mut memory) = (0, 0);
        for minute in 0..10 {
            load(&nodes, &mut round).await?;
            for node in &nodes {
                disk = disk.max(std::fs::metadata(node.directory.join("store.redb"))?.len());
                memory = memory.max(node.resident_kib()? * 1_024);
            }
            // The last node is never killed, so that it shows a leak.
            nodes[minute % 2].start_again(program).await?;
        }
        println!(
            "  up to minute {:2}: {:5.1} MiB, {:5.1} MiB",
            10 * (period + 1),
            disk as f64 / 1_048_576.0,
            memory as f64 / 1_048_576.0
        );
        peaks.push((disk, memory));
    }
    for node in &nodes {
        let status = node.client().full_status().await?;
        let status = serde_json::to_string(&status)?;
        if ["hidden-changes", "prune-refused", "quarantined-changes"]
            .iter()
            .any(|warning| status.contains(warning))
        {
            return Err(format!("a node has a warning: {status}").into());
        }
    }
    let ((disk, memory), (last_disk, last_memory)) = (peaks[1], peaks[5]);
    let held = last_disk * 5 <= disk * 6 && last_memory * 5 <= memory * 6;
    println!(
        "  {} writes; the last ten minutes are within 20 % of the second: {}",
        3 * round,
        if held { "holds" } else { "MISSED" }
    );
    Ok(held)
}
