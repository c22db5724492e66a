//! Three Starling nodes against three etcd members, on one machine and one disk, first on plain loopback and then
//! with a 40 ms round trip between sites. One Redis server with `appendfsync always` is the unreplicated baseline.
//!
//! Each client has its own connection and one request in flight, and uses the product's standard Rust client. All
//! clients talk to one Starling node, or to etcd's leader, which is etcd's best case.

mod etcd;
mod link;
mod redis;
mod starling;

use std::cell::Cell;
use std::error::Error;
use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use etcd_client::{GetOptions, WatchOptions};
use futures::future::{try_join, try_join_all};
use starling_api::Client;
use starling_api::client::{Confirm, Watch, WriteOptions};
use starling_api::document::WatchQuery;
use starling_api::member::Nodes;
use tokio::time::{sleep, timeout};

use self::etcd::Etcd;
use self::redis::Redis;
use super::{DOCUMENTS, Node, Outcome, SPACE, WAIT_TIMEOUT, append, print_latency, value};

const SITES: usize = 3;
const CLIENTS: [usize; 3] = [1, 16, 64];
const READERS: usize = 16;
const ROUND_TRIPS: [Duration; 2] = [Duration::ZERO, Duration::from_millis(40)];
const LOAD: Duration = Duration::from_secs(3);
const APPENDS: usize = 1_000;
const WATCHED: u64 = 100;
/// Idle time before each watched write, so that it does not queue behind the previous one.
const WATCH_PAUSE: Duration = Duration::from_millis(25);

/// A server process that is killed on drop.
struct Server(Child);

