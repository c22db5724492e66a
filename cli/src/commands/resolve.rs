//! `starling resolve`: resolves a conflict by choosing one value.

use clap::Args;
use starling_api::command::{quote, suggest};
use starling_api::document::Operation;
use starling_api::past::{DeedKind, HistoryQuery};
use starling_api::{Code, ExitCode as Exit, Heads};

use crate::terminal::args::{Global, WriteArgs};
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::input;
use crate::terminal::output::{Output, note};
use crate::writing::write::{Kind, Write};

/// Resolve a conflict by choosing one value.
///
/// `starling conflicts` lists the conflicts. The other values stay in the history. Exits with 3 if the document is
/// absent or deleted.
///
/// At a long list or text that a merge has made slow, it writes a fresh copy, which conflicts with concurrent edits.
#[derive(Debug, Args)]
pub(crate) struct ResolveArgs {
    /// The document's name.
    doc: String,
    /// JSON pointer to the conflict, as printed by `conflicts`. Use an empty pointer for a conflict between a
    /// deletion and edits.
    pointer: String,
    /// Value to keep: JSON, `@FILE`, or `-` for standard input. Default: the value that reads return.
    #[arg(value_name = "JSON|@FILE|-", allow_hyphen_values = true)]
    json: Option<String>,
    #[command(flatten)]
    write: WriteArgs,
}

pub(crate) async fn run(global: &Global, args: ResolveArgs, out: &mut Output) -> Outcome {
    let text = args.json.as_deref().map(|json| input::argument(Some(json))).transpose()?;
    let value = text.map(|text| crate::import::strict_json(&text)).transpose().map_err(|why| {
        Failure::usage(format!("invalid JSON value: {why}")).next("a string needs quotes, as in '\"text\"'")
    })?;
    let write = Write::open(global, &args.doc, args.write).await?;
    let client = &write.session.client;
    let before = write.open_conflicts().await;
    if let Some(open) = before.as_ref().filter(|_| value.is_some())
        && !open.iter().any(|pointer| format!("{pointer}/").starts_with(&format!("{}/", args.pointer)))
        && !write.has(&args.pointer).await?
    {
        let conflicts = suggest("conflicts").operand(&args.doc);
        let what = format!("{} has no conflict and no value at {}", args.doc, quote(&args.pointer));
        return Err(Failure::new(Exit::NotFound, Code::UnknownPointer.name(), what)
            .next(format!("copy the pointer from `{conflicts}`, or add a field with `starling set`")));
    }
    let operation = Operation::Resolve { pointer: args.pointer.clone(), value };
    let written = client.operate(&write.space, &write.doc, &operation, &write.options).await?;
    let after = write.open_conflicts().await;
    // A value at a pointer also ends the conflicts below it.
    let is_needless = before
        .as_ref()
        .zip(after.as_ref())
        .is_some_and(|(before, after)| !before.contains(&args.pointer) && after.len() >= before.len());
    if is_needless
        && args.json.is_none()
        && written.changed
        && is_rewritten(&write, &args.pointer, &written.heads).await
    {
        note(&format!(
            "rewrote {} as a fresh copy, which is fast to edit; concurrent edits of the old one become conflicts",
            args.pointer
        ));
    } else if is_needless {
        let effect = if written.changed { "; the value was written there anyway" } else { "" };
        note(&format!("warning: no conflict at {}{effect}", quote(&args.pointer)));
    }
    write.note_conflicts(&after.unwrap_or_default());
    write.end(Kind::Part, written.into(), out).await
}

/// Returns true if the change at `heads` has put a new list or text at the pointer.
async fn is_rewritten(write: &Write, pointer: &str, heads: &Heads) -> bool {
    let query = HistoryQuery { limit: Some(1), ..HistoryQuery::default() };
    let page = write.session.client.history(&write.space, Some(&write.doc), &query).await;
    let own = page
        .iter()
        .flat_map(|page| &page.items)
        .filter(|change| heads.hashes().contains(&change.writer.change));
    own.flat_map(|change| &change.did).any(|deed| {
        deed.pointer == pointer && matches!(&deed.what, DeedKind::Set { value } if value.is_array() || value.get("$text").is_some())
    })
}
