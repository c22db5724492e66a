//! End-to-end benchmarks of a built `starling`. `docs/performance.md` records their output and the machine used.
//!
//! Run with `cargo run --release -p starling-bench -F drivers -- PROGRAM DIRECTORY [NAME…]`. PROGRAM is the `starling`
//! to measure, and DIRECTORY is on the disk to measure. Exits 1 if a measurement misses its bound.
//!
//! | NAME | Measures |
//! | --- | --- |
//! | `writes` | Durable writes |
//! | `bulk` | Bulk writes |
//! | `fairness` | Writes to one space during a flood in another |
//! | `watch` | Latency from a write to a watcher at another node |
//! | `catch_up` | Catch-up of a new node |
//! | `idle`, `traffic` | Idle memory and traffic |
//! | `open` | Startup on a large store |
//! | `inspect`, `top` | The inspection commands |
//! | `peers` | The same load on etcd and Redis; needs `etcd` and `redis-server` |
//! | `shops` | One document with many writers and a long history |
//! | `prune`, `soak` | Write latency during pruning; an hour of pruning with kills |
//! | `trace` | Reopening a real editing history, read from stdin |
//!
//! Without a NAME, all run except `peers`, `shops`, `prune`, `soak` and `trace`.

mod bulk;
mod catch_up;
mod fairness;
mod idle;
mod inspect;
mod open;
mod peers;
mod retention;
mod shops;
mod trace;
mod watch;

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use starling_api::address::SOCKET_FILE;
use starling_api::client::WriteOptions;
use starling_api::document::BatchLine;
use starling_api::space::{CreateInvite, JoinState, Role};
use starling_api::{Client, NodeAddress};
use tokio::time::{sleep, timeout};

type Outcome<T> = Result<T, Box<dyn Error>>;

const SPACE: &str = "figures";
/// Documents written to, so that neither one document nor an empty store is measured.
const DOCUMENTS: u64 = 1_000;
/// Bytes of a value.
const VALUE_BYTES: usize = 100;
/// Samples for one client. They alternate with raw appends, so that other disk load affects both. Each document gets
/// several, because its first write also reads it from the store.
const WRITES: u64 = 5_000;
const TURN: u64 = 50;
/// Duration of the load with many clients.
const LOAD: Duration = Duration::from_secs(5);
/// Nodes of the cluster.
const NODES: usize = 5;
/// A generous timeout for anything that should eventually happen.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// The unit of CPU times in `/proc`. Linux always reports it to programs as 100.
const TICKS_PER_SECOND: f64 = 100.0;

struct Node {
    process: Child,
    directory: PathBuf,
}

impl Node {
    async fn start(program: &Path, directory: PathBuf) -> Outcome<Self> {
        fs::create_dir_all(&directory)?;
        let node = Self { process: Self::process(program, &directory)?, directory };
        node.ready().await?;
        Ok(node)
    }

    /// Kills the node and restarts it on the same data directory.
    async fn start_again(&mut self, program: &Path) -> Outcome<()> {
        self.process.kill()?;
        self.process.wait()?;
        self.process = Self::process(program, &self.directory)?;
        self.ready().await
    }

