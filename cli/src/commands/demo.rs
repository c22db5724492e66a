//! `starling demo`: the flags of the demo, which is implemented in `crate::demo`.

use clap::Args;

use crate::demo;
use crate::terminal::failure::Outcome;
use crate::terminal::output::Output;

/// Run five local nodes through a partition and a crash.
///
/// Starts five nodes, partitions them, writes on both sides, kills one node during writes, heals the
/// partition and checks the results. Takes less than a minute and cleans up afterwards.
#[derive(Debug, Args)]
pub(crate) struct DemoArgs {
    /// Keep the nodes' data directories and logs, and print their location.
    #[arg(long)]
    keep: bool,
    /// Show the first node in the web console, and wait for Enter after each step.
    #[arg(long)]
    ui: bool,
}

pub(crate) async fn run(args: DemoArgs, out: &mut Output) -> Outcome {
    demo::play(demo::Options { keep: args.keep, ui: args.ui }, out).await
}
