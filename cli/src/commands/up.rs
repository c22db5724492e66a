//! `starling up`: runs a node.
//!
//! Flags override the environment, which overrides the configuration file. The node stops cleanly on SIGTERM and
//! Ctrl-C. The node itself is implemented in `starling_node`.

mod announce;

use std::error::Error;
use std::io;

use clap::Args;
use starling_api::{Client, ExitCode as Exit, NodeAddress};
use starling_node::config::Explained;
use starling_node::identity::IdentityError;
use starling_node::node::{NodeBuilder, StartError, StopError};
use starling_node::shutdown::{self, ShutdownTrigger};
use starling_node::telemetry::{self, LogLevel};
use starling_store::OpenError;

use self::announce::{BannerDetails, advise_when_alone, announce};
use crate::stopped::settings;
use crate::stopped::settings::Settings;
use crate::terminal::args::Global;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::output::Output;

/// Run a node on this host.
///
/// The node keeps its state in the data directory, listens for peers on port 4710 (TCP and QUIC), discovers
/// local nodes by mDNS, and serves its API on a Unix socket. If a command such as `backup` has the store open,
/// the node waits for it.
#[derive(Debug, Args)]
pub(crate) struct UpArgs {
    #[command(flatten)]
    settings: Settings,
    /// Stop when standard input closes, so that the node does not outlive its parent process.
    #[arg(long, hide = true)]
    exit_with_parent: bool,
}

pub(crate) fn run(global: &Global, args: UpArgs, out: &mut Output) -> Outcome {
    let explained = settings::explain(global, &args.settings)?;
    starling_node::internal::configure_allocator(&explained);
    let builder = settings::usable(&explained)?;
    let config = &explained.config;
    let failed = |error: &dyn Error| Failure::failed("the node cannot start").caused_by(error);
    let (level, _log) = telemetry::install_non_blocking(&config.log_level, config.log_format)
        .map_err(|error| failed(&error))?;
    let runtime = starling_node::runtime().map_err(|error| failed(&error))?;
    let outcome = runtime.block_on(serve(builder, &explained, level, args.exit_with_parent, out));
    // The node has shut down. Do not wait for tasks that may still hang, for example on a disk.
    runtime.shutdown_background();
    if let Err(failure) = &outcome {
        shutdown::exit_soon(failure.exit().number().into());
    }
    outcome
}

/// Runs the node until a signal arrives or, with `exit_with_parent`, standard input closes.
async fn serve(
    builder: NodeBuilder,
    explained: &Explained,
    level: LogLevel,
    exit_with_parent: bool,
    out: &mut Output,
) -> Outcome {
    let (trigger, shutdown) = shutdown::channel();
    trigger.clone().on_signals()?;
    if exit_with_parent {
        stop_at_end_of_input(trigger.clone());
    }
    let config = &explained.config;
    let node = match builder.raise_file_limit().wait_for_store(shutdown.clone()).start().await {
        Err(StartError::Store(OpenError::AlreadyOpen { .. })) if shutdown.is_requested() => {
            return Ok(Exit::Done);
        }
        started => started.map_err(not_started)?.with_log_level(level),
    };
    starling_node::notify_started();
    let node = node.with_watchdog();
    let client = Client::new(NodeAddress::Unix(config.api_socket.clone()));
    let scheme = if config.tls_cert.is_some() { "https" } else { "http" };
    let details = BannerDetails {
        data_dir: config.data_dir.display().to_string(),
        http: node.http_address().map(|address| format!("{scheme}://{address}")),
        mdns: config.mdns,
    };
    // Use a separate task, because printing blocks this one if the output is not being read.
    let running = tokio::spawn(async move {
        let ended = node.run(shutdown).await;
        shutdown::exit_soon(ended.map_or_else(StopError::exit_code, |()| Exit::Done).number().into());
        ended
    });
    let banner = async {
        if announce(&client, &details, out).await.is_ok() {
            advise_when_alone(&client).await;
        }
        std::future::pending::<()>().await;
    };
    let ended = tokio::select! {
        ended = running => ended.unwrap_or(Err(StopError::Died)),
        () = banner => Ok(()),
    };
    drop(trigger);
    ended.map(|()| Exit::Done).map_err(|error| {
        let failure = match error {
            StopError::Died => Failure::failed("the node stopped"),
            StopError::OnlyCopy => Failure::new(error.exit_code(), "unconfirmed", "the node stopped"),
        };
        failure.caused_by(&error)
    })
}

/// Requests a shutdown when standard input closes, from a detached thread.
fn stop_at_end_of_input(trigger: ShutdownTrigger) {
    std::thread::spawn(move || {
        // Treat a read error as the end of input.
        let _ = io::copy(&mut io::stdin().lock(), &mut io::sink());
        trigger.request();
    });
}

fn not_started(error: StartError) -> Failure {
    let exit = match &error {
        StartError::Identity(IdentityError::OpenToOthers { .. })
        | StartError::Store(OpenError::NotPermitted { .. }) => Exit::NotAllowed,
        _ => Exit::Failed,
    };
    Failure::new(exit, "not-started", "the node cannot start").caused_by(&error)
}