    fn process(program: &Path, directory: &Path) -> Outcome<Child> {
        let process = Command::new(program)
            .args(["up", "--no-mdns", "--profile", "local", "--log-level", "warn"])
            .args((!directory.join("starling.toml").exists()).then_some("--listen=/ip4/127.0.0.1/tcp/0"))
            .arg("--data-dir")
            .arg(directory)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(directory.join("log"))?)
            .spawn()?;
        Ok(process)
    }

    /// Waits until the node responds and listens.
    async fn ready(&self) -> Outcome<()> {
        let client = self.client();
        timeout(WAIT_TIMEOUT, async {
            while !client.status().await.is_ok_and(|status| !status.listen.is_empty()) {
                sleep(Duration::from_millis(10)).await;
            }
        })
        .await?;
        Ok(())
    }

    fn client(&self) -> Client {
        Client::new(NodeAddress::Unix(self.directory.join(SOCKET_FILE)))
    }

    async fn metric(&self, name: &str, label: &str) -> Outcome<f64> {
        Ok(summed(&self.client().metrics().await?, name, label))
    }

    /// The node's total CPU time so far.
    fn processor_seconds(&self) -> Outcome<f64> {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.process.id()))?;
        let fields = stat.rsplit(") ").next().ok_or("no fields")?.split(' ').skip(11).take(2);
        let ticks: f64 = fields.filter_map(|ticks| ticks.parse::<f64>().ok()).sum();
        Ok(ticks / TICKS_PER_SECOND)
    }

    /// The CPU time of each thread so far, by name and path in `/proc`.
    fn threads(&self) -> Outcome<BTreeMap<(String, PathBuf), Duration>> {
        let mut threads = BTreeMap::new();
        for thread in fs::read_dir(format!("/proc/{}/task", self.process.id()))? {
            let thread = thread?.path();
            // A thread may exit during the scan.
            let [Ok(name), Ok(times)] =
                ["comm", "schedstat"].map(|file| fs::read_to_string(thread.join(file)))
            else {
                continue;
            };
            let ran = times.split(' ').next().unwrap_or_default().parse()?;
            threads.insert((name.trim().to_owned(), thread), Duration::from_nanos(ran));
        }
        Ok(threads)
    }

    fn resident_kib(&self) -> Outcome<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.process.id()))?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).ok_or("no VmRSS")?;
        Ok(line.trim().trim_end_matches(" kB").parse()?)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // The kill may fail if the process has already exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
        let _ = fs::remove_dir_all(&self.directory);
    }
}

/// Sums the metrics whose lines start with `name` and contain `label`.
fn summed(metrics: &str, name: &str, label: &str) -> f64 {
    let lines = metrics.lines().filter(|line| line.starts_with(name) && line.contains(label));
    lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
}

fn value(number: u64) -> String {
    let text = format!("{number:0width$}", width = VALUE_BYTES - 8);
    format!("{{\"v\":\"{text}\"}}")
}

fn percentile(sorted: &[Duration], percent: usize) -> Duration {
    sorted[(sorted.len() - 1) * percent / 100]
}

fn print_latency(label: &str, samples: &mut [Duration]) -> Duration {
    samples.sort();
    let of = |percent| percentile(samples, percent).as_secs_f64() * 1e3;
    println!("  {label:<44} p50 {:7.3} ms   p99 {:7.3} ms", of(50), of(99));
    percentile(samples, 50)
}

fn check_bound(what: &str, reached: Duration, bound: Duration) -> bool {
    let held = reached <= bound;
    let word = if held { "holds" } else { "MISSED" };
    println!(
        "  {what}: {:.3} ms against {:.3} ms: {word}",
        reached.as_secs_f64() * 1e3,
        bound.as_secs_f64() * 1e3
    );
    held
}

