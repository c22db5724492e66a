//! `starling lab`: runs a local test fleet of real nodes, and injects faults on request.
//!
//! One process hosts the lab, in the module `host` for `lab up` and in `run` for `lab run`. It serves an HTTP API
//! (`api`), and records its URL in a locked file (`directory`). The other subcommands are clients of that API
//! (`remote`).

mod api;
mod documents;
mod environment;
mod host;
mod on;
mod refusal;
mod remote;
mod report;
mod run;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use self::remote::Remote;
use crate::remote::lab_directory::Directory;
use crate::terminal::args::{Global, duration};
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::output::Output;

/// Run a local fleet, and cut its links or stop its nodes.
///
/// The nodes are real processes on loopback, and need no root. `lab up` prints the URL of a web page that shows them.
/// Where a command takes NODES, A or B, give a node (east-0), a group (east) or `all`.
#[derive(Debug, Args)]
pub(crate) struct LabArgs {
    /// Directory that identifies the lab; use several to run several labs. Default: $XDG_STATE_HOME/starling/lab,
    /// or a temporary one for `lab run`.
    #[arg(long, global = true, value_name = "DIR")]
    dir: Option<PathBuf>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Up(host::UpArgs),
    /// Show the nodes, the links with faults, who agrees with whom, and the assertions.
    Status,
    /// Print the nodes' addresses as shell variables, for `eval "$(starling lab env)"`.
    Env {
        /// The node for STARLING_NODE. Default: the first.
        #[arg(id = "name", value_name = "NODE")]
        node: Option<String>,
    },
    /// Run a `starling` command on one node, or on several with labelled output.
    On {
        /// A node, a group or `all`.
        #[arg(id = "name", value_name = "NODE")]
        node: String,
        /// The command and its arguments, without `starling`.
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<OsString>,
    },
    /// Block the links between A and B. Connections go silent, and are not reset.
    Cut {
        /// One side.
        a: String,
        /// The other side. `all` stands for all other nodes.
        #[arg(default_value = "all")]
        b: String,
    },
    /// Set the latency between A and B.
    Slow {
        /// One side.
        a: String,
        /// The other side.
        b: String,
        /// Latency in each direction, such as 200ms. `0ms` restores the usual one.
        #[arg(value_parser = duration)]
        delay: Duration,
    },
    /// Remove the cuts and delays between A and B, or all of them.
    Heal {
        /// One side.
        #[arg(default_value = "all")]
        a: String,
        /// The other side.
        #[arg(default_value = "all")]
        b: String,
    },
    /// Kill nodes with SIGKILL. They keep their data.
    #[command(alias = "stop")]
    Kill(Selection),
    /// Start nodes again, and wait until they serve.
    Start(Selection),
    /// Suspend nodes with SIGSTOP.
    Pause(Selection),
    /// Resume paused nodes.
    Resume(Selection),
    /// Wait until the running nodes have the same changes, entries and membership. Exits with 8 on timeout.
    Wait {
        /// How long to wait.
        #[arg(long, value_name = "TIME", default_value = "2m", value_parser = duration)]
        timeout: Duration,
    },
    /// Stop the lab and delete its data.
    Down,
    Run(run::RunArgs),
}

#[derive(Debug, Args)]
struct Selection {
    /// A node, a group or `all`.
    nodes: String,
}

pub(crate) fn run(global: &Global, LabArgs { dir, command }: LabArgs, out: &mut Output) -> Outcome {
    let directory = || Directory::choose(dir.as_deref());
    let remote = || Remote::find(&directory()?);
    let mut post = |route: &str, body: Value| {
        let remote = remote()?;
        let before = remote.status()?;
        let after = remote.post(route, &body)?;
        if route != "wait" && report::has_same_faults(&before, &after) {
            out.summary("no link or node has changed its state");
        }
        report::change(&after, out)
    };
    match command {
        Command::Cut { a, b } => post("cut", json!({ "a": a, "b": b })),
        Command::Slow { a, b, delay } => post("slow", json!({ "a": a, "b": b, "delay_ms": millis(delay) })),
        Command::Heal { a, b } => post("heal", json!({ "a": a, "b": b })),
        Command::Kill(Selection { nodes }) => post("kill", json!({ "nodes": nodes })),
        Command::Start(Selection { nodes }) => post("start", json!({ "nodes": nodes })),
        Command::Pause(Selection { nodes }) => post("pause", json!({ "nodes": nodes })),
        Command::Resume(Selection { nodes }) => post("resume", json!({ "nodes": nodes })),
        Command::Wait { timeout } => post("wait", json!({ "timeout_ms": millis(timeout) })),
        Command::Up(args) => host::up(&directory()?, &args, out),
        Command::Status => report::status(&remote()?.status()?, out),
        Command::Env { node } => environment::print(&remote()?.status()?, node.as_deref(), out),
        Command::On { node, command } => on::run(global, &remote()?.status()?, &node, &command, out),
        Command::Down => remote::down(&directory()?),
        Command::Run(args) => run::run(dir.as_deref(), &args),
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// The path of this program, which the nodes run too.
fn program() -> Result<PathBuf, Failure> {
    std::env::current_exe().map_err(|error| Failure::failed("cannot find this program").caused_by(&error))
}
