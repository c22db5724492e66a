//! `starling set`: replaces one value in a document.

use clap::Args;
use starling_api::command::suggest;
use starling_api::document::Operation;

use crate::terminal::args::{Global, WriteArgs};
use crate::terminal::failure::Outcome;
use crate::terminal::input;
use crate::terminal::output::Output;
use crate::writing::write::Write;

/// Replace one value in a document.
///
/// Of concurrent writes to a field, the later wins. A string, number, boolean or null is recorded even if the field
/// already has it, so use `starling patch` in a loop or a watcher.
#[derive(Debug, Args)]
pub(crate) struct SetArgs {
    /// The document's name.
    doc: String,
    /// JSON pointer to the value, such as /limits/cpu.
    pointer: String,
    /// The value as JSON (a string needs its quotes), `@FILE`, or `-` for standard input.
    #[arg(value_name = "JSON|@FILE|-", allow_hyphen_values = true)]
    json: String,
    /// Also record a list, text, counter or map that this node already has. A list or text is replaced whole.
    ///
    /// A map is written field by field, and a counter is replaced. Fields and increments that are added concurrently
    /// stay, and concurrent edits of the old list or text become conflicts.
    #[arg(long)]
    always: bool,
    /// Like --always, and beat concurrent ordinary writes, even later ones. Of two such writes, the later wins.
    ///
    /// The loser is listed as a conflict, and any write that has seen this one replaces it. It still loses if a map around
    /// it is removed or replaced.
    #[arg(long)]
    wins: bool,
    #[command(flatten)]
    write: WriteArgs,
}

pub(crate) async fn run(global: &Global, args: SetArgs, out: &mut Output) -> Outcome {
    let usage = suggest("set").operand(&args.doc).operand(&args.pointer);
    let value = input::value(&args.json, usage)?;
    let mut write = Write::open(global, &args.doc, args.write).await?;
    if args.wins {
        write.session.client = write.session.client.with_winning_set();
    } else if args.always {
        write.session.client = write.session.client.with_always_set();
    }
    write.operate(&Operation::Set { pointer: args.pointer, value }, out).await
}
