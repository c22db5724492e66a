//! `starling diff`: compares two versions of a document.

use std::io;

use clap::Args;
use starling_api::ExitCode as Exit;
use starling_api::past::{Diff, DiffQuery, Difference, PatchOp};

use crate::args::Global;
use crate::commands::moment;
use crate::connect::Session;
use crate::failure::{Failure, Outcome};
use crate::output::{Colour, Output};

/// Show the differences between two versions of a document.
///
/// Give a version as comma-separated heads (unique prefixes of at least four digits), a time, an age such as
/// 24h, or `now`. Times are by each author's clock. `--output json` prints a JSON Patch (RFC 6902).
#[derive(Debug, Args)]
pub(crate) struct DiffArgs {
    /// The document's name.
    doc: String,
    /// Version to compare from.
    #[arg(value_name = "FROM", value_parser = moment::state)]
    from: String,
    /// Version to compare to (default: now).
    #[arg(value_name = "TO", value_parser = moment::state)]
    to: Option<String>,
    /// Exit with 8 if the versions differ.
    #[arg(long)]
    fail_if_any: bool,
}

pub(crate) async fn run(global: &Global, args: DiffArgs, out: &mut Output) -> Outcome {
    let session = Session::open(global)?;
    let space = session.space().await?;
    let query = DiffQuery { from: args.from, to: args.to };
    let diff = session.client.diff(&space, &args.doc, &query).await?;
    print_all(&diff, out)?;
    if args.fail_if_any && !diff.patch.is_empty() {
        out.flush()?;
        return Err(Failure::new(Exit::CheckFailed, "differences-found", "the two versions differ")
            .because(format!("{} values differ", diff.patch.len())));
    }
    Ok(Exit::Done)
}

/// Prints the differences in order, as a JSON Patch if the output is JSON.
pub(crate) fn print_all(diff: &Diff, out: &mut Output) -> io::Result<()> {
    if out.is_json() {
        let patch = diff.patch.iter().map(|found| Difference { before: None, ..found.clone() });
        return out.json(&patch.collect::<Vec<_>>());
    }
    diff.patch.iter().try_for_each(|found| print(found, out))
}

/// Prints the old value on one line and the new value on the next, on terminals and pipes alike.
fn print(found: &Difference, out: &mut Output) -> io::Result<()> {
    let path = if found.path.is_empty() { "/" } else { &found.path };
    let side = |sign: &str, value: &serde_json::Value| format!("{sign} {path}  {value}");
    if let Some(before) = found.before.as_ref().filter(|_| found.op != PatchOp::Add) {
        out.pieces(&[(Some(Colour::Red), &side("-", before))])?;
    }
    match &found.value {
        Some(value) => out.pieces(&[(Some(Colour::Green), &side("+", value))]),
        None => Ok(()),
    }
}