// A single thread keeps wakeups between the client's own tasks out of the measurements.
#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome<()> {
    let mut arguments = std::env::args_os().skip(1);
    let (Some(program), Some(directory)) = (arguments.next(), arguments.next()) else {
        return Err("usage: figures PROGRAM DIRECTORY \
             [writes|peers|bulk|fairness|watch|catch_up|idle|traffic|open|inspect|top|shops|prune|soak|trace]…"
            .into());
    };
    let (program, directory) = (PathBuf::from(program), PathBuf::from(directory).join("figures"));
    let selected: Vec<String> = arguments.map(|metric| metric.to_string_lossy().into_owned()).collect();
    let wanted = |name: &str| selected.is_empty() || selected.iter().any(|metric| metric == name);
    let mut held = true;
    if wanted("writes") {
        held &= writes(&program, &directory).await?;
    }
    if selected.iter().any(|metric| metric == "peers") {
        peers::peers(&program, &directory).await?;
    }
    if selected.iter().any(|metric| metric == "trace") {
        trace::trace()?;
    }
    if selected.iter().any(|metric| metric == "shops") {
        shops::shops(&program, &directory).await?;
    }
    if selected.iter().any(|metric| metric == "prune") {
        retention::prune(&program, &directory).await?;
    }
    if selected.iter().any(|metric| metric == "soak") {
        held &= retention::soak(&program, &directory).await?;
    }
    if wanted("bulk") {
        held &= bulk::bulk(&program, &directory).await?;
    }
    if wanted("fairness") {
        held &= fairness::fairness(&program, &directory).await?;
    }
    if wanted("watch") {
        held &= watch::watch(&program, &directory).await?;
    }
    if wanted("catch_up") {
        held &= catch_up::catch_up(&program, &directory).await?;
    }
    if wanted("idle") {
        held &= idle::idle(&cluster(&program, &directory).await?).await?;
    }
    if wanted("traffic") {
        held &= idle::traffic(&connected(&program, &directory, idle::FLEET).await?).await?;
    }
    if wanted("open") {
        held &= open::open(&program, &directory).await?;
    }
    if wanted("inspect") {
        held &= inspect::inspect_commands(&program, &directory).await?;
    }
    if wanted("top") {
        held &= inspect::top(&program, &directory).await?;
    }
    if held { Ok(()) } else { Err("a figure misses its bound".into()) }
}

async fn writes(program: &Path, directory: &Path) -> Outcome<bool> {
    println!("durable writes at one node, {VALUE_BYTES}-byte values, {DOCUMENTS} documents");
    let node = Node::start(program, directory.join("one")).await?;
    let client = node.client();
    client.create_space(SPACE).await?;
    fill(&client, (0..DOCUMENTS).map(|n| (format!("d/{n}"), value(n)))).await?;
    let mut file = File::create(node.directory.join("append"))?;
    let before = spent(&node).await?;
    let (mut appends, mut puts) = (Vec::new(), Vec::new());
    for turn in 0..WRITES / TURN {
        for _ in 0..TURN {
            appends.push(append(&mut file)?);
        }
        for sample in turn * TURN..(turn + 1) * TURN {
            let (name, value) = (format!("d/{}", sample * 7 % DOCUMENTS), value(sample + DOCUMENTS));
            let began = Instant::now();
            client.put(SPACE, &name, value, &WriteOptions::default()).await?;
            puts.push(began.elapsed());
        }
    }
    let append = print_latency("append of 400 bytes and fdatasync", &mut appends);
    let put = print_latency("one client", &mut puts);
    let after = spent(&node).await?;
    let mean = |of: fn(&Spent) -> f64| (of(&after) - of(&before)) / WRITES as f64 * 1e3;
    println!(
        "  of it, on average: commit {:.3} ms, the rest of the step {:.3} ms, processor {:.3} ms",
        mean(|spent| spent.commits),
        mean(|spent| spent.steps - spent.commits),
        mean(|spent| spent.processor)
    );
    let held = check_bound("p50 of one client", put, 3 * append + Duration::from_micros(200));
    let aim = 2 * append + Duration::from_micros(100);
    println!("  aimed at: {:.3} ms", aim.as_secs_f64() * 1e3);
    for clients in [16, 64] {
        let before = node.threads()?;
        let mut done = load(&node, clients).await?;
        let per_second = done.len() as f64 / LOAD.as_secs_f64();
        print_latency(&format!("{clients} clients, {per_second:.0} writes/s"), &mut done);
        let each = node.threads()?.into_iter().filter_map(|(thread, ran)| {
            let ran = ran.saturating_sub(before.get(&thread).copied().unwrap_or_default());
            let micros = ran.as_micros() / done.len() as u128;
            (micros > 0).then(|| format!("{} {micros} µs", thread.0))
        });
        println!("  processor for a write, by thread: {}", each.collect::<Vec<_>>().join(", "));
    }
    Ok(held)
}

