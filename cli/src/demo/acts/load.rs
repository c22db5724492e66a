//! Demo act 4: both sides serve reads and writes during the partition.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::demo::claim::{Checking, Refuted};
use crate::demo::world::{SIDES, World};

/// Writes and reads per node; the smaller side has two nodes, so both sides serve at least 200 of each.
const PER_NODE: usize = 100;

pub(super) fn served(world: &mut World) -> Checking<'_> {
    Box::pin(async move {
        let mut details = Vec::new();
        for side in &SIDES {
            let mut stats = LoadStats::default();
            for node in side.nodes {
                serve(world, *node, &mut stats).await?;
            }
            if stats.reads < 200 || stats.writes < 200 {
                return Err(Refuted::because(format!("{}: too few requests were made", side.name)));
            }
            details.push(format!(
                "{}: {} writes, slowest {:.1} ms; {} reads, slowest {:.1} ms; none failed",
                side.name,
                stats.writes,
                milliseconds(stats.slowest_write),
                stats.reads,
                milliseconds(stats.slowest_read),
            ));
        }
        Ok(details.join("\n"))
    })
}

#[derive(Default)]
struct LoadStats {
    writes: usize,
    reads: usize,
    slowest_write: Duration,
    slowest_read: Duration,
}

/// Writes documents and reads each back on the same node. Stops at the first failure.
async fn serve(world: &World, node: usize, stats: &mut LoadStats) -> Result<(), Refuted> {
    for number in 0..PER_NODE {
        let name = format!("load/{}/{number:03}", world.node(node).name);
        let value: Value = json!({ "number": number, "by": world.node(node).name });
        let started = Instant::now();
        world.put(node, &name, &value).await?;
        stats.writes += 1;
        stats.slowest_write = stats.slowest_write.max(started.elapsed());
        let started = Instant::now();
        let read = world.value(node, &name).await?;
        stats.reads += 1;
        stats.slowest_read = stats.slowest_read.max(started.elapsed());
        if read != value {
            return Err(Refuted::because(format!("{} wrote {value} and read {read}", world.node(node).name)));
        }
    }
    Ok(())
}

fn milliseconds(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1000.0
}
