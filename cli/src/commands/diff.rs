//! `starling diff`: compares two versions of one or many documents.

use std::io;

use clap::Args;
use starling_api::ExitCode as Exit;
use starling_api::past::{Diff, DiffQuery, Difference};
use starling_api::undo::SpaceDiffQuery;

use crate::args::Global;
use crate::commands::bulk::{Report, print_difference};
use crate::commands::moment;
use crate::connect::Session;
use crate::failure::{Failure, Outcome};
use crate::output::Output;

/// Show the differences between two versions of one or many documents.
///
/// Give a version as comma-separated heads (unique prefixes of at least four digits), a time, an age such as
/// 24h, or `now`. Times are by each author's clock. `--output json` prints a JSON Patch (RFC 6902).
///
/// With --prefix, leave out the document and give times.
#[derive(Debug, Args)]
#[command(
    override_usage = "starling diff [OPTIONS] <DOC> <FROM> [TO]\n       starling diff [OPTIONS] --prefix <PREFIX> <FROM> [TO]"
)]
pub(crate) struct DiffArgs {
    /// The document's name.
    doc: String,
    /// Version to compare from.
    #[arg(value_name = "FROM", value_parser = moment::state, required_unless_present = "prefix")]
    from: Option<String>,
    /// Version to compare to (default: now).
    #[arg(value_name = "TO", value_parser = moment::state, conflicts_with = "prefix")]
    to: Option<String>,
    /// Compare every document whose name starts with this.
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,
    /// Exit with 8 if the versions differ.
    #[arg(long)]
    fail_if_any: bool,
}

pub(crate) async fn run(global: &Global, args: DiffArgs, out: &mut Output) -> Outcome {
    let session = Session::open(global)?;
    let space = session.space().await?;
    let (count, things) = if args.prefix.is_some() {
        // Without a document, each version is one argument earlier.
        let (mut query, mut report) = (SpaceDiffQuery::default(), Report::new(None));
        (query.prefix, query.from, query.to) = (args.prefix, moment::time(&args.doc), args.from);
        let page = async |after| {
            query.after = after;
            session.client.space_diff(&space, &query).await
        };
        report.pages(out, page).await?;
        let count = report.documents();
        report.end(out)?;
        (count, "documents")
    } else {
        let query = DiffQuery { from: args.from.unwrap_or_default(), to: args.to };
        let diff = session.client.diff(&space, &args.doc, &query).await?;
        print_all(&diff, out)?;
        (diff.patch.len() as u64, "values")
    };
    if args.fail_if_any && count > 0 {
        out.flush()?;
        return Err(Failure::new(Exit::CheckFailed, "differences-found", "the two versions differ")
            .because(format!("{count} {things} differ")));
    }
    Ok(Exit::Done)
}

/// Prints the differences in order, as a JSON Patch if the output is JSON.
pub(crate) fn print_all(diff: &Diff, out: &mut Output) -> io::Result<()> {
    if out.is_json() {
        let patch = diff.patch.iter().map(|found| Difference { before: None, ..found.clone() });
        return out.json(&patch.collect::<Vec<_>>());
    }
    diff.patch.iter().try_for_each(|found| print_difference(found, out))
}
