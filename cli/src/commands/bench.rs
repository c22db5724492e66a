//! `starling bench`: measures a running node's throughput and latency.

mod workload;

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use clap::{Args, ValueEnum};
use hdrhistogram::Histogram;
use serde::Serialize;
use starling_api::command::suggest;
use starling_api::document::BatchLine;
use starling_api::{Client, ClientError, ExitCode as Exit};

use crate::remote::connect::Session;
use crate::remote::pages::Pages;
use crate::terminal::args::Global;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::format::counted;
use crate::terminal::output::{Output, note};
use workload::Load;

/// Name prefix of all benchmark documents.
const PREFIX: &str = "starling-bench/";

/// Number of documents in the working set.
const DOCUMENTS: u64 = 1_000;

/// Maximum clients: half of the 512 requests that a node serves concurrently.
const CLIENTS_MAX: u64 = 256;

/// Maximum cleanup passes.
const CLEAN_UP_PASSES_MAX: usize = 5;

/// Maximum duration. Measurements use constant memory, but the history left in the space keeps growing.
const SECONDS_MAX: u64 = 600;

/// Measure the throughput and latency of a running node.
///
/// Writes documents under starling-bench/ and deletes them afterwards. Their history stays on every member's
/// disk, so use a separate space. A space that already has documents requires --yes.
///
/// Each client has its own connection and sends one request at a time. Latency is measured at the client.
#[derive(Debug, Args)]
pub(crate) struct BenchArgs {
    /// Number of concurrent clients.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=CLIENTS_MAX))]
    clients: u64,
    /// Duration in seconds.
    #[arg(long, value_name = "S", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=SECONDS_MAX))]
    seconds: u64,
    /// Workload to run.
    #[arg(long, value_enum, default_value_t, value_name = "WORKLOAD")]
    workload: Workload,
    /// Allow running in a space that already has documents.
    #[arg(long)]
    yes: bool,
}

/// The benchmark's request pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Workload {
    /// Write 1,000 documents of 100 bytes each.
    #[default]
    Write,
    /// Read the same documents.
    Read,
    /// Four reads for each write.
    Mixed,
    /// Each client watches while another writes 50 times a second. Latency is from write to event.
    Watch,
    /// Each client sends batches of 500 small edits. Latency is per batch; throughput counts edits.
    Batch,
}

pub(crate) fn run(global: &Global, args: &BenchArgs, out: &mut Output) -> Outcome {
    // With many clients, a single thread would be the bottleneck.
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::failed("cannot start").caused_by(&error))?;
    runtime.block_on(bench(global, args, out))
}

async fn bench(global: &Global, args: &BenchArgs, out: &mut Output) -> Outcome {
    let session = Session::open(global)?;
    let space = session.space().await?;
    let held = session.client.space(&space).await?;
    if held.documents > 0 && !args.yes {
        let what = format!("the space {} holds {}", held.name, counted(held.documents, "document"));
        return Err(Failure::usage(what)
            .because("benchmark writes stay in the history of the space")
            .next("create a separate space with `starling space create`, or pass --yes"));
    }
    let started = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let prefix = format!("{PREFIX}{}-{}/", started.as_millis(), std::process::id());
    let load = Load::new(session.client.clone(), space.clone(), prefix.clone(), args.clients);
    let measured = tokio::select! {
        measured = measure(&session, load, args) => Some(measured),
        _ = tokio::signal::ctrl_c() => None,
    };
    // Clean up even after an error or Ctrl-C.
    let cleaned = clean_up(&session.client, &space, &prefix).await;
    if let Err(failure) = &cleaned {
        note(&format!(
            "documents remain under {prefix}; remove them with `{}`",
            suggest("rm").option("--prefix", &prefix).flag("--yes")
        ));
        if matches!(measured, Some(Ok(_))) {
            return Err(Failure::failed("benchmark cleanup failed").because(failure.to_string()));
        }
    }
    let Some(report) = measured else { return Ok(Exit::Interrupted) };
    let report = report?;
    print(&report, out)?;
    if report.done == 0 {
        return Err(Failure::failed("no request succeeded").because(report.first_error.unwrap_or_default()));
    }
    Ok(Exit::Done)
}

/// Benchmark results. Latencies are in microseconds; p50 and p99 are accurate to 1%.
#[derive(Debug, Serialize)]
struct Report {
    workload: Workload,
    clients: u64,
    seconds: f64,
    done: u64,
    errors: u64,
    per_second: f64,
    p50_us: u64,
    p99_us: u64,
    max_us: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    first_error: Option<String>,
}

/// Measurements of one client, or of all clients merged.
pub(super) struct Measured {
    times_us: Histogram<u64>,
    /// The histogram knows only the bucket of its maximum.
    max_us: u64,
    done: u64,
    errors: u64,
    first_error: Option<String>,
}

impl Default for Measured {
    fn default() -> Self {
        Self {
            times_us: Histogram::new_with_max(u64::MAX, 2).expect("two significant digits are valid"),
            max_us: 0,
            done: 0,
            errors: 0,
            first_error: None,
        }
    }
}

impl Measured {
    /// Records one request that completed `things` operations.
    fn took(&mut self, time: Duration, things: u64) {
        let time_us = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        self.times_us.saturating_record(time_us);
        self.max_us = self.max_us.max(time_us);
        self.done += things;
    }

