//! `starling edit`: edits a document in the user's editor.
//!
//! A saved edit is never lost. After any failure or Ctrl-C, the error names the file that holds it.

use std::fs;
use std::io;
use std::path::Path;

use clap::Args;
use rustix::process::{Signal, getpid, kill_process};
use starling_api::client::WriteOptions;
use starling_api::command::suggest;
use starling_api::document::{Document, Written};
use starling_api::{Code, ExitCode as Exit};
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};

use crate::remote::connect::Session;
use crate::terminal::args::{ConfirmArgs, Global, MessageArg, WriteArgs};
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::output::{Output, note};
use crate::writing::write::{Kind, Write};

/// Edit a document in your editor.
///
/// Opens the document as JSON in $VISUAL or $EDITOR, and creates it if needed. Only your changes are written,
/// so concurrent edits are kept, or listed by `conflicts` if they clash with yours. If the write fails, your edit
/// is saved in a file and its path is printed.
#[derive(Debug, Args)]
pub(crate) struct EditArgs {
    /// The document's name.
    doc: String,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    message: MessageArg,
}

pub(crate) async fn run(global: &Global, args: EditArgs, out: &mut Output) -> Outcome {
    let flags = WriteArgs { confirm: args.confirm, message: args.message, ..WriteArgs::default() };
    let write = Write::open(global, &args.doc, flags).await?;
    let session = &write.session;
    let space = &write.space;
    let found = match session.client.document(space, &args.doc).await {
        Ok(found) => Some(found),
        Err(error) if error.problem().is_some_and(|problem| problem.code == Code::UnknownDocument) => None,
        Err(error) => return Err(error.into()),
    };
    let before = pretty(found.as_ref())?;
    // The node omits the heads if there are too many. In that case require an unchanged ETag.
    let (base, if_etag) = match found {
        Some(found) if found.etag.is_none() => {
            return Err(Failure::usage("an expiring entry cannot be edited").next("use `starling put --ttl`"));
        }
        Some(found) if found.heads.is_empty() => (None, found.etag),
        Some(found) => (Some(found.heads), None),
        None => (None, None),
    };
    let unmade = |error: io::Error| Failure::failed("cannot create a temporary file").caused_by(&error);
    let file = tempfile::Builder::new().prefix("starling-").suffix(".json").tempfile().map_err(unmade)?;
    fs::write(file.path(), &before).map_err(unmade)?;
    // A document that was absent when the editor opened must still be absent, or two versions would be mixed.
    let options = WriteOptions {
        if_absent: base.is_none() && if_etag.is_none(),
        base,
        if_etag,
        // Makes a manual retry from the saved file idempotent: see `kept`.
        request_id: file.path().file_stem().map(|stem| stem.to_string_lossy().into_owned()),
        ..write.options.clone()
    };
    let edited = edit(session, space, &args.doc, &options, file.path(), &before).await;
    match edited {
        Ok(Some(written)) => write.end(Kind::Whole, written.into(), out).await,
        Ok(None) => {
            note("nothing changed");
            Ok(Exit::Done)
        }
        Err(failure) if fs::read(file.path()).is_ok_and(|text| text != before.as_bytes()) => {
            Err(kept(failure, file, &args.doc, &options))
        }
        Err(failure) => Err(failure),
    }
}

/// Opens the editor and writes the saved text. Returns `None` if the text is unchanged.
async fn edit(
    session: &Session,
    space: &str,
    doc: &str,
    options: &WriteOptions,
    file: &Path,
    before: &str,
) -> Result<Option<Written>, Failure> {
    open_editor(file).await?;
    let text = fs::read(file)
        .and_then(|bytes| starling_api::text::decode(bytes).map_err(std::io::Error::other))
        .map_err(|error| Failure::failed("cannot read the edited file").caused_by(&error))?;
    if text == before {
        return Ok(None);
    }
    let text = crate::import::standard_json(text);
    crate::import::strict_json(&text)
        .map_err(|why| Failure::usage(format!("invalid JSON in the edited file: {why}")))?;
    tokio::select! {
        written = session.client.put(space, doc, text, options) => Ok(Some(written?)),
        _ = tokio::signal::ctrl_c() => Err(interrupted("the write may or may not have been applied")),
    }
}

fn pretty(found: Option<&Document>) -> Result<String, Failure> {
    let text = match found {
        Some(found) => serde_json::to_string_pretty(&found.value),
        None => Ok("{}".to_owned()),
    };
    let text = text.map_err(|error| Failure::failed("the document is not valid JSON").caused_by(&error))?;
    Ok(text + "\n")
}

/// Runs the editor through the shell, since the variable may hold arguments.
async fn open_editor(file: &Path) -> Result<(), Failure> {
    let variable = |name: &str| std::env::var(name).ok().filter(|text| !text.trim().is_empty());
    let editor = variable("VISUAL").or_else(|| variable("EDITOR")).unwrap_or_else(|| "vi".to_owned());
    let not_run =
        |error: io::Error| Failure::failed(format!("cannot run the editor `{editor}`")).caused_by(&error);
    // The terminal sends these signals to the whole foreground group, but they are meant for the editor. Registering a
    // handler stops them from ending this process.
    for kind in [SignalKind::interrupt(), SignalKind::quit()] {
        drop(signal(kind).map_err(not_run)?);
    }
    // The trap protects the shell too. The editor does not inherit it.
    let line = format!("trap : INT QUIT; {editor} \"$1\"");
    let ended = Command::new("sh").arg("-c").arg(line).arg("sh").arg(file).status().await.map_err(not_run)?;
    // A signal sent just before the editor exited may still be pending, and later listeners must not receive it.
    // Signals are handled in order, so send one to this process and wait for it as a barrier.
    let mut quit = signal(SignalKind::quit()).map_err(not_run)?;
    kill_process(getpid(), Signal::QUIT).map_err(|error| not_run(error.into()))?;
    quit.recv().await;
    if ended.success() {
        Ok(())
    } else if ended.code() == Some(Exit::Interrupted.number().into()) {
        Err(interrupted("nothing was written"))
    } else {
        Err(Failure::failed(format!("the editor `{editor}` failed with {ended}"))
            .because("nothing was written")
            .next("set EDITOR to an editor that is installed"))
    }
}

fn interrupted(why: &str) -> Failure {
    Failure::new(Exit::Interrupted, "interrupted", "the edit was interrupted").because(why)
}

/// Keeps the edited file, and adds its path and a retry command to the failure.
fn kept(failure: Failure, file: tempfile::NamedTempFile, doc: &str, options: &WriteOptions) -> Failure {
    // Without `--base` the retry would undo concurrent writes. With it, `--request-id` is needed too: if the first
    // write did commit, list insertions and increments would otherwise apply twice.
    let mut put = suggest("put").operand(doc);
    if let (Some(base), Some(id)) = (&options.base, &options.request_id) {
        put = put.option("--base", base).option("--request-id", id);
    } else if let Some(id) = options.request_id.as_ref().filter(|_| options.if_absent) {
        put = put.flag("--if-absent").option("--request-id", id);
    }
    match file.keep() {
        Ok((_, path)) => {
            let put = put.operand(format!("@{}", path.display()));
            failure.next(format!("your edit is saved in {}; apply it with `{put}`", path.display()))
        }
        Err(error) => failure.caused_by(&error),
    }
}
