//! `starling inc`: adds to a counter.

use clap::Args;
use starling_api::document::Operation;

use crate::terminal::args::{Global, WriteArgs};
use crate::terminal::failure::Outcome;
use crate::terminal::output::{Output, note};
use crate::writing::write::{Kind, Write};

/// Add to a counter.
///
/// Concurrent increments on different nodes all count. A missing counter is created.
#[derive(Debug, Args)]
pub(crate) struct IncArgs {
    /// The document's name.
    doc: String,
    /// JSON pointer to the counter, such as /visits.
    pointer: String,
    /// Amount to add; a negative number subtracts.
    #[arg(default_value_t = 1, allow_negative_numbers = true)]
    by: i64,
    #[command(flatten)]
    write: WriteArgs,
}

pub(crate) async fn run(global: &Global, args: IncArgs, out: &mut Output) -> Outcome {
    let operation = Operation::Increment { pointer: args.pointer.clone(), by: args.by };
    let write = Write::open(global, &args.doc, args.write).await?;
    write.check_empty_names(&args.pointer).await?;
    let written = write.session.client.operate(&write.space, &args.doc, &operation, &write.options).await?;
    if written.created && !out.is_terminal() {
        note(&format!("created the counter {} in {}", args.pointer, args.doc));
    }
    write.end(Kind::Part, written.into(), out).await
}
