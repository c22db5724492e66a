//! The `sim` commands, shared by `starling sim` and `starling-sim`.
//!
//! Exit codes: 0 if everything held, 8 for a violation, 1 for an undecided run or a failure, 2 for a usage error or an
//! invalid scenario, and 3 for a missing scenario. Results go to `out`; progress and the paths of written files go to
//! `err`.

mod keep;
mod lint;
mod processes;
mod run;
mod shrink;
mod shrinker;
mod stored;
mod sweep;

use std::fmt::Display;
use std::io::{self, Write};
use std::path::PathBuf;

use clap::Subcommand;

pub use processes::ProcessesArgs;
pub use run::{RunArgs, Seeds};
pub use shrink::ShrinkArgs;

use crate::scenario::Diagnostic;

pub use self::shrinker::{ShrinkError, shrunk};

/// Every command of `sim`.
#[derive(Clone, Debug, Subcommand)]
#[command(about = None, long_about = None)]
pub enum Command {
    /// Run scenarios in virtual time and check the results.
    ///
    /// A run holds if, with its seed, every fault began, the scripted writes were made, and no assertion, expectation or
    /// invariant failed. Otherwise the exit code is 8 for a violation, or 1 if the run missed something that it declares.
    Run(RunArgs),
    /// Check scenario files for errors.
    Lint {
        /// Scenario files, or names of built-in scenarios.
        #[arg(required_unless_present = "schema")]
        scenarios: Vec<PathBuf>,
        /// Print the JSON Schema of scenario files instead.
        #[arg(long)]
        schema: bool,
        /// Fail on warnings too, such as a fault that is cut short.
        #[arg(long)]
        strict: bool,
    },
    /// List the built-in scenarios.
    List,
    /// Create a scenario file from a template.
    New {
        /// The file to write; it must not exist.
        file: PathBuf,
        /// Copy this built-in scenario instead of the template.
        #[arg(long, value_name = "NAME")]
        from: Option<String>,
    },
    /// Repeat a saved run and compare its trace.
    Replay {
        /// A JSON file saved by `sim run`.
        #[arg(value_name = "RUN")]
        run: PathBuf,
    },
    /// Write the HTML report of a saved run.
    Report {
        /// A JSON file saved by `sim run`.
        #[arg(value_name = "RUN")]
        run: PathBuf,
        /// Output file (default: next to the run).
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// List a saved run's violations and its late or lost writes.
    Explain {
        /// A JSON file saved by `sim run`.
        #[arg(value_name = "RUN")]
        run: PathBuf,
    },
    /// Reduce a failing run to a minimal scenario file.
    Shrink(ShrinkArgs),
    /// Run a scenario in real time on real `starling` processes (Linux, no root needed).
    Processes(ProcessesArgs),
}

impl Command {
    /// Runs the command and returns its exit code.
    ///
    /// # Errors
    /// If output cannot be written.
    pub fn execute(&self, console: &mut Console<'_>) -> io::Result<u8> {
        match self {
            Self::Run(args) => sweep::run(args, console),
            Self::Lint { schema: true, .. } => {
                writeln!(console.out, "{:#}", crate::scenario::schema::schema())?;
                Ok(HELD)
            }
            Self::Lint { scenarios, strict, .. } => {
                lint::lint(scenarios, if *strict { CHECK_FAILED } else { HELD }, console)
            }
            Self::List => lint::list(console),
            Self::New { file, from } => lint::new(file, from.as_deref(), console),
            Self::Replay { run } => stored::replay(run, console),
            Self::Report { run, out } => stored::report(run, out.as_deref(), console),
            Self::Explain { run } => stored::explain(run, console),
            Self::Shrink(args) => shrink::shrink(args, console),
            Self::Processes(args) => processes::run(args, console),
        }
    }

    /// Makes the command fit its table to a terminal of this width.
    pub fn fit_to_terminal(&mut self, columns: usize) {
        if let Self::Run(args) = self {
            args.columns = Some(columns);
        }
    }
}

/// Output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum OutputFormat {
    /// Plain text.
    #[default]
    Table,
    /// JSON.
    Json,
}

/// Output streams and formatting options.
pub struct Console<'a> {
    /// The stream for results.
    pub out: &'a mut dyn Write,
    /// The stream for progress and errors.
    pub err: &'a mut (dyn Write + Send),
    /// The format of results.
    pub format: OutputFormat,
    /// The colour mode of `out`.
    pub colour: crate::report::terminal::Colour,
    /// True if `err` is a terminal and should show progress.
    pub progress: bool,
    /// The program's name in suggested commands, such as `starling sim`.
    pub program: &'static str,
}

impl Console<'_> {
    /// Prints an error and returns `code`.
    fn fail(&mut self, code: u8, why: impl Display) -> io::Result<u8> {
        writeln!(self.err, "{why}")?;
        Ok(code)
    }

    /// Prints a scenario's errors and returns `code`.
    fn complain(&mut self, code: u8, complaints: &[Diagnostic]) -> io::Result<u8> {
        complaints.iter().try_for_each(|complaint| writeln!(self.err, "{complaint}"))?;
        Ok(code)
    }
}

/// Everything held.
const HELD: u8 = 0;
/// The command failed, or a run was undecided.
const FAILED: u8 = 1;
/// A usage error or an invalid scenario.
const USAGE: u8 = 2;
/// There is no such scenario.
const NOT_FOUND: u8 = 3;
/// A check failed.
const CHECK_FAILED: u8 = 8;
