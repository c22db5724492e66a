//! `starling log-level`: shows or changes a running node's log filter.

use clap::Args;
use starling_api::ExitCode as Exit;

use crate::remote::connect::Session;
use crate::terminal::args::Global;
use crate::terminal::failure::Outcome;
use crate::terminal::output::Output;

/// Show or change a running node's log filter.
///
/// The filter is a level, optionally with levels for modules: `info`, `debug`,
/// `info,starling_node::network=trace`. A change lasts until the node stops.
#[derive(Debug, Args)]
pub(crate) struct LogLevelArgs {
    /// New filter. Omit it to show the current one.
    filter: Option<String>,
}

pub(crate) async fn run(global: &Global, args: &LogLevelArgs, out: &mut Output) -> Outcome {
    let client = Session::open(global)?.client;
    let level = match &args.filter {
        None => client.log_level().await?,
        Some(filter) => client.set_log_level(filter).await?,
    };
    if out.is_json() {
        out.json(&level)?;
    } else {
        out.line(&level.filter)?;
    }
    Ok(Exit::Done)
}
