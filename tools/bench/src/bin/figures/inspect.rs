//! Latency of the inspection commands on a node with many documents, and the CPU use of `top`.

use std::io::{BufRead, BufReader, Read as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use starling_api::client::WriteOptions;
use starling_api::compare::{Compare, Outcome as Found};
use starling_api::document::BatchLine;
use starling_api::peer::BlockPeer;
use tokio::time::{interval, sleep, timeout};

use super::{
    Node, Outcome, SPACE, TICKS_PER_SECOND, WAIT_TIMEOUT, batch, check_bound, fill, pair, print_latency,
    value,
};

/// Documents on the inspected node.
const DOCUMENTS: u64 = 100_000;
/// Lines per batch while writing them.
const FILL: u64 = 20_000;
/// Changes in the document used for `history` and `blame`.
const CHANGES: u64 = 10_000;
/// Samples per command. Each starts a new process, as a user would.
const SAMPLES: usize = 50;
/// Samples of `history` and `blame`.
const PAST_SAMPLES: usize = 10;
/// Documents in which the compared nodes differ.
const DIFFERENT: u64 = 10;
/// Maximum attempts to partition the nodes and compare them before anti-entropy removes the difference.
const PARTITION_ATTEMPTS: usize = 10;
/// The time for which `top` runs, and the interval between writes meanwhile.
const TOP: Duration = Duration::from_secs(60);
const TOP_PERIOD: Duration = Duration::from_millis(10);

const QUICK_MAX: Duration = Duration::from_millis(20);
const FIRST_LINE_MAX: Duration = Duration::from_millis(50);
const PAST_MAX: Duration = Duration::from_millis(300);
const COMPARE_MAX: Duration = Duration::from_secs(1);
const COMPARE_BYTES_MAX: u64 = 64 * 1024;
const TOP_SHARE_MAX: f64 = 0.02;

fn command(program: &Path, node: &Node, words: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.arg("--data-dir").arg(&node.directory).args(words).stdin(Stdio::null()).stderr(Stdio::null());
    command
}

/// Times a command until it exits.
fn whole(program: &Path, node: &Node, words: &[&str]) -> Outcome<Duration> {
    let began = Instant::now();
    let done = command(program, node, words).stdout(Stdio::null()).status()?;
    let took = began.elapsed();
    if done.success() { Ok(took) } else { Err(format!("{words:?} ended with {done}").into()) }
}

/// Times a command until its first line of output.
fn first_line(program: &Path, node: &Node, words: &[&str]) -> Outcome<Duration> {
    let began = Instant::now();
    let mut running = command(program, node, words).stdout(Stdio::piped()).spawn()?;
    let mut out = BufReader::new(running.stdout.take().ok_or("no pipe")?);
    let mut line = String::new();
    let read = out.read_line(&mut line);
    let took = began.elapsed();
    out.read_to_end(&mut Vec::new())?;
    running.wait()?;
    if read? == 0 { Err(format!("{words:?} printed nothing").into()) } else { Ok(took) }
}

/// Commands on one node of many documents, and a comparison with another.
pub(super) async fn inspect_commands(program: &Path, directory: &Path) -> Outcome<bool> {
    println!("a node of {DOCUMENTS} documents, each command a process of its own");
    let (node, other) = pair(program, directory).await?;
    let client = node.client();
    for from in (0..DOCUMENTS).step_by(FILL as usize) {
        fill(&client, (from..from + FILL).map(|n| (format!("d/{n}"), value(n)))).await?;
    }
    let edits =
        (0..CHANGES).map(|n| BatchLine::Set { doc: "past".into(), pointer: "/v".into(), value: n.into() });
    fill(&client, std::iter::once(("past".to_owned(), "{}".to_owned()))).await?;
    batch(&client, edits.collect()).await?;
    let mut held = true;
    let p50 = |words: &[&str], samples: usize, took: fn(&Path, &Node, &[&str]) -> Outcome<Duration>| {
        // The first run only warms the caches.
        took(program, &node, words)?;
        let mut all = (0..samples).map(|_| took(program, &node, words)).collect::<Outcome<Vec<_>>>()?;
        Ok::<_, Box<dyn std::error::Error>>(print_latency(&words.join(" "), &mut all))
    };
    p50(&["version"], SAMPLES, whole)?;
    for words in [&["status"][..], &["get", "d/777"], &["members"]] {
        held &= check_bound("p50", p50(words, SAMPLES, whole)?, QUICK_MAX);
    }
    held &= check_bound("p50 to the first line", p50(&["ls"], SAMPLES, first_line)?, FIRST_LINE_MAX);
    for words in [&["history", "past"][..], &["blame", "past"]] {
        held &= check_bound("p50", p50(words, PAST_SAMPLES, whole)?, PAST_MAX);
    }
    held &= comparison(&node, &other).await?;
    Ok(held)
}

/// Measures a comparison of two nodes right after they reconnect.
async fn comparison(node: &Node, other: &Node) -> Outcome<bool> {
    let (client, name) = (node.client(), other.client().status().await?.key);
    wait_until_converged(node, &name).await?;
    for parting in 0..PARTITION_ATTEMPTS {
        client.block_peer(&name, &BlockPeer::default()).await?;
        let names =
            (0..DIFFERENT).map(|n| (format!("d/{}", n * 7_919), value(DOCUMENTS + n + parting as u64)));
        fill(&client, names).await?;
        client.unblock_peer(&name).await?;
        let compare = Compare { nodes: vec![name.clone()], doc: None, timeout_ms: None };
        let difference = loop {
            let began = Instant::now();
            let item = client.compare(SPACE, &compare).await?.items.remove(0);
            match item.outcome {
                // They have not reconnected yet.
                Found::Unasked { .. } => sleep(Duration::from_millis(5)).await,
                Found::Equal(_) => break None,
                Found::Differs(difference) => break Some((difference, began.elapsed())),
            }
        };
        wait_until_converged(node, &name).await?;
        let Some((difference, took)) = difference.filter(|(difference, _)| difference.differing == DIFFERENT)
        else {
            continue;
        };
        println!(
            "  compare, {} documents differ: {} bytes, {} round trips",
            difference.differing, difference.bytes, difference.round_trips
        );
        let small = difference.bytes <= COMPARE_BYTES_MAX;
        println!("  bound {COMPARE_BYTES_MAX} bytes: {}", if small { "holds" } else { "MISSED" });
        return Ok(check_bound("compare", took, COMPARE_MAX) && small);
    }
    Err("repair was always faster than the comparison".into())
}

/// Waits until two nodes have converged.
async fn wait_until_converged(node: &Node, name: &str) -> Outcome<()> {
    let (client, compare) =
        (node.client(), Compare { nodes: vec![name.to_owned()], doc: None, timeout_ms: None });
    timeout(WAIT_TIMEOUT, async {
        while !matches!(client.compare(SPACE, &compare).await?.items[0].outcome, Found::Equal(_)) {
            sleep(Duration::from_millis(50)).await;
        }
        Ok::<_, Box<dyn std::error::Error>>(())
    })
    .await?
}

/// A `top` in a terminal of its own, killed when it is dropped.
struct Top(Child);

impl Drop for Top {
    fn drop(&mut self) {
        // The kill may fail if the process has already exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Measures the CPU use of `top` while the node is busy.
pub(super) async fn top(program: &Path, directory: &Path) -> Outcome<bool> {
    println!("top for {TOP:?}, a change each {TOP_PERIOD:?}");
    let node = Node::start(program, directory.join("top")).await?;
    let client = node.client();
    client.create_space(SPACE).await?;
    let pid = node.directory.join("pid");
    let line = format!(
        "stty cols 100 rows 30; echo $$ > '{}'; exec '{}' --data-dir '{}' top",
        pid.display(),
        program.display(),
        node.directory.display()
    );
    let script = Command::new("script")
        .args(["-qfc", &format!("sh -c \"{line}\""), "/dev/null"])
        .env("TERM", "xterm")
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()?;
    let _top = Top(script);
    let spent = || -> Outcome<f64> {
        let pid = std::fs::read_to_string(&pid)?;
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", pid.trim()))?;
        let fields = stat.rsplit(") ").next().ok_or("no fields")?.split(' ').skip(11).take(2);
        Ok(fields.filter_map(|ticks| ticks.parse::<f64>().ok()).sum::<f64>() / TICKS_PER_SECOND)
    };
    sleep(Duration::from_secs(2)).await;
    let (before, began, mut ticks) = (spent()?, Instant::now(), interval(TOP_PERIOD));
    let mut changes = 0;
    while began.elapsed() < TOP {
        ticks.tick().await;
        client.put(SPACE, &format!("d/{}", changes % 200), value(changes), &WriteOptions::default()).await?;
        changes += 1;
    }
    let share = (spent()? - before) / began.elapsed().as_secs_f64();
    let held = share <= TOP_SHARE_MAX;
    let rate = changes as f64 / began.elapsed().as_secs_f64();
    println!(
        "  {rate:.0} changes/s: {:.2} % of a core against {:.0} %: {}",
        share * 100.0,
        TOP_SHARE_MAX * 100.0,
        if held { "holds" } else { "MISSED" }
    );
    Ok(held)
}
