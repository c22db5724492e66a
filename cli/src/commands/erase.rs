//! `starling erase`: drops the history of documents on every member, and reports which have done so.

mod wait;

use std::time::Duration;

use clap::Args;
use serde::Serialize;
use starling_api::ExitCode as Exit;
use starling_api::retention::{Erase, Erasure, ErasureProgress};

use crate::fleet::admin_key::Intent;
use crate::fleet::removal::{RemovalArgs, confirm};
use crate::fleet::retention::{OPT_IN, progress_fields};
use crate::remote::connect::Session;
use crate::terminal::args::{Global, duration};
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::format::counted;
use crate::terminal::output::{Output, activity_indicator, note};
use crate::writing::bulk;

/// Requests in one run. A further one is needed if a concurrent edit arrives after the documents were prepared.
const REQUESTS_MAX: usize = 4;

const CONSEQUENCES: [&str; 4] = [
    "present values are kept: a secret that is still in one must be changed or removed first, and erased then",
    "open conflicts are resolved as they are shown",
    "edits of these documents that are already overdue are erased too: readmit them first to keep them",
    "out of reach: old backups and exports, revoked hosts, hosts that are away until they return, and the disk \
     blocks of a replaced store file",
];

/// Erase the history of documents everywhere, and keep their values.
///
/// To get rid of a secret, first change or remove it, or delete the document. Erasing cannot be undone. Open conflicts
/// are resolved as they are shown. Each node removes the bytes from its store file when it next starts.
///
/// A keeper erases once every member that may write the documents has confirmed, so that no edit is lost. While one is
/// away, this exits with 6, and the erasure finishes by itself later. If the space has no keeper, this node becomes one.
///
/// Old backups and exports, revoked hosts, hosts that never return, and the disk blocks of a replaced store file are
/// out of reach.
#[derive(Debug, Args)]
pub(crate) struct EraseArgs {
    /// The document's name. It may be deleted.
    #[arg(required_unless_present = "prefix", conflicts_with = "prefix")]
    doc: Option<String>,
    /// Erase the history of every document under this prefix, which ends in `/`, or in `*` for plain text.
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,
    /// Wait this long for other members: first for the writers, and after this node has erased, for the rest.
    ///
    /// The exit code is 0 once this node has erased, even if others have not.
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "10s")]
    timeout: Duration,
    /// Do not ask.
    #[arg(long)]
    yes: bool,
    /// Erase a document that was already deleted and pruned.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    admin: RemovalArgs,
}

#[derive(Serialize)]
struct Report {
    #[serde(flatten)]
    erasure: Erasure,
    /// Absent in a dry run.
    #[serde(skip_serializing_if = "Option::is_none")]
    progress: Option<ErasureProgress>,
}

pub(crate) async fn run(global: &Global, args: EraseArgs, out: &mut Output) -> Outcome {
    bulk::parse_prefix(args.prefix.as_deref())?;
    let session = Session::open(global)?;
    let space = session.space().await?;
    let has_prefix = args.prefix.is_some();
    let (erasure, progress) =
        erase((&session, &space), args).await.inspect_err(|_| note_prefix(has_prefix))?;
    if out.is_json() {
        note_prefix(has_prefix);
        out.json(&Report { erasure, progress })?;
        return Ok(Exit::Done);
    }
    lines(&erasure).iter().try_for_each(|line| out.sentence(line))?;
    out.fields(progress.iter().flat_map(progress_fields))?;
    out.flush()?;
    note_prefix(has_prefix);
    if erasure.applied {
        note(
            "next: restart the members, and replace old backups; `starling space retention` shows the progress",
        );
    }
    Ok(Exit::Done)
}

async fn erase(
    (session, space): (&Session, &str),
    args: EraseArgs,
) -> Result<(Erasure, Option<ErasureProgress>), Failure> {
    let key = args.admin.key.load()?;
    let mut request = Erase::default();
    request.doc = args.doc;
    request.prefix = args.prefix;
    request.issuer = key.as_ref().map(|key| key.public());
    request.force = args.force;
    request.allow_stale = args.admin.allow_stale;
    if args.admin.dry_run || !args.yes {
        request.dry_run = true;
        let mut preview = session.client.erase(space, &request).await?;
        if args.admin.dry_run {
            preview.names = None;
            return Ok((preview, None));
        }
        lines(&preview).iter().for_each(|line| note(line));
        confirm("erasing", "nothing was erased")?;
        request.dry_run = false;
    }
    let submit = async || {
        let mut erasure = session.client.erase(space, &request).await?;
        // With an offline admin key, the node returns unsigned statements (drafts), which this process signs.
        if let Some(key) = &key {
            let names = erasure.names.take().unwrap_or_default();
            erasure.applied =
                key.submit(session, space, erasure.drafts.take(), Intent::Erase(&request, &names)).await?;
        }
        Ok::<_, Failure>(erasure)
    };
    let _working = activity_indicator("erasing");
    let first = submit().await?;
    let mut last = first.clone();
    for requests in 1.. {
        match wait::here((session, space), &last, args.timeout).await? {
            Ok(()) => break,
            Err(pending)
                if requests < REQUESTS_MAX && wait::needs_repeat(&pending) && last.unasked.is_empty() =>
            {
                last = submit().await?;
            }
            Err(pending) => return Err(wait::unfinished(&pending, &last.unasked)),
        }
    }
    Ok((first, wait::elsewhere((session, space), args.timeout).await?))
}

fn note_prefix(has_prefix: bool) {
    if has_prefix {
        note(
            "--prefix cannot cover names that were deleted and pruned; if you must erase those too, name each, with --force",
        );
    }
}

fn lines(erasure: &Erasure) -> Vec<String> {
    let verb = if erasure.applied { "erased" } else { "would erase" };
    let changes = counted(erasure.changes, "change");
    let documents = counted(erasure.documents, "document");
    let mut lines = vec![format!("{verb} {changes} of {documents}")];
    lines.extend(CONSEQUENCES.map(str::to_owned));
    lines.extend(erasure.opts_in.then(|| OPT_IN.to_owned()));
    lines
}