fn append(file: &mut File) -> Outcome<Duration> {
    let began = Instant::now();
    file.write_all(&[7; 400])?;
    file.sync_data()?;
    Ok(began.elapsed())
}

async fn load(node: &Node, clients: u64) -> Outcome<Vec<Duration>> {
    let until = Instant::now() + LOAD;
    let clients = (0..clients).map(|number| async move {
        let client = node.client();
        let mut done = Vec::new();
        for write in 0_u64.. {
            let began = Instant::now();
            if began >= until {
                break;
            }
            let name = format!("d/{}", (number * 131 + write * 7) % DOCUMENTS);
            client.put(SPACE, &name, value(write), &WriteOptions::default()).await?;
            done.push(began.elapsed());
        }
        Ok::<_, Box<dyn Error>>(done)
    });
    Ok(try_join_all(clients).await?.concat())
}

/// A node's cumulative times, in seconds.
struct Spent {
    steps: f64,
    commits: f64,
    processor: f64,
}

async fn spent(node: &Node) -> Outcome<Spent> {
    Ok(Spent {
        steps: node.metric("starling_step_seconds_sum", "").await?,
        commits: node.metric("starling_commit_seconds_sum", "").await?,
        processor: node.processor_seconds()?,
    })
}

async fn fill(client: &Client, documents: impl Iterator<Item = (String, String)>) -> Outcome<()> {
    let mut lines = Vec::new();
    for (doc, value) in documents {
        lines.push(BatchLine::Put { doc, value: serde_json::from_str(&value)?, base: None });
    }
    batch(client, lines).await
}

async fn batch(client: &Client, lines: Vec<BatchLine>) -> Outcome<()> {
    let mut refused = 0;
    client.batch_all(SPACE, lines, |result| refused += u64::from(result.outcome.is_err())).await?;
    if refused == 0 { Ok(()) } else { Err(format!("{refused} lines of a batch were refused").into()) }
}

async fn cluster(program: &Path, directory: &Path) -> Outcome<Vec<Node>> {
    connected(program, directory, NODES).await
}

/// Two nodes of one space.
async fn pair(program: &Path, directory: &Path) -> Outcome<(Node, Node)> {
    let mut nodes = connected(program, directory, 2).await?.into_iter();
    nodes.next().zip(nodes.next()).ok_or_else(|| "two nodes were started".into())
}

/// Nodes of one space, all connected with each other.
async fn connected(program: &Path, directory: &Path, count: usize) -> Outcome<Vec<Node>> {
    let mut nodes = Vec::new();
    for number in 0..count {
        nodes.push(Node::start(program, directory.join(number.to_string())).await?);
    }
    join_all(&nodes).await?;
    Ok(nodes)
}

/// Joins the nodes to a new space, and waits until all are connected with each other.
async fn join_all(nodes: &[Node]) -> Outcome<()> {
    let first = nodes[0].client();
    first.create_space(SPACE).await?;
    let invite = CreateInvite { role: Role::Writer, prefix: None, uses: None, expires_in_s: None };
    let ticket = first.invite(SPACE, &invite).await?.ticket;
    for node in &nodes[1..] {
        node.client().join(&ticket).await?;
    }
    timeout(WAIT_TIMEOUT, async {
        for node in nodes {
            let client = node.client();
            loop {
                let joined =
                    client.spaces().await?.items.iter().all(|space| space.state == JoinState::Joined);
                let peers = client.peers().await?.items.iter().filter(|peer| peer.connected).count();
                if joined && peers == nodes.len() - 1 {
                    break;
                }
                sleep(Duration::from_millis(50)).await;
            }
        }
        Ok::<_, Box<dyn Error>>(())
    })
    .await?
}
