//! Latency from a write at one node to a watcher at another.
//!
//! Both nodes commit in sequence before the watcher sees a change, and commit time depends on the disk. The bounds
//! therefore apply to the latency without the two commits. `peers` compares the full latency with an etcd watch.

use std::error::Error;
use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

use futures::future::try_join;
use starling_api::Client;
use starling_api::client::{Watch, WriteOptions};
use starling_api::document::WatchQuery;
use tokio::time::{interval, sleep, timeout};

use super::{
    DOCUMENTS, Node, Outcome, SPACE, WAIT_TIMEOUT, append, check_bound, cluster, pair, percentile,
    print_latency, summed, value,
};

const SAMPLES: u64 = 1_000;
/// Interval between writes.
const PERIOD: Duration = Duration::from_millis(100);
/// Pause between reading the metrics and writing, because a node that has just served a request is faster than an idle
/// one.
const PAUSE: Duration = Duration::from_millis(50);
/// Maximum p50 and p99 latency, excluding both commits.
const P50_MAX: Duration = Duration::from_millis(2);
const P99_MAX: Duration = Duration::from_millis(10);

/// Checks the bounds with five nodes, then repeats with two to show the effect of five sharing one machine's cores.
pub(super) async fn watch(program: &Path, directory: &Path) -> Outcome<bool> {
    let without_commits = latencies(&cluster(program, directory).await?).await?;
    let held = check_bound("p50 beyond both commits", percentile(&without_commits, 50), P50_MAX)
        & check_bound("p99 beyond both commits", percentile(&without_commits, 99), P99_MAX);
    let (a, b) = pair(program, &directory.join("two")).await?;
    latencies(&[a, b]).await?;
    Ok(held)
}

/// Returns the latencies excluding both commits, sorted.
async fn latencies(nodes: &[Node]) -> Outcome<Vec<Duration>> {
    println!("a write on A to a watcher on B, {} nodes, one each {PERIOD:?}, {SAMPLES} samples", nodes.len());
    let (a, b) = (&nodes[0], &nodes[1]);
    let (writer, watcher) = (a.client(), b.client());
    let mut watch = watcher.watch(SPACE, WatchQuery::default()).await?;
    let (mut puts, mut latencies, mut without_commits, mut appends) =
        (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    let mut file = File::create(a.directory.join("append"))?;
    let mut ticks = interval(PERIOD);
    for sample in 0..SAMPLES {
        ticks.tick().await;
        let before = try_join(Commits::of(a), Commits::of(b)).await?;
        sleep(PAUSE).await;
        let (put, way) = one_way(&writer, &mut watch, sample).await?;
        let after = try_join(Commits::of(a), Commits::of(b)).await?;
        puts.push(put);
        latencies.push(way);
        without_commits.push(way.saturating_sub(after.0.one_since(&before.0) + after.1.one_since(&before.1)));
        // Append at the same pace, because a disk and CPU that idle in between are slower than busy ones.
        appends.push(append(&mut file)?);
    }
    print_latency("append of 400 bytes and fdatasync, same pace", &mut appends);
    print_latency("acknowledged by A", &mut puts);
    print_latency("seen at B", &mut latencies);
    print_latency("seen at B, without the commits of both", &mut without_commits);
    Ok(without_commits)
}

/// Times one write until its acknowledgement, and until the watcher receives it.
pub(super) async fn one_way(
    writer: &Client,
    watch: &mut Watch<'_>,
    sample: u64,
) -> Outcome<(Duration, Duration)> {
    let (name, began) = (format!("w/{}", sample % DOCUMENTS), Instant::now());
    let put = async {
        writer.put(SPACE, &name, value(sample), &WriteOptions::default()).await?;
        Ok::<_, Box<dyn Error>>(began.elapsed())
    };
    let seen = async {
        while watch.next().await?.name != name {}
        Ok::<_, Box<dyn Error>>(began.elapsed())
    };
    timeout(WAIT_TIMEOUT, try_join(put, seen)).await?
}

/// A node's cumulative commit time and count.
struct Commits {
    seconds: f64,
    count: f64,
}

impl Commits {
    async fn of(node: &Node) -> Outcome<Self> {
        let metrics = node.client().metrics().await?;
        let metric = |name| summed(&metrics, name, "");
        Ok(Self {
            seconds: metric("starling_commit_seconds_sum"),
            count: metric("starling_commit_seconds_count"),
        })
    }

    /// The mean commit time since `before`.
    fn one_since(&self, before: &Self) -> Duration {
        Duration::from_secs_f64((self.seconds - before.seconds) / (self.count - before.count).max(1.0))
    }
}
