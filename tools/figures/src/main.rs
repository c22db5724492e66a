//! Runs the same load on a built `starling`, etcd and Redis. `docs/performance.sh` calls it as `figures PROGRAM
//! DIRECTORY`, where DIRECTORY is on the disk to measure.

mod peers;

use std::error::Error;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use starling_api::address::SOCKET_FILE;
use starling_api::document::BatchLine;
use starling_api::space::{CreateInvite, JoinState, Role, USES_UNLIMITED};
use starling_api::{Client, NodeAddress};
use tokio::time::{sleep, timeout};

type Outcome<T> = Result<T, Box<dyn Error>>;

const SPACE: &str = "figures";
/// Documents written to, so that neither one document nor an empty store is measured.
const DOCUMENTS: u64 = 1_000;
/// Bytes of a value.
const VALUE_BYTES: usize = 100;
/// A generous timeout for anything that should eventually happen.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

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
}

impl Drop for Node {
    fn drop(&mut self) {
        // The kill may fail if the process has already exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
        let _ = fs::remove_dir_all(&self.directory);
    }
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

// A single thread keeps wakeups between the client's own tasks out of the measurements.
#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome<()> {
    let mut arguments = std::env::args_os().skip(1);
    let (Some(program), Some(directory)) = (arguments.next(), arguments.next()) else {
        return Err("usage: figures PROGRAM DIRECTORY".into());
    };
    peers::peers(Path::new(&program), &Path::new(&directory).join("figures")).await
}

fn append(file: &mut File) -> Outcome<Duration> {
    let began = Instant::now();
    file.write_all(&[7; 400])?;
    file.sync_data()?;
    Ok(began.elapsed())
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

/// Joins the nodes to a new space, and waits until all are connected with each other.
async fn join_all(nodes: &[Node]) -> Outcome<()> {
    let first = nodes[0].client();
    first.create_space(SPACE).await?;
    let invite =
        CreateInvite { role: Role::Writer, prefix: None, uses: Some(USES_UNLIMITED), expires_in_s: None };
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
