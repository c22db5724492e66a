//! `starling splice`: inserts or deletes characters in a text value.

use clap::Args;
use starling_api::document::Operation;

use crate::terminal::args::{Global, WriteArgs};
use crate::terminal::failure::Outcome;
use crate::terminal::output::Output;
use crate::writing::write::Write;

/// Insert or delete characters in a text value.
///
/// Concurrent edits to the same text are merged. The value must be a text, written as {"$text": "…"}. To
/// replace a plain string, use `starling set`.
#[derive(Debug, Args)]
pub(crate) struct SpliceArgs {
    /// The document's name.
    doc: String,
    /// JSON pointer to the text, such as /notes.
    pointer: String,
    /// Start position, counted from 0 in Unicode code points.
    at: u64,
    /// Number of characters to delete.
    delete: u64,
    /// Text to insert (default: none).
    #[arg(default_value = "", hide_default_value = true, allow_hyphen_values = true)]
    text: String,
    #[command(flatten)]
    write: WriteArgs,
}

pub(crate) async fn run(global: &Global, args: SpliceArgs, out: &mut Output) -> Outcome {
    let operation =
        Operation::Splice { pointer: args.pointer, at: args.at, delete: args.delete, insert: args.text };
    Write::open(global, &args.doc, args.write).await?.operate(&operation, out).await
}
