//! Fairness between spaces: write latency in one space during a flood of writes to another, and the flood's throughput.

use std::path::Path;
use std::time::{Duration, Instant};

use starling_api::Client;
use starling_api::client::WriteOptions;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::{DOCUMENTS, Node, Outcome, SPACE, check_bound, fill, percentile, print_latency, value};

const QUIET: &str = "quiet";
/// Rounds with and without the flood. They alternate, so that a temporarily slow machine affects both.
const TURNS: u64 = 4;
/// Writes to the quiet space per round, their interval, and its number of documents.
const WRITES: u64 = 500;
const PERIOD: Duration = Duration::from_millis(20);
const QUIET_DOCUMENTS: u64 = 50;
/// Warm-up writes before a round without the flood, during which the flood's background work ends.
const UNCOUNTED: u64 = 100;
/// Lines per batch of the flood.
const FLOOD_BATCH: u64 = 5_000;

pub(super) async fn fairness(program: &Path, directory: &Path) -> Outcome<bool> {
    println!("one client, a write each {PERIOD:?}, beside batches in another space");
    let node = Node::start(program, directory.join("fair")).await?;
    let client = node.client();
    client.create_space(SPACE).await?;
    client.create_space(QUIET).await?;
    let (mut alone, mut beside) = (Vec::new(), Vec::new());
    let (mut flooded, mut flooding) = (0.0, Duration::ZERO);
    for _ in 0..TURNS {
        quietly(&client, UNCOUNTED).await?;
        alone.extend(quietly(&client, WRITES).await?);
        let (before, began) = (node.metric("starling_writes_total", "").await?, Instant::now());
        let ((enough, until), flooder) = (oneshot::channel(), node.client());
        let flood = std::thread::spawn(move || flood(&flooder, until));
        beside.extend(quietly(&client, WRITES).await?);
        flooded += node.metric("starling_writes_total", "").await? - before - WRITES as f64;
        flooding += began.elapsed();
        // If the flood ended early, the receiver is gone and joining the thread returns the error.
        enough.send(()).ok();
        flood.join().map_err(|_| "the flood panicked")??;
    }
    print_latency("alone", &mut alone);
    print_latency(
        &format!("beside a flood of {:.0} writes/s", flooded / flooding.as_secs_f64()),
        &mut beside,
    );
    Ok(check_bound("p99 beside the flood", percentile(&beside, 99), 2 * percentile(&alone, 99)))
}

/// Writes to the quiet space and returns each latency.
async fn quietly(client: &Client, writes: u64) -> Outcome<Vec<Duration>> {
    let mut samples = Vec::new();
    for sample in 0..writes {
        let (name, began) = (format!("q/{}", sample % QUIET_DOCUMENTS), Instant::now());
        client.put(QUIET, &name, value(sample), &WriteOptions::default()).await?;
        samples.push(began.elapsed());
        sleep(PERIOD.saturating_sub(began.elapsed())).await;
    }
    Ok(samples)
}

/// Sends batches until signalled to stop. It runs on its own thread, like a separate client, so that its CPU time does
/// not count as latency of the quiet writes.
fn flood(client: &Client, until: oneshot::Receiver<()>) -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| error.to_string())?.block_on(async {
        let batches = async {
            loop {
                let lines = (0..FLOOD_BATCH).map(|n| (format!("d/{}", n % DOCUMENTS), value(n)));
                if let Err(error) = fill(client, lines).await {
                    break error.to_string();
                }
            }
        };
        tokio::select! {
            error = batches => Err(error),
            _ = until => Ok(()),
        }
    })
}
