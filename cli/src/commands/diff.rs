//! `starling diff`: compares two versions of one or many documents.

use clap::Args;
use serde_json::Value;
use starling_api::client::{Read, ReadOptions};
use starling_api::document::ListQuery;
use starling_api::past::{Diff, DiffQuery, Difference, HistoryQuery, PatchOp};
use starling_api::undo::SpaceDiffQuery;
use starling_api::{Client, Code, ExitCode as Exit};

use crate::remote::connect::Session;
use crate::remote::first_sync::or_stale;
use crate::terminal::args::Global;
use crate::terminal::changes;
use crate::terminal::differences::print_all;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::format::when;
use crate::terminal::moment;
use crate::terminal::output::{Colour, Output};
use crate::writing::bulk::Report;

/// Show the differences between two versions of documents.
///
/// Give a version as comma-separated heads (unique prefixes of at least four digits), a time, an age such as
/// 24h, or `now`. Times are by each author's clock. `--output json` prints a JSON Patch (RFC 6902).
///
/// With --prefix, leave out the document and give times.
#[derive(Debug, Args)]
#[command(
    override_usage = "starling diff [OPTIONS] <DOC> [FROM] [TO]\n       starling diff [OPTIONS] --prefix <PREFIX> <FROM> [TO]"
)]
pub(crate) struct DiffArgs {
    /// The document's name.
    doc: String,
    /// Version to compare from (default: the one before the latest change).
    #[arg(value_name = "FROM", value_parser = moment::state)]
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
        let mut query = SpaceDiffQuery::default();
        let mut report = Report::new(None);
        query.prefix = args.prefix;
        query.from = moment::time(&args.doc).map_err(crate::terminal::failure::Failure::usage)?;
        query.to = args.from;
        let page = async |after| {
            query.after = after;
            session.client.space_diff(&space, &query).await
        };
        report.pages(out, page).await?;
        let count = report.documents();
        report.end(out)?;
        (count, "documents")
    } else {
        let diff = match args.from {
            Some(from) => session.client.diff(&space, &args.doc, &DiffQuery { from, to: args.to }).await?,
            None => latest(&session.client, &space, &args.doc, out).await?,
        };
        if diff.patch.is_empty() && out.is_terminal() && !out.is_json() {
            out.line("no visible value differs")?;
        }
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

/// The effect of the newest of the document's heads.
async fn latest(client: &Client, space: &str, doc: &str, out: &mut Output) -> Result<Diff, Failure> {
    let query = ListQuery { prefix: Some(doc.to_owned()), limit: Some(1), deleted: true, after: None };
    let mut page = or_stale(client, async |client| client.documents(space, &query).await).await?;
    let Some(listed) = page.items.pop().filter(|item| item.name == doc) else {
        // Before the first sync, this fails instead of reporting that the document does not exist.
        client.documents(space, &query).await?;
        return Err(Failure::new(
            Exit::NotFound,
            Code::UnknownDocument.name(),
            format!("no document {doc:?}"),
        )
        .next("`starling ls` lists the documents"));
    };
    let heads = listed.heads.to_string();
    let query = HistoryQuery { changes: Some(heads.clone()), ..HistoryQuery::default() };
    let changes = client.history(space, Some(doc), &query).await?.items.into_iter();
    let Some(last) = changes
        .max_by_key(|it| (it.writer.claimed_time.clone(), Some(&it.writer.author) == listed.author.as_ref()))
    else {
        return Err(Failure::new(
            Exit::NotFound,
            Code::UnknownHeads.name(),
            "the document has no earlier version",
        )
        .because("its history was pruned or erased"));
    };
    if out.is_terminal() && !out.is_json() {
        let time = when(last.writer.claimed_time.as_deref().unwrap_or("invalid time"), out);
        let by = format!("  {}  {time}", changes::name(&last.writer, out));
        out.pieces(&[(Some(Colour::Yellow), &out.id(&last.writer.change)), (Some(Colour::Dim), &by)])?;
    }
    let others = listed.heads.hashes().iter().filter(|head| **head != last.writer.change);
    let from = Vec::from_iter(others.chain(&last.rests_on).map(String::as_str)).join(",");
    if !from.is_empty() {
        return Ok(client.diff(space, doc, &DiffQuery { from, to: Some(heads) }).await?);
    }
    // The first change added every field.
    let options = ReadOptions { at: Some(heads), ..ReadOptions::default() };
    let Read::Found(document) = client.read(space, doc, &options).await? else { return Ok(Diff::default()) };
    let added = |(key, value): (&String, &Value)| Difference {
        op: PatchOp::Add,
        path: format!("/{}", key.replace('~', "~0").replace('/', "~1")),
        value: Some(value.clone()),
        before: None,
    };
    Ok(Diff {
        patch: document.value.as_object().into_iter().flatten().map(added).collect(),
        ..Diff::default()
    })
}
