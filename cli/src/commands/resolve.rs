//! `starling resolve`: resolves a conflict by choosing one value.

use clap::Args;
use starling_api::document::Operation;

use crate::args::{Global, WriteArgs};
use crate::commands::input;
use crate::commands::write::Write;
use crate::failure::{Failure, Outcome};
use crate::output::Output;

/// Resolve a conflict by choosing one value.
///
/// `starling conflicts` lists the conflicts. The other values stay in the history. Exits with 3 if the document is
/// absent or deleted.
#[derive(Debug, Args)]
pub(crate) struct ResolveArgs {
    /// The document's name.
    doc: String,
    /// JSON pointer to the conflict, as printed by `conflicts`. Use an empty pointer for a conflict between a
    /// deletion and edits.
    pointer: String,
    /// Value to keep: JSON, `@FILE`, or `-` for standard input. Default: the value that reads return.
    #[arg(value_name = "JSON|@FILE|-", allow_hyphen_values = true)]
    json: Option<String>,
    #[command(flatten)]
    write: WriteArgs,
}

pub(crate) async fn run(global: &Global, args: ResolveArgs, out: &mut Output) -> Outcome {
    let text = args.json.as_deref().map(|json| input::argument(Some(json))).transpose()?;
    let value = text.map(|text| crate::import::strict_json(&text)).transpose().map_err(|why| {
        Failure::usage(format!("invalid JSON value: {why}")).next("a string needs quotes, as in '\"text\"'")
    })?;
    let operation = Operation::Resolve { pointer: args.pointer, value };
    Write::open(global, &args.doc, args.write).await?.operate(&operation, out).await
}
