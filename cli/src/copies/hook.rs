//! Runs the command of `watch --exec` or `sync --exec` once.
//!
//! The change is passed in environment variables and on standard input, so a shell never parses a document name. On a
//! timeout, or when the watch ends, the command's process group gets SIGTERM and then SIGKILL. The caller schedules
//! and retries.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use starling_api::NodeAddress;
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, ChildStdin, Command};
use tokio::sync::watch::Receiver;
use tokio::time::timeout;

/// Grace period between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_secs(5);

/// Polling interval while waiting for the process group to exit.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The command and its settings.
pub(crate) struct Hook {
    /// The script for `sh -c`.
    pub(crate) command: String,
    /// Timeout of one run.
    pub(crate) time_max: Duration,
    /// The watched node's address, passed on so that the command can query it.
    pub(crate) node: NodeAddress,
    /// Environment variables for reaching a remote node.
    pub(crate) remote: Vec<(&'static str, OsString)>,
    /// Creates the command's standard output.
    pub(crate) stdout: fn() -> Stdio,
}

/// The input of one run.
pub(crate) struct Input {
    /// Environment variables. `None` unsets one.
    pub(crate) variables: Vec<(&'static str, Option<String>)>,
    pub(crate) stdin: String,
}

/// The outcome of a run.
#[derive(Debug)]
pub(crate) enum Ending {
    /// Exited with code 0.
    Succeeded,
    /// Exited with another code.
    Failed(i32),
    /// Killed by a signal that the watch did not send.
    Signalled(i32),
    /// Killed after the timeout.
    TimedOut(Duration),
    /// Could not be started.
    NotStarted(io::Error),
    /// Killed because the watch ended.
    Stopped,
}

impl std::fmt::Display for Ending {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Succeeded => f.write_str("the command succeeded"),
            Self::Failed(code) => write!(f, "the command failed with exit code {code}"),
            Self::Signalled(signal) => write!(f, "the command was killed by signal {signal}"),
            Self::TimedOut(time) => {
                write!(f, "the command took longer than {time:?} (--exec-timeout) and was killed")
            }
            Self::NotStarted(error) => write!(f, "the command could not be started: {error}"),
            Self::Stopped => f.write_str("the command was killed because the watch stopped"),
        }
    }
}

impl Hook {
    /// Runs the command until it exits, times out or `stop` becomes true.
    pub(crate) async fn run(&self, input: Input, stop: Receiver<bool>) -> Ending {
        let mut child = match self.spawn(&input) {
            Ok(child) => child,
            Err(error) => return Ending::NotStarted(error),
        };
        // An unreaped child keeps its PID, so this is the right process group.
        let group = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        let reaper = group.and_then(|group| spawn_reaper(group).ok());
        let stdin = child.stdin.take();
        let cause = tokio::select! {
            ended = wait(&mut child, stdin, input.stdin) => ended,
            () = tokio::time::sleep(self.time_max) => Ending::TimedOut(self.time_max),
            () = stopped(stop) => Ending::Stopped,
        };
        if let Some(mut reaper) = reaper {
            // It fails only if the command has killed its own group.
            let _ = reaper.kill().await;
        }
        if matches!(cause, Ending::TimedOut(_) | Ending::Stopped) {
            end(&mut child, group).await;
        }
        cause
    }

    fn spawn(&self, input: &Input) -> io::Result<Child> {
        let mut command = Command::new("/bin/sh");
        command.arg("-c").arg(&self.command).env("STARLING_NODE", self.node.to_string());
        for (name, value) in &input.variables {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command.envs(self.remote.iter().cloned());
        // Use a separate process group, so that our signals reach the command's children and Ctrl-C reaches only the
        // watch.
        command.process_group(0).kill_on_drop(true).stdin(Stdio::piped()).stdout((self.stdout)());
        command.spawn()
    }
}

/// Adds a process to the command's group that ends the group if the watch dies, even by SIGKILL: its standard
/// input is a pipe from the watch, which then closes. As a member, it keeps the group's ID from being reused.
pub(crate) fn spawn_reaper(group: Pid) -> io::Result<Child> {
    let script =
        format!("trap '' TERM HUP; read -r _; kill -TERM 0; sleep {}; kill -KILL 0", GRACE.as_secs());
    Command::new("/bin/sh")
        .args(["-c", &script])
        .process_group(group.as_raw_nonzero().get())
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
}

/// Writes the command's input and waits for it to exit. The command need not read its input.
async fn wait(child: &mut Child, stdin: Option<ChildStdin>, json: String) -> Ending {
    let feed = async move {
        if let Some(mut stdin) = stdin {
            let _ = stdin.write_all(json.as_bytes()).await;
        }
    };
    let feed = std::pin::pin!(feed);
    let waiting = std::pin::pin!(child.wait());
    match futures::future::select(waiting, feed).await {
        futures::future::Either::Left((status, _)) => ending(status),
        futures::future::Either::Right(((), waiting)) => ending(waiting.await),
    }
}

fn ending(status: io::Result<ExitStatus>) -> Ending {
    match status {
        Ok(status) => match (status.code(), status.signal()) {
            (Some(0), _) => Ending::Succeeded,
            (Some(code), _) => Ending::Failed(code),
            (None, signal) => Ending::Signalled(signal.unwrap_or_default()),
        },
        Err(error) => Ending::NotStarted(error),
    }
}

/// Waits until `stop` becomes true.
pub(crate) async fn stopped(mut stop: Receiver<bool>) {
    // The sender outlives every run, so a closed channel is not a request to stop.
    if stop.wait_for(|stop| *stop).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Stops the process group with SIGTERM, then with SIGKILL after the grace period.
pub(crate) async fn end(child: &mut Child, group: Option<Pid>) {
    let Some(group) = group else { return };
    // The group may have exited already.
    let _ = kill_process_group(group, Signal::TERM);
    let gone = async {
        let _ = child.wait().await;
        // A group's ID cannot be reused while any of its processes is alive.
        while test_kill_process_group(group).is_ok() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    if timeout(GRACE, gone).await.is_err() {
        let _ = kill_process_group(group, Signal::KILL);
        let _ = child.wait().await;
    }
}
