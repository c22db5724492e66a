//! `starling`: run a node, and talk to one.
//!
//! Promises: what SURFACE says of commands, output and exit codes. Only `commands/up.rs` and
//! `commands/offline/` know the node and the core; everything else talks to a running node through
//! `starling-api`, as any other program would.

mod args;
mod backoff;
mod command_line;
mod commands;
mod connect;
mod console;
mod demo;
mod dispatch;
mod escape;
mod failure;
mod help;
mod import;
mod output;
mod signals;
mod wrap;

use std::io;
use std::process::ExitCode;
use std::thread::{self, JoinHandle};

use mimalloc::MiMalloc;
use starling_api::ExitCode as Exit;

/// A node and a simulation allocate much and small; see `docs/performance.md`.
#[global_allocator]
static GLOBAL: MiMalloc = MiMalloc;

/// Stack of the thread that runs the command, in bytes: as much as a node gives its own. Of a stopped node the command
/// itself builds the documents, and a hostile history lets automerge go just as deep there.
const STACK_BYTES: usize = 64 * 1024 * 1024;

/// What a program ends with whose main thread panicked.
const PANICKED: u8 = 101;

fn main() -> ExitCode {
    let command = thread::Builder::new().name("command".to_owned()).stack_size(STACK_BYTES).spawn(run);
    match command.map(JoinHandle::join) {
        Ok(Ok(exit)) => exit,
        // It has said why.
        Ok(Err(_)) => PANICKED.into(),
        // Without such a thread this one will do, for everything but a hostile history.
        Err(_) => run(),
    }
}

fn run() -> ExitCode {
    let cli = match command_line::parse() {
        Ok(cli) => cli,
        Err(error) => {
            // Help and version are no failures; a closed pipe while printing them is none either.
            let _ = error.print();
            if let Some(variable) = command_line::variable_at_fault(&error) {
                output::note(&format!("the value comes from {variable}"));
            }
            return u8::try_from(error.exit_code()).map_or_else(|_| Exit::Usage.into(), ExitCode::from);
        }
    };
    let format = cli.global.output;
    match dispatch::run(&cli.global, cli.command, command_line::command) {
        Ok(exit) => exit.into(),
        Err(failure) => {
            // Nobody is left to tell when stderr is closed.
            let _ = failure.write(&mut io::stderr().lock(), format, output::stderr_colour());
            failure.exit().into()
        }
    }
}
