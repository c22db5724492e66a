//! `starling-sim`: the simulator as a standalone binary, without the node.

use std::io::{self, IsTerminal};
use std::process::ExitCode;

use clap::Parser;
use mimalloc::MiMalloc;
use starling_simulations::command::{Command, Console, OutputFormat};
use starling_simulations::report::terminal::Colour;

// Allocation takes about a quarter of a run: 50 nodes take 93 s with mimalloc and 129 s without.
#[global_allocator]
static GLOBAL: MiMalloc = MiMalloc;

/// Simulate partitions, crashes and hostile peers against Starling's real code.
#[derive(Debug, Parser)]
#[command(
    name = "starling-sim",
    version,
    after_help = "Exit codes: 0 held, 8 violated, 1 undecided or failed, 2 usage error, 3 not found."
)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
    /// Output format.
    #[arg(long, global = true, value_enum, default_value_t, env = "STARLING_OUTPUT", value_name = "FORMAT")]
    output: OutputFormat,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let coloured =
        io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let progress = io::stderr().is_terminal();
    let mut console = Console {
        out: &mut io::stdout().lock(),
        err: &mut io::stderr(),
        format: arguments.output,
        colour: if coloured { Colour::On } else { Colour::Off },
        progress,
        program: "starling-sim",
    };
    match arguments.command.execute(&mut console) {
        Ok(code) => code.into(),
        // The reader closed the pipe.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("cannot write output: {error}");
            ExitCode::FAILURE
        }
    }
}
