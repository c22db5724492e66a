//! `starling register`: refreshes an expiring entry while a health check passes.

use std::io;
use std::process::Stdio;
use std::time::{Duration, UNIX_EPOCH};

use clap::Args;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::Value;
use starling_api::{ClientError, Code, ExitCode as Exit};
use tokio::process::{Child, Command};
use tokio::runtime::Runtime;
use tokio::time::{Instant, sleep_until, timeout};

use crate::args::{Global, duration};
use crate::commands::input;
use crate::connect::Session;
use crate::failure::{Failure, Outcome};
use crate::output::note;
use crate::signals::Signals;

/// Refreshes per TTL. The entry survives the loss of one.
const REFRESHES: u32 = 3;
/// Longest time between refreshes: a restored node that has no peers lacks the entry until the next.
const INTERVAL_MAX: Duration = Duration::from_secs(60);
/// Longest time between attempts while the node is unreachable.
const RETRY: Duration = Duration::from_secs(1);
/// Timeout for removing the entry on exit.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Keep an expiring entry alive while a check passes.
///
/// Puts the entry three times per TTL, and at least once a minute. Removes it while the check fails, and on SIGINT or
/// SIGTERM. A later `register` of the same name on the same node takes the entry over, and this one then leaves it alone.
/// If this process or its host dies, the entry expires. If the node restarts or has not joined yet, the command waits.
#[derive(Debug, Args)]
pub(crate) struct RegisterArgs {
    /// The entry's name, such as svc/web/host-1.
    doc: String,
    /// The JSON itself, `@FILE`, or `-` for standard input.
    #[arg(value_name = "JSON|@FILE|-", allow_hyphen_values = true)]
    json: String,
    /// How long the entry outlives its last refresh (1s to 24h).
    #[arg(long, value_name = "TIME", value_parser = duration)]
    ttl: Duration,
    /// Run this with `sh -c` before each refresh. It must exit with 0 before the next refresh is due.
    #[arg(long, value_name = "CMD")]
    check: Option<String>,
}

pub(crate) fn run(global: &Global, args: RegisterArgs, runtime: &Runtime) -> Outcome {
    if args.ttl < Duration::from_secs(1) {
        return Err(Failure::usage("--ttl must be at least 1s"));
    }
    let json = input::argument(Some(&args.json))?;
    runtime.block_on(async {
        let session = Session::open(global)?;
        let space = session.await_space("register").await?;
        let holder =
            UNIX_EPOCH.elapsed().map_or(0, |time| u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
        let registration = Registration { session, space, json, holder, args };
        let mut signals = Signals::listen()?;
        tokio::select! {
            refused = registration.keep_alive() => return Err(refused.into()),
            () = signals.received() => {}
        }
        match timeout(REMOVAL_TIMEOUT, registration.put(Duration::ZERO)).await {
            Ok(Ok(true)) => registration.log_state("removed"),
            Ok(Ok(false)) => {
                registration.log_state("stopped; the entry is gone or belongs to another process")
            }
            _ => registration.log_state("cannot be removed now, and will expire"),
        }
        Ok(Exit::Done)
    })
}

struct Registration {
    session: Session,
    space: String,
    json: String,
    /// The start time of this process, by which the node tells it from its predecessor and successor.
    holder: u64,
    args: RegisterArgs,
}

impl Registration {
    /// Refreshes the entry until the node returns a permanent error.
    async fn keep_alive(&self) -> ClientError {
        let interval = (self.args.ttl / REFRESHES).min(INTERVAL_MAX);
        let mut logged_state = String::new();
        loop {
            let began = Instant::now();
            let checked = match &self.args.check {
                Some(command) => check(command, interval).await,
                None => Ok(()),
            };
            let ttl = if checked.is_ok() { self.args.ttl } else { Duration::ZERO };
            let (state, pause) = match (self.put(ttl).await, checked) {
                (Ok(_), Ok(())) => ("registered".to_owned(), interval),
                (Ok(_), Err(why)) => (format!("not registered: the check {why}"), interval),
                (Err(error), _) if error.is_transient() || is_joining(&error) => {
                    (format!("{error}; retrying"), interval.min(RETRY))
                }
                (Err(error), _) => return error,
            };
            if state != logged_state {
                self.log_state(&state);
                logged_state = state;
            }
            sleep_until(began + pause).await;
        }
    }

    /// Returns true if the put changed the entry's value.
    async fn put(&self, ttl: Duration) -> Result<bool, ClientError> {
        let (client, space, name) = (&self.session.client, &self.space, &self.args.doc);
        let written = match client.put_entry_as(self.holder, space, name, self.json.clone(), ttl).await {
            // A 0.2 node knows no holders, so only the value tells whose entry it is.
            Err(error) if error.is_unknown_parameter("holder") => {
                if ttl.is_zero() && self.shows_another_value().await? {
                    return Ok(false);
                }
                client.put_entry(space, name, self.json.clone(), ttl).await
            }
            written => written,
        };
        Ok(written?.changed)
    }

    async fn shows_another_value(&self) -> Result<bool, ClientError> {
        match self.session.client.document(&self.space, &self.args.doc).await {
            Ok(shown) => Ok(serde_json::from_str::<Value>(&self.json).is_ok_and(|own| own != shown.value)),
            Err(error) if error.problem().is_some_and(|problem| problem.code == Code::UnknownDocument) => {
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    fn log_state(&self, state: &str) {
        note(&format!("register: {}: {state}", self.args.doc));
    }
}

fn is_joining(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused(problem) if problem.is_while_joining())
}

async fn check(command: &str, time_max: Duration) -> Result<(), String> {
    let cannot_run = |error: io::Error| format!("cannot run: {error}");
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", command]).process_group(0).stdin(Stdio::null()).stdout(Stdio::null());
    let mut running = Check(shell.spawn().map_err(cannot_run)?);
    let ended =
        timeout(time_max, running.0.wait()).await.map_err(|_| format!("timed out after {time_max:.1?}"))?;
    let status = ended.map_err(cannot_run)?;
    if status.success() { Ok(()) } else { Err(format!("failed ({status})")) }
}

/// Dropping an unfinished check kills it with everything it started.
struct Check(Child);

impl Drop for Check {
    fn drop(&mut self) {
        if let Some(group) = self.0.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            // The check may have just exited.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}
