//! `starling lab run`: runs a command, such as a test suite, against a temporary fleet under a scenario's faults.
//!
//! Afterwards it ends the faults, waits until the nodes agree, and checks the scenario's assertions.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use clap::Args;
use rustix::process::Pid;
use starling_api::ExitCode as Exit;
use starling_simulations::processes::{Judgement, Lab, Plan};
use tokio::process::{Child, Command};

use super::api::Api;
use super::{environment, program};
use crate::copies::hook;
use crate::remote::lab_directory::{Claim, Directory};
use crate::signals::Signals;
use crate::terminal::args::duration;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::output::{hint, labelled_note, note};

/// Run a command against a new lab, under the scenario's faults.
///
/// The command gets the variables of `lab env`, and the scenario's clock starts with it. When it and the scenario's own
/// writes have ended, the lab ends every fault, waits until the nodes agree, checks the assertions and stops. The exit
/// code is the command's, or 8 if that is 0 and a check fails. It is 1 if a fault never began, so the command must
/// wait for the faults that it tests.
#[derive(Debug, Args)]
pub(super) struct RunArgs {
    /// A scenario file, or a name from `starling sim list`. Default: five nodes and no faults.
    scenario: Option<PathBuf>,
    /// How long the nodes may take to agree after the command, up to an hour.
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = duration)]
    timeout: Duration,
    /// Exit with 1 after a warning, such as a fault that began after the command had ended.
    #[arg(long)]
    strict: bool,
    /// The program and its arguments.
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

pub(super) fn run(dir: Option<&Path>, args: &RunArgs) -> Outcome {
    let plan = Plan::with_faults(args.scenario.as_deref())?;
    let mut claimed = dir.map(claim).transpose()?;
    let code = Lab::open(plan, &program()?, async |lab| {
        let (directory, claim) = match &mut claimed {
            Some(given) => given,
            none => none.insert(claim(&lab.scratch_path())?),
        };
        session(lab, directory, claim, args).await
    })??;
    // `Exit` has only this program's own codes. The lab is gone, and this process has buffered no output.
    std::process::exit(code)
}

/// Locks a lab's directory. The lab publishes its URL there, so that other `starling lab` commands can find it.
fn claim(path: &Path) -> Result<(Directory, Claim), Failure> {
    let directory = Directory::choose(Some(path))?;
    let claim = directory.claim()?;
    Ok((directory, claim))
}

/// Runs the command and the final check. Returns the exit code.
async fn session(
    lab: &Lab<'_>,
    directory: &Directory,
    claim: &Claim,
    args: &RunArgs,
) -> Result<i32, Failure> {
    let mut signals = Signals::listen()?;
    let api = Api::bind(lab, 0).await?;
    let report = api.report().await;
    claim.publish(&report.url)?;
    note(&format!("the lab is ready: {}", report.url));
    let mut command = command(&args.command);
    command.envs(environment::variables(&report, None)?).env("STARLING_LAB_DIR", directory.path());
    let mut faults = std::pin::pin!(lab.play());
    let mut job = Job::spawn(&mut command)?;
    let mut serving = std::pin::pin!(api.serve(&mut signals));
    let code = tokio::select! {
        code = job.wait() => Some(code),
        never = &mut faults => match never {},
        () = &mut serving => None,
    };
    lab.note_command_end();
    job.end().await;
    let interrupted = Exit::Interrupted.number().into();
    let Some(code) = code.transpose()? else {
        note("the lab was stopped before the command ended");
        return Ok(interrupted);
    };
    if code == 0 && lab.is_writing() {
        note("the command has ended; waiting for the scenario's remaining writes");
        tokio::select! {
            () = lab.wait_for_writes() => {}
            never = faults => match never {},
            () = &mut serving => return Ok(interrupted),
        }
    }
    tokio::select! {
        code = finish(lab, code, args) => code,
        () = serving => Ok(interrupted),
    }
}

/// Heals the lab and checks it. A failed command's code takes precedence over a failed check.
async fn finish(lab: &Lab<'_>, code: i32, args: &RunArgs) -> Result<i32, Failure> {
    lab.nodes()
        .iter()
        .for_each(|node| node.error.iter().for_each(|error| note(&format!("{} {error}", node.name))));
    match check(lab, args).await {
        Err(failure) if code == 0 => return Err(failure),
        Err(failure) => note(&failure.summary()),
        Ok(()) => {}
    }
    Ok(code)
}

/// The summary goes to standard error, because standard output is the command's.
async fn check(lab: &Lab<'_>, args: &RunArgs) -> Result<(), Failure> {
    let healed = lab.finish(args.timeout).await;
    let judged = lab.judge().await;
    note("after the run:");
    for (label, text) in judged.iter().flat_map(|judgement| &judgement.lines) {
        labelled_note(&format!("  {label:<9} "), text);
    }
    healed?;
    let Judgement { failed, mut undecided, warnings, .. } = judged?;
    undecided.extend(warnings.into_iter().filter(|_| args.strict));
    if !failed.is_empty() {
        return Err(Failure::new(
            Exit::CheckFailed,
            "check-failed",
            format!("failed: {}", failed.join("; ")),
        ));
    }
    if !undecided.is_empty() {
        return Err(Failure::failed("the run proves nothing").because(undecided.join("; ")));
    }
    hint("the lab is healed, and its nodes agree");
    Ok(())
}

fn command(words: &[OsString]) -> Command {
    let mut command = Command::new(words.first().cloned().unwrap_or_default());
    command.args(words.iter().skip(1));
    // The system stops a process that reads the terminal from outside the foreground process group.
    if io::stdin().is_terminal() {
        command.stdin(Stdio::null());
    }
    command
}

/// A command in its own process group, which ends with this process.
struct Job {
    child: Child,
    group: Option<Pid>,
    /// A process in the group that ends the group if this process dies, even by SIGKILL.
    reaper: Option<Child>,
}

impl Job {
    fn spawn(command: &mut Command) -> Result<Self, Failure> {
        let child = command.process_group(0).spawn().map_err(|error| {
            let exit = if error.kind() == io::ErrorKind::NotFound { Exit::NotFound } else { Exit::Failed };
            Failure::new(
                exit,
                "not-started",
                format!("cannot run {}", command.as_std().get_program().display()),
            )
            .caused_by(&error)
            .next("give an executable program after `--`; for a shell command, use `sh -c '...'`")
        })?;
        let group = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        Ok(Self { child, group, reaper: group.and_then(|group| hook::spawn_reaper(group).ok()) })
    }

    /// Waits for the exit code. Like a shell, it reports a signal as 128 plus its number.
    async fn wait(&mut self) -> Result<i32, Failure> {
        let status = self.child.wait().await;
        let status =
            status.map_err(|error| Failure::failed("cannot wait for the command").caused_by(&error))?;
        Ok(status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default()))
    }

    /// Stops the command and whatever it has left running.
    async fn end(mut self) {
        if let Some(reaper) = &mut self.reaper {
            // It fails only if the command has killed its own group.
            let _ = reaper.kill().await;
        }
        hook::end(&mut self.child, self.group).await;
    }
}
