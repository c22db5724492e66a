//! `starling completions`: prints a shell completion script.

use clap::Args;
use clap_complete::Shell;
use starling_api::ExitCode as Exit;

use crate::terminal::failure::Outcome;
use crate::terminal::output::Output;

/// Print a completion script for your shell.
#[derive(Debug, Args)]
pub(crate) struct CompletionsArgs {
    /// The shell.
    shell: Shell,
}

pub(crate) fn run(args: &CompletionsArgs, mut command: clap::Command, out: &mut Output) -> Outcome {
    // Written to memory first: the generator panics on a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command, "starling", &mut script);
    out.text(String::from_utf8_lossy(&script).trim_end())?;
    Ok(Exit::Done)
}
