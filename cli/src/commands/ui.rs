//! `starling ui`: serves the read-only web console.

use clap::Args;
use serde_json::json;

use crate::console::Console;
use crate::remote::connect::Session;
use crate::terminal::args::Global;
use crate::terminal::failure::Outcome;
use crate::terminal::output::{Output, hint};
use crate::terminal::suggest::NodeOptions;

/// Serve a read-only web console for a node.
///
/// Listens on 127.0.0.1 and prints a URL. The URL contains a secret: any user of this host who has it can read what
/// you can. For a node on another host, use --node, or forward the port with `ssh -L`.
#[derive(Debug, Args)]
pub(crate) struct UiArgs {
    /// Port to listen on. Default: a free one.
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
}

pub(crate) async fn run(global: &Global, args: UiArgs, out: &mut Output) -> Outcome {
    let client = Session::open(global)?.client;
    // Either request reports a wrong address or token here, and not in the browser.
    let space = match &global.space {
        Some(space) => Some(client.space(space).await?.id),
        None => client.spaces().await.map(|_| None)?,
    };
    let console = Console::bind(client, NodeOptions::all(global), space, args.port.unwrap_or(0)).await?;
    if out.is_json() {
        out.json_line(&json!({ "url": console.url() }))?;
    } else {
        out.line(console.url())?;
    }
    out.flush()?;
    hint("open this URL in a browser; Ctrl-C stops the console");
    match console.serve().await {}
}
