//! `starling put`: creates or replaces a document or an expiring entry.

use std::time::Duration;

use clap::Args;
use starling_api::Heads;
use starling_api::client::WriteOptions;

use crate::args::{Global, WriteArgs, duration};
use crate::commands::{input, write};
use crate::connect::Session;
use crate::failure::Outcome;
use crate::output::Output;

/// Create or replace a document.
///
/// Only the fields that differ are written, so concurrent changes to other fields are kept. A file may contain
/// comments and trailing commas. In a pipe, the command prints the document's new heads (its version).
///
/// With --base, the result is the same as on a second node that held that version: an edit that clashes with a later
/// change becomes a conflict. The new heads may include changes by others. As the next base they would undo those
/// changes, so use the `base` that a terminal and --output json show. If there is none, read the document again.
#[derive(Debug, Args)]
pub(crate) struct PutArgs {
    /// The document's name, such as config/web/prod.
    doc: String,
    /// The JSON itself, `@FILE`, or `-` for standard input (the default).
    #[arg(value_name = "JSON|@FILE|-", allow_hyphen_values = true)]
    json: Option<String>,
    /// The version you edited, from `get --heads`. Defaults to the current version on this node.
    #[arg(long, value_name = "HEADS")]
    base: Option<Heads>,
    /// Write an expiring entry, which has no history and disappears after this time (1s to 24h) unless it is put
    /// again.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    #[arg(conflicts_with_all = ["base", "if_heads", "if_absent", "request_id", "confirm", "message"])]
    ttl: Option<Duration>,
    #[command(flatten)]
    write: WriteArgs,
}

pub(crate) async fn run(global: &Global, args: PutArgs, out: &mut Output) -> Outcome {
    let json = input::argument(args.json.as_deref())?;
    let session = Session::open_to_write(global, &args.write.message)?;
    let space = session.space().await?;
    let options = WriteOptions { base: args.base, ..args.write.clone().into() };
    let response = match args.ttl {
        Some(ttl) => session.client.put_entry(&space, &args.doc, json, ttl).await?.into(),
        None => session.client.save(&space, &args.doc, json, &options).await?,
    };
    write::note_unchanged(&response.written, &args.write.message, args.write.confirm);
    write::end_with(out, &args.doc, &response)
}
