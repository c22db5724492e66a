//! `starling rm`: deletes one or more documents.

use clap::Args;
use serde_json::json;
use starling_api::document::BatchLine;
use starling_api::{Code, ExitCode as Exit};

use crate::remote::connect::Session;
use crate::remote::pages::Pages;
use crate::terminal::args::{ConfirmArgs, Global, MessageArg, WriteArgs};
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::format::counted;
use crate::terminal::heads::HeadsArg;
use crate::terminal::output::{Output, Printed, note, progress};
use crate::terminal::prompt;
use crate::writing::unit::Unit;
use crate::writing::write;
use crate::writing::write::{Kind, Write};

/// Delete one or more documents.
///
/// A deleted document can be written again. A concurrent edit on another node brings it back.
///
/// With --prefix or --all, the command prints a unit ID, with which `starling undo` restores the documents.
#[derive(Debug, Args)]
pub(crate) struct RmArgs {
    /// The document's name.
    #[arg(required_unless_present = "many", conflicts_with = "many")]
    doc: Option<String>,
    /// Succeed even if the document does not exist.
    #[arg(long, conflicts_with = "many")]
    if_exists: bool,
    /// Delete every document under this prefix, which ends in `/`, or in `*` for plain text.
    #[arg(long, value_name = "PREFIX", group = "many")]
    prefix: Option<String>,
    /// Delete every document in the space.
    #[arg(long, group = "many")]
    all: bool,
    /// Do not ask before deleting with --prefix or --all.
    #[arg(long, requires = "many")]
    yes: bool,
    /// Only print what would be deleted.
    #[arg(long)]
    dry_run: bool,
    /// Delete only if the document has these heads on this node.
    #[arg(long, value_name = "HEADS", conflicts_with = "many")]
    if_heads: Option<HeadsArg>,
    /// Idempotency key: repeating a deletion with the same ID within 24 hours has no effect.
    #[arg(long, value_name = "ID", conflicts_with = "many")]
    request_id: Option<String>,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    message: MessageArg,
}

pub(crate) async fn run(global: &Global, args: RmArgs, out: &mut Output) -> Outcome {
    let below = if args.all { Some("") } else { args.prefix.as_deref() };
    if below == Some("") && !args.all {
        return Err(Failure::usage("an empty prefix matches every document; nothing was deleted")
            .because("this often means that a shell variable is unset")
            .next("give a prefix, or use --all to delete every document"));
    }
    let below = below.map(starling_api::prefix::parse).transpose()?;
    let mut session = Session::open_to_write(global, &args.message)?;
    let space = session.space().await?;
    match (below, &args.doc) {
        (Some(prefix), _) => remove_below(&mut session, &space, prefix, &args, out).await,
        (None, Some(doc)) => remove_one(session, &space, doc, &args, out).await,
        (None, None) => Err(Failure::usage("specify a document, --prefix or --all")),
    }
}

async fn remove_one(session: Session, space: &str, doc: &str, args: &RmArgs, out: &mut Output) -> Outcome {
    let absent = |code: Option<Code>| args.if_exists && code == Some(Code::UnknownDocument);
    if args.dry_run {
        return match session.client.document(space, doc).await {
            Ok(_) => {
                print_name(doc, &Unit::default(), out)?;
                Ok(Exit::Done)
            }
            Err(error) if absent(error.problem().map(|problem| problem.code)) => note_absent(doc),
            Err(error) => Err(error.into()),
        };
    }
    let flags = WriteArgs {
        if_heads: args.if_heads.clone(),
        request_id: args.request_id.clone(),
        confirm: args.confirm.clone(),
        ..WriteArgs::default()
    };
    let write = Write::in_space(session, space.to_owned(), doc, flags).await?;
    match write.session.client.delete(space, doc, &write.options).await {
        Ok(written) => write.end(Kind::Deletion, written.into(), out).await,
        Err(error) if absent(error.problem().map(|problem| problem.code)) => note_absent(doc),
        Err(error) => Err(error.into()),
    }
}

fn note_absent(doc: &str) -> Outcome {
    note(&format!("nothing to delete: there is no document {doc}"));
    Ok(Exit::Done)
}

async fn remove_below(
    session: &mut Session,
    space: &str,
    prefix: &str,
    args: &RmArgs,
    out: &mut Output,
) -> Outcome {
    let mut own_writes = write::OwnWrites::begin(session, space, &args.confirm).await?;
    let must_ask = !args.dry_run && !args.yes;
    match count_below(session, space, prefix, (!must_ask).then_some(1)).await? {
        0 => {
            note(&format!("nothing to delete: no document's name starts with {prefix:?}"));
            if !args.dry_run {
                own_writes.confirm(session, space).await?;
            }
            return Ok(Exit::Done);
        }
        count if must_ask => confirm(prefix, count)?,
        _ => {}
    }
    let unit = match args.dry_run {
        true => Unit::default(),
        false => Unit::start(session, space, &args.message, None).await.inspect(|unit| unit.announce(out))?,
    };
    let mut pages = Pages::new(&session.client, space, Some(prefix), false, None);
    let bar = progress(None, "deleted");
    let mut first_refusal = None;
    let mut printed = Printed::default();
    // Deleting changes what is listed, but a page continues after a name, so nothing is skipped.
    while let Some(items) = pages.next().await? {
        if args.dry_run {
            items.iter().try_for_each(|item| print_name(&item.name, &unit, out))?;
            continue;
        }
        let lines = items.into_iter().map(|item| BatchLine::Delete { doc: item.name });
        let mut results = Vec::new();
        session.client.batch_all(space, lines, |result| results.push(result)).await?;
        for result in results {
            bar.inc(1);
            own_writes.record_result(&result);
            match result.outcome {
                Ok(_) => printed.print(|| print_name(result.doc.as_deref().unwrap_or_default(), &unit, out)),
                Err(problem) => {
                    note(&format!("{}: {problem}", result.doc.as_deref().unwrap_or("?")));
                    first_refusal.get_or_insert(problem);
                }
            }
        }
    }
    bar.finish_and_clear();
    if let Some(problem) = first_refusal {
        let what = "some documents were not deleted";
        let failure = Failure::new(problem.exit_code(), "partly-refused", what).because(problem.to_string());
        return Err(match problem.hint {
            Some(hint) => failure.next(hint),
            None => failure,
        });
    }
    if !args.dry_run {
        own_writes.confirm(session, space).await?;
    }
    printed.end()?;
    Ok(Exit::Done)
}

fn print_name(doc: &str, unit: &Unit, out: &mut Output) -> std::io::Result<()> {
    if out.is_json() { out.json_line(&unit.add_to(&json!({ "doc": doc }))) } else { out.line(doc) }
}

async fn count_below(
    session: &Session,
    space: &str,
    prefix: &str,
    limit: Option<u64>,
) -> Result<u64, Failure> {
    let mut pages = Pages::new(&session.client, space, Some(prefix), false, limit);
    let mut count = 0;
    while let Some(items) = pages.next().await? {
        count += items.len() as u64;
    }
    Ok(count)
}

fn confirm(prefix: &str, count: u64) -> Result<(), Failure> {
    let refused = |what: &str| Err(Failure::usage(what).next("pass --yes, or preview with --dry-run"));
    let count = counted(count, "document");
    let question = match prefix {
        "" => format!("delete everything in the space ({count})"),
        prefix => format!("delete {count} under {prefix}"),
    };
    match prompt::ask(&question)? {
        Some(true) => Ok(()),
        Some(false) => refused("nothing was deleted"),
        None => refused("deleting multiple documents without a terminal requires --yes"),
    }
}
