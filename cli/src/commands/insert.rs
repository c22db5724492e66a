//! `starling insert`: inserts an element into a list.

use clap::Args;
use starling_api::command::suggest;
use starling_api::document::Operation;

use crate::terminal::args::{Global, WriteArgs};
use crate::terminal::failure::Outcome;
use crate::terminal::input;
use crate::terminal::output::Output;
use crate::writing::write::Write;

/// Insert an element into a list.
///
/// Concurrent insertions on other nodes are kept.
#[derive(Debug, Args)]
pub(crate) struct InsertArgs {
    /// The document's name.
    doc: String,
    /// JSON pointer to the element to insert before, such as /hosts/0. /hosts/- appends.
    pointer: String,
    /// The element as JSON (a string needs its quotes), `@FILE`, or `-` for standard input.
    #[arg(value_name = "JSON|@FILE|-", allow_hyphen_values = true)]
    json: String,
    #[command(flatten)]
    write: WriteArgs,
}

pub(crate) async fn run(global: &Global, args: InsertArgs, out: &mut Output) -> Outcome {
    let usage = suggest("insert").operand(&args.doc).operand(&args.pointer);
    let value = input::value(&args.json, usage)?;
    let operation = Operation::Insert { pointer: args.pointer, value };
    Write::open(global, &args.doc, args.write).await?.operate(&operation, out).await
}
