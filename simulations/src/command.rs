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
mod stored;
pub(crate) mod sweep;

use std::fmt::Display;
use std::io::{self, Write};
use std::path::PathBuf;

use clap::{ArgMatches, Args, FromArgMatches, Subcommand};

pub use processes::ProcessesArgs;
pub use run::{RunArgs, Seeds};
pub use shrink::ShrinkArgs;
pub use sweep::SweepArgs;

use crate::scenario::Complaint;

/// Every command of `sim`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Command {
    /// The commands of release 0.1.0.
    Base(SimCommand),
    /// Reduces a failing run to a minimal scenario file.
    Shrink(ShrinkArgs),
    /// Runs a scenario on real processes.
    Processes(ProcessesArgs),
    /// `run` with `--set` or `--strict`.
    Sweep(SweepArgs),
    /// `lint --strict` of these scenarios.
    StrictLint(Vec<PathBuf>),
}

/// [`Command`] as clap derives it, without the options that [`RunArgs`] has no field for.
#[derive(Subcommand)]
#[command(about = None, long_about = None)]
enum Derived {
    #[command(flatten)]
    Base(SimCommand),
    /// Reduce a failing run to a minimal scenario file.
    Shrink(ShrinkArgs),
    /// Run a scenario in real time on real `starling` processes (Linux, no root needed).
    Processes(ProcessesArgs),
}

impl Subcommand for Command {
    fn augment_subcommands(command: clap::Command) -> clap::Command {
        let command = Derived::augment_subcommands(command);
        command.mut_subcommands(|below| match (below.get_name(), below.get_about().cloned()) {
            ("run", Some(about)) => {
                let long_about = below.get_long_about().unwrap_or(&about).clone();
                sweep::Options::augment_args(below).about(about).long_about(long_about)
            }
            ("lint", _) => {
                below.arg(clap::arg!(--strict "Fail on warnings too, such as a fault that is cut short"))
            }
            _ => below,
        })
    }

    fn augment_subcommands_for_update(command: clap::Command) -> clap::Command {
        Self::augment_subcommands(command)
    }

    fn has_subcommand(name: &str) -> bool {
        Derived::has_subcommand(name)
    }
}

impl FromArgMatches for Command {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let options = matches.subcommand_matches("run").map(sweep::Options::from_arg_matches).transpose()?;
        let is_strict = matches.subcommand_matches("lint").is_some_and(|lint| lint.get_flag("strict"));
        Ok(
            match (
                Derived::from_arg_matches(matches)?,
                options.filter(|options| options.strict || !options.set.is_empty()),
            ) {
                (Derived::Base(SimCommand::Run(run)), Some(options)) => {
                    Self::Sweep(SweepArgs { run, options })
                }
                (Derived::Base(SimCommand::Lint { scenarios, schema: false }), _) if is_strict => {
                    Self::StrictLint(scenarios)
                }
                (Derived::Base(command), _) => Self::Base(command),
                (Derived::Shrink(args), _) => Self::Shrink(args),
                (Derived::Processes(args), _) => Self::Processes(args),
            },
        )
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|command| *self = command)
    }
}

impl Command {
    /// Runs the command and returns its exit code.
    ///
    /// # Errors
    /// If output cannot be written.
    pub fn execute(&self, console: &mut Console<'_>) -> io::Result<u8> {
        match self {
            Self::Base(command) => execute(command, console),
            Self::Processes(args) => processes::run(args, console),
            Self::Shrink(args) => shrink::shrink(args, console),
            Self::StrictLint(scenarios) => lint::lint(scenarios, CHECK_FAILED, console),
            Self::Sweep(args) => sweep::run(args, console),
        }
    }
}

/// The commands that run, check and report on scenarios in virtual time.
#[derive(Clone, Debug, Subcommand)]
pub enum SimCommand {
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
    fn complain(&mut self, code: u8, complaints: &[Complaint]) -> io::Result<u8> {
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

/// Runs `command` and returns its exit code.
///
/// # Errors
/// If output cannot be written.
pub fn execute(command: &SimCommand, console: &mut Console<'_>) -> io::Result<u8> {
    match command {
        SimCommand::Run(args) => {
            sweep::run(&SweepArgs { run: args.clone(), options: sweep::Options::default() }, console)
        }
        SimCommand::Lint { schema: true, .. } => {
            writeln!(console.out, "{:#}", crate::scenario::schema::schema())?;
            Ok(HELD)
        }
        SimCommand::Lint { scenarios, .. } => lint::lint(scenarios, HELD, console),
        SimCommand::List => lint::list(console),
        SimCommand::New { file, from } => lint::new(file, from.as_deref(), console),
        SimCommand::Replay { run } => stored::replay(run, console),
        SimCommand::Report { run, out } => stored::report(run, out.as_deref(), console),
        SimCommand::Explain { run } => stored::explain(run, console),
    }
}
