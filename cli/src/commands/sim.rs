//! `starling sim`: runs the simulator. It is built into this binary so that it tests the deployed code.

mod folded;

use std::io::{self, IsTerminal, Write};

use clap::Args;
use starling_api::ExitCode as Exit;
use starling_simulations::command::{Command, Console, OutputFormat};
use starling_simulations::report::terminal::Colour;

use self::folded::Folded;
use crate::failure::Outcome;
use crate::output::Output;

/// Simulate partitions, crashes and hostile peers.
///
/// The simulator runs the same replication code as a real node. Start with `starling sim list`, then
/// `starling sim run hub-and-shops --report`.
#[derive(Debug, Args)]
pub(crate) struct SimArgs {
    #[command(subcommand)]
    command: Command,
}

pub(crate) fn run(args: &SimArgs, out: &Output) -> Outcome {
    let stdout: &mut dyn Write = match out.is_terminal() && !out.is_json() {
        true => &mut Folded::new(io::stdout().lock(), out.columns()),
        false => &mut io::stdout().lock(),
    };
    let mut console = Console {
        out: stdout,
        err: &mut io::stderr(),
        format: if out.is_json() { OutputFormat::Json } else { OutputFormat::Table },
        colour: if out.is_coloured() { Colour::On } else { Colour::Off },
        progress: io::stderr().is_terminal(),
        program: "starling sim",
    };
    Ok(match args.command.execute(&mut console)? {
        0 => Exit::Done,
        2 => Exit::Usage,
        3 => Exit::NotFound,
        8 => Exit::CheckFailed,
        _ => Exit::Failed,
    })
}