impl Server {
    fn start(command: &mut Command, directory: &Path) -> Outcome<Self> {
        let name = command.get_program().to_string_lossy().into_owned();
        let log = File::create(directory.join("log"))?;
        let started = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn();
        Ok(Self(started.map_err(|error| format!("{name} does not start ({error}); is it installed?"))?))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The kill may fail if the process has already exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Retries `attempt` until it succeeds or times out.
async fn once_ready<T>(mut attempt: impl AsyncFnMut() -> Outcome<T>) -> Outcome<T> {
    let ready = timeout(WAIT_TIMEOUT, async {
        loop {
            match attempt().await {
                Ok(ready) => break ready,
                Err(_) => sleep(Duration::from_millis(20)).await,
            }
        }
    });
    Ok(ready.await?)
}

pub(super) async fn peers(program: &Path, directory: &Path) -> Outcome<()> {
    // Every write has a new value: Starling skips a write that changes nothing.
    let sequence = Cell::new(DOCUMENTS);
    for round_trip in ROUND_TRIPS {
        println!("{SITES} sites, round trip {round_trip:?}, {DOCUMENTS} keys of 100 bytes");
        let nodes = starling::cluster(program, directory, round_trip).await?;
        let scratch = &nodes[0].directory;
        let etcd = Etcd::start(&scratch.join("etcd"), round_trip).await?;
        let mut file = File::create(scratch.join("append"))?;
        let mut appends = (0..APPENDS).map(|_| append(&mut file)).collect::<Outcome<Vec<_>>>()?;
        print_latency("append of 400 bytes and fdatasync", &mut appends);
        watches(&nodes, &etcd).await?;
        reads(&nodes[0], &etcd, &sequence).await?;
        for clients in CLIENTS {
            writes(&nodes, &etcd, clients, &sequence).await?;
            if round_trip.is_zero() {
                let redis = Redis::start(&scratch.join(format!("redis-{clients}"))).await?;
                let connections = try_join_all((0..clients).map(|_| redis.connect())).await?;
                load("Redis set", connections, &sequence, async |redis, key, value| {
                    redis.put(&key, &value).await
                })
                .await?;
            }
        }
    }
    Ok(())
}

/// Runs requests round-robin over the keys, and prints rate and latency. Returns their number.
async fn load<C>(
    label: &str,
    clients: Vec<C>,
    sequence: &Cell<u64>,
    request: impl AsyncFn(&mut C, String, String) -> Outcome<()>,
) -> Outcome<usize> {
    let began = Instant::now();
    let count = clients.len();
    let request = &request;
    let running = clients.into_iter().map(|mut client| async move {
        let mut latencies = Vec::new();
        while began.elapsed() < LOAD {
            let number = sequence.replace(sequence.get() + 1);
            let sent = Instant::now();
            request(&mut client, key(number), value(number)).await?;
            latencies.push(sent.elapsed());
        }
        Ok::<_, Box<dyn Error>>(latencies)
    });
    let mut latencies = try_join_all(running).await?.concat();
    let rate = latencies.len() as f64 / began.elapsed().as_secs_f64();
    print_latency(&format!("{label}, {count} clients, {rate:.0}/s"), &mut latencies);
    Ok(latencies.len())
}

fn key(number: u64) -> String {
    format!("d/{}", number % DOCUMENTS)
}

async fn writes(nodes: &[Node], etcd: &Etcd, clients: usize, sequence: &Cell<u64>) -> Outcome<()> {
    load("etcd put", etcd.leader(clients).await?, sequence, async |etcd, key, value| {
        Ok(etcd.put(key, value, None).await.map(drop)?)
    })
    .await?;
    let one = Confirm { nodes: Nodes::AtLeast(1), timeout: WAIT_TIMEOUT };
    for (label, confirm) in [("Starling put", None), ("Starling put, confirm 1", Some(one))] {
        let options = WriteOptions { confirm, ..WriteOptions::default() };
        let began = Instant::now();
        let connections = (0..clients).map(|_| nodes[0].client()).collect();
        let written = load(label, connections, sequence, async |node, key, value| {
            Ok(node.put(SPACE, &key, value, &options).await.map(drop)?)
        })
        .await?;
        // Otherwise a backlog would count as throughput.
        starling::replicated(nodes).await?;
        println!("    until every node has them: {:.0}/s", written as f64 / began.elapsed().as_secs_f64());
    }
    Ok(())
}

async fn reads(node: &Node, etcd: &Etcd, sequence: &Cell<u64>) -> Outcome<()> {
    let connections = (0..READERS).map(|_| node.client()).collect();
    load("Starling get", connections, sequence, async |node, key, _| {
        Ok(node.document(SPACE, &key).await.map(drop)?)
    })
    .await?;
    let serializable = Some(GetOptions::new().with_serializable());
    for (label, options) in [("etcd get, linearizable", None), ("etcd get, serializable", serializable)] {
        load(label, etcd.leader(READERS).await?, sequence, async |etcd, key, _| {
            etcd.get(key, options.clone()).await?.kvs().first().ok_or("etcd lacks a key")?;
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// Latency from a write at one site to a watcher at another, alternating between the two systems.
async fn watches(nodes: &[Node], etcd: &Etcd) -> Outcome<()> {
    let writer = nodes[0].client();
    let watcher = nodes[1].client();
    let mut watch = watcher.watch(SPACE, WatchQuery::default()).await?;
    let mut leader = etcd.leader(1).await?.remove(0);
    let mut follower = etcd.follower().await?;
    let mut events = follower.watch("w/", Some(WatchOptions::new().with_prefix())).await?;
    let mut own = Vec::new();
    let mut others = Vec::new();
    for sample in 0..WATCHED {
        sleep(WATCH_PAUSE).await;
        own.push(one_way(&writer, &mut watch, sample).await?.1);
        sleep(WATCH_PAUSE).await;
        let began = Instant::now();
        let put = async { Ok(leader.put(format!("w/{sample}"), value(sample), None).await?) };
        let seen = async {
            while events.message().await?.ok_or("etcd ended the watch")?.events().is_empty() {}
            Ok::<_, Box<dyn Error>>(began.elapsed())
        };
        others.push(timeout(WAIT_TIMEOUT, try_join(put, seen)).await??.1);
    }
    print_latency("Starling, write to remote watcher", &mut own);
    print_latency("etcd, write to remote watcher", &mut others);
    Ok(())
}

/// Times one write until its acknowledgement, and until the watcher receives it.
async fn one_way(writer: &Client, watch: &mut Watch<'_>, sample: u64) -> Outcome<(Duration, Duration)> {
    let name = format!("w/{}", sample % DOCUMENTS);
    let began = Instant::now();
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
