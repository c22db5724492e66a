//! The `starling` program: runs a node, and is a client for one.
//!
//! `commands` has one module for each command. The code that they share lies in the layers below, which
//! `docs/internals/architecture.md` lists. Most commands call a running node through `starling-api`, as any other
//! program would.

mod bundle;
mod command_line;
mod commands;
mod console;
mod copies;
mod demo;
mod dispatch;
mod fleet;
mod help;
mod history;
mod import;
mod init;
mod paths;
mod plain;
mod remote;
mod replace;
mod signals;
mod stopped;
mod terminal;
mod web;
mod writing;

use std::io;
use std::process::ExitCode;
use std::thread::{self, JoinHandle};

use mimalloc::MiMalloc;
use starling_api::ExitCode as Exit;
use yasna as _;

use crate::terminal::{output, suggest};

/// Nodes and simulations make many small allocations.
#[global_allocator]
static GLOBAL: MiMalloc = MiMalloc;

/// Stack size of the command thread, the same as for a node's threads. Offline commands build documents themselves, and
/// a hostile history can make Automerge recurse just as deeply.
const STACK_BYTES: usize = 64 * 1024 * 1024;

/// Rust's exit code for a panic on the main thread.
const PANICKED: u8 = 101;

fn main() -> ExitCode {
    let death_signal = signals::ParentDeathSignal::take();
    let command =
        thread::Builder::new().name("command".to_owned()).stack_size(STACK_BYTES).spawn(move || {
            drop(death_signal);
            run()
        });
    match command.map(JoinHandle::join) {
        Ok(Ok(exit)) => exit,
        // The panic hook has printed the message.
        Ok(Err(_)) => PANICKED.into(),
        // If the thread cannot be spawned, the main stack is enough for anything but a hostile history.
        Err(_) => run(),
    }
}

fn run() -> ExitCode {
    let cli = match command_line::parse() {
        Ok(cli) => cli,
        Err(error) => {
            // Clap returns help and version as errors with exit code 0. A closed pipe while printing is ignored.
            command_line::print(&error);
            if let Some(variable) = command_line::variable_at_fault(&error) {
                output::note(&format!("the value comes from {variable}"));
            }
            if let Some(failure) = command_line::json_failure(&error) {
                let _ =
                    failure.write(&mut io::stderr().lock(), output::Format::Json, output::Stderr::detect());
            }
            return u8::try_from(error.exit_code()).map_or_else(|_| Exit::Usage.into(), ExitCode::from);
        }
    };
    // A node handles its signals, and starts no process.
    if std::process::id() == 1
        && !matches!(cli.command, dispatch::Command::Up(_))
        && let Some(exit) = init::supervise()
    {
        return exit;
    }
    let format = cli.global.output;
    suggest::select_space(cli.global.typed_space());
    suggest::select_node(&cli.global);
    match dispatch::run(&cli.global, cli.command, command_line::command) {
        Ok(exit) => exit.into(),
        Err(failure) => {
            let failure = failure.in_selected_space();
            // There is nowhere to report a closed stderr.
            let _ = failure.write(&mut io::stderr().lock(), format, output::Stderr::detect());
            failure.exit().into()
        }
    }
}