    /// Returns the quantile `share` (0 to 1) of the latencies, or 0 if there are none.
    fn quantile_us(&self, share: f64) -> u64 {
        self.times_us.value_at_quantile(share).min(self.max_us)
    }

    fn failed(&mut self, error: impl ToString) {
        self.errors += 1;
        self.first_error.get_or_insert_with(|| error.to_string());
    }

    fn join(&mut self, other: &Self) {
        self.times_us += &other.times_us;
        self.max_us = self.max_us.max(other.max_us);
        self.done += other.done;
        self.errors += other.errors;
        if self.first_error.is_none() {
            self.first_error.clone_from(&other.first_error);
        }
    }
}

async fn measure(session: &Session, load: Load, args: &BenchArgs) -> Result<Report, Failure> {
    if matches!(args.workload, Workload::Read | Workload::Mixed) {
        fill(&session.client, &load).await?;
    }
    let load = Arc::new(load);
    let started = Instant::now();
    let until = started + Duration::from_secs(args.seconds);
    let mut clients = tokio::task::JoinSet::new();
    for number in 0..args.clients {
        clients.spawn(load.clone().client(args.workload, number, until));
    }
    let mut all = Measured::default();
    if args.workload == Workload::Watch {
        all.join(&load.clone().writer(until).await);
    }
    while let Some(ended) = clients.join_next().await {
        let measured =
            ended.map_err(|error| Failure::failed("a benchmark client failed").caused_by(&error))?;
        all.join(&measured);
    }
    let seconds = started.elapsed().as_secs_f64();
    Ok(Report {
        workload: args.workload,
        clients: args.clients,
        seconds,
        done: all.done,
        errors: all.errors,
        per_second: all.done as f64 / seconds,
        p50_us: all.quantile_us(0.50),
        p99_us: all.quantile_us(0.99),
        max_us: all.max_us,
        first_error: all.first_error,
    })
}

/// Creates the documents for the read workloads.
async fn fill(client: &Client, load: &Load) -> Result<(), Failure> {
    let lines = (0..DOCUMENTS).map(|number| BatchLine::Put {
        doc: load.name(number),
        value: load.value(0),
        base: None,
    });
    let mut refused = None;
    client
        .batch_all(&load.space, lines, |result| {
            if let Err(problem) = result.outcome {
                refused.get_or_insert(problem);
            }
        })
        .await?;
    match refused {
        None => Ok(()),
        Some(problem) => Err(Failure::from(problem)),
    }
}

/// Deletes the benchmark's documents. A write in flight at an interrupt may commit after the first pass, so passes
/// repeat until one finds nothing.
async fn clean_up(client: &Client, space: &str, prefix: &str) -> Result<(), ClientError> {
    for _ in 0..CLEAN_UP_PASSES_MAX {
        if delete_below(client, space, prefix).await? == 0 {
            break;
        }
    }
    Ok(())
}

/// Deletes every document under a prefix and returns the count.
async fn delete_below(client: &Client, space: &str, prefix: &str) -> Result<u64, ClientError> {
    let mut pages = Pages::new(client, space, Some(prefix), false, None);
    let mut count = 0;
    while let Some(items) = pages.next().await? {
        count += items.len() as u64;
        let lines = items.into_iter().map(|item| BatchLine::Delete { doc: item.name });
        let mut refused = None;
        client.batch_all(space, lines, |result| refused = refused.take().or(result.outcome.err())).await?;
        if let Some(problem) = refused {
            return Err(problem.into());
        }
    }
    Ok(count)
}

/// Formats microseconds as milliseconds for the table. JSON output keeps microseconds.
fn milliseconds(micros: u64) -> String {
    format!("{:.3}", Duration::from_micros(micros).as_secs_f64() * 1_000.0)
}

fn print(report: &Report, out: &mut Output) -> std::io::Result<()> {
    if out.is_json() {
        return out.json(report);
    }
    let workload = Workload::to_possible_value(&report.workload);
    let workload = workload.map_or_else(String::new, |value| value.get_name().to_owned());
    out.rows(
        &["workload", "clients", "seconds", "done", "errors", "per second", "p50 ms", "p99 ms", "max ms"],
        [vec![
            workload,
            report.clients.to_string(),
            format!("{:.1}", report.seconds),
            report.done.to_string(),
            report.errors.to_string(),
            format!("{:.0}", report.per_second),
            milliseconds(report.p50_us),
            milliseconds(report.p99_us),
            milliseconds(report.max_us),
        ]],
    )?;
    if let Some(error) = &report.first_error {
        out.flush()?;
        note(&format!("the first of {}: {error}", counted(report.errors, "error")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joined_latencies_have_known_quantiles_and_an_exact_maximum() {
        let summary = |of: &Measured| [of.quantile_us(0.5), of.quantile_us(0.99), of.max_us];
        let mut all = Measured::default();
        assert_eq!(summary(&all), [0, 0, 0]);
        let mut slow = Measured::default();
        for time_us in 1..=50 {
            all.took(Duration::from_micros(time_us), 1);
            slow.took(Duration::from_secs(1), 1);
        }
        assert_eq!(summary(&all), [25, 50, 50]);
        all.join(&slow);
        assert_eq!(summary(&all), [50, 1_000_000, 1_000_000]);
    }
}
