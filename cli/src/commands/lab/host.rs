//! `starling lab up`: starts a local test fleet and serves its API, in this process or in a detached copy of it.

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::Stdio;

use clap::Args;
use starling_api::ExitCode as Exit;
use starling_simulations::processes::{Lab, Plan};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

use super::api::Api;
use super::program;
use super::report::{self, Report};
use crate::remote::lab_directory::Directory;
use crate::signals::Signals;
use crate::signals::runtime;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::output::{Output, hint};

/// Start a lab, and return once its nodes are ready.
///
/// Without a scenario, it has east-0, east-1, east-2, west-0 and west-1. A scenario gives the groups, links, data
/// and assertions. Only `lab run` plays its faults and writes.
#[derive(Debug, Args)]
pub(super) struct UpArgs {
    /// A scenario file, or a name from `starling sim list`.
    scenario: Option<PathBuf>,
    /// Port of the web page and the API. Default: a free one.
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// Keep running until Ctrl-C, which stops the lab.
    #[arg(long)]
    foreground: bool,
    /// Stop when standard input closes, so that the lab does not outlive its parent process.
    #[arg(long, hide = true, requires = "foreground")]
    until_stdin_closes: bool,
    /// Host the lab in a new session, and report to the parent on standard output.
    #[arg(long, hide = true)]
    detached: bool,
}

pub(super) fn up(directory: &Directory, args: &UpArgs, out: &mut Output) -> Outcome {
    if args.detached {
        // This must precede the nodes' process group, which can only be joined from the same session.
        rustix::process::setsid()
            .map_err(|error| Failure::failed("cannot detach the lab").caused_by(&error))?;
        // If the parent is gone, this write fails and the lab stops.
        host(directory, args, |report| Ok(out.json_line(report)?))
    } else if args.foreground {
        host(directory, args, |report| announce(report, "Ctrl-C", out))
    } else {
        runtime()?.block_on(detach(directory, args, out))
    }
}

fn announce(report: &Report, stop: &str, out: &mut Output) -> Result<(), Failure> {
    report::status(report, out)?;
    out.flush()?;
    hint(&format!("open the page in a browser; {stop} stops the lab and deletes its data"));
    Ok(())
}

fn host(directory: &Directory, args: &UpArgs, ready: impl FnOnce(&Report) -> Result<(), Failure>) -> Outcome {
    let plan = Plan::without_faults(args.scenario.as_deref())?;
    let claim = directory.claim()?;
    Lab::open(plan, &program()?, async |lab| {
        let mut signals = Signals::listen()?;
        let api = Api::bind(lab, args.port.unwrap_or(0)).await?;
        let mut playing = std::pin::pin!(lab.play());
        let report = api.report().await;
        claim.publish(&report.url)?;
        ready(&report)?;
        tokio::select! {
            () = api.serve(&mut signals) => {}
            never = &mut playing => match never {},
            () = end_of_input(), if args.until_stdin_closes => {}
        }
        Ok(Exit::Done)
    })?
}

/// Reads on a detached thread, because the runtime would wait for a blocked read of its own when it stops.
async fn end_of_input() {
    let (sender, ended) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || sender.send(io::copy(&mut io::stdin().lock(), &mut io::sink())));
    // A read error counts as the end.
    let _ = ended.await;
}

/// Starts the lab's own process, and waits for its report or its failure.
async fn detach(directory: &Directory, args: &UpArgs, out: &mut Output) -> Outcome {
    let failed = |error: io::Error| Failure::failed("cannot start the lab's process").caused_by(&error);
    let mut signals = Signals::listen()?;
    let mut child = command(directory, args, out)?.spawn().map_err(failed)?;
    let mut lines = child.stdout.take().map(|stdout| BufReader::new(stdout).lines());
    let first = async { lines.as_mut()?.next_line().await.ok()? };
    let line = tokio::select! {
        line = first => line,
        () = signals.received() => {
            child.kill().await.map_err(failed)?;
            return Ok(Exit::Interrupted);
        }
    };
    if let Some(report) = line.and_then(|line| serde_json::from_str(&line).ok()) {
        return announce(&report, "`starling lab down`", out).map(|()| Exit::Done);
    }
    let output = child.wait_with_output().await.map_err(failed)?;
    io::stderr().write_all(&output.stderr)?;
    let exits = [Exit::Failed, Exit::Usage, Exit::NotFound, Exit::Precondition];
    let exit = exits.into_iter().find(|exit| output.status.code() == Some(exit.number().into()));
    exit.ok_or_else(|| Failure::failed("the lab's process ended early").because(output.status.to_string()))
}

fn command(directory: &Directory, args: &UpArgs, out: &Output) -> Result<Command, Failure> {
    let mut command = Command::new(program()?);
    command.args(["lab", "up", "--detached", "--dir"]).arg(directory.path());
    command.args(out.is_json().then_some("--output=json"));
    command.args(args.port.map(|port| format!("--port={port}"))).arg("--").args(&args.scenario);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    Ok(command)
}
