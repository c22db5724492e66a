//! `starling revert`: restores an earlier version of one or many documents.

use clap::Args;
use starling_api::document::Operation;
use starling_api::past::DiffQuery;
use starling_api::undo::Revert;
use starling_api::{Code, ExitCode as Exit};

use crate::remote::connect::Session;
use crate::terminal::args::{Global, WriteArgs};
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::moment;
use crate::terminal::output::{Output, note};
use crate::terminal::{differences, prompt};
use crate::writing::bulk;
use crate::writing::bulk::Report;
use crate::writing::unit::Unit;
use crate::writing::write;
use crate::writing::write::{Kind, Write};

/// Errors of a preview with which the revert would fail too.
const WRONG_ARGUMENT: [Code; 3] = [Code::BadDocumentName, Code::UnknownDocument, Code::AmbiguousHeads];

/// Restore an earlier version of one or many documents.
///
/// Writes one new change, so later versions stay in the history. Also undoes a deletion. Every later change that
/// this node has is taken back, with a warning if another member made it. To take back only some, use `undo`.
///
/// With --prefix, a document that did not exist at that time is deleted. Piped columns: document, effect.
#[derive(Debug, Args)]
pub(crate) struct RevertArgs {
    /// The document's name.
    #[arg(required_unless_present = "prefix")]
    doc: Option<String>,
    /// Revert every document under this prefix, which ends in `/`, or in `*` for plain text. --to must be a time or an age.
    #[arg(long, value_name = "PREFIX", conflicts_with_all = ["doc", "if_heads", "if_absent", "request_id"])]
    prefix: Option<String>,
    /// Version to restore: heads, unique prefixes of heads, a time, or an age such as 24h.
    ///
    /// A time needs an offset, unless this host is on UTC. Changes are dated in whole seconds. One that is dated in that
    /// very second is kept, with a warning; if the time has a fraction, the command exits with 2 instead.
    #[arg(long, value_name = "HEADS|TIME", value_parser = moment::state)]
    to: String,
    /// Only print what would change.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask on a terminal before reverting with --prefix.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    write: WriteArgs,
}

pub(crate) async fn run(global: &Global, args: RevertArgs, out: &mut Output) -> Outcome {
    bulk::parse_prefix(args.prefix.as_deref())?;
    if moment::is_in_future(&args.to) {
        return Err(Failure::usage(format!("{} is in the future, so nothing would be reverted", args.to))
            .next("check its offset, or give an age such as 10m"));
    }
    let session = Session::open_to_write(global, &args.write.message)?;
    let space = session.space().await?;
    let mut request = Revert::default();
    request.doc = args.doc.clone();
    request.prefix = args.prefix.clone();
    request.to = args.to.clone();
    let Some(doc) = &args.doc else { return revert_many(session, &space, request, &args, out).await };
    // The preview only supplies warnings. The revert reports any other error.
    request.dry_run = true;
    let preview = match session.client.revert(&space, &request).await {
        Err(error) if error.problem().is_some_and(|problem| WRONG_ARGUMENT.contains(&problem.code)) => {
            return Err(error.into());
        }
        preview => preview.unwrap_or_default(),
    };
    let warn = || preview.items.iter().flat_map(bulk::warnings).for_each(|warning| note(&warning));
    if args.dry_run {
        // Diff backwards, from the current version to the target.
        let query = DiffQuery { from: "now".to_owned(), to: Some(args.to) };
        let found = session.client.diff(&space, doc, &query).await?;
        warn();
        differences::print_all(&found, out)?;
        return Ok(Exit::Done);
    }
    let operation = Operation::Revert { to: args.to };
    let write = Write::in_space(session, space, doc, args.write).await?;
    let written = write.session.client.operate(&write.space, doc, &operation, &write.options).await?;
    warn();
    write.end(Kind::Whole, written.into(), out).await
}

async fn revert_many(
    mut session: Session,
    space: &str,
    mut request: Revert,
    args: &RevertArgs,
    out: &mut Output,
) -> Outcome {
    let own_writes = write::OwnWrites::begin(&session, space, &args.write.confirm).await?;
    if !args.dry_run && !args.yes {
        let prefix = args.prefix.as_deref().unwrap_or_default();
        prompt::confirm(&format!("revert every document under {prefix} to {}", args.to))?;
    }
    let unit = match args.dry_run {
        true => None,
        false => Some(Unit::start(&mut session, space, &args.write.message, None).await?),
    };
    request.dry_run = args.dry_run;
    let mut report = Report::new(unit);
    report.own_writes = own_writes;
    let page = async |after| {
        request.after = after;
        session.client.revert(space, &request).await
    };
    report.pages(out, page).await?;
    let own_writes = std::mem::take(&mut report.own_writes);
    report.end(out)?;
    if !args.dry_run {
        own_writes.confirm(&session, space).await?;
    }
    Ok(Exit::Done)
}
