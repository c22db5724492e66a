//! `starling put`: creates or replaces a document or an expiring entry.

use std::time::Duration;

use clap::Args;
use starling_api::command::suggest;
use starling_api::{ClientError, Code};

use crate::terminal::args::{Global, WriteArgs, duration};
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::heads::HeadsArg;
use crate::terminal::input;
use crate::terminal::output::Output;
use crate::writing::write::{Kind, Write};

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
    ///
    /// While the returned `base` differs from the heads, each save loads the history since that base, and may add an
    /// empty merge change.
    #[arg(long, value_name = "HEADS")]
    base: Option<HeadsArg>,
    /// Write an expiring entry, which has no history and disappears after this time (1s to 24h) unless it is put
    /// again.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    #[arg(conflicts_with_all = ["base", "if_heads", "if_absent", "request_id", "confirmation", "message"])]
    ttl: Option<Duration>,
    #[command(flatten)]
    write: WriteArgs,
}

pub(crate) async fn run(global: &Global, args: PutArgs, out: &mut Output) -> Outcome {
    let json = input::argument(args.json.as_deref())?;
    let mut write = Write::open(global, &args.doc, args.write).await?;
    let client = &write.session.client;
    let space = &write.space;
    if let Some(base) = args.base {
        write.options.base = Some(base.resolve(client, space, &args.doc).await?);
    }
    let response = match args.ttl {
        Some(ttl) => client.put_entry(space, &args.doc, json, ttl).await.map(Into::into),
        None => client.save(space, &args.doc, json, &write.options).await,
    };
    let response = response.map_err(|error| explain(error, &args.doc, args.json.as_deref()))?;
    write.end(Kind::Whole, response, out).await
}

/// Adds a next step for an argument that is a bare value or the name of a file.
fn explain(error: ClientError, doc: &str, argument: Option<&str>) -> Failure {
    let is_no_object =
        error.problem().is_some_and(|problem| matches!(problem.code, Code::BadJson | Code::RootNotObject));
    let Some(text) =
        argument.filter(|text| is_no_object && *text != "-" && !text.trim_start().starts_with(['{', '@']))
    else {
        return error.into();
    };
    let put = suggest("put").operand(doc);
    Failure::from(error).next(if text.ends_with(".json") || std::path::Path::new(text).is_file() {
        format!("to read a file, use `{}`", put.operand(format!("@{text}")))
    } else {
        let value = crate::import::strict_json(text).unwrap_or_else(|_| text.into());
        format!("a document is a JSON object, as in `{}`", put.operand(serde_json::json!({ "value": value })))
    })
}
