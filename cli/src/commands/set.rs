//! `starling set`: replaces one value in a document.

use clap::Args;
use starling_api::document::Operation;

use crate::args::{Global, WriteArgs};
use crate::commands::{input, write};
use crate::connect::Session;
use crate::failure::Outcome;
use crate::output::Output;

/// Replace one value in a document.
#[derive(Debug, Args)]
pub(crate) struct SetArgs {
    /// The document's name.
    doc: String,
    /// JSON pointer to the value, such as /limits/cpu.
    pointer: String,
    /// The value as JSON (a string needs its quotes), `@FILE`, or `-` for standard input.
    #[arg(value_name = "JSON|@FILE|-", allow_hyphen_values = true)]
    json: String,
    /// Record the write even if this node already has the value, so that it conflicts with a concurrent write. A list
    /// or text is replaced whole.
    #[arg(long)]
    always: bool,
    #[command(flatten)]
    write: WriteArgs,
}

pub(crate) async fn run(global: &Global, args: SetArgs, out: &mut Output) -> Outcome {
    let usage = format!("starling set {} {} '\"text\"'", args.doc, args.pointer);
    let value = input::value(&args.json, &usage)?;
    let operation = Operation::Set { pointer: args.pointer, value };
    let mut session = Session::open_to_write(global, &args.write.message)?;
    if args.always {
        session.client = session.client.with_always_set();
    }
    let written = write::operate_in(&session, &args.doc, &operation, args.write).await?;
    write::end(out, &args.doc, &written)
}
