//! `starling register`: refreshes an expiring entry while a health check passes.

use std::io;
use std::num::NonZeroU32;
use std::process::Stdio;
use std::time::{Duration, UNIX_EPOCH};

use clap::Args;
use rustix::process::{Pid, Signal, kill_process_group};
use starling_api::internal::follow::may_pass;
use starling_api::{ClientError, ExitCode as Exit};
use tokio::process::{Child, Command};
use tokio::runtime::Runtime;
use tokio::time::{Instant, sleep_until, timeout};

use crate::remote::connect::Session;
use crate::signals::Signals;
use crate::terminal::args::{Global, duration};
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::input;
use crate::terminal::output::note;
use crate::terminal::run::Run;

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
    /// Remove the entry only after this many failed checks in a row.
    #[arg(long, value_name = "N", default_value = "1", requires = "check")]
    fall: NonZeroU32,
    /// Put the entry only after this many passed checks in a row, also at the start.
    #[arg(long, value_name = "N", default_value = "1", requires = "check")]
    rise: NonZeroU32,
}

pub(crate) fn run(global: &Global, args: RegisterArgs, runtime: &Runtime) -> Outcome {
    if args.ttl < Duration::from_secs(1) {
        return Err(Failure::usage("--ttl must be at least 1s"));
    }
    let json = input::argument(Some(&args.json))?;
    runtime.block_on(async {
        let session = Session::open(global)?;
        let space = session.await_space("register", Run::UntilStopped).await?;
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
        let mut health = Health::default();
        let mut has_answered = false;
        let mut check_at = Instant::now();
        let mut checked = Ok(());
        loop {
            let began = Instant::now();
            // The retry of a put is no further result of the check.
            if began >= check_at {
                check_at = began + interval;
                if let Some(command) = &self.args.check {
                    checked = check(command, interval).await;
                }
                health.count(checked.is_ok(), self.args.fall, self.args.rise);
            }
            let ttl = if health.is_up { self.args.ttl } else { Duration::ZERO };
            let retry_at = check_at.min(began + RETRY);
            let (state, next) = match timeout(interval, self.put(ttl)).await {
                Ok(Ok(_)) => {
                    has_answered = true;
                    (health.describe(&checked), check_at)
                }
                Ok(Err(error))
                    if error.is_transient() || is_joining(&error) || (has_answered && may_pass(&error)) =>
                {
                    (format!("{error}; retrying"), retry_at)
                }
                Ok(Err(error)) => return error,
                Err(_) => (format!("no answer within {interval:.1?}; retrying"), retry_at),
            };
            if state != logged_state {
                self.log_state(&state);
                logged_state = state;
            }
            sleep_until(next).await;
        }
    }

    /// Returns true if the put changed the entry's value.
    async fn put(&self, ttl: Duration) -> Result<bool, ClientError> {
        let client = &self.session.client;
        let space = &self.space;
        let name = &self.args.doc;
        Ok(client.put_entry_as(self.holder, space, name, self.json.clone(), ttl).await?.changed)
    }

    fn log_state(&self, state: &str) {
        note(&format!("register: {}: {state}", self.args.doc));
    }
}

/// The state of a service, which changes only after enough consecutive results against it.
#[derive(Default)]
struct Health {
    is_up: bool,
    contrary_results: u32,
}

impl Health {
    fn count(&mut self, has_passed: bool, fall: NonZeroU32, rise: NonZeroU32) {
        self.contrary_results = if has_passed == self.is_up { 0 } else { self.contrary_results + 1 };
        if self.contrary_results >= if self.is_up { fall.get() } else { rise.get() } {
            *self = Self { is_up: has_passed, contrary_results: 0 };
        }
    }

    fn describe(&self, checked: &Result<(), String>) -> String {
        match (self.is_up, checked) {
            (true, Ok(())) => "registered".to_owned(),
            (true, Err(why)) => format!("still registered, but the check {why}"),
            (false, Ok(())) => "not registered until the check has passed more often".to_owned(),
            (false, Err(why)) => format!("not registered: the check {why}"),
        }
    }
}

fn is_joining(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused(problem) if problem.joining)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consecutive_results_change_the_state() {
        let mut health = Health::default();
        let states = "+-++--+---+-++".chars().map(|result| {
            health.count(result == '+', 3.try_into().unwrap(), 2.try_into().unwrap());
            if health.is_up { '+' } else { '-' }
        });
        assert_eq!(String::from_iter(states), "---++++++----+");
    }
}
