//! `starling get`: prints a document or one of its values.

use std::io;

use clap::Args;
use serde_json::Value;
use starling_api::client::{Read, ReadOptions};
use starling_api::command::suggest;
use starling_api::document::Document;
use starling_api::{Client, ExitCode as Exit};

use crate::remote::reader::Reader;
use crate::remote::similar;
use crate::terminal::args::Global;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::moment;
use crate::terminal::output::{Output, hint};

/// Names of the special forms of values in documents.
const FORMS: [&str; 4] = ["$text", "$counter", "$time", "$bytes"];

/// Print a document or one of its values.
///
/// Prints indented JSON, or a single line with `--output json`.
#[derive(Debug, Args)]
pub(crate) struct GetArgs {
    /// The document's name.
    pub(crate) doc: String,
    /// Only the value at this JSON pointer, such as /limits/cpu.
    pub(crate) pointer: Option<String>,
    /// Read an earlier version: heads (unique prefixes of at least four digits), a time such as
    /// 2026-01-31T12:00:00Z, or an age such as 24h. Times are by each author's clock.
    #[arg(long, value_name = "HEADS|TIME", value_parser = moment::state)]
    pub(crate) at: Option<String>,
    /// Print strings, text, counters, timestamps and bytes as bare values, and anything else as one line of
    /// JSON.
    #[arg(long)]
    raw: bool,
    /// Print the document's heads instead of its value.
    #[arg(long, conflicts_with = "raw")]
    heads: bool,
}

pub(crate) async fn run(global: &Global, args: GetArgs, out: &mut Output) -> Outcome {
    let reader = Reader::open(global).await?;
    let document = match &reader {
        Reader::Running { client, space } => read(client, space, &args).await?,
        Reader::Stopped(store) => store.get(&args.doc, args.at.as_deref(), args.pointer.as_deref())?,
    };
    print(&args, &document, out)?;
    if out.is_terminal() && args.at.is_none() && !args.heads {
        out.flush()?;
        mention_conflicts(&reader, &args).await;
    }
    Ok(Exit::Done)
}

async fn read(client: &Client, space: &str, args: &GetArgs) -> Result<Document, Failure> {
    let options = ReadOptions { at: args.at.clone(), pointer: args.pointer.clone(), unless_etag: None };
    match client.read(space, &args.doc, &options).await {
        Ok(Read::Found(document)) if args.heads && document.etag.is_none() => {
            Err(Failure::failed("an expiring entry has no heads"))
        }
        Ok(Read::Found(document)) if args.heads && document.heads.is_empty() => {
            Err(Failure::failed("the document has too many heads to return in a read")
                .next("`starling ls --output json` lists them all"))
        }
        Ok(Read::Found(document)) => Ok(document),
        Ok(Read::NotModified) => Err(Failure::failed("the node's response did not include the document")),
        Err(error) => Err(similar::explain(error, client, space, &args.doc).await),
    }
}

/// Mentions the conflicts in and around the value that was printed.
async fn mention_conflicts(reader: &Reader, args: &GetArgs) {
    let is_within = |inner: &str, outer: &str| format!("{inner}/").starts_with(&format!("{outer}/"));
    let shown = args.pointer.as_deref().unwrap_or_default();
    let mut conflicts = reader.conflicts(&args.doc).await.0;
    conflicts.retain(|it| is_within(&it.pointer, shown) || is_within(shown, &it.pointer));
    let what = match &conflicts[..] {
        [] => return,
        [only] if only.pointer.is_empty() => "the document is in conflict with its deletion".to_owned(),
        [only] => format!("{} has an open conflict", only.pointer),
        several => format!("{} values have open conflicts", several.len()),
    };
    hint(&format!("note: {what}; see `{}`", suggest("conflicts").operand(&args.doc)));
}

fn print(args: &GetArgs, document: &Document, out: &mut Output) -> io::Result<()> {
    if args.heads {
        return if out.is_json() { out.json(&document.heads) } else { out.line(&document.heads.to_string()) };
    }
    match &document.value {
        value if args.raw => match plain(value) {
            Value::String(text) => out.text(text),
            plain => out.json_text(&plain.to_string()),
        },
        value if out.is_json() => out.json_text(&value.to_string()),
        value => out.json_text(&serde_json::to_string_pretty(value)?),
    }
}

/// Unwraps a special form. Other values are returned unchanged.
fn plain(value: &Value) -> &Value {
    let mut members = value.as_object().into_iter().flatten();
    match (members.next(), members.next()) {
        (Some((name, held)), None) if FORMS.contains(&name.as_str()) => held,
        _ => value,
    }
}
