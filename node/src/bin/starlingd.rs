//! `starlingd`: the node without the CLI, for service managers and small images.
//!
//! It reads `starling.toml` and the `STARLING_…` environment variables, logs to stderr and runs until SIGTERM or
//! Ctrl-C. `starling up` runs the same node, and adds flags and interactive output.

use std::process::ExitCode;

use mimalloc::MiMalloc;
use starling_node::config::{Config, ConfigError, ConfigOverrides, Explained, Origin};
use starling_node::node::{Node, NodeBuilder, StartError};
use starling_node::{shutdown, telemetry};
use starling_store::OpenError;

/// The same allocator as in `starling`, so that measurements apply to both binaries.
#[global_allocator]
static GLOBAL: MiMalloc = MiMalloc;

/// Exit code for a usage or configuration error. Most other failures exit with 1.
const USAGE: u8 = 2;
const FAILED: u8 = 1;

const HELP: &str = "\
It is configured by STARLING_… variables, such as STARLING_DATA_DIR and STARLING_NAME, and by
starling.toml in the data directory or the file that STARLING_CONFIG names. `starling up --help`
lists what can be set.";

fn main() -> ExitCode {
    let argument = std::env::args().nth(1);
    match argument.as_deref() {
        None => {}
        Some("--version") => {
            println!("starlingd {}", env!("CARGO_PKG_VERSION"));
            return ExitCode::SUCCESS;
        }
        Some("--help" | "-h") => {
            println!("starlingd runs a Starling node until SIGTERM or Ctrl-C.\n\n{HELP}");
            return ExitCode::SUCCESS;
        }
        Some(other) => {
            eprintln!("unexpected argument {other:?}: starlingd accepts only --help and --version\n\n{HELP}");
            return ExitCode::from(USAGE);
        }
    }
    let explained = match explain() {
        Ok(explained) => explained,
        Err(error) => return fail(&error, USAGE),
    };
    starling_node::internal::configure_allocator(&explained);
    match Node::from_settings(&explained) {
        Ok(builder) => run(&explained.config, builder),
        Err(faults) => {
            faults.iter().for_each(|fault| eprintln!("starlingd: {fault}"));
            ExitCode::from(USAGE)
        }
    }
}

fn explain() -> Result<Explained, ConfigError> {
    let environment = |name: &str| std::env::var_os(name);
    let variable = |key: &str| Origin::Environment(format!("STARLING_{}", key.to_uppercase()));
    let overrides = ConfigOverrides::from_environment(environment)?;
    Explained::load(overrides, variable, environment)
}

fn run(config: &Config, builder: NodeBuilder) -> ExitCode {
    let (level, _log) = match telemetry::install_non_blocking(&config.log_level, config.log_format) {
        Ok(installed) => installed,
        Err(error) => return fail(&error, USAGE),
    };
    let runtime = match starling_node::runtime() {
        Ok(runtime) => runtime,
        Err(error) => return fail(&error, FAILED),
    };
    let ended = runtime.block_on(async {
        let (trigger, shutdown) = shutdown::channel();
        if let Err(error) = trigger.clone().on_signals() {
            return fail(&error, FAILED);
        }
        let started = builder.raise_file_limit().wait_for_store(shutdown.clone()).start().await;
        match started.inspect(|_| starling_node::notify_started()) {
            Ok(node) => match node.with_log_level(level).with_watchdog().run(shutdown).await {
                Ok(()) => ExitCode::SUCCESS,
                Err(error) => fail(&error, error.exit_code().number()),
            },
            Err(StartError::Store(OpenError::AlreadyOpen { .. })) if shutdown.is_requested() => {
                ExitCode::SUCCESS
            }
            Err(error) => fail(&error, FAILED),
        }
    });
    // The node has shut down. Do not wait for tasks that may be stuck, for example on a hung disk.
    runtime.shutdown_background();
    ended
}

fn fail(error: &dyn std::error::Error, exit: u8) -> ExitCode {
    shutdown::exit_soon(exit.into());
    eprintln!("starlingd: {error}");
    let mut source = error.source();
    while let Some(cause) = source {
        eprintln!("  because: {cause}");
        source = cause.source();
    }
    exit.into()
}
