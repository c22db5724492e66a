//! `starling sim`: runs the simulator. It is built into this binary so that it tests the deployed code.

mod folded;

use std::io::{self, IsTerminal, Write};

use clap::Args;
use starling_api::ExitCode as Exit;
use starling_simulations::command::{Command, Console, OutputFormat};
use starling_simulations::report::terminal::Colour;

use self::folded::Folded;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::output::Output;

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
    let mut stderr = RecordingStderr::default();
    let mut console = Console {
        out: stdout,
        err: &mut stderr,
        format: if out.is_json() { OutputFormat::Json } else { OutputFormat::Table },
        colour: if out.is_coloured() { Colour::On } else { Colour::Off },
        progress: io::stderr().is_terminal(),
        program: "starling sim",
    };
    let mut command = args.command.clone();
    if out.is_terminal() {
        command.fit_to_terminal(out.columns());
    }
    let failure = match command.execute(&mut console)? {
        0 => return Ok(Exit::Done),
        2 => Failure::usage("the scenario or an argument is invalid"),
        3 => Failure::new(Exit::NotFound, "not-found", "the scenario or file does not exist"),
        8 => Failure::new(Exit::CheckFailed, "check-failed", "a check of the simulation failed"),
        _ => Failure::failed("the simulation could not run"),
    };
    if !out.is_json() {
        return Ok(failure.exit());
    }
    Err(String::from_utf8_lossy(&stderr.0).lines().fold(failure, Failure::because))
}

/// Standard error, with a copy of its start for a failure in JSON.
#[derive(Default)]
struct RecordingStderr(Vec<u8>);

impl Write for RecordingStderr {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        const BYTES_MAX: usize = 4_096;
        self.0.extend(bytes.iter().take(BYTES_MAX - self.0.len()));
        io::stderr().write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}
